//! Bugs in proposers.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::Promise;
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, Effect, Envelope, Input, LocalMessage, Membership,
    Message, NodeId, Proposer, ProposerMessage, Role, RoleKind, Slot, Value,
};
use serde_json::json;

use super::Detection::Seeds;
use super::plans::{competing_candidates, frequent_faults};
use super::role_bugs::{edit, ignoring, proposers};
use super::{Canary, Property};
use crate::simulation::{Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "adopts-first-reported-value",
        property: Property::Safety,
        rule: "a leader proposes the reported value with the highest ballot",
        source: "B1",
        detected_by: Seeds(competing_candidates),
        bug: adopts_first_reported_value,
    },
    Canary {
        id: "adopts-only-from-last-promise",
        property: Property::Safety,
        rule: "a leader considers the values in every promise of the quorum",
        source: "S6",
        detected_by: Seeds(frequent_faults),
        bug: adopts_only_from_last_promise,
    },
    Canary {
        id: "duplicate-promises-count",
        property: Property::Safety,
        rule: "promises form a set of nodes: a duplicate counts once",
        source: "S7",
        detected_by: Seeds(competing_candidates),
        bug: duplicate_promises_count,
    },
    Canary {
        id: "one-promise-too-few",
        property: Property::Safety,
        rule: "every phase 1 quorum intersects every phase 2 quorum",
        source: "B11",
        detected_by: Seeds(frequent_faults),
        bug: one_promise_too_few,
    },
    Canary {
        id: "old-promise-counts",
        property: Property::Safety,
        rule: "a promise counts only for its own ballot",
        source: "B13",
        detected_by: Seeds(competing_candidates),
        bug: old_promise_counts,
    },
    Canary {
        id: "skips-phase-1",
        property: Property::Safety,
        rule: "phase 1 is never skipped, not even for the first ballot",
        source: "S4",
        detected_by: Seeds(frequent_faults),
        bug: skips_phase_1,
    },
    Canary {
        id: "raises-ballot-without-phase-1",
        property: Property::Safety,
        rule: "every higher ballot needs its own phase 1",
        source: "S5, B9",
        detected_by: Seeds(frequent_faults),
        bug: raises_ballot_without_phase_1,
    },
    Canary {
        id: "forgets-its-incarnation",
        property: Property::Safety,
        rule: "no ballot is reused after a restart",
        source: "S3",
        detected_by: Seeds(frequent_faults),
        bug: forgets_its_incarnation,
    },
    Canary {
        id: "retransmits-into-the-newest-slot",
        property: Property::Safety,
        rule: "a retransmitted proposal keeps its slot",
        source: "S12",
        detected_by: Seeds(frequent_faults),
        bug: retransmits_into_the_newest_slot,
    },
    Canary {
        id: "truncates-values",
        property: Property::Safety,
        rule: "a value is sent unchanged",
        source: "S21",
        detected_by: Seeds(frequent_faults),
        bug: truncates_values,
    },
    Canary {
        id: "window-is-doubled",
        property: Property::Safety,
        rule: "proposals stay within `alpha` slots of the last slot known to be chosen",
        source: "the invariant of `Proposer`",
        detected_by: Seeds(small_window),
        bug: window_is_doubled,
    },
    Canary {
        id: "leaves-gaps",
        property: Property::Progress,
        rule: "a gap below a reported slot is filled with a no-op",
        source: "B3",
        detected_by: Seeds(frequent_faults),
        bug: leaves_gaps,
    },
    Canary {
        id: "accepts-are-sent-once",
        property: Property::Progress,
        rule: "an `Accept` is repeated until a quorum has answered",
        source: "S16",
        detected_by: Seeds(frequent_faults),
        bug: accepts_are_sent_once,
    },
    Canary {
        id: "no-timed-batches-when-idle",
        property: Property::Progress,
        rule: "an idle leader proposes an empty batch when a timer of the service is due",
        source: "CLI2",
        detected_by: Seeds(with_service_timers),
        bug: || {
            ignoring(RoleKind::Proposer, |message| {
                matches!(message, LocalMessage::ServiceDeadline { .. })
            })
        },
    },
];

/// The promise in an input.
fn promise(input: &mut Input) -> Option<(&mut NodeId, &mut Promise)> {
    match input {
        Input::Message(from, Message::Proposer(ProposerMessage::Promise(promise))) => {
            Some((from, promise))
        }
        _ => None,
    }
}

/// The acceptors that promised, by proposer, for its current ballot.
#[derive(Debug, Default)]
struct Promises {
    of: BTreeMap<NodeId, (Ballot, BTreeSet<NodeId>)>,
}

impl Promises {
    /// The acceptors that have already promised the ballot.
    fn of(&mut self, me: NodeId, ballot: Ballot) -> &mut BTreeSet<NodeId> {
        let (known, nodes) = self.of.entry(me).or_default();
        if *known != ballot {
            *known = ballot;
            *nodes = BTreeSet::new();
        }
        nodes
    }
}

/// An acceptor that is not in the set.
pub(super) fn another(membership: &Membership, nodes: &BTreeSet<NodeId>) -> Option<NodeId> {
    membership.quorums.acceptors().find(|node| !nodes.contains(node))
}

/// A promise without accepted values.
fn empty(ballot: Ballot) -> Message {
    let promise =
        Promise { ballot, first: Slot(0), next: None, trimmed: Slot(0), accepted: Vec::new() };
    Message::Proposer(ProposerMessage::Promise(promise))
}

fn adopts_first_reported_value() -> Box<dyn PlantedBug> {
    let mut reported = BTreeMap::<(NodeId, Ballot), BTreeMap<Slot, Ballot>>::new();
    proposers(move |context, proposer, mut input, out| {
        if let Some((_, promise)) = promise(&mut input) {
            let known = reported.entry((context.me, promise.ballot)).or_default();
            promise.accepted.retain(|accepted| {
                *known.entry(accepted.slot).or_insert(accepted.ballot) == accepted.ballot
            });
        }
        proposer.handle(context.now, input, out);
    })
}

fn adopts_only_from_last_promise() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, mut input, out| {
        let mut trial = proposer.clone();
        trial.handle(context.now, input.clone(), &mut Vec::new());
        let completes = !proposer.leads() && trial.leads();
        if let Some((_, promise)) = promise(&mut input)
            && !completes
        {
            promise.accepted.clear();
        }
        proposer.handle(context.now, input, out);
    })
}

fn duplicate_promises_count() -> Box<dyn PlantedBug> {
    let mut promises = Promises::default();
    proposers(move |context, proposer, mut input, out| {
        if let Some((from, promise)) = promise(&mut input) {
            let nodes = promises.of(context.me, promise.ballot);
            if !nodes.insert(*from)
                && let Some(other) = another(context.membership, nodes)
            {
                nodes.insert(other);
                *from = other;
            }
        }
        proposer.handle(context.now, input, out);
    })
}

fn one_promise_too_few() -> Box<dyn PlantedBug> {
    let mut promises = Promises::default();
    proposers(move |context, proposer, mut input, out| {
        let mut extra_promise = None;
        if let Some((from, promise)) = promise(&mut input) {
            let nodes = promises.of(context.me, promise.ballot);
            nodes.insert(*from);
            extra_promise = another(context.membership, nodes).map(|other| (other, promise.ballot));
            let more: Vec<_> =
                nodes.iter().copied().chain(extra_promise.map(|(node, _)| node)).collect();
            if !context.membership.quorums.is_phase1(&more) {
                extra_promise = None;
            }
        }
        proposer.handle(context.now, input, out);
        if let Some((other, ballot)) = extra_promise {
            proposer.handle(context.now, Input::Message(other, empty(ballot)), out);
        }
    })
}

fn old_promise_counts() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, mut input, out| {
        if let Some((_, promise)) = promise(&mut input)
            && let Some(ballot) = proposer.ballot()
            && promise.ballot < ballot
        {
            promise.ballot = ballot;
        }
        proposer.handle(context.now, input, out);
    })
}

fn skips_phase_1() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        let campaigns =
            matches!(input, Input::Message(_, Message::Local(LocalMessage::Campaign { .. })));
        proposer.handle(context.now, input, out);
        let Some(ballot) = proposer.ballot().filter(|ballot| campaigns && ballot.round == 1) else {
            return;
        };
        for acceptor in context.membership.quorums.acceptors() {
            proposer.handle(context.now, Input::Message(acceptor, empty(ballot)), out);
        }
    })
}

fn raises_ballot_without_phase_1() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| match input {
        Input::Message(_, Message::Proposer(ProposerMessage::Nack { ballot, promised }))
            if proposer.leads() && proposer.ballot() == Some(ballot) =>
        {
            set_round(proposer, promised.round + 1);
        }
        input => proposer.handle(context.now, input, out),
    })
}

fn set_round(proposer: &mut Proposer, round: u64) {
    edit(proposer, |state| {
        state["round"] = json!(round);
        state["leadership"]["ballot"]["round"] = json!(round);
    });
}

fn forgets_its_incarnation() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        if matches!(input, Input::Message(_, Message::Local(LocalMessage::Campaign { .. }))) {
            edit(proposer, |state| state["incarnation"] = json!(1));
        }
        proposer.handle(context.now, input, out);
    })
}

/// Changes or drops every outgoing `Accept`. The first argument tells whether it is a
/// retransmission.
fn accepts(
    mut change: impl FnMut(bool, Ballot, &mut Slot, &mut Value) -> bool + 'static,
) -> Box<dyn PlantedBug> {
    proposers(move |context, proposer, input, out| {
        let repeats = input == Input::Timeout;
        let mut effects = Vec::new();
        proposer.handle(context.now, input, &mut effects);
        for mut effect in effects {
            let is_sent = match &mut effect {
                Effect::Send(Envelope {
                    message: Message::Acceptor(AcceptorMessage::Accept { ballot, slot, value }),
                    ..
                }) => change(repeats, *ballot, slot, value),
                _ => true,
            };
            if is_sent {
                out.push(effect);
            }
        }
    })
}

fn retransmits_into_the_newest_slot() -> Box<dyn PlantedBug> {
    let mut newest = BTreeMap::<Ballot, Slot>::new();
    accepts(move |repeats, ballot, slot, _| {
        let known = newest.entry(ballot).or_default();
        *known = (*known).max(*slot);
        if repeats {
            *slot = *known;
        }
        true
    })
}

fn truncates_values() -> Box<dyn PlantedBug> {
    accepts(|_, _, _, value| {
        if let Value::Commands(batch) = value {
            batch.bytes.truncate(batch.bytes.len() / 2);
        }
        true
    })
}

/// A plan with a window that a few clients can fill.
fn small_window(plan: Plan) -> Plan {
    let mut plan = plan.with_usual_faults();
    plan.membership.alpha = 2;
    plan
}

fn window_is_doubled() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, mut input, out| {
        if let Input::Message(_, Message::Local(LocalMessage::Advanced { configurations, .. })) =
            &mut input
        {
            let mut wide = context.membership.clone();
            wide.alpha *= 2;
            *configurations = Configurations::genesis(wide);
        }
        proposer.handle(context.now, input, out);
    })
}

fn leaves_gaps() -> Box<dyn PlantedBug> {
    let mut opened = BTreeMap::<Ballot, Slot>::new();
    accepts(move |_, ballot, slot, value| {
        let first = *opened.entry(ballot).or_insert(*slot);
        *value != Value::Noop || *slot == first
    })
}

fn accepts_are_sent_once() -> Box<dyn PlantedBug> {
    accepts(|repeats, _, _, _| !repeats)
}

/// The usual plan with a service timer that is due at the end.
fn with_service_timers(plan: Plan) -> Plan {
    Plan { service_timers: true, ..frequent_faults(plan) }
}
