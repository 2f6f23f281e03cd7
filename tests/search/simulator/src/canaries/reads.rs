//! Bugs in linearizable reads.

use std::collections::{BTreeMap, BTreeSet};

use paxos_checkers::role_state::JsonState;
use paxos_core::internal::{Origin, Reconfigure};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Effect, Envelope, Input, LocalMessage, MemberRole,
    Message, NodeId, Proposer, ProposerMessage, ProposerOptions, ReadLevel, Role, Slot,
};
use serde_json::json;

use super::Detection::{Scenario, Seeds};
use super::lone_leader::{LoneLeader, ME, three_voters};
use super::plans::{drifting_clocks, frequent_faults};
use super::role_bugs::{acceptors, edit, proposers};
use super::{Canary, Property};
use crate::simulation::PlantedBug;

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "reads-without-a-quorum",
        property: Property::Safety,
        rule: "a leader answers a read only after a quorum has confirmed its ballot",
        source: "the read rule of `Proposer`",
        detected_by: Seeds(frequent_faults),
        bug: reads_without_a_quorum,
    },
    Canary {
        id: "reads-confirmed-by-older-round",
        property: Property::Safety,
        rule: "a confirmation covers only reads that arrived before its round started",
        source: "the read rule of `Rounds`",
        detected_by: Scenario(answer_to_an_older_round),
        bug: reads_confirmed_by_older_round,
    },
    Canary {
        id: "reads-wait-for-their-own-round",
        property: Property::Safety,
        rule: "a read waits for the slots of the round that confirms it",
        source: "C12",
        detected_by: Scenario(membership_change_between_two_rounds),
        bug: reads_wait_for_their_own_round,
    },
    Canary {
        id: "reads-before-the-barrier",
        property: Property::Safety,
        rule: "a new leader reads only when all slots that its quorum reported are chosen",
        source: "B5",
        detected_by: Seeds(frequent_faults),
        bug: reads_before_the_barrier,
    },
    Canary {
        id: "any-node-reads",
        property: Property::Safety,
        rule: "only the leader answers linearizable reads",
        source: "the read rule of `Proposer`",
        detected_by: Seeds(frequent_faults),
        bug: any_node_reads,
    },
    Canary {
        id: "confirms-a-deposed-leader",
        property: Property::Safety,
        rule: "an acceptor confirms no ballot below its promised ballot",
        source: "the rule of `Confirm`",
        detected_by: Seeds(drifting_clocks),
        bug: || confirms_a_deposed_leader(false),
    },
];

fn confirmed_read(input: &Input) -> Option<Effect> {
    match input {
        Input::Message(_, Message::Local(LocalMessage::ConfirmRead { ticket, next, level })) => {
            Some(Effect::ReadReady { ticket: *ticket, next: *next, level: *level })
        }
        _ => None,
    }
}

fn reads_without_a_quorum() -> Box<dyn PlantedBug> {
    let mut ready = BTreeSet::<Ballot>::new();
    proposers(move |context, proposer, input, out| {
        let leads = proposer.ballot().is_some_and(|ballot| ready.contains(&ballot));
        if let Some(read) = confirmed_read(&input).filter(|_| leads) {
            return out.push(read);
        }
        let before = out.len();
        proposer.handle(context.now, input, out);
        for effect in &out[before..] {
            if let Effect::Send(Envelope {
                message: Message::Local(LocalMessage::Ready { ballot }),
                ..
            }) = effect
            {
                ready.insert(*ballot);
            }
        }
    })
}

fn reads_confirmed_by_older_round() -> Box<dyn PlantedBug> {
    let mut newest = BTreeMap::<Ballot, u64>::new();
    proposers(move |context, proposer, mut input, out| {
        if let Input::Message(
            _,
            Message::Proposer(ProposerMessage::Confirmed { ballot, round, .. }),
        ) = &mut input
        {
            *round = newest.get(ballot).copied().unwrap_or(*round);
        }
        let before = out.len();
        proposer.handle(context.now, input, out);
        for effect in &out[before..] {
            if let Effect::Send(Envelope {
                message: Message::Acceptor(AcceptorMessage::Confirm { ballot, round }),
                ..
            }) = effect
            {
                newest.insert(*ballot, *round);
            }
        }
    })
}

/// A read arrives after the leader has started a confirmation round, so the leader starts a second
/// round for it. Answers to the first round must not release the read. In simulated runs, only one
/// seed in a thousand delays them enough.
fn answer_to_an_older_round(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let mut leader = LoneLeader::new(bug, &three_voters(), ProposerOptions::default());
    leader.handle(10, Input::Timeout);
    leader.advance(10, 2, Configurations::genesis(three_voters()));
    leader.read(10, 2, ReadLevel::Linearizable);
    if leader.confirm(10, &[1, 2], 1, false).is_some() {
        return Err("a round that started before the read has confirmed it".to_owned());
    }
    leader.confirm(10, &[1, 2], 2, false).ok_or("its own round does not confirm the read")?;
    Ok(())
}

/// A leader starts a confirmation round for a read. No answer arrives before it learns of a new
/// membership. The new members then answer the next round, but do not know the earlier slots.
fn membership_change_between_two_rounds(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let genesis = three_voters().with_alpha(4).map_err(|error| error.to_string())?;
    let mut leader = LoneLeader::new(bug, &genesis, ProposerOptions::default());
    let next = genesis.without(NodeId(2));
    let next = next.and_then(|left| left.added(MemberRole::Voter, "n4:1".to_owned()));
    let membership = next.map_err(|error| error.to_string())?;
    let before = Configurations::genesis(genesis);
    let origin = Origin { node: ME, incarnation: 1, number: 1 };
    let change = Reconfigure { base: Slot::FIRST, membership, origin, by: String::new() };
    let after = before.changed(Slot(2), &change).map_err(|error| error.to_string())?;

    leader.advance(10, 3, before);
    leader.read(10, 3, ReadLevel::Linearizable);
    leader.advance(10, 9, after);
    leader.promise(10, 4);
    // The next round is due shortly after the first.
    leader.handle(70, Input::Timeout);
    match (1..4).find_map(|round| leader.confirm(70, &[1, 4], round, false)) {
        Some(Slot(9)) => Ok(()),
        Some(next) => Err(format!("the state up to slot {next} may lack chosen values")),
        None => Err("no round confirms the read".to_owned()),
    }
}

/// Answers each read at the slot of the first round that was started for it.
fn reads_wait_for_their_own_round() -> Box<dyn PlantedBug> {
    let mut first_rounds = BTreeMap::<(NodeId, u64), Slot>::new();
    proposers(move |context, proposer, input, out| {
        let before = out.len();
        proposer.handle(context.now, input, out);
        for effect in &mut out[before..] {
            if let Effect::ReadReady { ticket, next, .. } = effect {
                *next = first_rounds.remove(&(context.me, *ticket)).unwrap_or(*next);
            }
        }
        if out[before..].iter().any(is_confirm) {
            let state = proposer.to_json();
            for round in state["leadership"]["rounds"]["open"].as_object().into_iter().flatten() {
                let next = Slot(round.1["next"].as_u64().unwrap_or_default());
                for ticket in round.1["reads"].as_array().into_iter().flatten() {
                    let ticket = ticket.as_u64().unwrap_or_default();
                    first_rounds.entry((context.me, ticket)).or_insert(next);
                }
            }
        }
    })
}

fn is_confirm(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Send(Envelope { message: Message::Acceptor(AcceptorMessage::Confirm { .. }), .. })
    )
}

fn reads_before_the_barrier() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        let reads = matches!(
            input,
            Input::Timeout
                | Input::Message(_, Message::Local(LocalMessage::ConfirmRead { .. }))
                | Input::Message(_, Message::Proposer(ProposerMessage::Confirmed { .. }))
        );
        let ballot = proposer.ballot();
        if !reads || !proposer.leads() {
            return proposer.handle(context.now, input, out);
        }
        let top = set_top(proposer, json!(0));
        proposer.handle(context.now, input, out);
        if proposer.ballot() == ballot {
            set_top(proposer, top);
        }
    })
}

/// Replaces the last slot that the leader's quorum reported, and returns the old value.
fn set_top(proposer: &mut Proposer, top: serde_json::Value) -> serde_json::Value {
    let mut before = top;
    edit(proposer, |state| std::mem::swap(&mut state["leadership"]["reported_end"], &mut before));
    before
}

fn any_node_reads() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        match confirmed_read(&input).filter(|_| proposer.ballot().is_none()) {
            Some(read) => out.push(read),
            None => proposer.handle(context.now, input, out),
        }
    })
}

pub(super) fn confirms_a_deposed_leader(granted: bool) -> Box<dyn PlantedBug> {
    acceptors(move |context, acceptor, input, out| match input {
        Input::Message(from, Message::Acceptor(AcceptorMessage::Confirm { ballot, round }))
            if ballot < acceptor.promised() =>
        {
            let message = Message::Proposer(ProposerMessage::Confirmed { ballot, round, granted });
            out.push(Effect::Send(Envelope { from: context.me, to: from, message }));
        }
        input => acceptor.handle(context.now, input, out),
    })
}
