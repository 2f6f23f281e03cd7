//! The detector `fixed`: suspects a peer after a fixed time without heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Detector;
use crate::base::ids::{NodeId, Time};

/// Suspects a peer that has sent no heartbeat for a fixed time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fixed {
    suspect_after: Duration,
    last_heartbeats: BTreeMap<NodeId, Time>,
}

impl Fixed {
    /// Suspects a peer after `suspect_after` without heartbeats.
    pub fn new(suspect_after: Duration) -> Self {
        Fixed { suspect_after, last_heartbeats: BTreeMap::new() }
    }
}

impl Detector for Fixed {
    fn heartbeat(&mut self, peer: NodeId, _: u64, _: Time, now: Time) {
        self.last_heartbeats.insert(peer, now);
    }

    /// The time since the last heartbeat, relative to the limit. From 1 on, the peer is suspected.
    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        let micros = |duration: Duration| duration.as_micros() as f64;
        let Some(heard) = self.last_heartbeats.get(&peer) else { return 0.0 };
        micros(now.since(*heard)) / micros(self.suspect_after)
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        self.last_heartbeats.get(&peer).map(|heard| heard.after(self.suspect_after))
    }

    fn evidence(&self, peer: NodeId, now: Time) -> String {
        match self.last_heartbeats.get(&peer) {
            Some(heard) => format!("{peer} was silent for {} ms", now.since(*heard).as_millis()),
            None => format!("no heartbeat of {peer} was received"),
        }
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        for heard in self.last_heartbeats.values_mut() {
            *heard = heard.after(late).min(now);
        }
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.last_heartbeats.retain(|peer, _| peers.contains(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    #[test]
    fn a_peer_is_suspected_after_the_time_limit() {
        let mut fixed = Fixed::new(Duration::from_millis(250));
        assert_eq!(fixed.deadline(PEER), None);
        assert!(fixed.suspects(PEER, Time(0)), "no heartbeat yet");
        fixed.heartbeat(PEER, 1, Time(0), Time(1_000_000));
        // 1.000 s + 0.250 s.
        assert_eq!(fixed.deadline(PEER), Some(Time(1_250_000)));
        // 125 of 250 ms.
        assert_eq!(fixed.suspicion(PEER, Time(1_125_000)), 0.5);
        assert!(!fixed.suspects(PEER, Time(1_249_999)));
        assert!(fixed.suspects(PEER, Time(1_250_000)));
        assert_eq!(fixed.suspicion(PEER, Time(1_250_000)), 1.0);
        assert_eq!(fixed.evidence(PEER, Time(1_251_400)), "n2 was silent for 251 ms");
    }

    #[test]
    fn time_in_which_this_node_was_stopped_does_not_count() {
        let mut fixed = Fixed::new(Duration::from_millis(250));
        fixed.heartbeat(PEER, 1, Time(0), Time(1_000_000));
        // This node was stopped for 5 s of the 5.1 s since then: 0.1 s without heartbeats remain.
        fixed.discount_pause(Duration::from_secs(5), Time(6_100_000));
        assert_eq!(fixed.deadline(PEER), Some(Time(6_250_000)));
        fixed.discount_pause(Duration::from_secs(5), Time(6_200_000));
        assert_eq!(fixed.deadline(PEER), Some(Time(6_450_000)), "never later than now");
        fixed.retain(&BTreeSet::from([NodeId(3)]));
        assert_eq!(fixed.deadline(PEER), None);
    }
}
