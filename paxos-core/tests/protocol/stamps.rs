//! Tests of the timestamps and the date that a leader gives to batches, and of replicated time.

use std::time::Duration;

use paxos_core::internal::{
    Announcer, ClusterEntry, LearnerOptions, Promise, Record, Recovered, Refusal, Replica,
    Restored, founding_membership,
};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Effect, FrameworkVersion, Input, Learner,
    LearnerMessage, LocalMessage, Message, NodeId, Proposal, Proposer, ProposerMessage,
    ProposerOptions, Role, Slot, Time, Value,
};

use crate::sum::Sum;
use crate::support::{advance, campaign, elect, genesis, leader, receive, voters};
use crate::values::batch;

const ME: NodeId = NodeId(1);

/// Proposes a batch and returns its timestamp.
fn stamp(leader: &mut Proposer, now: u64) -> Option<Time> {
    let propose =
        LocalMessage::Propose { ticket: now, proposal: Proposal::Commands(b"x".as_slice().into()) };
    proposed(&receive(leader, now, 1, Message::Local(propose)))?.stamp()
}

/// The first value that these effects send to an acceptor.
fn proposed(effects: &[Effect]) -> Option<&Value> {
    effects.iter().find_map(|effect| match effect {
        Effect::Send(envelope) => match &envelope.message {
            Message::Acceptor(AcceptorMessage::Accept { value, .. }) => Some(value),
            _ => None,
        },
        _ => None,
    })
}

/// Proposes an announcement of the date, and returns whether it gets a slot.
fn announce(leader: &mut Proposer, now: u64) -> bool {
    let (ballot, date) = (leader.ballot().unwrap(), Duration::from_secs(9));
    let mut announcer = Announcer::new(Replica::<Sum>::types());
    let propose = announcer.propose(Time(now), ballot, date, 1).unwrap();
    let effects = receive(leader, now, 1, Message::Local(propose));
    effects.iter().any(|effect| matches!(effect, Effect::Proposed { ticket: 0, .. }))
}

/// Like [`leader`], after it has announced the date in slot 3.
fn leader_with_date(options: ProposerOptions) -> Proposer {
    let mut leader = leader(options);
    leader.handle(Time(30), Input::AnnouncesDates, &mut Vec::new());
    assert_eq!(stamp(&mut leader, 31), None, "the date is missing");
    assert!(announce(&mut leader, 32));
    leader
}

#[test]
fn a_leader_reports_its_stamps_with_its_date_and_when_a_late_batch_raises_them() {
    let is_report = |effect: &Effect| matches!(effect, Effect::Stamps { .. });
    let propose =
        |leader: &mut Proposer, now, message| receive(leader, now, 1, Message::Local(message));
    let command = || LocalMessage::Propose {
        ticket: 7,
        proposal: Proposal::Commands(b"x".as_slice().into()),
    };
    assert!(!propose(&mut leader(ProposerOptions::default()), 31, command()).iter().any(is_report));

    let mut leader = leader(ProposerOptions::default());
    let (ballot, date) = (leader.ballot().unwrap(), Duration::from_secs(9));
    let announcement = Announcer::new(Replica::<Sum>::types()).propose(Time(32), ballot, date, 1);
    let Some(Effect::Stamps { stamp: first, at }) =
        propose(&mut leader, 32, announcement.unwrap()).pop()
    else {
        panic!("the announcement has a slot");
    };
    let effects = propose(&mut leader, 50, command());
    assert_eq!(proposed(&effects).unwrap().stamp(), Some(first.after(Time(50).since(at))));
    assert!(!effects.iter().any(is_report));

    let raised = Effect::Stamps { stamp: Time(9_000_000), at: Time(60) };
    assert_eq!(advance(&mut leader, 60, 4, 9_000_000).pop(), Some(raised));
}

#[test]
fn while_a_cluster_forms_the_probe_of_a_rejoin_gets_a_slot_but_no_batch() {
    let forming = Configurations::genesis(founding_membership(&voters(3)).unwrap());
    let mut founder = Proposer::new(ME, 1, ProposerOptions::default(), forming);
    founder.handle(Time(10), Input::AnnouncesDates, &mut Vec::new());
    campaign(&mut founder, 20);
    let ballot = founder.ballot().unwrap();
    let promise =
        Promise { ballot, first: Slot::FIRST, next: None, trimmed: Slot(0), accepted: Vec::new() };
    receive(&mut founder, 30, 1, Message::Proposer(ProposerMessage::Promise(promise)));
    assert_eq!(stamp(&mut founder, 31), None, "a command needs the date");

    let probe =
        LocalMessage::Propose { ticket: 7, proposal: Proposal::Commands(Default::default()) };
    let effects = receive(&mut founder, 32, 1, Message::Local(probe));
    assert!(effects.contains(&Effect::Proposed { ticket: 7, slot: Slot(2) }), "{effects:?}");
    assert_eq!(proposed(&effects), Some(&Value::Noop));
}

#[test]
fn commands_that_have_waited_for_a_campaign_do_not_precede_its_date() {
    let mut leader = leader_with_date(ProposerOptions::default());
    let resign = LocalMessage::Resign { ballot: leader.ballot().unwrap() };
    receive(&mut leader, 40, 1, Message::Local(resign));
    campaign(&mut leader, 41);
    assert_eq!(stamp(&mut leader, 42), None);

    let refusal = Effect::Refuse { ticket: 42, refusal: Refusal::Busy };
    assert!(elect(&mut leader, 43).contains(&refusal));
    assert!(announce(&mut leader, 44));
    assert!(stamp(&mut leader, 45).is_some());
}

#[test]
fn after_a_failed_transfer_commands_wait_for_a_date_that_it_has_refused() {
    for (announces_at, needs_date) in [(None, false), (Some(39), true), (Some(41), true)] {
        let options = ProposerOptions { in_flight_max: 2, ..ProposerOptions::default() };
        let mut leader = leader_with_date(options);
        for now in 39..=41 {
            if now == 40 {
                let (ballot, until) = (leader.ballot().unwrap(), Time(50));
                let pause = LocalMessage::PauseProposals { ballot, until };
                receive(&mut leader, now, 1, Message::Local(pause));
            } else if announces_at == Some(now) {
                assert!(!announce(&mut leader, now));
            } else {
                assert_eq!(stamp(&mut leader, now), None);
            }
        }
        advance(&mut leader, 45, 4, 500);
        assert_eq!(stamp(&mut leader, 50).is_none(), needs_date, "{announces_at:?}");
        advance(&mut leader, 51, 5, 500);
        assert!(announce(&mut leader, 52));
        assert!(stamp(&mut leader, 53).is_some());
    }
}

#[test]
fn a_queue_full_of_commands_cannot_starve_the_date() {
    let options = ProposerOptions { in_flight_max: 2, queue_max: 1, ..ProposerOptions::default() };
    let mut leader = leader_with_date(options);
    assert_eq!(stamp(&mut leader, 40), None);
    assert!(!announce(&mut leader, 41));

    let refusal = Effect::Refuse { ticket: 40, refusal: Refusal::Busy };
    assert!(advance(&mut leader, 42, 4, 500).contains(&refusal));
    assert_eq!(stamp(&mut leader, 43), None);
    assert!(announce(&mut leader, 44));
    assert!(stamp(&mut leader, 45).is_some());
}

/// A leader with a full window. At the time 40, it has queued an announcement of the date 9 s.
fn leader_with_waiting_date() -> Proposer {
    let options = ProposerOptions { in_flight_max: 2, ..ProposerOptions::default() };
    let mut leader = leader_with_date(options);
    assert!(!announce(&mut leader, 40));
    leader
}

/// Frees a slot 8 s later, and returns the date that the leader announces in it.
fn date_after_wait(mut leader: Proposer) -> Duration {
    let effects = advance(&mut leader, 8_000_040, 4, 500);
    let Some(Value::Commands(batch)) = proposed(&effects) else { panic!("{effects:?}") };
    let Some(ClusterEntry::Announce(announcement)) = ClusterEntry::decode(&batch.bytes) else {
        panic!("{batch:?}")
    };
    assert_eq!(announcement.types, Some(Replica::<Sum>::types()));
    announcement.date
}

#[test]
fn a_date_advances_while_its_announcement_waits_for_a_slot() {
    assert_eq!(date_after_wait(leader_with_waiting_date()), Duration::from_secs(9 + 8));
}

/// The date never goes back, so it must not advance by a guess.
#[test]
fn a_date_stays_if_an_older_release_has_not_recorded_when_its_wait_began() {
    let mut state = serde_json::to_value(leader_with_waiting_date()).unwrap();
    state["queue"][0].as_object_mut().unwrap().remove("since").unwrap();
    assert_eq!(date_after_wait(serde_json::from_value(state).unwrap()), Duration::from_secs(9));
}

/// Its keys may have expired while the process was suspended, and a new stamp would hide that.
#[test]
fn commands_that_have_waited_a_second_for_a_slot_are_refused() {
    let mut leader = leader(ProposerOptions { in_flight_max: 1, ..ProposerOptions::default() });
    assert_eq!(stamp(&mut leader, 40), None, "the first slot of the leadership is in flight");
    let entry = Proposal::Commands(ClusterEntry::Upgrade(FrameworkVersion::V3).encode());
    let propose = LocalMessage::Propose { ticket: 0, proposal: entry };
    receive(&mut leader, 40, 1, Message::Local(propose));
    assert_eq!(stamp(&mut leader, 41), None);

    let mut dequeued = advance(&mut leader, 1_000_040, 3, 500);
    dequeued.extend(advance(&mut leader, 1_000_040, 4, 500));
    dequeued.retain(|effect| !matches!(effect, Effect::Send(_)));
    let expected = [
        Effect::Refuse { ticket: 40, refusal: Refusal::Busy },
        Effect::Proposed { ticket: 0, slot: Slot(3) },
        Effect::Proposed { ticket: 41, slot: Slot(4) },
    ];
    assert_eq!(dequeued, expected);
}

#[test]
fn timestamps_continue_from_replicated_time_and_never_decrease() {
    let mut leader = leader(ProposerOptions::default());
    assert_eq!(stamp(&mut leader, 37), Some(Time(507)), "500 at the election, plus 7");
    advance(&mut leader, 40, 3, 600);
    assert_eq!(stamp(&mut leader, 45), Some(Time(605)), "the clock of another leader was ahead");
    advance(&mut leader, 60, 4, 605);
    assert_eq!(stamp(&mut leader, 61), Some(Time(621)), "its own batch was applied");
}

#[test]
fn replicated_time_is_the_latest_timestamp_and_survives_a_restart() {
    let ballot = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
    let clock = |learner: &Learner| match learner.advanced() {
        LocalMessage::Advanced { clock, .. } => clock,
        other => panic!("{other}"),
    };
    let mut learner = Learner::new(ME, genesis());
    let mut log = Recovered::default();
    for (slot, stamp) in [(1, 5), (2, 9), (3, 3)] {
        let value = batch(stamp, "x");
        let (slot, value) = (Slot(slot), Some(value));
        log.absorb(Record::Chosen { slot, ballot, value: value.clone() });
        let chosen = LearnerMessage::Chosen { ballot, slot, value };
        receive(&mut learner, 0, 2, Message::Learner(chosen));
    }
    assert_eq!((learner.next(), clock(&learner)), (Slot(4), Time(9)));
    let again = |restored| Learner::recover(ME, LearnerOptions::default(), restored, &log);
    assert_eq!(clock(&again(Restored::nothing(genesis()))), Time(9));
    let snapshot = Restored { clock: Time(11), ..Restored::nothing(genesis()) };
    assert_eq!(clock(&again(snapshot)), Time(11), "the snapshot has a later time");
}
