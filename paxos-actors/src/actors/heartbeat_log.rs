//! The latest heartbeats of the peers, for a client that records them.

use std::collections::VecDeque;
use std::time::Duration;

use paxos_core::internal::{Heartbeat, LinkMeasurement};
use paxos_core::{NodeId, Time};
use paxos_net::internal::{HeartbeatPage, ReceivedHeartbeat};

/// The number of heartbeats that are kept.
const HEARTBEATS_MAX: usize = 4096;

/// A recording ends if no client has asked for this long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Records heartbeats while a client asks for them.
#[derive(Default)]
pub(super) struct HeartbeatLog(Option<Recording>);

struct Recording {
    since: Time,
    asked_at: Time,
    /// The number of the oldest heartbeat.
    first: u64,
    heartbeats: VecDeque<ReceivedHeartbeat>,
}

impl HeartbeatLog {
    /// Adds a heartbeat if a recording is running. `link` measures the link to its sender.
    pub(super) fn add(
        &mut self,
        now: Time,
        from: NodeId,
        heartbeat: &Heartbeat,
        link: impl FnOnce() -> LinkMeasurement,
    ) {
        self.0.take_if(|recording| now.since(recording.asked_at) > IDLE_MAX);
        let Some(recording) = &mut self.0 else { return };
        if recording.heartbeats.len() == HEARTBEATS_MAX {
            recording.heartbeats.pop_front();
            recording.first += 1;
        }
        let link = link();
        let mut received = ReceivedHeartbeat::default();
        received.from = from;
        received.incarnation = heartbeat.incarnation;
        received.sequence = heartbeat.sequence;
        received.sent = heartbeat.sent;
        received.received = now;
        received.distance = link.distance();
        received.timeout = link.timeout();
        recording.heartbeats.push_back(received);
    }

    /// The heartbeats from the number `first` on. Starts or extends the recording.
    pub(super) fn page(&mut self, now: Time, first: u64) -> HeartbeatPage {
        let begin =
            || Recording { since: now, asked_at: now, first: 0, heartbeats: VecDeque::new() };
        let recording = self.0.get_or_insert_with(begin);
        recording.asked_at = now;
        let skipped = first.saturating_sub(recording.first).min(recording.heartbeats.len() as u64);
        let mut page = HeartbeatPage::default();
        page.since = recording.since;
        page.first = recording.first + skipped;
        page.heartbeats = recording.heartbeats.range(skipped as usize..).copied().collect();
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(log: &mut HeartbeatLog, now: Time, sequence: u64) {
        let heartbeat = Heartbeat { sequence, ..Heartbeat::default() };
        log.add(now, NodeId(2), &heartbeat, LinkMeasurement::default);
    }

    #[test]
    fn only_the_latest_heartbeats_are_kept_and_only_while_a_client_asks() {
        let mut log = HeartbeatLog::default();
        add(&mut log, Time(0), 0);
        assert_eq!(log.page(Time(1), 0).heartbeats, []);

        (0..5000).for_each(|sequence| add(&mut log, Time(2), sequence));
        let page = log.page(Time(3), 0);
        assert_eq!((page.since, page.first, page.heartbeats.len()), (Time(1), 904, HEARTBEATS_MAX));
        assert_eq!(log.page(Time(3), 4999).heartbeats[0].sequence, 4999);
        assert_eq!(log.page(Time(3), u64::MAX).first, 5000);

        let later = Time(4).after(IDLE_MAX);
        add(&mut log, later, 5000);
        let page = log.page(later, 5000);
        assert_eq!((page.since, page.first, page.heartbeats.len()), (later, 0, 0));
    }
}
