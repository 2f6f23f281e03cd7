//! Bugs in linearizable reads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Effect, Envelope, Input, LocalMessage, MemberRole,
    Membership, Message, NodeId, Origin, Promise, Proposer, ProposerMessage, ProposerOptions,
    ReadLevel, Reconfigure, Role, Slot, Time,
};
use serde_json::json;

use super::Detection::{Scenario, Seeds};
use super::plans::{drifting_clocks, frequent_faults};
use super::role_bugs::{acceptors, edit, proposers};
use super::{Canary, Property};
use crate::simulation::{AnyRole, PlantedBug};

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
        bug: confirms_a_deposed_leader,
    },
];

fn confirmed_read(input: &Input) -> Option<Effect> {
    match input {
        Input::Message(_, Message::Local(LocalMessage::ConfirmRead { ticket, next, level })) => {
            let (ticket, next, level) = (*ticket, *next, *level);
            Some(Effect::ReadReady { ticket, next, level })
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
    let me = NodeId(1);
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let genesis = Membership::of_voters(voters).map_err(|error| error.to_string())?;
    bug.on_start(&genesis);
    let configurations = Configurations::genesis(genesis);
    let mut proposer = Proposer::new(me, 1, ProposerOptions::default(), configurations.clone());
    let mut handle = |input| {
        let mut out = Vec::new();
        bug.handle(me, &mut AnyRole::Proposer(&mut proposer), Time(1), input, &mut out);
        out
    };
    let local = |local| Input::Message(me, Message::Local(local));
    let ballot = Ballot { round: 1, node: me, incarnation: 1 };
    handle(local(LocalMessage::Campaign { given_up: None }));
    for acceptor in [1, 2] {
        let (first, next, trimmed, accepted) = (Slot::FIRST, None, Slot(0), Vec::new());
        let page = Promise { ballot, first, next, trimmed, accepted };
        let promise = Message::Proposer(ProposerMessage::Promise(page));
        handle(Input::Message(NodeId(acceptor), promise));
    }
    handle(Input::Timeout);
    handle(local(LocalMessage::Advanced { next: Slot(2), configurations, clock: Time(0) }));
    let (ticket, next, level) = (7, Slot(2), ReadLevel::Linearizable);
    handle(local(LocalMessage::ConfirmRead { ticket, next, level }));
    let mut answered = |round| {
        let released = [1, 2].map(|acceptor| {
            let confirmed = ProposerMessage::Confirmed { ballot, round, granted: false };
            let effects = handle(Input::Message(NodeId(acceptor), Message::Proposer(confirmed)));
            effects.iter().any(|effect| matches!(effect, Effect::ReadReady { ticket: 7, .. }))
        });
        released.contains(&true)
    };
    if answered(1) {
        return Err("a round that started before the read has confirmed it".to_owned());
    }
    if answered(2) { Ok(()) } else { Err("its own round does not confirm the read".to_owned()) }
}

/// A leader starts a confirmation round for a read. No answer arrives before it learns of a new
/// membership. The new members then answer the next round, but do not know the earlier slots.
fn membership_change_between_two_rounds(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let me = NodeId(1);
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let genesis = Membership::of_voters(voters).and_then(|genesis| genesis.with_alpha(4));
    let genesis = genesis.map_err(|error| error.to_string())?;
    bug.on_start(&genesis);
    let next = genesis.without(NodeId(2));
    let next = next.and_then(|left| left.added(MemberRole::Voter, "n4:1".to_owned()));
    let membership = next.map_err(|error| error.to_string())?;
    let before = Configurations::genesis(genesis);
    let origin = Origin { node: me, incarnation: 1, number: 1 };
    let change = Reconfigure { base: Slot::FIRST, membership, origin, by: String::new() };
    let after = before.changed(Slot(2), &change).map_err(|error| error.to_string())?;

    let mut proposer = Proposer::new(me, 1, ProposerOptions::default(), before.clone());
    let mut now = Time(1);
    let mut handle = |input| {
        // The next round is due shortly after the first.
        now = if input == Input::Timeout { now.after(Duration::from_millis(60)) } else { now };
        let mut out = Vec::new();
        bug.handle(me, &mut AnyRole::Proposer(&mut proposer), now, input, &mut out);
        out
    };
    let local = |local| Input::Message(me, Message::Local(local));
    let ballot = Ballot { round: 1, node: me, incarnation: 1 };
    let promise = |acceptor| {
        let (first, next, trimmed, accepted) = (Slot::FIRST, None, Slot(0), Vec::new());
        let page = Promise { ballot, first, next, trimmed, accepted };
        Input::Message(NodeId(acceptor), Message::Proposer(ProposerMessage::Promise(page)))
    };
    let advanced = |next, configurations| {
        local(LocalMessage::Advanced { next: Slot(next), configurations, clock: Time(0) })
    };
    handle(local(LocalMessage::Campaign { given_up: None }));
    for input in [promise(1), promise(2), advanced(3, before)] {
        handle(input);
    }
    let (ticket, next, level) = (7, Slot(3), ReadLevel::Linearizable);
    handle(local(LocalMessage::ConfirmRead { ticket, next, level }));
    for input in [advanced(9, after), promise(4), Input::Timeout] {
        handle(input);
    }
    let mut ready = None;
    for (round, acceptor) in (1..4).flat_map(|round| [(round, 1), (round, 4)]) {
        let confirmed = ProposerMessage::Confirmed { ballot, round, granted: false };
        for effect in handle(Input::Message(NodeId(acceptor), Message::Proposer(confirmed))) {
            if let Effect::ReadReady { ticket: 7, next, .. } = effect {
                ready.get_or_insert(next);
            }
        }
    }
    match ready {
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
            let state = serde_json::to_value(&*proposer).expect("a role is plain data");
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

fn confirms_a_deposed_leader() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| match input {
        Input::Message(from, Message::Acceptor(AcceptorMessage::Confirm { ballot, round }))
            if ballot < acceptor.promised() =>
        {
            let confirmed = ProposerMessage::Confirmed { ballot, round, granted: false };
            out.push(Effect::Send(envelope(context.me, from, confirmed)));
        }
        input => acceptor.handle(context.now, input, out),
    })
}

fn envelope(from: NodeId, to: NodeId, message: ProposerMessage) -> Envelope {
    Envelope { from, to, message: Message::Proposer(message) }
}
