//! Each verdict of the guard, and the time at which it comes.

use std::assert_matches;
use std::collections::BTreeSet;

use paxos_core::internal::{Heartbeat, Origin, SurveyAnswer};
use paxos_core::{Ballot, Configurations, MemberRole, Membership};

use super::link_survey::OwnLinks;
use super::*;
use Decided::{Passed, Undecided};

const LEADER: NodeId = NodeId(1);
const BALLOT: Ballot = Ballot { round: 1, node: LEADER, incarnation: 1 };

/// The guard is asked at this interval. A probe and a round are complete by the next time.
const STEP_MS: u64 = 10;

/// The guard of node 1, and members that answer its messages unless a test says otherwise.
struct Cluster {
    guard: ChangeGuard,
    evidence: LeaderEvidence,
    now: Time,
    ticket: u64,
    deadline_ms: u64,
    /// The guard is asked until this time, or until the deadline.
    pause_ms: u64,
    /// Whether probes are chosen.
    chooses: bool,
    /// These members learn no further slot.
    lagging: BTreeSet<u64>,
    /// These members sync no further slot.
    stalled: BTreeSet<u64>,
    /// The first node of each pair does not hear the second one.
    cuts: BTreeSet<(u64, u64)>,
    /// When the guard has sent its probes and its rounds, in ms.
    probes: Vec<u64>,
    rounds: Vec<u64>,
}

impl Cluster {
    fn of(members: Membership) -> Self {
        let heartbeat = Heartbeat { leader: Some(BALLOT), can_lead: true, ..Heartbeat::default() };
        let peers = members.members.keys().copied().filter(|node| *node != LEADER);
        let evidence = LeaderEvidence {
            ballot: BALLOT,
            next: Slot::FIRST,
            reached: peers.clone().collect(),
            heartbeats: peers.map(|node| (node, heartbeat.clone())).collect(),
            configurations: Configurations::genesis(members),
            links: OwnLinks::default(),
            pace: Duration::ZERO,
            report_time: Duration::ZERO,
            rejoin_obstacle: None,
        };
        Cluster {
            guard: ChangeGuard::default(),
            evidence,
            now: Time(0),
            ticket: 1,
            deadline_ms: 100_000,
            pause_ms: u64::MAX,
            chooses: true,
            lagging: BTreeSet::new(),
            stalled: BTreeSet::new(),
            cuts: BTreeSet::new(),
            probes: Vec::new(),
            rounds: Vec::new(),
        }
    }

    fn crash(mut self, node: u64) -> Self {
        self.evidence.reached.remove(&NodeId(node));
        self
    }

    fn remove(&mut self, node: u64) -> Decided<()> {
        self.change(self.evidence.present().without(NodeId(node)).unwrap())
    }

    fn change(&mut self, next: Membership) -> Decided<()> {
        self.request(next, "admin/ada".to_owned())
    }

    fn rejoin(&mut self, node: u64) -> Decided<()> {
        self.request(self.evidence.present().clone(), Reconfigure::by_rejoin_of(NodeId(node)))
    }

    fn request(&mut self, membership: Membership, by: String) -> Decided<()> {
        let request = self.guarded(membership, by);
        self.decide(|guard, now, evidence| guard.check_change(now, &request, evidence))
    }

    fn guarded(&self, membership: Membership, by: String) -> GuardedChange {
        let origin = Origin { node: LEADER, incarnation: 1, number: self.ticket };
        let change = Reconfigure { base: Slot::FIRST, membership, origin, by };
        GuardedChange { ticket: self.ticket, change, deadline: at(self.deadline_ms) }
    }

    fn transfer(&mut self, to: Option<u64>) -> Decided<Option<NodeId>> {
        let deadline = at(self.deadline_ms);
        let request = GuardedTransfer { to: to.map(NodeId), since: self.now, deadline };
        self.decide(|guard, now, evidence| guard.check_transfer(now, request, evidence))
    }

    fn decide<T>(
        &mut self,
        check: impl Fn(&mut ChangeGuard, Time, &LeaderEvidence) -> GuardVerdict<T>,
    ) -> Decided<T> {
        loop {
            let now_ms = self.now.0 / 1000;
            let messages = match check(&mut self.guard, self.now, &self.evidence) {
                GuardVerdict::Pass(value) => return Decided::Passed(now_ms, value),
                GuardVerdict::Refuse(why) => return Decided::Refused(now_ms, why),
                GuardVerdict::Wait(messages) => messages,
            };
            if let Some(round) = messages.round {
                self.rounds.push(now_ms);
                self.survey(round);
            }
            if let Some(LocalMessage::Propose { ticket, .. }) = messages.probe {
                self.probes.push(now_ms);
                self.propose(ticket);
            }
            self.now = at(now_ms + STEP_MS);
            if now_ms >= self.deadline_ms.min(self.pause_ms) {
                return Decided::Undecided;
            }
        }
    }

    fn survey(&mut self, round: SurveyRound) {
        let hears = |node: &NodeId, peer: &NodeId| !self.cuts.contains(&(node.0, peer.0));
        for node in &self.evidence.reached {
            if hears(&LEADER, node) {
                self.guard.survey.on_round(*node, round, &self.evidence.links);
            }
            let peers = self.evidence.reached.iter().chain([&LEADER]);
            let heard = peers.filter(|peer| hears(node, peer)).map(|peer| (*peer, round.began));
            let is_log_stalled = self.stalled.contains(&node.0);
            let answer = SurveyAnswer { ballot: BALLOT, heard: heard.collect(), is_log_stalled };
            self.guard.survey.on_answer(*node, answer);
        }
    }

    fn propose(&mut self, ticket: u64) {
        self.guard.on_proposed(self.now, ticket, self.evidence.next);
        if !self.chooses {
            return;
        }
        self.evidence.next = self.evidence.next.plus(1);
        for (node, heartbeat) in &mut self.evidence.heartbeats {
            if !self.lagging.contains(&node.0) {
                heartbeat.next = self.evidence.next;
            }
            if !self.stalled.contains(&node.0) {
                heartbeat.synced.next = self.evidence.next;
            }
        }
    }
}

/// The verdict on a request, with its time in ms.
#[derive(Debug, PartialEq)]
enum Decided<T> {
    Passed(u64, T),
    Refused(u64, Refused),
    Undecided,
}

/// Checks the time, the kind and the reason of a refusal.
macro_rules! assert_refused {
    ($decided:expr, $at:expr, $kind:ident, $text:expr) => {
        match $decided {
            Decided::Refused(at, Refused::$kind { why }) => {
                assert!(at == $at && why.contains($text), "at {at}: {why}");
            }
            other => panic!("{other:?}"),
        }
    };
}

fn at(millis: u64) -> Time {
    Time(millis * 1000)
}

fn voters(count: u64) -> Membership {
    Membership::of_voters((1..=count).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
}

fn three() -> Cluster {
    Cluster::of(voters(3))
}

/// Node 2 is a learner. As a voter, it is part of every quorum.
fn with_learner() -> Cluster {
    Cluster::of(voters(2).with_role(NodeId(2), MemberRole::Learner).unwrap())
}

#[test]
fn a_safe_change_passes_after_one_probe_and_one_round() {
    let mut cluster = three();
    assert_eq!(cluster.remove(3), Passed(STEP_MS, ()));
    assert_eq!((cluster.probes, cluster.rounds), (vec![0], vec![0]));
}

#[test]
fn a_change_waits_until_its_probe_is_applied_and_repeats_it() {
    let mut cluster = Cluster { chooses: false, deadline_ms: 600, ..three() };
    assert_eq!(cluster.remove(3), Undecided);
    assert_eq!((cluster.probes, cluster.rounds), (vec![0, 250, 500], vec![0, 250, 500]));
}

#[test]
fn the_slot_of_another_proposal_is_no_probe() {
    let mut cluster = Cluster { pause_ms: 0, ..three() };
    let request = cluster.guarded(voters(3), "admin/ada".to_owned());
    cluster.guard.check_change(Time(0), &request, &cluster.evidence);
    cluster.propose(request.ticket + 1);
    cluster.survey(SurveyRound { ballot: BALLOT, began: Time(0) });
    assert_eq!(cluster.change(voters(3)), Undecided);
}

#[test]
fn a_new_ticket_voids_the_probe_and_the_survey() {
    let mut cluster = Cluster { pause_ms: 0, ..three() };
    assert_eq!(cluster.remove(3), Undecided, "the next check would pass it");
    cluster.ticket += 1;
    cluster.pause_ms = u64::MAX;
    cluster.cuts = [(1, 2)].into();
    assert_refused!(cluster.remove(3), STEP_MS + 3000, UnsafeChange, "node 2 is down or cut off");
    assert_eq!((cluster.probes[1], cluster.rounds[1]), (STEP_MS, STEP_MS));
}

#[test]
fn a_silent_node_has_three_seconds_or_six_paces_to_start() {
    assert_refused!(three().crash(2).remove(3), 3000, UnsafeChange, "node 2 is down");
    let mut slow = three().crash(2);
    slow.evidence.pace = Duration::from_secs(2);
    assert_refused!(slow.remove(3), 12_000, UnsafeChange, "node 2 is down");
}

#[test]
fn a_change_needs_the_links_of_the_next_leader() {
    let mut cluster = Cluster { cuts: [(3, 2)].into(), ..three() };
    assert_refused!(cluster.remove(1), 3000, UnsafeChange, "nodes 2 and 3 do not hear each other");
}

#[test]
fn a_leader_that_stays_needs_a_quorum_itself() {
    let mut cluster = Cluster { cuts: [(1, 3), (1, 4)].into(), ..Cluster::of(voters(5)) };
    assert_refused!(cluster.remove(5), 3000, UnsafeChange, "node 3 is down or cut off");
}

#[test]
fn a_slow_member_has_until_the_deadline_of_the_request() {
    let mut cluster = Cluster { lagging: [2].into(), deadline_ms: 20_000, ..three() };
    assert_refused!(cluster.remove(3), 20_000, UnsafeChange, "node 2 is not up to date");
    let mut cluster = Cluster { stalled: [2].into(), deadline_ms: 20_000, ..three() };
    assert_refused!(cluster.remove(3), 20_000, UnsafeChange, "node 2 does not sync its log");
}

#[test]
fn an_old_copy_of_the_probe_proves_nothing() {
    let mut cluster = Cluster { lagging: [2].into(), pause_ms: 8000, ..three() };
    assert_eq!(cluster.remove(3), Undecided);
    let mut learn = |slots| {
        cluster.evidence.heartbeats.get_mut(&NodeId(2)).unwrap().next = Slot::FIRST.plus(slots);
        cluster.remove(3)
    };
    assert_eq!(learn(12), Undecided, "the last of these copies is over 5 s old");
    assert_matches!(learn(14), Passed(..));
}

#[test]
fn a_learner_has_time_to_report_a_stalled_disk_before_its_promotion() {
    assert_eq!(with_learner().change(voters(2)), Passed(1750, ()));
    let mut far = with_learner();
    far.evidence.report_time = Duration::from_secs(1);
    assert_eq!(far.change(voters(2)), Passed(2300 + STEP_MS, ()));
    assert_eq!(Cluster { deadline_ms: 1000, ..with_learner() }.change(voters(2)), Undecided);
}

#[test]
fn a_voter_that_seems_down_has_time_to_report_before_its_replacement() {
    let rest = voters(2).without(NodeId(2)).unwrap();
    let replaced = rest.added(MemberRole::Voter, "n3:1".to_owned()).unwrap();
    assert_eq!(Cluster::of(voters(2)).crash(2).change(replaced), Passed(1750, ()));
}

#[test]
fn an_invalid_change_passes_so_that_the_replicas_name_the_reason() {
    let invalid = Membership { service_version: 7, ..voters(3) };
    assert_eq!(three().crash(2).crash(3).change(invalid), Passed(STEP_MS, ()));
}

#[test]
fn the_heartbeat_of_a_needed_node_must_show_no_obstacle() {
    let with = |edit: fn(&mut Heartbeat)| {
        let mut cluster = three();
        edit(cluster.evidence.heartbeats.get_mut(&NodeId(2)).unwrap());
        cluster
    };
    let reason = |decided| match decided {
        Decided::Refused(_, refused) => refused.to_string(),
        other => panic!("{other:?}"),
    };
    assert!(reason(with(|last| last.full = true).remove(3)).contains("node 2 has a full disk"));
    assert!(reason(with(|last| last.leader = None).remove(3)).contains("node 2 is down or cut"));
    let transfer = format!("{:?}", with(|last| last.can_lead = false).transfer(Some(2)));
    assert!(transfer.starts_with("Refused") && transfer.contains("cannot lead now"), "{transfer}");

    let mut cluster = three();
    let members = cluster.evidence.present().clone();
    let rejoin = cluster.guarded(members, Reconfigure::by_rejoin_of(NodeId(2))).change;
    let rejoined = cluster.evidence.configurations.changed(Slot::FIRST, &rejoin).unwrap();
    cluster.evidence.next = rejoined.newest().0;
    cluster.evidence.configurations = rejoined;
    let next = cluster.evidence.present().without(NodeId(3)).unwrap();
    let mut request = cluster.guarded(next, "admin/ada".to_owned());
    request.change.base = cluster.evidence.next;
    let decided =
        cluster.decide(|guard, now, evidence| guard.check_change(now, &request, evidence));
    assert!(reason(decided).contains("node 2 runs as a former life"));
}

#[test]
fn only_a_node_that_is_down_can_rejoin() {
    assert_eq!(three().crash(3).rejoin(3), Passed(STEP_MS, ()));
    assert_refused!(three().rejoin(3), STEP_MS, Rejoin, "node 3 still runs");
    assert_refused!(three().rejoin(1), STEP_MS, Rejoin, "node 1 still runs");
    let mut cluster = three().crash(3);
    cluster.evidence.rejoin_obstacle = Some("an alarm".to_owned());
    assert_refused!(cluster.rejoin(3), STEP_MS, Rejoin, "an alarm");
}

#[test]
fn a_rejoin_that_cannot_pass_makes_room_for_other_changes() {
    assert_refused!(three().crash(2).crash(3).rejoin(3), 3000, Rejoin, "node 2 is down");
    let mut cluster = Cluster { lagging: [2].into(), ..three().crash(3) };
    assert_refused!(cluster.rejoin(3), 5000, Rejoin, "node 2 is not up to date");
    let mut cluster = Cluster { chooses: false, ..three().crash(3) };
    assert_refused!(cluster.rejoin(3), 60_000, Rejoin, "the cluster chooses no commands");
}

#[test]
fn a_rejoin_is_refused_if_its_answer_would_come_too_late() {
    let mut cluster = Cluster { deadline_ms: 2 * STEP_MS, ..three().crash(3) };
    assert_refused!(cluster.rejoin(3), 2 * STEP_MS, Rejoin, "too slow");
}

#[test]
fn a_transfer_passes_after_one_round_and_needs_no_probe() {
    for to in [None, Some(2)] {
        let mut cluster = three();
        assert_eq!(cluster.transfer(to), Passed(STEP_MS, to.map(NodeId)));
        assert_eq!((cluster.probes, cluster.rounds), (vec![], vec![0]));
    }
}

#[test]
fn the_guard_names_the_successor_once_further_answers_are_overdue() {
    let cut = || Cluster { cuts: [(2, 3), (2, 4), (2, 5)].into(), ..Cluster::of(voters(5)) };
    assert_eq!(cut().transfer(None), Passed(1000, Some(NodeId(3))));
    assert_eq!(Cluster { deadline_ms: 500, ..cut() }.transfer(None), Passed(500, Some(NodeId(3))));
}

#[test]
fn a_transfer_to_a_node_that_cannot_run_the_cluster_is_refused() {
    let why = "continues to lead: node 2 is down";
    assert_refused!(three().crash(2).transfer(Some(2)), 1000, TransferFailed, why);
    let mut cluster = Cluster { stalled: [2].into(), ..three() };
    cluster.evidence.pace = Duration::from_secs(1);
    assert_refused!(cluster.transfer(Some(2)), 6000, TransferFailed, "does not sync its log");
    assert_refused!(Cluster::of(voters(1)).transfer(None), 1000, TransferFailed, "no other node");
}
