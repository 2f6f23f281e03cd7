//! The guards of a leader that gives up its ballot.

use std::time::Duration;

use paxos_core::internal::Quorums;
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Configurations, Effect, Input, LocalMessage, Message,
    NodeId, Proposer, ProposerMessage, ProposerOptions, Role, Slot, Time,
};

use crate::support::voters;

const ME: NodeId = NodeId(1);
const MS: Duration = Duration::from_millis(1);

/// A proposer of five voters, of which two choose a value and four elect a leader.
struct Candidate {
    proposer: Proposer,
    sent: Vec<Effect>,
}

impl Candidate {
    fn campaign(given_up: Option<Ballot>) -> Self {
        let mut membership = voters(5);
        membership.quorums = Quorums::flexible((1..=5).map(NodeId), 4, 2).unwrap();
        let genesis = Configurations::genesis(membership);
        let proposer = Proposer::new(ME, 1, ProposerOptions::default(), genesis);
        let mut candidate = Candidate { proposer, sent: Vec::new() };
        candidate.receive(Time(0), ME, Message::Local(LocalMessage::Campaign { given_up }));
        candidate
    }

    fn receive(&mut self, now: Time, from: NodeId, message: Message) {
        self.proposer.handle(now, Input::Message(from, message), &mut self.sent);
    }

    /// Runs the timer. These acceptors answer what the proposer has sent.
    fn step(&mut self, now: Time, acceptors: &mut [Acceptor]) {
        self.proposer.handle(now, Input::Timeout, &mut self.sent);
        for effect in std::mem::take(&mut self.sent) {
            let Effect::Send(envelope) = effect else { continue };
            let Some(acceptor) = acceptors.get_mut(envelope.to.0 as usize - 1) else { continue };
            let mut out = Vec::new();
            acceptor.handle(now, Input::Message(ME, envelope.message), &mut out);
            let answers = out.into_iter().flat_map(|effect| match effect {
                Effect::Send(answer) => vec![answer],
                Effect::Persist(persist) => persist.then,
                _ => Vec::new(),
            });
            for answer in answers.filter(|it| matches!(it.message, Message::Proposer(_))) {
                self.receive(now, answer.from, answer.message);
            }
        }
    }
}

fn acceptors() -> Vec<Acceptor> {
    (1..=5).map(|id| Acceptor::new(NodeId(id))).collect()
}

#[test]
fn a_successor_takes_promises_that_have_waited_for_a_slow_sync() {
    let old = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
    for (given_up, leads) in [(Some(old), true), (None, false)] {
        let mut candidate = Candidate::campaign(given_up);
        candidate.step(Time(0).after(900 * MS), &mut acceptors());
        assert_eq!(candidate.proposer.leads(), leads);
    }
}

#[test]
fn a_rejected_leader_campaigns_again_only_if_enough_acceptors_answer() {
    for (running, keeps_its_ballot) in [(3, true), (4, false)] {
        let (mut candidate, mut acceptors) = (Candidate::campaign(None), acceptors());
        // The answers from before the rejection must not count.
        let at = |step| Time(0).after(50 * MS * step);
        (0..=20).for_each(|step| candidate.step(at(step), &mut acceptors));
        let ballot = candidate.proposer.ballot().unwrap();
        let promised = Ballot { round: 9, node: NodeId(3), incarnation: 1 };
        let first = Slot::FIRST;
        let prepare = AcceptorMessage::Prepare { ballot: promised, first, given_up: None };
        drop(acceptors[2].step(at(20), NodeId(3), prepare));
        let nack = ProposerMessage::Nack { ballot, promised };
        candidate.receive(at(20), NodeId(3), Message::Proposer(nack));
        for step in 21..60 {
            candidate.step(at(step), &mut acceptors[..running]);
        }
        assert!(candidate.proposer.leads(), "{running} acceptors");
        assert_eq!(candidate.proposer.ballot() == Some(ballot), keeps_its_ballot);
    }
}
