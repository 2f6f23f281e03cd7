//! How far a replica is with catching up, and how long the present step will take.

use std::time::Duration;

use paxos_core::internal::Manifest;
use paxos_core::{Slot, Time};
use paxos_net::internal::{CatchUpProgress, CatchUpStep as Step};

/// A transfer without a chunk for this long is not shown.
const TRANSFER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The rate is that of the last one or two such intervals.
const RATE_INTERVAL: Duration = Duration::from_secs(15);

/// A shorter measurement gives no estimate.
const MEASURED_MIN: Duration = Duration::from_secs(2);

/// The step that a replica has last worked on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchUpMeter {
    step: Step,
    /// The bytes of the snapshot.
    total: u64,
    /// The bytes or slots that were left: at the start of the measurement, at the start of the next
    /// one, and last.
    samples: Option<[(Time, u64); 3]>,
}

impl CatchUpMeter {
    /// A peer has sent the chunk at this offset, or has asked this node to wait.
    pub(crate) fn on_chunk(&mut self, now: Time, snapshot: &Manifest, offset: u64) {
        let step = if snapshot.is_unexported() { Step::Export } else { Step::Copy };
        self.note(now, step, snapshot.bytes, snapshot.bytes.saturating_sub(offset));
    }

    pub(crate) fn on_import(&mut self, now: Time, read: u64, total: u64) {
        self.note(now, Step::Import, total, total.saturating_sub(read));
    }

    /// A heartbeat of the leader has arrived. Both slots are the first ones that are missing.
    pub(crate) fn on_heartbeat(&mut self, now: Time, chosen: Slot, applied: Slot) {
        let is_silent =
            self.samples.is_none_or(|samples| now.since(samples[2].0) >= TRANSFER_SILENCE_MAX);
        if self.step == Step::Log || is_silent {
            self.samples.take_if(|_| is_silent);
            self.note(now, Step::Log, 0, chosen.0.saturating_sub(applied.0));
        }
    }

    pub(crate) fn progress(&self) -> Option<CatchUpProgress> {
        let [(since, before), _, (now, left)] = self.samples?;
        let mut progress = CatchUpProgress::default();
        progress.step = self.step;
        progress.bytes = matches!(self.step, Step::Copy | Step::Import).then_some(self.total);
        progress.bytes_done = progress.bytes.map(|total| total.saturating_sub(left));
        progress.slots_left = (self.step == Step::Log).then_some(left);
        if self.has_rate() && left < before {
            let seconds = now.since(since).as_secs_f64() * left as f64 / (before - left) as f64;
            progress.seconds_left = Some(seconds.ceil() as u64);
        }
        Some(progress)
    }

    /// The progress in words.
    pub(crate) fn describe(&self) -> Option<String> {
        let progress = self.progress()?;
        let [done, total] =
            [progress.bytes_done, progress.bytes].map(|bytes| bytes.unwrap_or(0) as f64 / 1e6);
        let step = match (progress.step, progress.slots_left) {
            (Step::Copy, _) => format!("it has copied {done:.1} of {total:.1} MB of a snapshot"),
            (Step::Import, _) => {
                format!("it has imported {done:.1} of {total:.1} MB of a snapshot")
            }
            (_, Some(1)) => "it has 1 slot to apply".to_owned(),
            (_, Some(left)) => format!("it has {left} slots to apply"),
            (_, None) => return Some("it waits for the export of a peer".to_owned()),
        };
        Some(match progress.seconds_left {
            Some(seconds) => format!("{step}, about {seconds} s left"),
            None if self.has_rate() => format!("{step} and does not gain on the leader"),
            None => step,
        })
    }

    fn has_rate(&self) -> bool {
        self.samples.is_some_and(|[(since, _), _, (now, _)]| now.since(since) >= MEASURED_MIN)
    }

    fn note(&mut self, now: Time, step: Step, total: u64, left: u64) {
        let sample = (now, left);
        let earlier = if self.step == step && self.total == total { self.samples } else { None };
        self.samples = Some(match earlier {
            None => [sample; 3],
            Some([_, next, _]) if now.since(next.0) >= RATE_INTERVAL => [next, sample, sample],
            Some([start, next, _]) => [start, next, sample],
        });
        self.step = step;
        self.total = total;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Time {
        Time(second * 1_000_000)
    }

    #[test]
    fn the_time_left_allows_for_new_slots() {
        let mut progress = CatchUpMeter::default();
        progress.on_heartbeat(at(0), Slot(1000), Slot(0));
        progress.on_heartbeat(at(5), Slot(1400), Slot(600));
        assert_eq!(progress.describe().unwrap(), "it has 800 slots to apply, about 20 s left");
        progress.on_heartbeat(at(9), Slot(2000), Slot(700));
        assert!(progress.describe().unwrap().ends_with("does not gain on the leader"));
    }
}
