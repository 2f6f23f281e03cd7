//! A detector of your own in the comparison. This program has all commands of `leadership`:
//!
//! ```text
//! cargo run --release --example smoothed_silence -- report --out report --network noisy-cloud
//! cargo run --release --example smoothed_silence -- replay ping.txt
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use leadership::{Detector, Laboratory, NodeId, Time};

/// Suspects a peer that is silent for a multiple of its recent longest silence.
#[derive(Clone, Debug)]
struct SmoothedSilence {
    factor: f64,
    interval: Duration,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, Debug)]
struct Peer {
    heard: Time,
    longest: Duration,
}

impl SmoothedSilence {
    fn limit(&self, peer: &Peer) -> Duration {
        peer.longest.max(self.interval).mul_f64(self.factor)
    }
}

impl Detector for SmoothedSilence {
    fn heartbeat(&mut self, peer: NodeId, _sequence: u64, _sent: Time, now: Time) {
        // An outage counts only up to the limit, and is forgotten step by step.
        let longest = self.peers.get(&peer).map_or(Duration::ZERO, |peer| {
            now.since(peer.heard).min(self.limit(peer)).max(peer.longest * 63 / 64)
        });
        self.peers.insert(peer, Peer { heard: now, longest });
    }

    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        self.peers
            .get(&peer)
            .map_or(0.0, |state| now.since(state.heard).div_duration_f64(self.limit(state)))
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        self.peers.get(&peer).map(|peer| peer.heard.after(self.limit(peer)))
    }

    fn evidence(&self, peer: NodeId, _: Time) -> String {
        format!("{peer} was silent for {} times its longest recent silence", self.factor)
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        for peer in self.peers.values_mut() {
            peer.heard = peer.heard.after(late).min(now);
        }
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.peers.retain(|peer, _| peers.contains(peer));
    }
}

fn main() -> ExitCode {
    let build = |factor, interval| SmoothedSilence { factor, interval, peers: BTreeMap::new() };
    Laboratory::new().detector("smoothed", "factor", 1.1..=30.0, build).main()
}
