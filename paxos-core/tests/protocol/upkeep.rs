//! The duties of a node, and the guards of a leader that gives up its ballot.

use std::time::Duration;

use paxos_core::upkeep::{
    AppliedSlots, Readings, ReplicaSummary, UpkeepEffect, UpkeepInput, UpkeepOptions,
};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Batch, Configurations, DivergenceCheck, Effect,
    ElectionPhase, ExtendedMessage, Input, LeaderChange, LocalMessage, MembershipStatus, Message,
    NodeId, Proposal, Proposer, ProposerMessage, ProposerOptions, Quorums, Refusal, Replica, Role,
    Time, Upkeep, Value,
};

use crate::sum::Sum;
use crate::support::voters;

const ME: NodeId = NodeId(1);
const BALLOT: Ballot = Ballot { round: 1, node: ME, incarnation: 1 };
const DATE: Duration = Duration::from_secs(1_800_000_000);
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
        let configurations = Configurations::genesis(voters(count));
        let replica = Replica::<Sum>::new(configurations.clone());
        let upkeep = Upkeep::new(
            UpkeepOptions::new(ME, 1, Replica::<Sum>::types()),
            MembershipStatus { configurations, settled: true },
            DivergenceCheck::new(ME, 1, 0),
            Some(ReplicaSummary::of(&replica)),
        );
        let mut leader = Leader { upkeep, replica, now: Time(0) };
        let took = Some(ElectionPhase::Elect(MS));
        let change = LeaderChange { leader: Some(BALLOT), why: String::new(), took };
        let effects = leader.handle(UpkeepInput::Leader(change));
        (leader, effects)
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
            let value = Value::Commands(Batch { stamp: self.now, by: BALLOT, bytes });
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
    assert!(matches!(effects.last(), Some(UpkeepEffect::Leader(_))), "{effects:?}");
    assert_eq!(proposals(&effects).len(), 2, "the announcement, and the switch of a new cluster");
}

#[test]
fn a_leader_that_is_ahead_waits_for_the_date_of_a_peer_but_not_for_ever() {
    let serves = |effects: &[_]| matches!(effects.last(), Some(UpkeepEffect::Leader(_)));
    let right = DATE - 1_000_000 * MS;
    for peer_answers in [true, false] {
        let (mut leader, effects) = Leader::elect_among(3);
        assert!(!serves(&effects));
        leader.commit(&effects, MS);
        assert_eq!(leader.replica.date(), None);
        let effects = if peer_answers {
            leader.handle(UpkeepInput::Message(NodeId(2), ExtendedMessage::Date(right)))
        } else {
            leader.now = Time(0).after(2000 * MS);
            leader.handle(UpkeepInput::Timeout)
        };
        assert!(serves(&effects), "{effects:?}");
        leader.commit(&effects, MS);
        let expected = if peer_answers { right } else { DATE + 2000 * MS };
        assert_eq!(leader.replica.date(), Some(expected));
    }
}

#[test]
fn a_lag_is_corrected_although_a_larger_one_was_corrected_just_before() {
    let (mut leader, mut effects) = Leader::elect();
    for (takes, repeats) in [(60_000 * MS, 1), (6000 * MS, 1), (MS, 0)] {
        effects = leader.commit(&effects, takes);
        assert_eq!(proposals(&effects).len(), repeats, "{takes:?}");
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
fn a_slow_announcement_is_repeated_once_so_that_a_slow_cluster_becomes_idle() {
    for (takes, repeats) in [(100 * MS, 0), (900 * MS, 1)] {
        let (mut leader, mut effects) = Leader::elect();
        for round in 0..5 {
            effects = leader.commit(&effects, takes);
            assert_eq!(proposals(&effects).len(), if round == 0 { repeats } else { 0 });
        }
    }
}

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
    let old = Ballot { node: NodeId(2), ..BALLOT };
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
        candidate.step(Time(0), &mut acceptors);
        let ballot = candidate.proposer.ballot().unwrap();
        let promised = Ballot { round: 9, node: NodeId(3), incarnation: 1 };
        let first = paxos_core::Slot::FIRST;
        let prepare = AcceptorMessage::Prepare { ballot: promised, first, given_up: None };
        drop(acceptors[2].step(Time(0), NodeId(3), prepare));
        let nack = ProposerMessage::Nack { ballot, promised };
        candidate.receive(Time(0), NodeId(3), Message::Proposer(nack));
        for step in 1..40 {
            candidate.step(Time(0).after(50 * MS * step), &mut acceptors[..running]);
        }
        assert!(candidate.proposer.leads(), "{running} acceptors");
        assert_eq!(candidate.proposer.ballot() == Some(ballot), keeps_its_ballot);
    }
}
