//! Tests of the request table, which pass it one input at a time.

use std::assert_matches;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{
    Applied, BATCH_MAX, Commands, Operation, Origin, Outcome, Refusal, Replica,
};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{
    Ballot, Configurations, Effect, LeaderChange, LocalMessage, Membership, NodeId, Proposal,
    ReadLevel, Rejection, SessionId, Slot, Time,
};
use paxos_net::internal::{
    Call, Caller, ChangeRecord, ClientRequest, ClientResponse, Forwarded, MembershipRequest, Relay,
    Replies, Response, Unavailable,
};
use paxos_net::protocol::Refused;

use super::request_table::{GatewayAction, GatewayCondition, RequestTable, ServiceRules};
use super::turns::TurnWait;
use super::{CHANGES_MAX, GatewayOptions, Source, remember};
use crate::actors::state::StoreRules;
use crate::log::known_commands::KnownCommands;
use crate::runtime::messages::AppliedBatch;

#[path = "../../../../paxos-core/tests/support/sum.rs"]
pub(crate) mod sum;

use sum::Sum;

mod admission;
mod alone;
mod condition;
mod detour;
mod large_commands;
mod log_capacity;
mod procedures;
mod reads;
mod relays;
mod stateless;

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// The rules of a service in memory that can decode any command.
fn rules() -> ServiceRules {
    let known_commands = KnownCommands::default();
    ServiceRules { check_command: |_, _| Ok(()), known_commands, store: StoreRules::default() }
}

fn table(options: GatewayOptions) -> RequestTable {
    RequestTable::new(ME, 1, options, rules())
}

fn table_with(rules: ServiceRules) -> RequestTable {
    RequestTable::new(ME, 1, GatewayOptions::default(), rules)
}

fn healthy() -> GatewayCondition {
    GatewayCondition::default()
}

fn table_led_by(leader: NodeId) -> RequestTable {
    let mut table = table(GatewayOptions::default());
    table.on_effect(Time(0), led_by(Some(leader)));
    table
}

fn led_by(node: Option<NodeId>) -> Effect {
    let leader = node.map(|node| Ballot { round: 1, node, incarnation: 1 });
    Effect::LeaderChanged(LeaderChange { leader, why: String::new(), took: None })
}

fn caller() -> Caller {
    let replies = Replies::to(|_| {});
    Caller {
        identity: "client/ada".into(),
        connection: 1,
        peer: false,
        framework: paxos_core::FrameworkVersion::LATEST,
        replies,
    }
}

fn run(id: u64, timeout_ms: u64) -> ClientRequest {
    let command = Bytes::from_static(b"x");
    let operation = Operation::Run { session: SessionId(1), sequence: id, command };
    ClientRequest { id, timeout_ms, call: Call::Operate(operation) }
}

fn read(id: u64) -> ClientRequest {
    read_at(id, ReadLevel::Linearizable, 0)
}

/// A read of a state that has applied every slot below `next`.
fn read_at(id: u64, level: ReadLevel, next: u64) -> ClientRequest {
    let query = Bytes::from_static(b"q");
    let next = Slot(next);
    ClientRequest { id, timeout_ms: 1000, call: Call::Query { query, level, next } }
}

/// The pending actions, and those that follow once the thread has read its socket.
fn actions_after_turns(table: &mut RequestTable, now: Time) -> Vec<GatewayAction> {
    let mut actions = table.actions();
    while let Some(wait) = table.turn_wait() {
        table.end_turns(now, wait.turns);
        actions.extend(table.actions());
    }
    actions
}

/// The answers among the pending actions: request id and response.
fn answers(table: &mut RequestTable) -> Vec<(u64, Response)> {
    answers_in(table.actions())
}

fn answers_in(actions: Vec<GatewayAction>) -> Vec<(u64, Response)> {
    let reply = |action| match action {
        GatewayAction::Reply(_, ClientResponse { id, response, .. }) => Some((id, response)),
        _ => None,
    };
    actions.into_iter().filter_map(reply).collect()
}

/// The number of commands in a batch.
fn commands(proposal: &Proposal) -> usize {
    let Proposal::Commands(bytes) = proposal else { panic!("a membership change") };
    Commands::<Bytes>::decode(bytes).unwrap().entries.len()
}

/// The batches among the pending actions: ticket and number of commands.
fn batches(table: &mut RequestTable) -> Vec<(u64, usize)> {
    let actions = table.actions();
    assert_ne!(table.turn_wait(), Some(TurnWait::ONE), "further commands are delayed");
    batches_in(actions)
}

fn batches_after_turns(table: &mut RequestTable, now: Time) -> Vec<(u64, usize)> {
    batches_in(actions_after_turns(table, now))
}

fn batches_in(actions: Vec<GatewayAction>) -> Vec<(u64, usize)> {
    let batch = |action| match action {
        GatewayAction::Send(LocalMessage::Propose { ticket, proposal }) => {
            Some((ticket, commands(&proposal)))
        }
        _ => None,
    };
    actions.into_iter().filter_map(batch).collect()
}

fn applied(number: u64, outcomes: Vec<Outcome>) -> Vec<AppliedBatch> {
    vec![AppliedBatch { origin: Origin { node: ME, incarnation: 1, number }, outcomes }]
}

#[test]
fn the_oldest_leader_change_is_removed_first() {
    let mut changes = std::collections::VecDeque::new();
    for at_ms in 0..CHANGES_MAX as u64 + 2 {
        let change = LeaderChange { leader: None, why: String::new(), took: None };
        remember(&mut changes, ChangeRecord { at_ms, change });
    }
    assert_eq!((changes.len(), changes[0].at_ms), (CHANGES_MAX, 2));
}

#[test]
fn the_names_of_many_callers_keep_a_batch_within_its_limit() {
    let mut table = table(GatewayOptions { batch_bytes: COMMAND_MAX, ..GatewayOptions::default() });
    table.on_effect(Time(0), led_by(Some(ME)));
    for id in 0..1100 {
        let caller = Caller { identity: format!("user/{id:128}").into(), ..caller() };
        let command = vec![0; 1000].into();
        let call = Call::Operate(Operation::Run { session: SessionId(id), sequence: 1, command });
        table.requests(Time(0), caller, vec![ClientRequest { id, timeout_ms: 1000, call }]);
    }
    let GatewayAction::Send(LocalMessage::Propose { proposal: Proposal::Commands(bytes), .. }) =
        table.actions().remove(0)
    else {
        panic!("a batch is proposed")
    };
    assert!((COMMAND_MAX..=BATCH_MAX).contains(&bytes.len()), "{}", bytes.len());
}

#[test]
fn commands_are_batched_only_while_the_window_is_full() {
    let mut table = table(GatewayOptions { batches_in_flight: 1, ..GatewayOptions::default() });
    table.on_effect(Time(0), led_by(Some(ME)));
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    let [(first, 1)] = batches(&mut table)[..] else {
        panic!("one command is proposed immediately")
    };
    table.requests(Time(0), caller(), vec![run(2, 1000)]);
    table.requests(Time(0), caller(), vec![run(3, 1000)]);
    assert!(batches(&mut table).is_empty(), "the window is full");
    let outcome = Outcome::Replied(Bytes::from_static(b"r"));
    table.applied(Time(1), applied(first, vec![outcome.clone()]), Slot(1));
    let actions = table.actions();
    assert_matches!(&actions[0], GatewayAction::Reply(_, ClientResponse { id: 1, .. }));
    let GatewayAction::Send(LocalMessage::Propose { proposal: rest, .. }) = &actions[1] else {
        panic!("the others are proposed together")
    };
    assert_eq!(commands(rest), 2);
}

#[test]
fn after_a_batch_of_several_commands_the_next_one_waits_for_further_ones() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![run(1, 1000), run(2, 1000)]);
    assert_matches!(batches(&mut table)[..], [(_, 2)]);
    table.requests(Time(1), caller(), vec![run(3, 1000)]);
    assert!(table.actions().is_empty());
    table.requests(Time(2), caller(), vec![run(4, 1000)]);
    assert_matches!(batches_after_turns(&mut table, Time(2))[..], [(_, 2)]);
}

#[test]
fn connections_take_turns_only_if_their_commands_need_several_batches() {
    let first_batch = |commands_max: usize| {
        let batch_bytes = commands_max * run(1, 1000).call.size();
        let mut table = table(GatewayOptions { batch_bytes, ..GatewayOptions::default() });
        table.on_effect(Time(0), led_by(Some(ME)));
        for connection in [10, 20] {
            let requests = (1..=3).map(|number| run(connection + number, 1000)).collect();
            table.requests(Time(0), Caller { connection, ..caller() }, requests);
        }
        let (ticket, count) = batches(&mut table)[0];
        let outcomes = vec![Outcome::Replied(Bytes::new()); count];
        table.applied(Time(1), applied(ticket, outcomes), Slot(1));
        answers(&mut table).into_iter().map(|(id, _)| id).collect::<Vec<_>>()
    };
    assert_eq!(first_batch(6), [11, 12, 13, 21, 22, 23]);
    assert_eq!(first_batch(5), [11, 21, 12, 22, 13]);
}

fn membership() -> Membership {
    Membership::of_voters([(ME, "n1:1".to_owned()), (OTHER, "n2:1".to_owned())]).unwrap()
}

#[test]
fn a_forced_membership_change_is_proposed_alone_and_requires_an_admin() {
    let mut table = table(GatewayOptions::default());
    let base = Slot(1);
    let change = |id| {
        let checked = MembershipRequest::checked(base, membership());
        let call = Call::Reconfigure(Box::new(MembershipRequest { is_forced: true, ..checked }));
        ClientRequest { id, timeout_ms: 1000, call }
    };
    let admin = Caller { identity: "admin/ada".into(), ..caller() };
    table.requests(Time(0), caller(), vec![run(1, 1000), change(2)]);
    let identity = caller().identity.to_string();
    let refused = Response::Refused(Refused::NotAllowed { identity });
    assert_eq!(answers(&mut table), [(2, refused)]);
    table.requests(Time(0), admin, vec![change(3), run(4, 1000)]);
    table.on_effect(Time(0), led_by(Some(ME)));
    let actions = table.actions();
    let [
        GatewayAction::Send(LocalMessage::Propose { proposal: first, .. }),
        GatewayAction::Send(LocalMessage::Propose { ticket: number, proposal: alone }),
        GatewayAction::Send(LocalMessage::Propose { proposal: last, .. }),
    ] = &actions[..]
    else {
        panic!("{actions:?}")
    };
    assert_eq!((commands(first), commands(last)), (1, 1));
    let Proposal::Reconfigure(change) = alone else { panic!("{alone:?}") };
    assert_eq!((change.base, change.by.as_str()), (base, "admin/ada"));
    assert_eq!((change.origin.number, &change.membership), (*number, &membership()));
    let outcome = Outcome::Reconfigured(Slot(300));
    table.applied(Time(1), applied(*number, vec![outcome.clone()]), Slot(9));
    assert_eq!(answers(&mut table), [(3, Response::Done(outcome))]);
}

#[test]
fn a_batch_that_lost_its_slot_is_proposed_again() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    let [(first, 1)] = batches(&mut table)[..] else { panic!() };
    table.on_effect(Time(0), Effect::Proposed { ticket: first, slot: Slot(7) });
    table.applied(Time(1), vec![], Slot(7));
    assert!(table.actions().is_empty(), "slot 7 is not chosen yet");
    table.applied(Time(1), vec![], Slot(8));
    let [(second, 1)] = batches(&mut table)[..] else { panic!("it is proposed again") };
    assert_ne!(first, second);
}

#[test]
fn a_batch_covered_by_a_snapshot_is_proposed_again_and_never_refused() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![run(1, 1000), run(2, 1000)]);
    let [(first, 2)] = batches(&mut table)[..] else { panic!() };
    table.on_effect(Time(0), Effect::Proposed { ticket: first, slot: Slot(7) });
    table.restored(Time(1), Slot(6));
    assert!(actions_after_turns(&mut table, Time(1)).is_empty(), "slot 7 is not covered");
    table.restored(Time(1), Slot(9));
    let [(second, 2)] = batches_after_turns(&mut table, Time(1))[..] else {
        panic!("it is proposed again")
    };
    assert_ne!(first, second);
    // The outcome of the first proposal is unknown.
    table.on_effect(Time(2), Effect::Refuse { ticket: second, refusal: Refusal::NotLeader });
    table.on_effect(Time(2), led_by(None));
    table.tick(Time(2_000_000));
    let answers = answers(&mut table);
    assert_eq!(answers.len(), 2);
    assert!(answers.iter().all(|(_, answer)| matches!(answer, Response::Unknown { .. })));
}

#[test]
fn a_blocked_node_relays_its_proposed_commands_to_the_next_leader() {
    let mut table = table(GatewayOptions::default());
    table.link_changed(Time(0), OTHER, true);
    table.on_effect(Time(0), led_by(Some(ME)));
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    assert_eq!(batches(&mut table).len(), 1);
    table.set_condition(Time(1), &GatewayCondition { is_replica_stuck: true, ..healthy() });
    table.tick(Time(1));
    assert!(table.actions().is_empty(), "no other node leads yet");
    table.on_effect(Time(2), led_by(Some(OTHER)));
    table.tick(Time(2));
    assert_matches!(table.actions()[..], [GatewayAction::Relay(OTHER, _)]);
    table.tick(Time(2_000_000));
    assert_matches!(answers(&mut table)[..], [(1, Response::Unknown { .. })]);
}

#[test]
fn cli6_a_command_above_the_limit_is_refused_with_the_limit() {
    let mut table = table(GatewayOptions::default());
    let operation = |size: usize| Operation::Run {
        session: SessionId(1),
        sequence: 1,
        command: vec![0; size].into(),
    };
    for (size, refused) in [(COMMAND_MAX - 1, false), (COMMAND_MAX, false), (COMMAND_MAX + 1, true)]
    {
        let call = Call::Operate(operation(size));
        table.requests(Time(0), caller(), vec![ClientRequest { id: 1, timeout_ms: 1000, call }]);
        let answers = answers(&mut table);
        let too_large =
            Response::Refused(Refused::TooLarge { size: size as u64, limit: COMMAND_MAX as u64 });
        assert_eq!(answers == [(1, too_large)], refused, "{size}");
    }
}

#[test]
fn cli10_an_expired_request_is_refused_if_queued_and_unknown_if_proposed() {
    let mut table = table(GatewayOptions::default());
    let reach = Unavailable { reached: 2, total: 3, needed: 2 };
    table.set_condition(Time(0), &GatewayCondition { reach, ..healthy() });
    table.requests(Time(0), caller(), vec![run(1, 10)]);
    table.tick(Time(9_999));
    assert!(table.actions().is_empty());
    table.tick(Time(10_000));
    assert_eq!(answers(&mut table), [(1, Response::Refused(Refused::Unavailable(reach)))]);

    table.on_effect(Time(10_000), led_by(Some(ME)));
    assert!(batches(&mut table).is_empty(), "a refused request is never proposed");
    table.requests(Time(10_000), caller(), vec![run(2, 10)]);
    table.actions();
    table.tick(Time(20_000));
    assert_eq!(answers(&mut table), [(2, Response::Unknown { why: reach })]);
}

#[test]
fn requests_beyond_the_limits_are_answered_busy() {
    let mut table = table(GatewayOptions { requests_max: 8, ..GatewayOptions::default() });
    table.requests(Time(0), caller(), vec![run(1, 10), run(2, 10), run(3, 10)]);
    assert_eq!(answers(&mut table), [(3, Response::Refused(Refused::Busy))]);
    table.tick(Time(10_000));
    assert_eq!(answers(&mut table).len(), 2);
    table.requests(Time(10_000), caller(), vec![run(4, 10), run(5, 10)]);
    assert!(table.actions().is_empty(), "answered requests free their space");
}

#[test]
fn a_read_that_the_proposer_refuses_waits_for_the_next_leader() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![read(1)]);
    let actions = table.actions();
    let [GatewayAction::Send(LocalMessage::Read { ticket, .. })] = actions[..] else {
        panic!("{actions:?}")
    };
    table.on_effect(Time(0), led_by(None));
    table.on_effect(Time(0), Effect::Refuse { ticket, refusal: Refusal::NotLeader });
    assert!(table.actions().is_empty());
    table.on_effect(Time(1), led_by(Some(ME)));
    let actions = table.actions();
    let [GatewayAction::Send(LocalMessage::Read { ticket, .. })] = actions[..] else {
        panic!("{actions:?}")
    };
    table.on_effect(
        Time(1),
        Effect::ReadReady { ticket, next: Slot(5), level: ReadLevel::Linearizable },
    );
    let actions = table.actions();
    let [GatewayAction::Query(query)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(query.next, Slot(5));
    table.answered(Time(2), ticket, Slot(6), vec![Ok(Bytes::from_static(b"a"))]);
    let answer = Response::Answer {
        answer: Bytes::from_static(b"a"),
        level: ReadLevel::Linearizable,
        next: Slot(6),
        behind_ms: None,
    };
    assert_eq!(answers(&mut table), [(1, answer)]);
}

#[test]
fn replies_reach_the_caller_that_asked() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let keep = seen.clone();
    let replies = Replies::to(move |responses| keep.lock().extend(responses));
    let mut table = table(GatewayOptions { requests_max: 0, ..GatewayOptions::default() });
    let caller = Caller {
        identity: "client/ada".into(),
        connection: 1,
        peer: false,
        framework: paxos_core::FrameworkVersion::LATEST,
        replies,
    };
    table.requests(Time(0), caller, vec![run(3, 10)]);
    for action in table.actions() {
        let GatewayAction::Reply(Source::Client(caller), response) = action else { panic!() };
        caller.replies.send(vec![response]);
    }
    assert_eq!(seen.lock()[0].id, 3);
}

/// The ids of the relayed requests among the pending actions.
fn relayed(table: &mut RequestTable) -> Vec<u64> {
    let asked = |action| match action {
        GatewayAction::Relay(_, Relay::Requests(forwarded)) => forwarded,
        _ => Vec::new(),
    };
    let forwarded = table.actions().into_iter().flat_map(asked);
    forwarded.map(|forwarded| forwarded.request.id).collect()
}

fn relayed_reply(id: u64, response: Response) -> Relay {
    Relay::Responses(vec![ClientResponse { id, leader: None, response }])
}

#[test]
fn an_answer_to_an_earlier_run_of_the_gateway_is_ignored() {
    let mut before = RequestTable::new(ME, 1, GatewayOptions::default(), rules());
    before.on_effect(Time(0), led_by(Some(OTHER)));
    before.requests(Time(0), caller(), vec![run(1, 5000)]);
    let old = relayed(&mut before);
    let mut after = RequestTable::new(ME, 2, GatewayOptions::default(), rules());
    after.on_effect(Time(0), led_by(Some(OTHER)));
    after.requests(Time(0), caller(), vec![run(77, 5000)]);
    relayed(&mut after);
    let reply = Outcome::Replied(Bytes::from_static(b"to the old command"));
    after.relayed(Time(1), OTHER, relayed_reply(old[0], Response::Done(reply)));
    assert!(answers(&mut after).is_empty());
}

#[test]
fn a_command_that_an_earlier_leader_may_have_logged_is_never_refused() {
    let expired = paxos_core::Rejection::SessionExpired { session: SessionId(1) };
    let refusals = [
        (999_000, Refused::Unavailable(Unavailable::default())),
        (999_000, Refused::Busy),
        (3, Refused::Rejected(expired)),
        (3, Refused::Rejected(Rejection::TooManyKeys)),
    ];
    for (at, refusal) in refusals {
        let mut table = table(GatewayOptions::default());
        table.on_effect(Time(0), led_by(Some(OTHER)));
        table.requests(Time(0), caller(), vec![run(1, 1000)]);
        relayed(&mut table);
        table.link_changed(Time(1), OTHER, false);
        table.on_effect(Time(2), led_by(Some(NodeId(3))));
        let again = relayed(&mut table);
        let last = again[again.len() - 1];
        table.relayed(Time(at), NodeId(3), relayed_reply(last, Response::Refused(refusal.clone())));
        let answers = answers(&mut table);
        assert_matches!(answers[..], [(1, Response::Unknown { .. })], "{refusal}: {answers:?}");
    }
}

#[test]
fn a_relay_without_an_answer_is_repeated_with_the_same_id() {
    let mut table = table_led_by(OTHER);
    table.requests(Time(0), caller(), vec![run(1, 5000)]);
    let first = relayed(&mut table);
    // The leader answers other requests in the meantime.
    table.relayed(Time(900_000), OTHER, Relay::Responses(Vec::new()));
    table.tick(Time(999_999));
    assert!(relayed(&mut table).is_empty());
    table.tick(Time(1_000_000));
    assert_eq!(relayed(&mut table), first);
}

#[test]
fn one_identity_cannot_fill_the_queue() {
    let mut table = table(GatewayOptions { requests_max: 8, ..GatewayOptions::default() });
    let greedy = (1..=8).map(|id| run(id, 1000)).collect();
    table.requests(Time(0), caller(), greedy);
    assert_eq!(answers(&mut table).len(), 6, "one identity may use a quarter");
    let other = Caller { identity: "client/eve".into(), ..caller() };
    table.requests(Time(0), other, vec![run(9, 1000)]);
    assert!(table.actions().is_empty(), "requests of another identity are queued");
}

#[test]
fn the_leader_proposes_no_command_that_replicas_cannot_decode() {
    let mut table =
        table_with(ServiceRules { check_command: Replica::<Sum>::check_command, ..rules() });
    let unreadable = |id| {
        let command = Bytes::from_static(b"\x05\x01");
        let operation = Operation::Run { session: SessionId(1), sequence: 1, command };
        ClientRequest { id, timeout_ms: 5000, call: Call::Operate(operation) }
    };
    let refused = |id| (id, Response::Refused(Refused::Rejected(Rejection::NotACommand)));
    // Until a leader is known, it is unknown whether the leader can decode the command.
    table.requests(Time(0), caller(), vec![unreadable(1), add(2, 1, 5), unreadable(3)]);
    assert!(table.actions().is_empty());
    table.on_effect(Time(0), led_by(Some(ME)));
    let (proposed, replies): (Vec<_>, Vec<_>) = table
        .actions()
        .into_iter()
        .partition(|action| matches!(action, GatewayAction::Send(LocalMessage::Propose { .. })));
    let [GatewayAction::Send(LocalMessage::Propose { proposal, .. })] = &proposed[..] else {
        panic!("{proposed:?}")
    };
    assert_eq!(commands(proposal), 1);
    assert_eq!(replies.len(), 2, "{replies:?}");
    table.requests(Time(0), caller(), vec![unreadable(4)]);
    assert_eq!(answers_in(actions_after_turns(&mut table, Time(0))), [refused(4)]);
    assert_eq!(table.waiting(), 1);
    // A follower leaves the check to the leader, which may run a newer version.
    table.on_effect(Time(0), led_by(Some(OTHER)));
    table.requests(Time(0), caller(), vec![unreadable(5)]);
    assert_eq!(relayed(&mut table).len(), 1);
}

/// Applies the proposed batches to a replica, and returns the results for the gateway.
fn run_all(replica: &mut Replica<Sum>, actions: &[GatewayAction]) -> Vec<AppliedBatch> {
    let mut applied = Vec::new();
    for action in actions {
        let GatewayAction::Send(LocalMessage::Propose { proposal, .. }) = action else { continue };
        let slot = replica.next();
        let value = proposal.clone().stamped(Time(0), Ballot::ZERO);
        let Applied { origin, outcomes, .. } = replica.apply(slot, &value).unwrap();
        applied.push(AppliedBatch { origin: origin.unwrap(), outcomes });
    }
    applied
}

fn add(id: u64, sequence: u64, by: u64) -> ClientRequest {
    let command = postcard::to_stdvec(&by).unwrap().into();
    let operation = Operation::Run { session: SessionId(1), sequence, command };
    ClientRequest { id, timeout_ms: 5000, call: Call::Operate(operation) }
}

fn relays(actions: Vec<GatewayAction>) -> Vec<Relay> {
    let relay = |action| match action {
        GatewayAction::Relay(_, relay) => Some(relay),
        // Responses to other gateways are relays too.
        GatewayAction::Reply(Source::Peer(_), response) => Some(Relay::Responses(vec![response])),
        _ => None,
    };
    actions.into_iter().filter_map(relay).collect()
}

#[test]
fn b21_a_command_lost_on_its_way_to_the_leader_is_sent_again_and_runs_once() {
    // 0: nothing is lost, 1: the request is lost, 2: the answer is lost.
    for lost in 0..3 {
        let mut replica = Replica::<Sum>::new(Configurations::genesis(membership()));
        let mut near = table(GatewayOptions::default());
        let mut far = RequestTable::new(OTHER, 1, GatewayOptions::default(), rules());
        near.on_effect(Time(0), led_by(Some(OTHER)));
        far.on_effect(Time(0), led_by(Some(OTHER)));
        let open = ClientRequest { id: 1, timeout_ms: 5000, call: Call::Operate(Operation::Open) };
        let mut replies = Vec::new();
        for (turn, request) in [open, add(2, 1, 5)].into_iter().enumerate() {
            near.requests(Time(0), caller(), vec![request]);
            for (attempt, now) in
                [Time(0), Time(1_000_000), Time(2_000_000)].into_iter().enumerate()
            {
                near.tick(now);
                let loses = turn == 1 && attempt == 0;
                for relay in relays(near.actions()) {
                    if !(loses && lost == 1) {
                        far.relayed(now, ME, relay);
                    }
                }
                let actions = far.actions();
                far.applied(now, run_all(&mut replica, &actions), replica.next());
                for relay in relays(far.actions()) {
                    if !(loses && lost == 2) {
                        near.relayed(now, OTHER, relay);
                    }
                }
                let answered = near.actions().into_iter().filter_map(|action| match action {
                    GatewayAction::Reply(Source::Client(_), response) => Some(response),
                    _ => None,
                });
                replies.extend(answered.map(|answer| (answer.id, answer.response)));
            }
        }
        let five = Bytes::from(postcard::to_stdvec(&5u64).unwrap());
        let expected = [
            (1, Response::Done(Outcome::Opened(SessionId(1)))),
            (2, Response::Done(Outcome::Replied(five))),
        ];
        assert_eq!(replies, expected, "each request is answered exactly once; lost: {lost}");
        assert_eq!(replica.machine().0, 5, "lost: {lost}");
    }
}

/// How far a command is when its leader is lost.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Queued,
    SentToProposer,
    Proposed,
    Relayed,
}

/// A request table with one command at the given stage, and the ticket of its batch.
fn table_at(stage: Stage) -> (RequestTable, Option<u64>) {
    let mut table = table(GatewayOptions::default());
    match stage {
        Stage::Queued => {}
        Stage::SentToProposer | Stage::Proposed => table.on_effect(Time(0), led_by(Some(ME))),
        Stage::Relayed => table.on_effect(Time(0), led_by(Some(OTHER))),
    }
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    let ticket = batches(&mut table).first().map(|(ticket, _)| *ticket);
    if let (Stage::Proposed, Some(ticket)) = (stage, ticket) {
        table.on_effect(Time(0), Effect::Proposed { ticket, slot: Slot(7) });
    }
    (table, ticket)
}

#[test]
fn b22_a_command_gets_exactly_one_answer_when_the_leader_is_lost() {
    for stage in [Stage::Queued, Stage::SentToProposer, Stage::Proposed, Stage::Relayed] {
        for next in [None, Some(ME), Some(OTHER)] {
            let (mut table, _) = table_at(stage);
            table.on_effect(Time(1), led_by(None));
            table.link_changed(Time(1), OTHER, false);
            table.on_effect(Time(2), led_by(next));
            table.actions();
            // No further news of the command arrives.
            let mut replies = Vec::new();
            for now in (0..3_000_000).step_by(100_000) {
                table.tick(Time(now));
                replies.extend(answers(&mut table));
            }
            let what = format!("{stage:?}, next leader {next:?}: {replies:?}");
            let [(1, response)] = &replies[..] else { panic!("{what}") };
            let never_left = matches!(stage, Stage::Queued) && next.is_none();
            let refused = matches!(response, Response::Refused(Refused::Unavailable(_)));
            let unknown = matches!(response, Response::Unknown { .. });
            assert!(if never_left { refused } else { unknown }, "{what}");
        }
    }
}

#[test]
fn d13_a_proposed_command_is_never_refused() {
    // The leader is lost, and it is not known which value is chosen in the slot of the batch.
    let (mut table, ticket) = table_at(Stage::Proposed);
    let ticket = ticket.unwrap();
    table.on_effect(Time(1), led_by(None));
    assert!(answers(&mut table).is_empty(), "the outcome is open");
    table.tick(Time(1_000_000));
    assert_matches!(answers(&mut table)[..], [(1, Response::Unknown { .. })]);
    // The command is chosen later, which does not contradict the answer.
    let outcome = Outcome::Replied(Bytes::from_static(b"r"));
    table.applied(Time(1_000_001), applied(ticket, vec![outcome.clone()]), Slot(7));
    assert!(answers(&mut table).is_empty());

    // If the command is chosen in time, the client gets its result, even under another leader.
    let (mut table, ticket) = table_at(Stage::Proposed);
    table.on_effect(Time(1), led_by(None));
    table.on_effect(Time(2), led_by(Some(OTHER)));
    table.applied(Time(3), applied(ticket.unwrap(), vec![outcome.clone()]), Slot(7));
    assert_eq!(answers(&mut table), [(1, Response::Done(outcome))]);

    // A command that the proposer refused was not proposed: it waits, and is refused in the end.
    let (mut table, ticket) = table_at(Stage::SentToProposer);
    table.on_effect(Time(1), led_by(None));
    table.on_effect(
        Time(1),
        Effect::Refuse { ticket: ticket.unwrap(), refusal: Refusal::NotLeader },
    );
    assert!(answers(&mut table).is_empty(), "it waits for the next leader");
    table.tick(Time(1_000_000));
    let answers = answers(&mut table);
    assert_matches!(answers[..], [(1, Response::Refused(Refused::Unavailable(_)))]);
}

#[test]
fn an_overtaken_copy_has_an_unknown_outcome() {
    let mut table = table_led_by(ME);
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    let actions = table.actions();
    let [GatewayAction::Send(LocalMessage::Propose { ticket, .. })] = actions[..] else {
        panic!("{actions:?}")
    };
    let origin = Origin { node: ME, incarnation: 1, number: ticket };
    let outcomes = vec![Outcome::Rejected(Rejection::Overtaken)];
    table.applied(Time(1), vec![AppliedBatch { origin, outcomes }], Slot(2));
    assert_matches!(answers(&mut table)[..], [(1, Response::Unknown { .. })]);
}

#[test]
fn a_command_that_expired_during_a_pause_is_not_sent_before_the_next_tick() {
    let mut table = table(GatewayOptions::default());
    table.requests(Time(0), caller(), vec![run(1, 1000)]);
    assert!(table.actions().is_empty());
    table.on_effect(Time(3_600_000_000), led_by(Some(OTHER)));
    let actions = table.actions();
    assert_matches!(actions[..], [GatewayAction::Reply(..)], "{actions:?}");
}

#[test]
fn only_a_node_can_ask_for_a_rejoin_and_only_for_its_own() {
    let rejoining = |identity: &str, is_rejoin, is_forced| {
        let mut table = table_led_by(ME);
        let checked = MembershipRequest::checked(Slot(1), membership());
        let call =
            Call::Reconfigure(Box::new(MembershipRequest { is_forced, is_rejoin, ..checked }));
        let caller = Caller { identity: identity.into(), ..caller() };
        table.requests(Time(0), caller, vec![ClientRequest { id: 1, timeout_ms: 1000, call }]);
        (table.first_change().and_then(|change| change.rejoining_node()), table.waiting())
    };
    assert_eq!(rejoining("peer/3", true, false), (Some(NodeId(3)), 1));
    assert_eq!(rejoining("peer/3", false, false), (None, 0));
    assert_eq!(rejoining("peer/3", true, true), (None, 0));
    assert_eq!(rejoining("client/3", true, false), (None, 0));
    assert_eq!(rejoining("admin/3", true, false).0, None);
}
