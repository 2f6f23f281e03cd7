//! Random faults and operations. What the status or the guard allows is done under the same
//! faults, and the cluster must keep serving. What is safe must be allowed.
//!
//! `PROCEDURE_SEEDS=0..200` selects the seeds of the long sweep.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use paxos_core::MemberRole::{Learner, Voter, Witness};
use paxos_core::internal::Quorums;
use paxos_core::{MemberRole, Membership, NodeId, Random};
use paxos_machines::{NODES_MAX, in_virtual_time, node_address};
use paxos_net::internal::StopRisk;
use paxos_tests::short_or_full;
use tokio::time::Instant;

use super::operator::{Operator, spec};
use super::{MS, SECOND};

const LAYOUTS: [&[MemberRole]; 6] = [
    &[Voter, Voter, Voter],
    &[Voter, Voter, Witness],
    &[Voter, Voter, Witness],
    &[Voter, Voter, Voter, Learner],
    &[Voter, Voter, Voter, Voter, Witness],
    &[Voter, Voter, Voter, Voter, Voter],
];

/// Each step adds a fault, and then tries an operation.
const STEPS: u32 = 3;

/// How often each operation was allowed, and how often refused.
type Tally = BTreeMap<&'static str, [u32; 2]>;

#[test]
fn allowed_operations_keep_the_cluster_serving_and_safe_ones_are_allowed() {
    let tally = sweep(0..short_or_full(2, 4));
    assert!(tally.values().any(|[allowed, _]| *allowed > 0), "{tally:?}");
    assert!(tally.values().any(|[_, refused]| *refused > 0), "{tally:?}");
}

#[test]
#[ignore = "slow"]
fn each_operation_is_allowed_and_refused_in_a_long_sweep() {
    let seeds = std::env::var("PROCEDURE_SEEDS").unwrap_or_else(|_| "4..60".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let tally = sweep(first.parse().unwrap()..end.parse().unwrap());
    println!("allowed and refused: {tally:?}");
    for operation in ["stop", "change", "transfer"] {
        assert!(!tally[operation].contains(&0), "{tally:?}");
    }
    assert!(tally["rejoin"][0] > 0, "{tally:?}");
}

fn sweep(seeds: Range<u64>) -> Tally {
    let mut tally = Tally::new();
    for seed in seeds {
        println!("seed {seed}");
        in_virtual_time(async {
            let mut run = Run::start(seed).await;
            for _ in 0..STEPS {
                run.add_fault().await;
                let (operation, is_allowed) = run.operate().await;
                println!("  {operation}: allowed: {is_allowed}");
                tally.entry(operation).or_default()[usize::from(!is_allowed)] += 1;
                run.assert_keeps_serving().await;
            }
        });
    }
    tally
}

struct Run {
    operator: Operator,
    random: Random,
    /// Within this time, the nodes notice a fault, and a change of the membership settles.
    calm: Duration,
}

impl Run {
    async fn start(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut spec = spec(LAYOUTS[random.below(LAYOUTS.len() as u64) as usize]);
        if spec.genesis.quorums.acceptors().count() == 5 && random.below(3) == 0 {
            spec.genesis.quorums = Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
        }
        let round_trip = [2, 2, 2, 40, 200, 600][random.below(6) as usize] * MS;
        if random.below(5) == 0 {
            spec.sync_min = 500 * MS;
            spec.sync = 900 * MS;
        }
        let calm = 3 * SECOND + 12 * (round_trip + spec.sync);
        println!("  {round_trip:?}, syncs of {:?}, {:?}", spec.sync, spec.genesis.quorums);
        Run { operator: Operator::start(spec, round_trip, seed).await, random, calm }
    }

    /// Adds a lasting fault, unless it would cost the present leader its quorums.
    async fn add_fault(&mut self) {
        let leader = self.operator.leader();
        let node = self.draw_member();
        let peer = self.draw_member();
        let kind = self.random.below(8);
        let is_cut = kind < 4;
        // The node that the leader no longer reaches, if any.
        let lost = match (is_cut, node == leader) {
            (true, true) => Some(peer),
            (true, false) => (peer == leader).then_some(node),
            (false, _) => Some(node),
        };
        let mut rest = self.counted();
        rest.retain(|other| Some(*other) != lost);
        if !self.operator.working.contains(&node) || !self.can_lead(leader, &rest, None) {
            return;
        }
        match kind {
            0..=2 if node != peer => self.operator.cut_link(node, peer),
            3 if node != peer => self.operator.cut(node, peer),
            4..=6 => self.operator.displace(node).await,
            7 => self.operator.crash(node),
            _ => return,
        }
        println!("  fault {kind} of {node} and {peer}; {leader} leads");
    }

    /// Returns the name of the operation, and whether it was allowed.
    async fn operate(&mut self) -> (&'static str, bool) {
        let mut lost = self.operator.members.members.keys().copied();
        let lost = lost.find(|node| !self.operator.working.contains(node));
        let leader = self.operator.leader();
        let node = if self.random.below(3) == 0 { leader } else { self.draw_member() };
        let kind = self.random.below(8);
        let can_ask = |lost| self.operator.are_linked(lost, leader) && self.is_safe(None, None);
        match (kind, lost) {
            (0, Some(lost)) if can_ask(lost) => {
                self.operator.crash(lost);
                self.operator.rejoin(lost).await;
                ("rejoin", true)
            }
            (1, _) if node != leader => ("transfer", self.transfer(node).await),
            (..=3, _) => ("stop", self.stop(node).await),
            _ => ("change", self.change(node).await),
        }
    }

    /// The status asks no node about the future, so it gets the time to notice a fault.
    async fn stop(&mut self, node: NodeId) -> bool {
        self.operator.pass(self.calm).await;
        let end = Instant::now() + 30 * SECOND;
        loop {
            let Err(risk) = self.operator.admin.health().await.check_without(&[node]) else {
                println!("  {node} stops");
                self.operator.crash(node);
                return true;
            };
            // With too few replicas, a change never settles.
            if risk == StopRisk::Changing || !self.is_safe(Some(node), None) {
                return false;
            }
            assert!(Instant::now() < end, "{node} could stop, but: {risk}");
            self.operator.pass(SECOND).await;
        }
    }

    async fn transfer(&mut self, to: NodeId) -> bool {
        let leader = self.operator.leader();
        let is_safe = self.can_lead(to, &self.counted(), None);
        let answer = self.operator.admin.transfer(leader, Some(to)).await;
        assert_eq!(answer.clone().ok(), is_safe.then_some(to), "to {to}: {answer:?}");
        is_safe
    }

    async fn change(&mut self, node: NodeId) -> bool {
        let next = self.draw_change(node);
        println!("  requests {:?}", next.members);
        let is_safe = self.is_safe(None, Some(&next));
        let answer = self.operator.change(next).await;
        assert!(answer.is_ok() || !is_safe, "a safe change is refused: {answer:?}");
        answer.is_ok()
    }

    /// A removed leader serves until its removal has settled, so one command proves nothing.
    async fn assert_keeps_serving(&mut self) {
        self.operator.assert_serves().await;
        self.operator.pass(self.calm).await;
        self.operator.assert_serves().await;
    }

    fn draw_member(&mut self) -> NodeId {
        let members = &self.operator.members.members;
        *members.keys().nth(self.random.below(members.len() as u64) as usize).unwrap()
    }

    fn draw_change(&mut self, node: NodeId) -> Membership {
        let members = &self.operator.members;
        let has_room = members.next_id.0 <= NODES_MAX;
        let next = match self.random.below(5) {
            0 if has_room => members.added(Voter, node_address(members.next_id)),
            1 if has_room => Ok(self.operator.replaced(node)),
            2 if members.members[&node].role == Voter => members.with_role(node, Learner),
            _ => members.without(node),
        };
        next.ok().filter(|next| next.candidates().next().is_some()).unwrap_or(members.clone())
    }

    /// The working nodes with a link to the leader. About the others, the leader knows nothing.
    fn counted(&self) -> BTreeSet<NodeId> {
        let leader = self.operator.leader();
        let mut nodes = self.operator.working.clone();
        nodes.retain(|node| self.operator.are_linked(*node, leader));
        nodes
    }

    /// Whether one of the nodes that count could lead without a node, or after a change.
    fn is_safe(&self, without: Option<NodeId>, next: Option<&Membership>) -> bool {
        let mut nodes = self.counted();
        nodes.retain(|node| Some(*node) != without);
        nodes.iter().any(|leader| self.can_lead(*leader, &nodes, next))
    }

    fn can_lead(
        &self,
        leader: NodeId,
        nodes: &BTreeSet<NodeId>,
        next: Option<&Membership>,
    ) -> bool {
        let members = next.unwrap_or(&self.operator.members);
        let linked = || nodes.iter().filter(|node| self.operator.are_linked(leader, **node));
        nodes.contains(&leader)
            && members.candidates().any(|candidate| candidate == leader)
            && members.quorums.is_phase1(linked())
            && members.quorums.is_phase2(linked())
    }
}
