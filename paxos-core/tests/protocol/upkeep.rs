//! The duties of a node beside the protocol.

use std::assert_matches;
use std::time::Duration;

use paxos_core::internal::{
    AppliedSlots, Batch, ClusterEntry, DivergedPart, DivergenceCheck, ElectionPhase, LeaseChange,
    LinkMeasurement, Measurements, MembershipStatus, Quorums, Readings, Refusal, Replica,
    ReplicaSummary, SettingRefusal, Upkeep, UpkeepEffect, UpkeepInput, UpkeepMessage,
    UpkeepOptions, UpkeepStatus, founding_membership, is_forming,
};
use paxos_core::{
    Ballot, Configurations, Effect, FrameworkVersion, Input, LeaderChange, LocalMessage,
    Membership, NodeId, Proposal, Slot, Time, Value,
};

use crate::sum::Sum;
use crate::support::voters;

const ME: NodeId = NodeId(1);
const BALLOT: Ballot = Ballot { round: 1, node: ME, incarnation: 1 };
const DATE: Duration = Duration::from_secs(1_800_000_000);
const EARLIER_DATE: Duration = Duration::from_secs(1_700_000_000);
const MS: Duration = Duration::from_millis(1);

/// A leader whose proposals are applied after a delay.
struct Leader {
    upkeep: Upkeep,
    replica: Replica<Sum>,
    now: Time,
}

impl Leader {
    fn elect() -> (Self, Vec<UpkeepEffect>) {
        Self::elect_among(1)
    }

    fn elect_among(count: u64) -> (Self, Vec<UpkeepEffect>) {
        let mut leader = Self::start(count, FrameworkVersion::LATEST);
        let effects = leader.lead_under(BALLOT);
        (leader, effects)
    }

    fn start(count: u64, stored: FrameworkVersion) -> Self {
        Self::of(voters(count), stored)
    }

    fn of(membership: Membership, stored: FrameworkVersion) -> Self {
        let is_of_formation = is_forming(&membership);
        let configurations = Configurations::genesis(membership);
        let replica = Replica::<Sum>::new(configurations.clone());
        let mut options = UpkeepOptions::new(ME, 1, Replica::<Sum>::types(), Default::default());
        options.initial_lease = 100 * MS;
        options.stored = stored;
        options.is_of_formation = is_of_formation;
        let upkeep = Upkeep::new(
            options,
            MembershipStatus { configurations, settled: true },
            DivergenceCheck::new(ME, 1, 0),
            Some(ReplicaSummary::of(&replica)),
        );
        Leader { upkeep, replica, now: Time(0) }
    }

    fn lead_under(&mut self, ballot: Ballot) -> Vec<UpkeepEffect> {
        let took = Some(ElectionPhase::Elect(MS));
        let change = LeaderChange { leader: Some(ballot), why: String::new(), took };
        self.handle(UpkeepInput::Leader(change))
    }

    fn hear_date(&mut self, peer: u64, date: Duration) -> Vec<UpkeepEffect> {
        self.handle(UpkeepInput::Message(NodeId(peer), UpkeepMessage::Date(date)))
    }

    fn handle(&mut self, input: UpkeepInput) -> Vec<UpkeepEffect> {
        let mut out = Vec::new();
        let readings = Readings::at(self.now, DATE + self.now.since(Time(0)));
        self.upkeep.handle(readings, input, &mut out);
        out
    }

    /// Applies the proposals among these effects, and returns the effects of that.
    fn commit(&mut self, effects: &[UpkeepEffect], takes: Duration) -> Vec<UpkeepEffect> {
        let mut slots = AppliedSlots::default();
        for (_, proposal) in proposals(effects) {
            let Proposal::Commands(bytes) = proposal else { panic!("{proposal:?}") };
            let by = self.upkeep.status().leader.unwrap();
            let value = Value::Commands(Batch { stamp: self.now, by, bytes });
            let slot = self.replica.next();
            self.replica.apply(slot, &value).unwrap();
            slots.add(slot, &value, self.replica.log_digest());
        }
        self.now = self.now.after(takes);
        self.handle(UpkeepInput::Applied(slots.report(ReplicaSummary::of(&self.replica))))
    }
}

fn proposals(effects: &[UpkeepEffect]) -> Vec<(u64, Proposal)> {
    let proposal = |effect: &UpkeepEffect| match effect {
        UpkeepEffect::Local(LocalMessage::Propose { ticket, proposal }) => {
            Some((*ticket, proposal.clone()))
        }
        _ => None,
    };
    effects.iter().filter_map(proposal).collect()
}

#[test]
fn the_gateway_learns_of_a_leadership_after_its_announcement() {
    let (_, effects) = Leader::elect();
    assert_matches!(effects.last(), Some(UpkeepEffect::Leader(_)), "{effects:?}");
    assert_eq!(proposals(&effects).len(), 2, "the announcement, and the switch of a new cluster");
}

#[test]
fn from_the_second_version_on_the_proposer_expects_dates_before_its_first_campaign() {
    let expects = |it: &_| matches!(it, UpkeepEffect::Roles(Input::AnnouncesDates));
    for version in FrameworkVersion::readable() {
        let mut node = Leader::start(3, version);
        let effects = node.handle(UpkeepInput::Timeout);
        assert_eq!(effects.iter().any(expects), version >= FrameworkVersion::V2, "{effects:?}");
        assert!(!node.lead_under(BALLOT).iter().any(expects));
    }
}

fn serves(effects: &[UpkeepEffect]) -> bool {
    matches!(effects.last(), Some(UpkeepEffect::Leader(_)))
}

#[test]
fn a_leader_that_is_ahead_waits_for_the_date_of_a_peer() {
    for waited in [MS, 60_000 * MS] {
        let (mut leader, mut effects) = Leader::elect_among(3);
        leader.now = Time(0).after(waited);
        effects.extend(leader.handle(UpkeepInput::Timeout));
        assert!(!serves(&effects));
        assert_eq!(proposals(&effects), [], "no hook may run before the first seed");
        let effects = leader.hear_date(2, EARLIER_DATE);
        assert!(serves(&effects), "{effects:?}");
        leader.commit(&effects, MS);
        assert_eq!(leader.replica.date(), Some(EARLIER_DATE));
    }
}

/// Four of five nodes elect a leader, and two choose a value.
#[test]
fn after_two_seconds_the_dates_of_the_nodes_that_can_choose_suffice() {
    let quorums = Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
    let mut leader = Leader::of(Membership { quorums, ..voters(5) }, FrameworkVersion::LATEST);
    leader.lead_under(BALLOT);
    assert!(!serves(&leader.hear_date(2, EARLIER_DATE)));
    leader.now = Time(0).after(2000 * MS);
    let effects = leader.handle(UpkeepInput::Timeout);
    assert!(serves(&effects), "{effects:?}");
    leader.commit(&effects, MS);
    assert_eq!(leader.replica.date(), Some(EARLIER_DATE + 2000 * MS));
}

/// A node that stops closes its endpoint first, and then measures no links. Its own vote for a
/// wrong date would be chosen after its next start.
#[test]
fn a_leader_that_is_ahead_announces_nothing_when_its_links_are_closed() {
    for (phase1, phase2) in [(2, 2), (3, 1)] {
        let quorums = Quorums::flexible((1..=3).map(NodeId), phase1, phase2).unwrap();
        let mut leader = Leader::of(Membership { quorums, ..voters(3) }, FrameworkVersion::LATEST);
        leader.hear_date(2, EARLIER_DATE);
        leader.hear_date(3, EARLIER_DATE);
        let effects = leader.lead_under(BALLOT);
        leader.commit(&effects, MS);
        for _ in 0..3 {
            let effects = leader.handle(UpkeepInput::Measured(Measurements::default()));
            leader.commit(&effects, 4000 * MS);
            assert!(leader.replica.date().unwrap() < DATE, "{effects:?}");
        }
    }
}

#[test]
fn a_founder_that_is_ahead_announces_no_date_until_its_peers_vote() {
    let forming = founding_membership(&voters(3)).unwrap();
    let mut leader = Leader::of(forming.clone(), FrameworkVersion::LATEST);
    let effects = leader.lead_under(BALLOT);
    assert!(serves(&effects), "the learners need the leader for their rejoin: {effects:?}");
    leader.commit(&effects, MS);
    assert_eq!(leader.replica.date(), None);

    let chain = vec![(Slot::FIRST, forming), (leader.replica.next(), voters(3))];
    let configurations = Configurations::try_from(chain).unwrap();
    let mut effects =
        leader.handle(UpkeepInput::Members(MembershipStatus { configurations, settled: true }));
    effects.extend(leader.hear_date(2, EARLIER_DATE));
    leader.commit(&effects, MS);
    assert_eq!(leader.replica.date(), Some(EARLIER_DATE));
}

#[test]
fn a_new_leader_waits_if_the_dates_of_its_peers_are_older_than_five_seconds() {
    for (age, is_fresh) in [(5000 * MS, true), (5001 * MS, false)] {
        let mut leader = Leader::start(3, FrameworkVersion::LATEST);
        leader.hear_date(2, DATE);
        leader.now = Time(0).after(age);
        assert_eq!(serves(&leader.lead_under(BALLOT)), is_fresh, "{age:?}");
    }
}

#[test]
fn the_wrong_clock_of_a_silent_peer_does_not_help_the_next_wrong_one() {
    assert_eq!(error_after(&[(0, 3, 90_000), (6, 2, 90_000)]), 0);
}

#[test]
fn a_peer_that_returns_with_a_corrected_clock_does_not_help_a_leader_that_is_ahead() {
    let mut leader = Leader::start(3, FrameworkVersion::LATEST);
    leader.hear_date(2, DATE);
    leader.now = Time(0).after(6000 * MS);
    leader.hear_date(2, EARLIER_DATE);
    let effects = leader.lead_under(BALLOT);
    leader.commit(&effects, Duration::ZERO);
    assert_eq!(leader.replica.date(), Some(EARLIER_DATE));
}

/// By how many ms the date of a new leader with a right clock is ahead. Before its election, it got
/// these dates: the second of the arrival, the peer, and by how many ms its date was ahead then.
fn error_after(dates: &[(u32, u64, i64)]) -> i64 {
    let mut leader = Leader::start(3, FrameworkVersion::LATEST);
    let right = |now: Time| (DATE + now.since(Time(0))).as_millis() as i64;
    for &(second, peer, error) in dates {
        leader.now = Time(0).after(second * 1000 * MS);
        let date = Duration::from_millis((right(leader.now) + error) as u64);
        leader.hear_date(peer, date);
    }
    let effects = leader.lead_under(BALLOT);
    leader.commit(&effects, Duration::ZERO);
    leader.replica.date().unwrap().as_millis() as i64 - right(leader.now)
}

#[test]
fn late_dates_of_a_peer_do_not_set_the_announcement_back() {
    assert_eq!(error_after(&[(0, 2, 0), (60, 2, -59_000)]), 0);
    assert_eq!(error_after(&[(0, 2, 0), (60, 2, -59_000), (64, 2, -62_000)]), 0);
    // After a timely date, the next late one is doubted again.
    assert_eq!(error_after(&[(0, 2, 0), (30, 2, -29_000), (31, 2, 0), (60, 2, -28_000)]), 0);
}

#[test]
fn a_clock_that_was_set_back_counts_after_five_seconds_unless_the_step_is_small() {
    assert_eq!(error_after(&[(0, 2, 0), (1, 2, -501), (5, 2, -501)]), 0);
    assert_eq!(error_after(&[(0, 2, 0), (1, 2, -501), (5, 2, -501), (6, 2, -501)]), -501);
    assert_eq!(error_after(&[(0, 2, 0), (1, 2, -500)]), -500);
}

#[test]
fn a_corrected_clock_counts_at_once_and_does_not_help_the_next_wrong_one() {
    for wrong in [-60_000, -501, 501, 60_000] {
        assert_eq!(error_after(&[(0, 2, wrong), (1, 2, 0), (2, 3, wrong)]), 0, "{wrong}");
    }
}

#[test]
fn only_the_refusal_of_an_announcement_repeats_it() {
    let (mut leader, effects) = Leader::elect();
    let [(announcement, _), (switch, _)] = proposals(&effects).try_into().unwrap();
    for (ticket, repeats) in [(switch, 0), (announcement, 1)] {
        let refusal = Effect::Refuse { ticket, refusal: Refusal::Busy };
        leader.handle(UpkeepInput::of_effect(refusal).unwrap());
        leader.now = leader.upkeep.next_deadline();
        assert_eq!(proposals(&leader.handle(UpkeepInput::Timeout)).len(), repeats);
    }
    assert!(UpkeepInput::of_effect(Effect::Refuse { ticket: 7, refusal: Refusal::Busy }).is_err());
}

#[test]
fn each_leadership_of_a_node_has_its_own_first_batch() {
    let (mut leader, effects) = Leader::elect();
    leader.commit(&effects, MS);
    assert_eq!(leader.upkeep.status().first_batch, Some(Slot::FIRST));
    let (effects, next) = (leader.lead_under(Ballot { round: 2, ..BALLOT }), leader.replica.next());
    assert_eq!(leader.upkeep.status().first_batch, None);
    leader.commit(&effects, MS);
    assert_eq!(leader.upkeep.status().first_batch, Some(next));
}

#[test]
fn a_call_counts_as_blocked_after_five_seconds_and_until_it_returns() {
    let (mut leader, _) = Leader::elect();
    for tenths in 0..=60 {
        let mut readings = Readings::at(Time(0).after(100 * MS * tenths), DATE);
        readings.service_call = Some(if tenths < 55 { 1 } else { 2 });
        leader.upkeep.handle(readings, UpkeepInput::Timeout, &mut Vec::new());
        assert_eq!(leader.upkeep.status().is_blocked, (50..55).contains(&tenths), "{tenths}");
    }
}

#[test]
fn a_leader_with_far_peers_extends_the_lease() {
    let (mut leader, effects) = Leader::elect_among(3);
    leader.commit(&effects, MS);
    let far = [2, 3].map(|peer| (NodeId(peer), LinkMeasurement::of_round_trip(200 * MS)));
    for _ in 0..30 {
        let effects = leader.handle(UpkeepInput::Measured(far.into_iter().collect()));
        leader.commit(&effects, 50 * MS);
    }
    assert_eq!(leader.upkeep.status().lease, 600 * MS);
}

#[test]
fn settings_can_change_from_the_second_version_on() {
    for version in FrameworkVersion::readable() {
        let mut status = UpkeepStatus::new(ME, version, Duration::ZERO);
        status.leader = Some(BALLOT);
        let result = status.propose_setting(&ClusterEntry::Lease(LeaseChange::Follow), false);
        let expected = (version == FrameworkVersion::V1).then_some(SettingRefusal::Unsupported);
        assert_eq!(result.err(), expected, "{version:?}");
    }
}

#[test]
fn the_node_that_is_ahead_finds_that_a_peer_has_applied_other_values() {
    let check_after = |node, stamps: &[u64]| {
        let (mut leader, effects) = Leader::elect();
        leader.commit(&effects, MS);
        let mut check = DivergenceCheck::new(NodeId(node), 1, 0);
        check.on_restored(leader.replica.log_digest());
        for stamp in stamps {
            let batch = Batch { stamp: Time(*stamp), by: BALLOT, bytes: [][..].into() };
            leader.replica.apply(leader.replica.next(), &Value::Commands(batch)).unwrap();
            check.on_applied(leader.replica.log_digest());
        }
        check
    };
    for (stamp, expected) in [(2, vec![]), (3, vec![(DivergedPart::Values, Slot(3)..Slot(5))])] {
        let report = check_after(2, &[1, stamp]).report().unwrap();
        let found = check_after(1, &[1, 2, 4]).on_report(NodeId(2), &report);
        let found: Vec<_> = found.into_iter().map(|it| (it.subject, it.slots)).collect();
        assert_eq!(found, expected);
    }
}

/// The fencing number with which a new cluster is led at this time.
fn first_fencing_number(stored: FrameworkVersion, now: Time) -> Option<u64> {
    let mut leader = Leader::start(1, stored);
    leader.now = now;
    let effects = leader.lead_under(BALLOT);
    assert_eq!(leader.upkeep.status().fencing_number, None);
    leader.commit(&effects, MS);
    leader.upkeep.status().fencing_number
}

#[test]
fn the_fencing_number_rises_although_the_log_has_gone_back() {
    let date = DATE.as_micros() as u64;
    assert_eq!(first_fencing_number(FrameworkVersion::V5, Time(0)), Some(date));
    assert_eq!(first_fencing_number(FrameworkVersion::V5, Time(900)), Some(date + 900));
    assert_eq!(first_fencing_number(FrameworkVersion::V4, Time(900)), Some(1));
}

#[test]
fn the_fencing_number_rises_although_the_date_stands_still() {
    let (mut leader, effects) = Leader::elect();
    leader.commit(&effects, Duration::ZERO);
    let first = leader.upkeep.status().fencing_number.unwrap();
    leader.replica = Replica::restore(&leader.replica.snapshot()).unwrap();
    let effects = leader.lead_under(Ballot { round: 2, ..BALLOT });
    assert_eq!(leader.upkeep.status().fencing_number, None);
    leader.commit(&effects, Duration::ZERO);
    assert_eq!(leader.upkeep.status().fencing_number, Some(first + 1));
}

#[test]
fn the_switch_brings_a_seed_and_leaves_the_leader_its_fencing_number() {
    let mut leader = Leader::start(1, FrameworkVersion::V4);
    let effects = leader.lead_under(BALLOT);
    leader.commit(&effects, MS);
    let switch = Proposal::Commands(ClusterEntry::Upgrade(FrameworkVersion::V5).encode());
    let switch = UpkeepEffect::Local(LocalMessage::Propose { ticket: 0, proposal: switch });
    let effects = leader.commit(&[switch], MS);
    let [(_, Proposal::Commands(bytes))] = &proposals(&effects)[..] else { panic!("{effects:?}") };
    let entry = ClusterEntry::decode(bytes).unwrap();
    assert!(format!("{entry:?}").ends_with("Seed(..))"), "{entry:?}");
    leader.commit(&effects, MS);
    assert_eq!(leader.upkeep.status().fencing_number, Some(1));
}
