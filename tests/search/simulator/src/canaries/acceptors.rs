//! Bugs in acceptors.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{Record, Recovered};
use paxos_core::{
    Acceptor, AcceptorMessage, Ballot, Effect, Envelope, Input, LearnerMessage, LocalMessage,
    Message, NodeId, Persist, ProposerMessage, Role, Time,
};
use serde_json::json;

use super::Detection::Seeds;
use super::plans::{competing_candidates, frequent_faults};
use super::role_bugs::{acceptors, edit, effects};
use super::{Canary, Property};
use crate::simulation::{AnyRole, Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "reports-unsynced-log",
        property: Property::Safety,
        rule: "a node reports its log only as far as it is synced",
        source: "PROC9",
        detected_by: Seeds(frequent_faults),
        bug: reports_unsynced_log,
    },
    Canary {
        id: "accepts-below-its-promise",
        property: Property::Safety,
        rule: "an acceptor accepts nothing below its promised ballot",
        source: "S8",
        detected_by: Seeds(frequent_faults),
        bug: accepts_below_its_promise,
    },
    Canary {
        id: "promises-below-its-promise",
        property: Property::Safety,
        rule: "an acceptor promises nothing below its promised ballot",
        source: "Paxos Made Simple, phase 1b",
        detected_by: Seeds(frequent_faults),
        bug: promises_below_its_promise,
    },
    Canary {
        id: "acceptance-is-no-promise",
        property: Property::Safety,
        rule: "accepting a ballot also promises it",
        source: "S1",
        detected_by: Seeds(competing_candidates_without_leases),
        bug: acceptance_is_no_promise,
    },
    Canary {
        id: "acceptance-is-no-promise-after-restart",
        property: Property::Safety,
        rule: "an acceptance remains a promise after a restart",
        source: "S2",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(PromisesUntilRestart::default()),
    },
    Canary {
        id: "equal-rounds-tie",
        property: Property::Safety,
        rule: "of two ballots of one round, the one with the higher node id is higher",
        source: "B7",
        detected_by: Seeds(frequent_faults),
        bug: equal_rounds_tie,
    },
    Canary {
        id: "promise-without-values",
        property: Property::Safety,
        rule: "a promise reports all accepted values",
        source: "Paxos Made Simple, phase 1b",
        detected_by: Seeds(frequent_faults),
        bug: promise_without_values,
    },
    Canary {
        id: "promise-reports-first-acceptance",
        property: Property::Safety,
        rule: "a promise reports the acceptance with the highest ballot for each slot",
        source: "Paxos Made Simple, phase 1b",
        detected_by: Seeds(frequent_faults),
        bug: promise_reports_first_acceptance,
    },
    Canary {
        id: "promise-before-sync",
        property: Property::Safety,
        rule: "a promise is sent only after it is synced",
        source: "A1",
        detected_by: Seeds(frequent_faults),
        bug: || before_sync(is_promise),
    },
    Canary {
        id: "vote-before-sync",
        property: Property::Safety,
        rule: "a vote is sent only after its acceptance is synced",
        source: "A2",
        detected_by: Seeds(frequent_faults),
        bug: || before_sync(is_vote),
    },
    Canary {
        id: "repeated-answer-before-sync",
        property: Property::Safety,
        rule: "a repeated answer also waits for the sync of the first one",
        source: "S9",
        detected_by: Seeds(frequent_faults),
        bug: repeated_answer_before_sync,
    },
    Canary {
        id: "repeated-accept-unanswered",
        property: Property::Progress,
        rule: "a repeated `Accept` is answered again",
        source: "S16",
        detected_by: Seeds(frequent_faults),
        bug: repeated_accept_unanswered,
    },
];

fn reports_unsynced_log() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        let requested =
            matches!(input, Input::Message(_, Message::Local(LocalMessage::ReportSynced)));
        let before = out.len();
        acceptor.handle(context.now, input, out);
        if requested {
            let reports = out.split_off(before).into_iter().flat_map(|effect| match effect {
                Effect::Persist(persist) => persist.then,
                _ => Vec::new(),
            });
            out.extend(reports.map(Effect::Send));
        }
    })
}

fn promise(acceptor: &mut Acceptor, ballot: Ballot) {
    edit(acceptor, |state| state["promised"] = json!(ballot));
}

/// The message to an acceptor in an input.
fn acceptor_message(input: &Input) -> Option<&AcceptorMessage> {
    match input {
        Input::Message(_, Message::Acceptor(message)) => Some(message),
        _ => None,
    }
}

/// With leases, two nodes rarely lead at the same time.
fn competing_candidates_without_leases(plan: Plan) -> Plan {
    competing_candidates(plan).with_lease(Duration::ZERO, 50_000)
}

fn accepts_below_its_promise() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        let before = acceptor.promised();
        let lower = match acceptor_message(&input) {
            Some(AcceptorMessage::Accept { ballot, .. }) if *ballot < before => *ballot,
            _ => return acceptor.handle(context.now, input, out),
        };
        promise(acceptor, lower);
        acceptor.handle(context.now, input, out);
        promise(acceptor, before);
    })
}

fn promises_below_its_promise() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        if let Some(AcceptorMessage::Prepare { ballot, .. }) = acceptor_message(&input)
            && *ballot < acceptor.promised()
        {
            promise(acceptor, Ballot::ZERO);
        }
        acceptor.handle(context.now, input, out);
    })
}

fn acceptance_is_no_promise() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        let before = acceptor.promised();
        let accepts = matches!(acceptor_message(&input), Some(AcceptorMessage::Accept { .. }));
        acceptor.handle(context.now, input, out);
        if accepts && acceptor.promised() > before {
            promise(acceptor, before);
        }
    })
}

fn equal_rounds_tie() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        let promised = acceptor.promised();
        if let Some(
            AcceptorMessage::Prepare { ballot, .. } | AcceptorMessage::Accept { ballot, .. },
        ) = acceptor_message(&input)
            && *ballot < promised
            && ballot.round == promised.round
        {
            let ballot = *ballot;
            promise(acceptor, ballot);
        }
        acceptor.handle(context.now, input, out);
    })
}

/// Recovery restores promises only from `Promised` records.
#[derive(Debug, Default)]
struct PromisesUntilRestart {
    promised: BTreeMap<NodeId, Ballot>,
}

impl PlantedBug for PromisesUntilRestart {
    fn recovered(&mut self, node: NodeId, recovered: &mut Recovered) {
        let promised = self.promised.get(&node).copied().unwrap_or(Ballot::ZERO);
        recovered.promised = recovered.promised.min(promised);
    }

    fn handle(
        &mut self,
        node: NodeId,
        role: &mut AnyRole<'_>,
        now: Time,
        input: Input,
        out: &mut Vec<Effect>,
    ) {
        role.handle(now, input, out);
        for effect in out {
            let Effect::Persist(persist) = effect else { continue };
            for record in &persist.records {
                if let Record::Promised(ballot) = record {
                    let known = self.promised.entry(node).or_default();
                    *known = (*known).max(*ballot);
                }
            }
        }
    }
}

/// Changes the promises that acceptors send.
pub(super) fn promises(
    mut change: impl FnMut(NodeId, &mut paxos_core::internal::Promise) + 'static,
) -> Box<dyn PlantedBug> {
    effects(move |context, mut effect| {
        if let Effect::Persist(persist) = &mut effect {
            for envelope in &mut persist.then {
                if let Message::Proposer(ProposerMessage::Promise(promise)) = &mut envelope.message
                {
                    change(context.me, promise);
                }
            }
        }
        vec![effect]
    })
}

fn promise_without_values() -> Box<dyn PlantedBug> {
    promises(|_, promise| promise.accepted.clear())
}

fn promise_reports_first_acceptance() -> Box<dyn PlantedBug> {
    let mut first = BTreeMap::new();
    promises(move |node, promise| {
        for accepted in &mut promise.accepted {
            let known = first.entry((node, accepted.slot)).or_insert_with(|| accepted.clone());
            *accepted = known.clone();
        }
    })
}

fn is_promise(message: &Message) -> bool {
    matches!(message, Message::Proposer(ProposerMessage::Promise(_)))
}

fn is_vote(message: &Message) -> bool {
    matches!(message, Message::Learner(LearnerMessage::Accepted { .. }))
}

/// Sends the selected answers without waiting for the sync.
fn before_sync(which: fn(&Message) -> bool) -> Box<dyn PlantedBug> {
    effects(move |_, effect| match effect {
        Effect::Persist(Persist { records, then }) => {
            let (now, then): (Vec<Envelope>, Vec<Envelope>) =
                then.into_iter().partition(|envelope| which(&envelope.message));
            let persist = Effect::Persist(Persist { records, then });
            now.into_iter().map(Effect::Send).chain([persist]).collect()
        }
        effect => vec![effect],
    })
}

fn repeated_answer_before_sync() -> Box<dyn PlantedBug> {
    effects(|_, effect| match effect {
        Effect::Persist(Persist { records, then }) if records.is_empty() => {
            then.into_iter().map(Effect::Send).collect()
        }
        effect => vec![effect],
    })
}

fn repeated_accept_unanswered() -> Box<dyn PlantedBug> {
    effects(|_, effect| match effect {
        Effect::Persist(Persist { records, then })
            if records.is_empty() && then.iter().any(|envelope| is_vote(&envelope.message)) =>
        {
            Vec::new()
        }
        effect => vec![effect],
    })
}
