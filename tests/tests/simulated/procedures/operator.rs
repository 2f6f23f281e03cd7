//! A cluster, and an operator that knows which of its nodes and links work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_actors::driver::NodeStep;
use paxos_actors::internal::MemoryDisk;
use paxos_checkers::sum::Sum;
use paxos_core::internal::{Life, Quorums};
use paxos_core::{Ballot, Member, MemberRole, Membership, NodeId, Slot, Time, Value};
use paxos_machines::{
    ClusterSpec, LinkProfile, Monitor, Printed, Trace, VirtualCluster, node_address,
};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientConfig, ClientError};
use tokio::time::{Instant, timeout};

use super::{MS, SECOND};

/// A cluster that works serves a command, or lets a node rejoin, within this time.
const PROGRESS_MAX: Duration = Duration::from_secs(120);

/// Checks that all nodes apply the same values.
#[derive(Default)]
struct Agreement {
    applied: BTreeMap<Slot, Value>,
    leader: Option<Ballot>,
    violation: Option<String>,
}

impl Monitor for Agreement {
    fn observe(&mut self, now: Time, node: NodeId, step: &NodeStep<'_>) {
        match step {
            NodeStep::Applied { slot, value } => {
                let first = self.applied.entry(*slot).or_insert_with(|| (*value).clone());
                if first != *value {
                    self.violation = Some(format!("{node} applies another value in {slot}"));
                }
            }
            NodeStep::LeaderChanged(change) => {
                println!("    {now} {node}: {change}");
                self.leader = self.leader.max(change.leader);
            }
            _ => {}
        }
    }

    fn leader(&self) -> Option<Ballot> {
        self.leader
    }

    fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }
}

pub struct Operator {
    pub cluster: VirtualCluster,
    pub admin: Client,
    pub members: Membership,
    /// The members that run their present life.
    pub working: BTreeSet<NodeId>,
    /// The directions that lose all datagrams.
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// The nodes that have stopped by themselves, with their reasons.
    pub exits: BTreeMap<NodeId, String>,
    round_trip: Duration,
    acknowledged: u64,
    uncertain: u64,
}

/// A cluster with these roles and fast disks.
pub fn spec(roles: &[MemberRole]) -> ClusterSpec {
    let nodes = (1..).map(NodeId).zip(roles);
    let members =
        nodes.map(|(node, role)| (node, Member { role: *role, address: node_address(node) }));
    ClusterSpec::of::<Sum>(Membership::of(members.collect()).unwrap())
}

impl Operator {
    /// Starts all nodes, and returns when they serve.
    pub async fn start(spec: ClusterSpec, round_trip: Duration, seed: u64) -> Self {
        let members = spec.genesis.clone();
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) =
            VirtualCluster::new(spec, seed, trace, |_| Agreement::default()).unwrap();
        cluster.set_links(LinkProfile::of(round_trip));
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
        }
        let admin =
            cluster.admin().unwrap().with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        let mut operator = Operator {
            working: members.members.keys().copied().collect(),
            cluster,
            admin,
            members,
            cuts: BTreeSet::new(),
            exits: BTreeMap::new(),
            round_trip,
            acknowledged: 0,
            uncertain: 0,
        };
        operator.assert_serves().await;
        operator.pass(SECOND + 8 * round_trip).await;
        operator
    }

    /// A cluster of these roles on a local network.
    pub async fn of(roles: &[MemberRole]) -> Self {
        Self::start(spec(roles), 2 * MS, 1).await
    }

    pub fn leader(&self) -> NodeId {
        self.cluster.leader().unwrap().node
    }

    pub fn followers(&self) -> Vec<NodeId> {
        self.members.members.keys().copied().filter(|node| *node != self.leader()).collect()
    }

    /// Runs the cluster. Only removed nodes and former lives may stop.
    pub async fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while let Err(why) = self.cluster.run_until(end).await {
            let has_stopped = |node: &NodeId| why.starts_with(&format!("{node}: "));
            let node = self.cluster.nodes().into_iter().find(has_stopped).expect(&why);
            let is_expected = why.contains("was removed") || why.contains("a former life");
            assert!(is_expected && !self.working.contains(&node), "{why}");
            self.cluster.crash(node);
            self.exits.insert(node, why);
        }
    }

    /// Runs a command, and checks that no earlier one is lost or doubled.
    pub async fn assert_serves(&mut self) {
        let end = Instant::now() + PROGRESS_MAX;
        loop {
            match self.admin.execute_as::<Sum>(&1).await {
                Ok(sum) => {
                    self.acknowledged += 1;
                    assert!(
                        (self.acknowledged..=self.acknowledged + self.uncertain).contains(&sum)
                    );
                    return;
                }
                Err(error) => {
                    assert!(Instant::now() < end, "the cluster has stopped: {error}");
                    self.uncertain += u64::from(!error.certainly_not_applied());
                }
            }
            self.pass(100 * MS).await;
        }
    }

    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cuts.insert((from, to));
        self.cluster.cut(from, to);
    }

    pub fn cut_link(&mut self, one: NodeId, other: NodeId) {
        self.cut(one, other);
        self.cut(other, one);
    }

    pub fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }

    pub fn crash(&mut self, node: NodeId) {
        self.working.remove(&node);
        self.cluster.crash(node);
    }

    /// Requests a change, and starts its new nodes. Fails with the reason of the guard.
    pub async fn change(&mut self, next: Membership) -> Result<(), String> {
        let end = Instant::now() + PROGRESS_MAX;
        loop {
            let known = self.admin.members().await.unwrap();
            if known.settled || known.next >= known.from {
                return self.change_from(known.from, next).await;
            }
            assert!(Instant::now() < end, "the previous change takes no effect");
            self.pass(100 * MS).await;
        }
    }

    /// The same with one request.
    pub async fn change_from(&mut self, base: Slot, next: Membership) -> Result<(), String> {
        match self.admin.reconfigure(base, next.clone()).await {
            Ok(_) => {}
            Err(ClientError::Refused(Refused::UnsafeChange { why })) => return Err(why),
            Err(other) => panic!("{other}"),
        }
        self.working.retain(|node| next.members.contains_key(node));
        for (node, member) in next.members.range(self.members.next_id..) {
            self.cluster.add_machine(*node, member.role).unwrap();
            self.cluster.set_links(LinkProfile::of(self.round_trip));
            self.cluster.start(*node).unwrap();
            self.working.insert(*node);
        }
        self.members = next;
        Ok(())
    }

    /// The members with a new node of the same role and votes in the place of this one.
    pub fn replaced(&self, node: NodeId) -> Membership {
        let new = self.members.next_id;
        let mut next = self.members.clone();
        let role = next.members.remove(&node).unwrap().role;
        next.members.insert(new, Member { role, address: node_address(new) });
        next.next_id = NodeId(new.0 + 1);
        let old = &self.members.quorums;
        let successor = |acceptor| if acceptor == node { new } else { acceptor };
        let weights =
            old.acceptors().map(|acceptor| (successor(acceptor), old.weight([&acceptor])));
        next.quorums = Quorums::weighted(weights.collect(), old.phase1(), old.phase2()).unwrap();
        next
    }

    /// Starts a node that is down with an empty disk, and lets it rejoin.
    pub async fn rejoin(&mut self, node: NodeId) {
        let disk = self.request_life(node).await;
        self.start_life(node, disk);
    }

    pub fn start_life(&mut self, node: NodeId, disk: MemoryDisk) {
        self.cluster.replace_disk(node, disk);
        self.cluster.start(node).unwrap();
        self.working.insert(node);
    }

    /// Cuts a running node off, until a second process on another host has got its next life. That
    /// life does not start. The former one keeps its connections, unless the rejoin takes long.
    pub async fn displace(&mut self, node: NodeId) {
        let mut peers = self.cluster.nodes();
        peers.retain(|peer| *peer != node);
        for peer in &peers {
            self.cluster.cut(node, *peer);
            self.cluster.cut(*peer, node);
        }
        self.request_life(node).await;
        self.working.remove(&node);
        for direction in peers.into_iter().flat_map(|peer| [(node, peer), (peer, node)]) {
            if !self.cuts.contains(&direction) {
                self.cluster.reconnect(direction.0, direction.1);
            }
        }
    }

    /// How often a node has got a new life.
    pub async fn rejoins_of(&self, node: NodeId) -> u64 {
        let details = self.admin.statuses().await.into_values().flatten();
        let newest = details.filter_map(|details| details.lives.get(&node).copied()).max();
        let lives = std::iter::successors(Some(Life::FIRST), |life| life.next());
        lives.take_while(|life| Some(*life) < newest).count() as u64
    }

    /// Runs the cluster until `status --check` passes.
    pub async fn await_health(&mut self) {
        let end = Instant::now() + PROGRESS_MAX;
        loop {
            let health = self.admin.health().await;
            if health.status.leader.is_some() && health.is_healthy() {
                return;
            }
            assert!(Instant::now() < end, "{:?}", health.findings);
            self.pass(200 * MS).await;
        }
    }

    async fn request_life(&mut self, node: NodeId) -> MemoryDisk {
        let request = self.cluster.request_life(node, MemoryDisk::new(), |why| println!("{why}"));
        timeout(PROGRESS_MAX, request).await.expect("the node rejoins in time").unwrap()
    }
}
