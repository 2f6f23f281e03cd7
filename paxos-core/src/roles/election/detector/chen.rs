//! The detector `chen`: suspects a peer if its next heartbeat is later than expected by a fixed
//! margin.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Detector;
use crate::base::ids::{NodeId, Time};

/// The number of recent heartbeats from which the next arrival is estimated.
const WINDOW: usize = 100;

/// The estimator NFD-E (Chen, Toueg & Aguilera, *On the Quality of Service of Failure Detectors*,
/// IEEE Transactions on Computers, 2002). [`Fixed`](super::fixed::Fixed) counts from the arrival of
/// the last heartbeat. This detector counts from its expected arrival: the time at which it was
/// sent, plus the mean of recent delays. So the delay of a single heartbeat moves no deadline.
///
/// It differs from the paper in two ways:
///
/// - The time of sending comes from the heartbeat, not from its sequence number, because a node
///   also sends heartbeats outside its interval.
/// - A heartbeat that is early or late by the whole limit starts a new estimate. Otherwise a jump
///   of the peer's clock would move the deadline by any amount.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chen {
    suspect_after: Duration,
    peers: BTreeMap<NodeId, Estimate>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Estimate {
    /// The expected arrival of the last heartbeat.
    expected: Time,
    /// Arrival minus time of sending, in microseconds. It includes the difference of the clocks.
    delays: VecDeque<i128>,
    sum: i128,
}

impl Chen {
    /// Suspects a peer `suspect_after` after the expected arrival of its last heartbeat. The margin
    /// of the paper is this time minus the heartbeat interval.
    pub fn new(suspect_after: Duration) -> Self {
        Chen { suspect_after, peers: BTreeMap::new() }
    }
}

impl Estimate {
    fn mean(&self) -> Option<i128> {
        self.sum.checked_div(self.delays.len() as i128)
    }

    fn add(&mut self, delay: i128) {
        self.delays.push_back(delay);
        self.sum += delay;
        if self.delays.len() > WINDOW {
            self.sum -= self.delays.pop_front().unwrap_or_default();
        }
    }
}

impl Detector for Chen {
    fn heartbeat(&mut self, peer: NodeId, _: u64, sent: Time, now: Time) {
        let estimate = self.peers.entry(peer).or_default();
        let delay = i128::from(now.0) - i128::from(sent.0);
        let limit = self.suspect_after.as_micros();
        if estimate.mean().is_some_and(|mean| delay.abs_diff(mean) >= limit) {
            *estimate = Estimate::default();
        }
        estimate.add(delay);
        let expected = i128::from(sent.0) + estimate.mean().unwrap_or(delay);
        estimate.expected = Time(expected.clamp(0, u64::MAX.into()) as u64);
    }

    /// The time since the expected arrival, relative to the limit. From 1 on, the peer is
    /// suspected.
    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        let Some(estimate) = self.peers.get(&peer) else { return 0.0 };
        now.since(estimate.expected).as_micros() as f64 / self.suspect_after.as_micros() as f64
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        self.peers.get(&peer).map(|estimate| estimate.expected.after(self.suspect_after))
    }

    fn evidence(&self, peer: NodeId, now: Time) -> String {
        match self.peers.get(&peer) {
            Some(estimate) => format!(
                "{peer} was silent for {} ms after the expected arrival of its last heartbeat",
                now.since(estimate.expected).as_millis()
            ),
            None => format!("no heartbeat of {peer} was received"),
        }
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        for estimate in self.peers.values_mut() {
            estimate.expected = estimate.expected.after(late).min(now);
        }
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.peers.retain(|peer, _| peers.contains(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);
    const MS: u64 = 1000;
    const HOUR: u64 = 3_600_000 * MS;

    /// A detector after 100 heartbeats with a delay of 10 ms. The last one was sent at 5 s. The
    /// clock of the peer is an hour ahead.
    fn trained() -> Chen {
        let mut chen = Chen::new(Duration::from_millis(250));
        for beat in 1..=100 {
            chen.heartbeat(PEER, beat, Time(HOUR + beat * 50 * MS), Time((beat * 50 + 10) * MS));
        }
        chen
    }

    #[test]
    fn a_peer_is_suspected_after_the_expected_arrival_and_the_limit() {
        assert!(Chen::new(Duration::from_millis(250)).suspects(PEER, Time(0)), "no heartbeat yet");
        let chen = trained();
        assert_eq!(chen.deadline(PEER), Some(Time(5260 * MS)));
        assert_eq!(chen.suspicion(PEER, Time(5135 * MS)), 0.5);
        assert!(chen.evidence(PEER, Time(5260 * MS)).starts_with("n2 was silent for 250 ms"));
    }

    #[test]
    fn a_late_heartbeat_moves_the_deadline_by_its_share_of_the_window() {
        let mut chen = trained();
        chen.heartbeat(PEER, 101, Time(HOUR + 5050 * MS), Time(5160 * MS));
        // The mean of 99 x 10 ms and 110 ms is 11 ms.
        assert_eq!(chen.deadline(PEER), Some(Time((5050 + 11 + 250) * MS)));
    }

    #[test]
    fn a_jump_of_the_clock_of_the_peer_starts_a_new_estimate() {
        for sent in [0, 2 * HOUR, u64::MAX] {
            let mut chen = trained();
            chen.heartbeat(PEER, 101, Time(sent), Time(5060 * MS));
            assert_eq!(chen.deadline(PEER), Some(Time(5310 * MS)), "{sent}");
        }
    }

    #[test]
    fn time_in_which_this_node_was_stopped_does_not_count() {
        let mut chen = trained();
        chen.discount_pause(Duration::from_secs(5), Time(10_100 * MS));
        assert_eq!(chen.deadline(PEER), Some(Time(10_260 * MS)));
        chen.retain(&BTreeSet::new());
        assert_eq!(chen.deadline(PEER), None);
    }
}
