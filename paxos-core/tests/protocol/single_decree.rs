//! Paxos for one value, message by message, with acceptors, a proposer and a learner but no driver,
//! disk or clock. A good introduction to the protocol.

use std::assert_matches;

use paxos_core::internal::AcceptorReply;
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Envelope, Input, Learner,
    LocalMessage, Message, NodeId, Proposal, Proposer, ProposerOptions, Role, Slot, Time, Value,
};

use crate::support::voters;

const NOW: Time = Time(0);

fn three() -> Configurations {
    Configurations::genesis(voters(3))
}

fn send(role: &mut impl Role, from: u64, message: Message) -> Vec<Effect> {
    let mut effects = Vec::new();
    role.handle(NOW, Input::Message(NodeId(from), message), &mut effects);
    effects
}

fn sent(effects: &[Effect]) -> Vec<&Envelope> {
    let mut sent = Vec::new();
    for effect in effects {
        if let Effect::Send(envelope) = effect {
            sent.push(envelope);
        }
    }
    sent
}

/// The answer that the acceptor sends once its record is synced.
fn ask(acceptor: &mut Acceptor, from: u64, message: &Message) -> Message {
    let Message::Acceptor(message) = message else { panic!("{message} is not for an acceptor") };
    match acceptor.step(NOW, NodeId(from), message.clone()) {
        AcceptorReply::After(persist) => persist.then[0].message.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_value_is_chosen() {
    let mut acceptors = [Acceptor::new(NodeId(1)), Acceptor::new(NodeId(2))];
    let mut proposer = Proposer::new(NodeId(1), 1, ProposerOptions::default(), three());
    let mut learner = Learner::new(NodeId(1), three());

    // Phase 1a: the proposer asks for promises of ballot 1.n1.1.
    let effects = send(&mut proposer, 1, Message::Local(LocalMessage::Campaign { given_up: None }));
    let prepare = sent(&effects)[0].message.clone();
    assert_eq!(prepare.to_string(), "prepare 1.n1.1 from #1");
    let x =
        LocalMessage::Propose { ticket: 1, proposal: Proposal::Commands(b"x".as_slice().into()) };
    send(&mut proposer, 1, Message::Local(x));

    // Phase 1b: two of three acceptors promise. They have accepted nothing yet.
    let promises = acceptors.each_mut().map(|acceptor| ask(acceptor, 1, &prepare));
    assert_eq!(promises[1].to_string(), "promise 1.n1.1 #1..end []");
    let first = send(&mut proposer, 1, promises[0].clone());
    assert!(first.is_empty(), "one promise is not a quorum");
    let effects = send(&mut proposer, 2, promises[1].clone());
    assert!(effects.contains(&Effect::Proposed { ticket: 1, slot: Slot::FIRST }));

    // Phase 2a: the proposer asks the acceptors to accept x. The learner on its node receives the
    // message too.
    let accepts = sent(&effects);
    let accept = &accepts.iter().find(|sent| sent.to == NodeId(2)).unwrap().message;
    assert_eq!(accept.to_string(), "accept 1.n1.1 #1 'x'");
    send(&mut learner, 1, accept.clone());

    // Phase 2b: with two votes, x is chosen.
    let votes = acceptors.each_mut().map(|acceptor| ask(acceptor, 1, accept));
    assert_eq!(votes[0].to_string(), "accepted 1.n1.1 #1");
    assert!(send(&mut learner, 1, votes[0].clone()).is_empty());
    let effects = send(&mut learner, 2, votes[1].clone());
    let applied = effects.iter().find_map(|effect| match effect {
        Effect::Apply { slot: Slot(1), value } => Some(value),
        _ => None,
    });
    assert_matches!(applied, Some(Value::Commands(batch)) if batch.bytes == b"x"[..]);

    // A later proposer learns x from the promise and must propose it again.
    let ballot = Ballot { round: 2, node: NodeId(3), incarnation: 1 };
    let first = Slot::FIRST;
    let prepare = Message::Acceptor(AcceptorMessage::Prepare { ballot, first, given_up: None });
    let promise = ask(&mut acceptors[1], 3, &prepare);
    assert_eq!(promise.to_string(), "promise 2.n3.1 #1..end [#1 1.n1.1 'x']");
}
