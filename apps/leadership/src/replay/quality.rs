//! The quality of service of a detector on a trace (Chen, Toueg & Aguilera, 2002). The sender is
//! alive throughout, so each suspicion is a mistake.

use std::time::Duration;

use leadership_traces::{Arrival, PackedTrace};
use paxos_core::internal::LinkMeasurement;
use paxos_core::{Detector, NodeId, Time};

use crate::setup::detector::{Family, Tuned};
use crate::statistics::{Estimate, cautious_rate, millis};

/// Mistakes are counted in this many periods of equal length, because they come in bursts.
const PERIODS: usize = 60;

/// A detector that would wait longer for a heartbeat counts as waiting this long.
const WAIT_MAX: Duration = Duration::from_secs(3600);

const PEER: NodeId = NodeId(1);

/// What a detector achieves on a trace.
#[derive(Clone, Debug)]
pub struct Quality {
    pub detector: Tuned,
    /// The mean time from a crash of the sender to its lasting suspicion, over all moments of the
    /// trace at which it is trusted.
    pub detection_ms: f64,
    /// The number of mistakes in each period.
    pub mistakes: Vec<u64>,
    /// The time for which the sender was suspected.
    mistaken: Duration,
    observed: Duration,
}

impl Quality {
    pub fn of(detector: Tuned, trace: &PackedTrace) -> Self {
        let observed = trace.duration();
        let mut mistakes = vec![0; PERIODS];
        let mut elapsed = 0;
        let mut mistaken = Duration::ZERO;
        let period = observed.as_micros() as u64 / PERIODS as u64 + 1;
        let mut area = 0.0;
        let mut exposure = 0.0;
        for series in trace.series() {
            let mut was_suspected = false;
            for (beat, deadline, next) in deadlines(&detector, series) {
                let is_suspected = deadline < next.arrived;
                // A heartbeat that restores no trust continues a mistake.
                if is_suspected && !(was_suspected && deadline <= beat.arrived) {
                    mistakes[(elapsed / period) as usize] += 1;
                }
                if is_suspected {
                    mistaken += next.arrived.since(deadline.max(beat.arrived));
                }
                was_suspected = is_suspected;
                elapsed += next.arrived.0 - beat.arrived.0;

                // After a crash between the two heartbeats, the time to the deadline is left.
                let end = next.left.min(deadline).max(beat.left);
                let left = |crash: Time| deadline.0.saturating_sub(crash.0) as f64;
                area += (left(beat.left).powi(2) - left(end).powi(2)) / 2.0;
                exposure += (end.0 - beat.left.0) as f64;
            }
        }
        let detection_ms = area / f64::max(exposure, 1.0) / 1000.0;
        Quality { detector, detection_ms, mistakes, mistaken, observed }
    }

    pub fn hours(&self) -> f64 {
        self.observed.as_secs_f64() / 3600.0
    }

    pub fn count(&self) -> u64 {
        self.mistakes.iter().sum()
    }

    /// Mistakes per hour.
    pub fn rate(&self) -> Estimate {
        cautious_rate(&self.mistakes, self.hours())
    }

    /// The mean duration of a mistake.
    pub fn mistake_ms(&self) -> Option<f64> {
        (self.count() > 0).then(|| millis(self.mistaken) / self.count() as f64)
    }

    /// The probability that the detector is right at a random moment.
    pub fn accuracy(&self) -> f64 {
        1.0 - self.mistaken.div_duration_f64(self.observed)
    }
}

/// Each heartbeat, when a node would suspect its sender without a further one, and the next
/// heartbeat. Empty for the oracle.
pub fn deadlines(
    tuned: &Tuned,
    mut series: impl Iterator<Item = Arrival>,
) -> impl Iterator<Item = (Arrival, Time, Arrival)> {
    let mut detector = tuned.build();
    let follows_link = tuned.family == Family::Adaptive;
    let mut last = series.next();
    series.map_while(move |next| {
        let beat = last.replace(next)?;
        let mut deadline = deadline_after(detector.as_deref_mut()?, &beat);
        if follows_link {
            let gap = LinkMeasurement::of_round_trip(beat.timeout).heartbeat_gap(tuned.interval);
            deadline = deadline.max(beat.arrived.after(gap));
        }
        Some((beat, deadline, next))
    })
}

fn deadline_after(detector: &mut dyn Detector, beat: &Arrival) -> Time {
    detector.heartbeat(PEER, beat.sequence, beat.sent, beat.arrived);
    let never = beat.arrived.after(WAIT_MAX);
    match detector.deadline(PEER) {
        Some(deadline) => deadline.min(never),
        None if detector.suspects(PEER, beat.arrived) => beat.arrived,
        None => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leadership_traces::Probe;

    /// Heartbeats every 50 ms for 5 s, without these. Each takes half of the round trip.
    fn trace(round_trip_ms: i64, lost: &[u64]) -> PackedTrace {
        let probe = |sequence: u64| {
            let sent = sequence as i64 * 50_000;
            let round_trip = round_trip_ms * 1000;
            let arrived = sent + round_trip / 2;
            Probe { sequence, sent, arrived, round_trip: Some(round_trip), timeout: None }
        };
        PackedTrace::new(
            vec![(0..=100).filter(|sequence| !lost.contains(sequence)).map(probe).collect()],
            None,
        )
        .unwrap()
    }

    fn quality(family: Family, trace: &PackedTrace) -> Quality {
        Quality::of(family.tuned(120.0, trace.interval), trace)
    }

    #[test]
    fn detection_is_the_limit_and_the_delay_minus_half_an_interval() {
        let punctual = quality(Family::Fixed, &trace(20, &[]));
        assert_eq!((punctual.detection_ms, punctual.count(), punctual.accuracy()), (105.0, 0, 1.0));
        // The limit of a slow link is the interval and three round trips.
        assert_eq!(quality(Family::Adaptive, &trace(100, &[])).detection_ms, 350.0 + 50.0 - 25.0);
    }

    #[test]
    fn a_mistake_lasts_from_the_deadline_to_the_next_heartbeat() {
        let lossy = quality(Family::Fixed, &trace(20, &[10, 20, 21, 50, 51, 52]));
        // The silences are 100, 150 and 200 ms.
        assert_eq!((lossy.count(), lossy.mistake_ms()), (2, Some((30.0 + 80.0) / 2.0)));
        let mostly_silent = quality(Family::Fixed, &trace(20, &Vec::from_iter(30..100)));
        assert!(mostly_silent.detection_ms > 100.0, "a suspected sender is not detected sooner");
        assert!((lossy.accuracy() - (1.0 - 0.11 / 5.0)).abs() < 1e-12);
        assert!((lossy.rate().value - 2.0 * 720.0).abs() < 1e-6);
    }
}
