//! Random membership changes in clusters of complete nodes, some of which are dead or lag. The test
//! knows which nodes work, and so what the leader must answer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use paxos_checkers::sum::Sum;
use paxos_core::internal::Quorums;
use paxos_core::{MemberRole, Membership, NodeId, Random};
use paxos_net::ClientError;
use paxos_net::protocol::Refused;
use paxos_virtual::{
    Bottleneck, Cluster, CounterKind, LinkProfile, PaddedAdd, PaddedSum, Printed, Setup, Trace,
    in_virtual_time,
};
use tokio::time::Instant;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[test]
#[ignore = "slow"]
fn the_guard_refuses_exactly_the_changes_that_would_stop_the_cluster() {
    let answers = sweep(0..4);
    assert!(answers.iter().any(Result::is_ok) && answers.iter().any(Result::is_err));
}

#[test]
#[ignore = "slow"]
fn the_guard_meets_each_shortfall_and_each_fault() {
    let answers = sweep(4..40);
    let refusals: Vec<_> = answers.iter().filter_map(|it| it.as_ref().err()).collect();
    println!("{} changes, {} refused", answers.len(), refusals.len());
    let shortfalls = ["for commands", "for elections", "no node that can lead"];
    let faults = ["is down", "not up to date", "does not sync", "full disk", "has yet to start"];
    for reason in shortfalls.iter().chain(&faults) {
        assert!(refusals.iter().any(|why| why.contains(reason)), "never: {reason}");
    }
}

#[test]
fn a_forced_change_is_made_although_it_stops_the_cluster() {
    in_virtual_time(async {
        let mut cluster = Cluster::new(3, 1, MS, Trace::new(Printed::Nothing)).unwrap();
        [1, 2].into_iter().for_each(|node| cluster.start(NodeId(node)).unwrap());
        cluster.settle(MS).await.unwrap();
        let admin = cluster.admin().unwrap();
        let known = admin.members().await.unwrap();
        let next = known.membership.with_role(NodeId(2), MemberRole::Learner).unwrap();
        let refusal = admin.reconfigure(known.from, next.clone()).await.unwrap_err();
        assert!(refusal.certainly_not_applied() && refusal.to_string().contains("node 3 is down"));
        admin.force_reconfigure(known.from, next).await.unwrap();
        tokio::time::sleep(SECOND).await;
        admin.execute_as::<Sum>(&1).await.unwrap_err();
    });
}

/// The leader learns the probe before its follower can report it.
#[test]
fn a_working_voter_of_two_is_not_replaced_by_one_that_has_yet_to_start() {
    for seed in 0..4 {
        in_virtual_time(async {
            let mut cluster = Cluster::new(2, seed, MS, Trace::new(Printed::Nothing)).unwrap();
            [1, 2].into_iter().for_each(|node| cluster.start(NodeId(node)).unwrap());
            cluster.settle(MS).await.unwrap();
            let follower = NodeId(3 - cluster.leader().unwrap().node.0);
            let admin = cluster.admin().unwrap();
            let known = admin.members().await.unwrap();
            let rest = known.membership.without(follower).unwrap();
            let next = rest.added(MemberRole::Voter, "192.0.2.3:7400".to_owned()).unwrap();
            let refusal = admin.reconfigure(known.from, next).await.unwrap_err();
            assert!(refusal.to_string().contains("has yet to start"), "{refusal}");
        });
    }
}

/// The guard waits for the disk of the learner, and restarts with each attempt of the client.
#[test]
fn a_distant_learner_that_the_quorum_needs_is_promoted_within_the_usual_timeout() {
    in_virtual_time(async {
        let round_trip = 300 * MS;
        let mut setup = Setup::of_voters(3, MS).unwrap();
        setup.learners = 1;
        let mut cluster = Cluster::of(&setup, 1, Trace::new(Printed::Nothing)).unwrap();
        cluster.checkers().allow_round_trips(SECOND, setup.election.heartbeat_interval);
        cluster.set_links(LinkProfile { round_trip, ..LinkProfile::default() });
        cluster.start(NodeId(1)).unwrap();
        cluster.start(NodeId(2)).unwrap();
        cluster.settle(round_trip).await.unwrap();
        // As the leader, it would restart before it answers.
        cluster.start(NodeId(4)).unwrap();
        cluster.settle(round_trip).await.unwrap();
        let admin = cluster.admin().unwrap();
        let known = admin.members().await.unwrap();
        let next = known.membership.with_role(NodeId(4), MemberRole::Voter).unwrap();
        // The answer needs the restart of the new voter, which this test leaves out.
        let answer = admin.reconfigure(known.from, next.clone()).await;
        assert_eq!(admin.members().await.unwrap().membership, next, "{answer:?}");
    });
}

/// Returns the answers of the leaders.
fn sweep(seeds: Range<u64>) -> Vec<Result<(), String>> {
    seeds.flat_map(|seed| in_virtual_time(OperatedCluster::run(seed))).collect()
}

struct OperatedCluster {
    cluster: Cluster,
    random: Random,
    members: Membership,
    /// The nodes that run without a fault.
    working: Vec<NodeId>,
}

impl OperatedCluster {
    async fn run(seed: u64) -> Vec<Result<(), String>> {
        println!("seed {seed}");
        let (mut operated, mut answers) = (Self::start(seed).await, Vec::new());
        for _ in 0..5 {
            let base = operated.cluster.admin().unwrap().members().await.unwrap().from;
            // The request follows at once, so the leader cannot have noticed the fault.
            operated.impair_a_follower().await;
            let next = operated.draw_change();
            let expected = operated.works_with(&next) || operated.only_adds_a_vote(&next);
            let admin = operated.cluster.admin().unwrap();
            let answer = match admin.reconfigure(base, next.clone()).await {
                // A leader that is promoted restarts before it answers.
                Ok(_) | Err(ClientError::ChangeOutcomeUnknown(_)) => Ok(()),
                Err(ClientError::Refused(Refused::UnsafeChange { why })) => Err(why),
                Err(other) => panic!("{other}"),
            };
            assert_eq!(answer.is_ok(), expected, "{answer:?}: {:?} in {next:?}", operated.working);
            answers.push(answer);
            if expected {
                operated.members = next;
            }
            // New nodes never start here.
            if !operated.works_with(&operated.members) {
                return answers;
            }
            operated.await_command().await;
        }
        // The remaining nodes must also be able to elect a leader.
        let leader = operated.cluster.leader().unwrap().node;
        operated.cluster.crash(leader);
        operated.cluster.start(leader).unwrap();
        operated.await_command().await;
        answers
    }

    async fn start(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut setup = Setup::of_voters(3 + random.below(3), MS).unwrap();
        if random.below(3) == 0 {
            setup.quorums = draw_quorums(&mut random, &setup.quorums);
        }
        setup.witnesses = random.below(4) == 0;
        setup.learners = if setup.witnesses { 2 } else { random.below(2) };
        (setup.service, setup.snapshot_bytes) = (CounterKind::Padded, 64 << 20);
        let round_trip = if seed % 4 == 3 { 200 * MS } else { MS };
        let mut cluster = Cluster::of(&setup, seed, Trace::new(Printed::Nothing)).unwrap();
        cluster.checkers().allow_round_trips(SECOND, setup.election.heartbeat_interval);
        cluster.set_links(LinkProfile { round_trip, ..LinkProfile::default() });
        cluster.nodes().into_iter().for_each(|node| cluster.start(node).unwrap());
        cluster.settle(round_trip).await.unwrap();
        cluster.checkers().allow_elections();
        let members = cluster.admin().unwrap().members().await.unwrap().membership;
        OperatedCluster { working: cluster.nodes(), cluster, random, members }
    }

    /// Gives a node a lasting fault, if the cluster can do without it.
    async fn impair_a_follower(&mut self) {
        let (node, leader) = (self.draw_member(), self.cluster.leader().unwrap().node);
        let before = self.working.clone();
        self.working.retain(|other| *other != node);
        if node == leader || self.working == before || !self.works_with(&self.members) {
            return self.working = before;
        }
        let role = self.members.members[&node].role;
        let others = self.cluster.nodes().into_iter().filter(|other| *other != node);
        match self.random.below(8) {
            0 => self.cluster.stall_disk(node, 3600 * SECOND),
            1 => {
                // The segments that the log has prepared must fill too.
                self.cluster.fill_disk(node, true);
                for _ in 0..16 {
                    self.write(leader, PaddedAdd::new(1, 10_000)).await;
                }
                tokio::time::sleep(SECOND).await;
            }
            2 => others.for_each(|other| self.cluster.cut(other, node)),
            3 => others.for_each(|other| self.cluster.cut(node, other)),
            4..=6 if role.learns() => {
                // These links carry heartbeats, but need minutes for the following command.
                let bottleneck = Some(Bottleneck { bits_per_second: 64_000, queue: SECOND });
                let slow = LinkProfile { round_trip: MS, bottleneck, ..LinkProfile::default() };
                others.for_each(|other| self.cluster.set_link(node, other, slow));
                self.write(leader, PaddedAdd::new(1, 1_000_000).stored()).await;
            }
            _ => self.cluster.crash(node),
        }
    }

    async fn write(&self, via: NodeId, command: PaddedAdd) {
        self.cluster.local_client(via).unwrap().execute_as::<PaddedSum>(&command).await.unwrap();
    }

    fn draw_member(&mut self) -> NodeId {
        let place = self.random.below(self.members.members.len() as u64);
        *self.members.members.keys().nth(place as usize).unwrap()
    }

    /// A valid change: that of a command of `members`, or new weights and thresholds.
    fn draw_change(&mut self) -> Membership {
        loop {
            let (node, members) = (self.draw_member(), &self.members);
            let role = members.members[&node].role;
            let address = format!("192.0.2.{}:7400", members.next_id.0);
            let next = match self.random.below(7) {
                0 => members.added(MemberRole::ALL[self.random.below(4) as usize], address),
                1 => members.without(node).and_then(|rest| rest.added(role, address)),
                2 | 3 if role == MemberRole::Voter => members.with_role(node, MemberRole::Learner),
                2 | 3 if role == MemberRole::Learner => members.with_role(node, MemberRole::Voter),
                4 => {
                    let quorums = draw_quorums(&mut self.random, &members.quorums);
                    Ok(Membership { quorums, ..members.clone() })
                }
                _ => members.without(node),
            };
            if let Some(next) = next.ok().filter(|next| next.candidates().next().is_some()) {
                return next;
            }
        }
    }

    fn works_with(&self, members: &Membership) -> bool {
        members.quorums.is_phase1(&self.working)
            && members.quorums.is_phase2(&self.working)
            && self.has_candidate(members)
    }

    fn has_candidate(&self, members: &Membership) -> bool {
        members.candidates().any(|node| self.working.contains(&node))
    }

    /// Whether the acceptors of `next` are the working ones and a new node.
    fn only_adds_a_vote(&self, next: &Membership) -> bool {
        let working = self.members.quorums.acceptors().filter(|node| self.working.contains(node));
        working.chain([self.members.next_id]).eq(next.quorums.acceptors())
            && self.has_candidate(next)
    }

    /// Lets a change take effect, and runs a command. Removed nodes stop meanwhile.
    async fn await_command(&mut self) {
        let end = Instant::now() + 5 * SECOND;
        while let Err(why) = self.cluster.run_until(end).await {
            let has_stopped = |node: &NodeId| why.starts_with(&format!("{node}: "));
            let node = self.cluster.nodes().into_iter().find(has_stopped).expect(&why);
            assert!(self.members.has_removed(node) && why.contains("removed"), "{why}");
            self.cluster.crash(node);
        }
        let admin = self.cluster.admin().unwrap();
        admin.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap();
        assert_eq!(admin.members().await.unwrap().membership, self.members);
    }
}

/// Random weights and thresholds for the same acceptors.
fn draw_quorums(random: &mut Random, of: &Quorums) -> Quorums {
    let weights: BTreeMap<_, _> = of.acceptors().map(|node| (node, 1 + random.below(3))).collect();
    let total: u64 = weights.values().sum();
    let phase2 = 1 + random.below(total);
    Quorums::weighted(weights, total + 1 - phase2, phase2).unwrap()
}
