//! Random messages, most of them invalid: no role panics, and every role still answers afterwards.
//! No message of a peer breaks an invariant.

use paxos_core::internal::{
    AcceptedValue, ElectionMessage, Heartbeat, Manifest, Promise, Resignation, SnapshotMessage,
    SnapshotSync, SnapshotSyncOptions, Synced,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Election, ElectionOptions, Input,
    Learner, LearnerMessage, LocalMessage, Message, NodeId, Proposal, Proposer, ProposerMessage,
    ProposerOptions, ReadLevel, Role, RoleKind, Slot, Time, Value, receivers,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::repetitions::short_or_full;
use crate::support::voters;
use crate::values::batch;

const ME: NodeId = NodeId(1);

/// Without boxes, a generated message is so large that copying it takes most of the test's time.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..6u64, 1 => Just(300), 1 => Just(1 << 62), 1 => u64::MAX - 2..=u64::MAX]
        .boxed()
}

fn node() -> impl Strategy<Value = NodeId> {
    prop_oneof![6 => 1..=3u64, 1 => Just(0), 1 => Just(u64::MAX)].prop_map(NodeId).boxed()
}

fn ballot() -> impl Strategy<Value = Ballot> {
    (number(), node(), 0..3u64).prop_map(|(round, node, incarnation)| Ballot {
        round,
        node,
        incarnation,
    })
}

fn slot() -> impl Strategy<Value = Slot> {
    number().prop_map(Slot)
}

/// Each slot always has the same value, so that learners make progress.
fn value_of(slot: Slot) -> Value {
    match slot.0 % 3 {
        0 => Value::Noop,
        stamp => batch(stamp, "x"),
    }
}

fn to_acceptor() -> impl Strategy<Value = AcceptorMessage> {
    let round = number();
    (ballot(), slot(), proptest::option::of(ballot()), round, 0..3).prop_map(
        |(ballot, slot, given_up, round, kind)| match kind {
            0 => AcceptorMessage::Prepare { ballot, first: slot, given_up },
            1 => AcceptorMessage::Accept { ballot, slot, value: value_of(slot) },
            _ => AcceptorMessage::Confirm { ballot, round },
        },
    )
}

fn to_proposer() -> impl Strategy<Value = ProposerMessage> {
    let page = (ballot(), slot(), proptest::option::of(slot()), slot());
    let accepted = vec((slot(), ballot()), 0..4);
    (page, accepted, ballot(), number(), 0..4).prop_map(
        |((ballot, first, next, trimmed), accepted, promised, round, kind)| match kind {
            0 => ProposerMessage::Nack { ballot, promised },
            1 => ProposerMessage::Confirmed { ballot, round, granted: round % 2 == 0 },
            _ => {
                let with_value =
                    |(slot, ballot)| AcceptedValue { slot, ballot, value: value_of(slot) };
                let accepted = accepted.into_iter().map(with_value).collect();
                ProposerMessage::Promise(Promise { ballot, first, next, trimmed, accepted })
            }
        },
    )
}

fn to_learner() -> impl Strategy<Value = LearnerMessage> {
    (ballot(), slot(), vec(ballot(), 0..4), slot(), 0..6).prop_map(
        |(ballot, slot, fill, end, kind)| match kind {
            0 => LearnerMessage::Accepted { ballot, slot },
            1 => LearnerMessage::Chosen { ballot, slot, value: None },
            2 => LearnerMessage::Chosen { ballot, slot, value: Some(value_of(slot)) },
            3 => LearnerMessage::Fetch { first: slot },
            _ => {
                let slots = (0..).map(|distance| Slot(slot.0.wrapping_add(distance)));
                let chosen = fill.into_iter().zip(slots.map(value_of)).collect();
                let snapshot = (kind == 5).then_some(end);
                LearnerMessage::Fill { first: slot, chosen, end, snapshot }
            }
        },
    )
}

fn to_election() -> impl Strategy<Value = ElectionMessage> {
    let ballots = (proptest::option::of(ballot()), proptest::option::of(ballot()));
    (number(), number(), ballots, slot(), 0..4).prop_map(
        |(incarnation, sequence, (leading, leader), next, kind)| match (kind, leading) {
            (0, Some(ballot)) => ElectionMessage::TimeoutNow { ballot },
            _ => {
                let (sent, saved) = (Time(sequence), next);
                let can_lead = !sequence.is_multiple_of(5);
                let heartbeat = Heartbeat {
                    incarnation,
                    sequence,
                    sent,
                    leading,
                    leader,
                    next,
                    snapshot_end: saved,
                    synced: Synced { promised: leading.unwrap_or_default(), next },
                    checksum: sequence as u32,
                    service_version: 1,
                    can_lead,
                    full: sequence.is_multiple_of(7),
                    transferring: sequence.is_multiple_of(3),
                };
                ElectionMessage::Heartbeat(heartbeat)
            }
        },
    )
}

fn to_snapshot_sync() -> impl Strategy<Value = SnapshotMessage> {
    (slot(), number(), 0..64_u64, proptest::bool::ANY).prop_map(|(end, offset, bytes, is_fetch)| {
        if is_fetch {
            return SnapshotMessage::FetchChunk { end, offset };
        }
        let snapshot = Manifest { end, bytes: offset.wrapping_add(bytes), crc32c: 0 };
        SnapshotMessage::Chunk { snapshot, offset, bytes: vec![0; bytes as usize].into() }
    })
}

fn local() -> impl Strategy<Value = LocalMessage> {
    let levels = [ReadLevel::Linearizable, ReadLevel::Lease];
    let message = move |(ballot, number, kind): (Ballot, u64, i32)| match kind {
        0 => LocalMessage::Propose {
            ticket: number,
            proposal: Proposal::Commands(b"x".as_slice().into()),
        },
        1 => LocalMessage::Read { ticket: number, level: levels[number as usize % 2] },
        2 => {
            let (ticket, next, level) = (number, Slot(number), levels[number as usize % 2]);
            LocalMessage::ConfirmRead { ticket, next, level }
        }
        3 => LocalMessage::Campaign { given_up: None },
        4 => LocalMessage::Resign { ballot },
        5 => LocalMessage::Elected { ballot },
        _ => LocalMessage::Resigned { ballot, reason: Resignation::Requested },
    };
    (ballot(), number(), 0..7).prop_map(message)
}

fn message() -> impl Strategy<Value = Message> {
    prop_oneof![
        to_acceptor().prop_map(Message::Acceptor).boxed(),
        to_proposer().prop_map(Message::Proposer).boxed(),
        to_learner().prop_map(Message::Learner).boxed(),
        to_election().prop_map(Message::Election).boxed(),
        to_snapshot_sync().prop_map(Message::Snapshot).boxed(),
        local().prop_map(Message::Local).boxed(),
    ]
}

/// One node of three. It receives its messages to itself immediately; messages to others are lost.
struct SingleNode {
    acceptor: Acceptor,
    proposer: Proposer,
    learner: Learner,
    election: Election,
    snapshot_sync: SnapshotSync,
    now: Time,
}

impl SingleNode {
    fn new() -> Self {
        let membership = voters(3).with_alpha(4).unwrap();
        let genesis = Configurations::genesis(membership);
        let (options, to) = (ElectionOptions::default(), || genesis.clone());
        let election = Election::new(ME, 1, options, to(), 1, Time(0));
        SingleNode {
            acceptor: Acceptor::new(ME),
            proposer: Proposer::new(ME, 1, ProposerOptions::default(), to()),
            learner: Learner::new(ME, to()),
            election,
            snapshot_sync: SnapshotSync::new(ME, SnapshotSyncOptions::default()),
            now: Time(0),
        }
    }

    fn receive(&mut self, from: NodeId, message: &Message) {
        let mut inbox = vec![(from, message.clone())];
        for _ in 0..100 {
            let Some((from, message)) = inbox.pop() else { return };
            for kind in receivers(&message) {
                let input = Input::Message(from, message.clone());
                let effects = self.handle(*kind, input);
                inbox.extend(effects.into_iter().filter_map(|effect| match effect {
                    Effect::Send(envelope) if envelope.to == ME => Some((ME, envelope.message)),
                    _ => None,
                }));
            }
        }
    }

    fn handle(&mut self, kind: RoleKind, input: Input) -> Vec<Effect> {
        let role: &mut dyn Role = match kind {
            RoleKind::Acceptor => &mut self.acceptor,
            RoleKind::Proposer => &mut self.proposer,
            RoleKind::Learner => &mut self.learner,
            RoleKind::Election => &mut self.election,
            RoleKind::SnapshotSync => &mut self.snapshot_sync,
        };
        let mut effects = Vec::new();
        role.handle(self.now, input, &mut effects);
        role.next_deadline();
        effects
    }

    /// Campaigns with the promises of both peers, unless this node has a ballot.
    fn lead(&mut self) {
        if self.proposer.ballot().is_some() {
            return;
        }
        self.receive(ME, &Message::Local(LocalMessage::Campaign { given_up: None }));
        let Some(ballot) = self.proposer.ballot() else { return };
        let first = Slot::FIRST;
        let next = Some(self.learner.next().next());
        let page = Promise { ballot, first, next, trimmed: Slot(0), accepted: Vec::new() };
        for peer in [2, 3] {
            self.receive(NodeId(peer), &Message::Proposer(ProposerMessage::Promise(page.clone())));
        }
    }

    /// Gives an answer the ballot of this node. The roles would ignore most random ballots.
    fn use_own_ballot(&self, message: &mut Message) {
        if let Message::Proposer(
            ProposerMessage::Promise(Promise { ballot, .. })
            | ProposerMessage::Nack { ballot, .. }
            | ProposerMessage::Confirmed { ballot, .. },
        )
        | Message::Learner(LearnerMessage::Accepted { ballot, .. }) = message
        {
            *ballot = self.proposer.ballot().unwrap_or(*ballot);
        }
    }

    fn check_invariants(&self) -> Result<(), &'static str> {
        let roles: [&dyn Role; 5] =
            [&self.acceptor, &self.proposer, &self.learner, &self.election, &self.snapshot_sync];
        roles.iter().try_for_each(|role| role.check_invariants(self.now))
    }

    fn time_out(&mut self) {
        use RoleKind::{Acceptor, Election, Learner, Proposer, SnapshotSync};
        for kind in [Acceptor, Proposer, Learner, Election, SnapshotSync] {
            self.handle(kind, Input::Timeout);
        }
    }
}

fn cases() -> ProptestConfig {
    // The default generator would take most of the time.
    let rng_algorithm = prop::test_runner::RngAlgorithm::XorShift;
    ProptestConfig {
        cases: short_or_full(200, 2000),
        rng_algorithm,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn s18_invalid_messages_never_stop_a_node(
        inputs in vec((node(), message(), 0..400u64), 1..80),
    ) {
        let mut node = SingleNode::new();
        for (from, message, pause) in inputs {
            let from = if matches!(message, Message::Local(_)) { ME } else { from };
            node.receive(from, &message);
            node.now = Time(node.now.0 + pause * 1000);
            node.time_out();
        }
        let first = Slot(1);
        // The answer is a promise or a nack, depending on earlier promises.
        let ballot = Ballot { round: 1, node: NodeId(2), incarnation: 7 };
        let prepare = Message::Acceptor(AcceptorMessage::Prepare { ballot, first, given_up: None });
        let answer = node.handle(RoleKind::Acceptor, Input::Message(NodeId(2), prepare));
        prop_assert!(!answer.is_empty(), "the acceptor does not answer");
        let fetch = Message::Learner(LearnerMessage::Fetch { first });
        let answer = node.handle(RoleKind::Learner, Input::Message(NodeId(2), fetch));
        prop_assert!(!answer.is_empty(), "the learner does not answer");
    }

    #[test]
    fn no_message_of_a_peer_breaks_an_invariant_of_a_leader(
        inputs in vec((2..=3u64, message(), 0..40u64), 1..80),
    ) {
        let mut node = SingleNode::new();
        for (peer, mut message, pause) in inputs {
            node.lead();
            node.use_own_ballot(&mut message);
            match message {
                Message::Local(LocalMessage::Propose { .. }) => node.receive(ME, &message),
                Message::Local(_) => {}
                _ => node.receive(NodeId(peer), &message),
            }
            prop_assert_eq!(node.check_invariants(), Ok(()));
            node.now = Time(node.now.0 + pause * 1000);
            node.time_out();
        }
    }
}
