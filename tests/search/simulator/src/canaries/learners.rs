//! Bugs in learners.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::{
    AcceptorMessage, Ballot, Effect, Envelope, Input, LearnerMessage, Message, NodeId, Role, Slot,
    Value,
};

use super::Detection::Seeds;
use super::plans::{competing_candidates, frequent_faults};
use super::proposers::another;
use super::role_bugs::{effects, learners};
use super::{Canary, Property};
use crate::simulation::PlantedBug;

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "duplicate-votes-count",
        property: Property::Safety,
        rule: "votes form a set of nodes: a duplicate counts once",
        source: "S7, B10",
        detected_by: Seeds(frequent_faults),
        bug: duplicate_votes_count,
    },
    Canary {
        id: "one-vote-too-few",
        property: Property::Safety,
        rule: "a value is chosen only by a full phase 2 quorum",
        source: "B11",
        detected_by: Seeds(frequent_faults),
        bug: one_vote_too_few,
    },
    Canary {
        id: "old-vote-counts",
        property: Property::Safety,
        rule: "a vote counts only for its own ballot",
        source: "B13",
        detected_by: Seeds(competing_candidates),
        bug: old_vote_counts,
    },
    Canary {
        id: "chosen-without-its-value",
        property: Property::Safety,
        rule: "a learner takes a chosen value only from the same or a higher ballot",
        source: "the invariant of `Learner`",
        detected_by: Seeds(frequent_faults),
        bug: chosen_without_its_value,
    },
    Canary {
        id: "fetch-returns-unchosen-values",
        property: Property::Safety,
        rule: "a fetch returns only chosen values",
        source: "the invariant of `Learner`",
        detected_by: Seeds(frequent_faults),
        bug: fetch_returns_unchosen_values,
    },
    Canary {
        id: "no-ops-are-not-applied",
        property: Property::Safety,
        rule: "every slot is applied, in order and without gaps",
        source: "B3",
        detected_by: Seeds(frequent_faults),
        bug: no_ops_are_not_applied,
    },
    Canary {
        id: "fetches-once",
        property: Property::Progress,
        rule: "a fetch without an answer is repeated",
        source: "S16",
        detected_by: Seeds(frequent_faults),
        bug: fetches_once,
    },
];

/// The vote in an input.
fn vote(input: &mut Input) -> Option<(&mut NodeId, &mut Ballot, Slot)> {
    match input {
        Input::Message(from, Message::Learner(LearnerMessage::Accepted { ballot, slot })) => {
            Some((from, ballot, *slot))
        }
        _ => None,
    }
}

/// The nodes that voted, by learner, ballot and slot.
type Votes = BTreeMap<(NodeId, Ballot, Slot), BTreeSet<NodeId>>;

fn duplicate_votes_count() -> Box<dyn PlantedBug> {
    let mut votes = Votes::new();
    learners(move |context, learner, mut input, out| {
        if let Some((from, ballot, slot)) = vote(&mut input) {
            let nodes = votes.entry((context.me, *ballot, slot)).or_default();
            if !nodes.insert(*from)
                && let Some(other) = another(context.membership, nodes)
            {
                nodes.insert(other);
                *from = other;
            }
        }
        learner.handle(context.now, input, out);
    })
}

fn one_vote_too_few() -> Box<dyn PlantedBug> {
    let mut votes = Votes::new();
    learners(move |context, learner, mut input, out| {
        let mut extra_vote = None;
        if let Some((from, ballot, slot)) = vote(&mut input) {
            let nodes = votes.entry((context.me, *ballot, slot)).or_default();
            nodes.insert(*from);
            let other = another(context.membership, nodes);
            let more: Vec<_> = nodes.iter().copied().chain(other).collect();
            if context.membership.quorums.is_phase2(&more) {
                extra_vote = other.map(|other| {
                    let ballot = *ballot;
                    let vote = Message::Learner(LearnerMessage::Accepted { ballot, slot });
                    Input::Message(other, vote)
                });
            }
        }
        learner.handle(context.now, input, out);
        if let Some(extra_vote) = extra_vote {
            learner.handle(context.now, extra_vote, out);
        }
    })
}

fn old_vote_counts() -> Box<dyn PlantedBug> {
    let mut newest = BTreeMap::<NodeId, Ballot>::new();
    learners(move |context, learner, mut input, out| {
        if let Input::Message(_, Message::Acceptor(AcceptorMessage::Accept { ballot, .. })) = &input
            && ballot.node == context.me
        {
            let known = newest.entry(context.me).or_default();
            *known = (*known).max(*ballot);
        }
        if let Some((_, ballot, _)) = vote(&mut input)
            && let Some(newer) = newest.get(&context.me).filter(|newer| **newer > *ballot)
        {
            *ballot = *newer;
        }
        learner.handle(context.now, input, out);
    })
}

fn chosen_without_its_value() -> Box<dyn PlantedBug> {
    learners(|context, learner, mut input, out| {
        if let Input::Message(_, Message::Learner(LearnerMessage::Chosen { ballot, .. })) =
            &mut input
        {
            // With this ballot, any accepted value matches.
            ballot.round = 1;
            ballot.incarnation = 0;
        }
        learner.handle(context.now, input, out);
    })
}

fn fetch_returns_unchosen_values() -> Box<dyn PlantedBug> {
    let mut accepted = BTreeMap::<(NodeId, Slot), (Ballot, Value)>::new();
    learners(move |context, learner, input, out| {
        if let Input::Message(_, Message::Acceptor(message)) = &input
            && let AcceptorMessage::Accept { ballot, slot, value } = message
        {
            accepted.insert((context.me, *slot), (*ballot, value.clone()));
        }
        let before = out.len();
        learner.handle(context.now, input, out);
        for effect in &mut out[before..] {
            if let Effect::Send(Envelope {
                message: Message::Learner(LearnerMessage::Fill { first, chosen, .. }),
                ..
            }) = effect
            {
                let mut slot = first.plus(chosen.len() as u64);
                while let Some(value) = accepted.get(&(context.me, slot)) {
                    chosen.push(value.clone());
                    slot = slot.next();
                }
            }
        }
    })
}

fn no_ops_are_not_applied() -> Box<dyn PlantedBug> {
    effects(|_, effect| match effect {
        Effect::Apply { value: Value::Noop, .. } => Vec::new(),
        effect => vec![effect],
    })
}

fn fetches_once() -> Box<dyn PlantedBug> {
    let mut requested = BTreeSet::new();
    effects(move |context, effect| {
        let is_repeated = match &effect {
            Effect::Send(Envelope {
                message: Message::Learner(LearnerMessage::Fetch { first }),
                ..
            }) => !requested.insert((context.me, *first)),
            _ => false,
        };
        if is_repeated { Vec::new() } else { vec![effect] }
    })
}
