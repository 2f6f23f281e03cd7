//! The detector `external`: an external program decides which nodes have failed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Detector;
use crate::base::ids::{NodeId, Time};

/// The reason for a suspicion is truncated to this many characters.
pub const EVIDENCE_MAX: usize = 200;

/// Suspects the nodes that the external program reports, until it withdraws the report, and the
/// nodes that have never sent a heartbeat. Missing heartbeats alone have no effect: if the host of
/// a leader fails, the leader is replaced only after a report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct External {
    heard_from: BTreeSet<NodeId>,
    suspected: BTreeMap<NodeId, String>,
}

impl External {
    /// Sets or clears a suspicion. `Some`: the peer is suspected, for this reason. `None`: it is
    /// trusted.
    pub fn set_suspicion(&mut self, peer: NodeId, suspected: Option<String>) {
        match suspected {
            Some(why) => {
                let why = why.chars().take(EVIDENCE_MAX).collect();
                self.suspected.insert(peer, why);
            }
            None => {
                self.suspected.remove(&peer);
            }
        }
    }
}

impl Detector for External {
    fn heartbeat(&mut self, peer: NodeId, _: u64, _: Time, _: Time) {
        self.heard_from.insert(peer);
    }

    /// 1 if the peer is suspected, otherwise 0.
    fn suspicion(&self, peer: NodeId, _: Time) -> f64 {
        if self.suspected.contains_key(&peer) { 1.0 } else { 0.0 }
    }

    fn deadline(&self, _: NodeId) -> Option<Time> {
        None
    }

    fn suspects(&self, peer: NodeId, _: Time) -> bool {
        self.suspected.contains_key(&peer) || !self.heard_from.contains(&peer)
    }

    fn evidence(&self, peer: NodeId, _: Time) -> String {
        match self.suspected.get(&peer) {
            Some(why) => format!("an external detector suspects {peer}: {why}"),
            None => format!("no heartbeat of {peer} was received"),
        }
    }

    fn discount_pause(&mut self, _: Duration, _: Time) {}

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.heard_from.retain(|peer| peers.contains(peer));
        self.suspected.retain(|peer, _| peers.contains(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    #[test]
    fn only_external_reports_change_a_suspicion() {
        let mut external = External::default();
        assert!(external.suspects(PEER, Time(0)), "no heartbeat yet");
        external.heartbeat(PEER, 1, Time(0), Time(0));
        let late = Time(u64::MAX);
        assert!(!external.suspects(PEER, late), "missing heartbeats do not count");
        assert_eq!(external.deadline(PEER), None);
        external.set_suspicion(PEER, Some("fan broken".repeat(100)));
        external.heartbeat(PEER, 2, Time(0), Time(0));
        assert!(external.suspects(PEER, late), "a heartbeat does not clear the suspicion");
        assert_eq!(external.suspicion(PEER, late), 1.0);
        let evidence = external.evidence(PEER, late);
        let start = "an external detector suspects n2: ";
        assert!(evidence.starts_with(&format!("{start}fan brokenfan")), "{evidence}");
        assert_eq!(evidence.chars().count(), start.len() + EVIDENCE_MAX);
        external.set_suspicion(PEER, None);
        assert!(!external.suspects(PEER, late));
        external.retain(&BTreeSet::new());
        assert!(external.suspects(PEER, late), "the peer was removed");
    }
}
