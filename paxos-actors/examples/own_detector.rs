//! A failure detector of your own: `cargo run --example own_detector -- NEW_FOLDER`. The program
//! starts three nodes with it, freezes the leader, and prints why the others have replaced it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_actors::election::Detector;
use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_actors::{Node, NodeHandle, NodeId, Time, actor, data};

/// The limit for a peer with perfectly regular heartbeats.
const LIMIT_MIN: Duration = Duration::from_millis(100);

/// Suspects a peer that is silent for twice its longest recent silence.
#[derive(Clone, Debug, Default)]
pub struct LongestSilence(BTreeMap<NodeId, Peer>);

#[derive(Clone, Debug)]
struct Peer {
    heard: Time,
    longest: Duration,
}

impl Peer {
    fn limit(&self) -> Duration {
        LIMIT_MIN.max(2 * self.longest)
    }
}

impl Detector for LongestSilence {
    fn heartbeat(&mut self, peer: NodeId, _sequence: u64, _sent: Time, now: Time) {
        let peer = self.0.entry(peer).or_insert(Peer { heard: now, longest: Duration::ZERO });
        // An outage counts only up to the limit, and is forgotten step by step.
        peer.longest = now.since(peer.heard).min(peer.limit()).max(peer.longest * 63 / 64);
        peer.heard = now;
    }

    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        self.0.get(&peer).map_or(0.0, |peer| now.since(peer.heard).div_duration_f64(peer.limit()))
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        self.0.get(&peer).map(|peer| peer.heard.after(peer.limit()))
    }

    fn evidence(&self, peer: NodeId, _: Time) -> String {
        let limit = self.0.get(&peer).map_or(LIMIT_MIN, Peer::limit);
        format!("{peer} was silent for longer than its limit of {} ms", limit.as_millis())
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        for peer in self.0.values_mut() {
            peer.heard = peer.heard.after(late).min(now);
        }
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.0.retain(|peer, _| peers.contains(peer));
    }
}

/// The example needs a leader, but no state.
#[data]
#[derive(Default)]
pub struct Nothing;

#[actor(name = "service")]
impl Nothing {}

/// Returns the changes of leader that the nodes have seen, with their reasons.
pub async fn run(folder: &Path, addresses: Vec<String>) -> anyhow::Result<String> {
    let file = init::<Nothing>(&InitOptions::new(folder, addresses))?;
    let changes = Arc::new(Mutex::new(String::new()));
    let frozen = Arc::new(AtomicU64::new(0));
    let mut nodes = BTreeMap::new();
    for node in file.nodes.into_keys() {
        let changes = changes.clone();
        let frozen = frozen.clone();
        let builder = Node::<Nothing>::builder(folder.join("cluster.toml"), node)
            .allow_volatile_data()
            .detector(LongestSilence::default())
            .observer(move |step| {
                if let NodeStep::LeaderChanged(change) = step {
                    changes.lock().push_str(&format!("{node}: {}\n", change.why));
                }
                // An observer that does not return stops its node, as a host that hangs does.
                while frozen.load(Ordering::Relaxed) == node.0 {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        nodes.insert(node, builder.spawn().await?);
    }
    let (first, second, changes) = loop {
        let first = leader_at(&nodes[&NodeId(1)], None).await?;
        let follower = &nodes[&NodeId(first.0 % 3 + 1)];
        leader_at(follower, None).await?;
        frozen.store(first.0, Ordering::Relaxed);
        let second = leader_at(follower, Some(first)).await?;
        let changes = changes.lock().clone();
        frozen.store(0, Ordering::Relaxed);
        // A rival of the first election can replace the leader before any node suspects it.
        if changes.contains(&format!("{first} was silent")) {
            break (first, second, changes);
        }
    };
    for node in nodes.values() {
        node.stop().await;
    }
    Ok(format!("{changes}{second} has replaced {first}"))
}

/// Waits until a node knows a leader other than `old`.
async fn leader_at(node: &NodeHandle, old: Option<NodeId>) -> anyhow::Result<NodeId> {
    let mut leadership = node.leadership();
    let known = leadership.wait_for(|state| state.leader.is_some() && state.leader != old).await?;
    Ok(known.leader.expect("it is known"))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let folder =
        std::env::args().nth(1).ok_or(anyhow::anyhow!("usage: own_detector NEW_FOLDER"))?;
    let addresses = (7401..=7403).map(|port| format!("127.0.0.1:{port}")).collect();
    println!("{}", run(folder.as_ref(), addresses).await?);
    Ok(())
}
