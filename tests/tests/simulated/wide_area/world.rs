//! A cluster with a record of the messages between its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_core::internal::{ClusterEntry, ElectionMessage, RoundId, SnapshotMessage};
use paxos_core::{AcceptorMessage, LocalMessage, Message, NodeId, ProposerMessage, Slot, Value};
use paxos_net::Client;
use paxos_virtual::{
    Cluster, CounterKind, LinkProfile, PaddedAdd, PaddedSum, Printed, Setup, Trace,
};
use tokio::time::Instant;

use super::{MS, SECOND};

pub struct World {
    pub cluster: Cluster,
    pub seen: Arc<Mutex<Seen>>,
}

/// Times count from the start of the run.
#[derive(Default)]
pub struct Seen {
    /// By sender and receiver, when the last heartbeat that has arrived was sent.
    pub heartbeats: BTreeMap<(NodeId, NodeId), Duration>,
    /// The length in the last `Confirm`; `None`: the initial one.
    pub lease: Option<Duration>,
    /// The longest time that a `Confirm` took to an acceptor.
    pub slowest_confirm: Duration,
    confirms_sent: BTreeMap<u64, Duration>,
    pub first_prepare: Option<Duration>,
    pub first_promise: Option<Duration>,
    /// The nodes that have ever given up a leadership or a campaign.
    pub resigned: BTreeSet<NodeId>,
    /// The size of the last snapshot of which a chunk has arrived.
    pub snapshot_bytes: u64,
    /// The first slot that each node has not applied.
    pub next: BTreeMap<NodeId, Slot>,
    /// The applied slots that announce the date.
    pub announcements: BTreeSet<Slot>,
}

impl World {
    /// Voters that have just started. With the variable `TRACE`, every event is printed.
    pub fn starting(nodes: u64, link: LinkProfile, adjust: impl FnOnce(&mut Setup)) -> Self {
        let mut setup = Setup::of_voters(nodes, MS).unwrap();
        setup.service = CounterKind::Padded;
        setup.snapshot_bytes = 64 << 20;
        adjust(&mut setup);
        let printed = std::env::var_os("TRACE").map_or(Printed::Nothing, |_| Printed::Events);
        let mut cluster = Cluster::of(&setup, 1, Trace::new(printed)).unwrap();
        let seen = Arc::<Mutex<Seen>>::default();
        let shared = seen.clone();
        cluster.set_listener(Arc::new(Mutex::new(move |now, node, step: &NodeStep<'_>| {
            shared.lock().observe(now, node, step);
        })));
        cluster.set_links(link);
        cluster.nodes().into_iter().for_each(|node| cluster.start(node).unwrap());
        World { cluster, seen }
    }

    /// Voters with a leader. Another election fails the test, until it is allowed.
    pub async fn led(nodes: u64, link: LinkProfile) -> Self {
        Self::led_with(nodes, link, |_| {}).await
    }

    pub async fn led_with(nodes: u64, link: LinkProfile, adjust: impl FnOnce(&mut Setup)) -> Self {
        let mut world = Self::starting(nodes, link, adjust);
        world.cluster.settle(link.round_trip).await.unwrap();
        world
    }

    pub fn now(&self) -> Duration {
        self.cluster.trace.elapsed()
    }

    pub fn leader(&self) -> NodeId {
        self.cluster.checkers().leader().unwrap().node
    }

    /// The number of ballots that have led.
    pub fn leaders(&self) -> usize {
        self.cluster.checkers().leaders()
    }

    pub fn followers(&self) -> Vec<NodeId> {
        self.others(self.leader())
    }

    pub fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.cluster.nodes().into_iter().filter(|other| *other != node).collect()
    }

    pub fn client(&self, node: NodeId) -> Client {
        self.cluster.local_client(node).unwrap()
    }

    /// Whether a node has applied as much as the leader.
    pub fn has_caught_up(&self, node: NodeId) -> bool {
        let seen = self.seen.lock();
        seen.next.get(&node) >= seen.next.get(&self.leader())
    }

    /// Cuts both directions between two nodes.
    pub fn separate(&self, one: NodeId, other: NodeId) {
        self.cluster.cut(one, other);
        self.cluster.cut(other, one);
    }

    pub fn isolate(&self, node: NodeId) {
        self.others(node).into_iter().for_each(|other| self.separate(node, other));
    }

    pub async fn pass(&mut self, duration: Duration) {
        assert_eq!(self.cluster.run_until(Instant::now() + duration).await, Ok(None));
    }

    /// Returns the time until a condition holds.
    pub async fn wait_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Duration {
        let since = Instant::now();
        while !holds(self) {
            assert!(since.elapsed() < 60 * SECOND, "not within a minute: {what}");
            self.pass(5 * MS).await;
        }
        since.elapsed()
    }

    /// Runs a small command at a node, and returns how long it took.
    pub async fn write(&mut self, node: NodeId) -> Duration {
        let since = Instant::now();
        let reply = self.client(node).execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await;
        self.cluster.check().await.unwrap();
        reply.unwrap();
        since.elapsed()
    }

    /// Runs commands at each running node in turn. None may fail.
    pub async fn work(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            for node in self.cluster.nodes() {
                if self.cluster.runs(node) {
                    self.write(node).await;
                    self.pass(100 * MS).await;
                }
            }
        }
    }
}

impl Seen {
    fn observe(&mut self, now: Duration, node: NodeId, step: &NodeStep<'_>) {
        match step {
            NodeStep::Sent(envelope) => self.on_sent(now, &envelope.message),
            NodeStep::Received { from, message } => self.on_received(now, *from, node, message),
            NodeStep::Applied { slot, value } => {
                self.next.insert(node, slot.next());
                if let Value::Commands(batch) = value
                    && let Some(entry) = ClusterEntry::decode(&batch.bytes)
                    && entry.announcement().is_some()
                {
                    self.announcements.insert(*slot);
                }
            }
            NodeStep::Restored { next } => {
                self.next.insert(node, *next);
            }
            _ => {}
        }
    }

    fn on_sent(&mut self, now: Duration, message: &Message) {
        match message {
            Message::Acceptor(AcceptorMessage::Confirm { round, .. }) => {
                self.lease = RoundId::from(*round).lease();
                self.confirms_sent.insert(*round, now);
            }
            Message::Acceptor(AcceptorMessage::Prepare { .. }) => {
                self.first_prepare.get_or_insert(now);
            }
            Message::Proposer(ProposerMessage::Promise(_)) => {
                self.first_promise.get_or_insert(now);
            }
            Message::Local(LocalMessage::Resigned { ballot, .. }) => {
                self.resigned.insert(ballot.node);
            }
            _ => {}
        }
    }

    fn on_received(&mut self, now: Duration, from: NodeId, to: NodeId, message: &Message) {
        match message {
            Message::Election(ElectionMessage::Heartbeat(heartbeat)) => {
                self.heartbeats.insert((from, to), Duration::from_micros(heartbeat.sent.0));
            }
            Message::Acceptor(AcceptorMessage::Confirm { round, .. }) => {
                self.slowest_confirm = self.slowest_confirm.max(now - self.confirms_sent[round]);
            }
            Message::Snapshot(SnapshotMessage::Chunk { snapshot, .. }) => {
                self.snapshot_bytes = snapshot.bytes;
            }
            _ => {}
        }
    }
}
