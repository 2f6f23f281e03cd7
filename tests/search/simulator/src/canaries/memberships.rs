//! Bugs in membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_core::internal::ElectionMessage;
use paxos_core::{
    AcceptorMessage, Configurations, Effect, Envelope, Input, Learner, LearnerMessage,
    LocalMessage, Message, NodeId, Role, Slot,
};
use serde_json::json;

use super::Detection::Seeds;
use super::role_bugs::{edit, effects, learners, proposers, roles};
use super::{Canary, Property};
use crate::simulation::{FaultKind, FaultRate, Plan, PlantedBug, Settings};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "campaigns-in-the-oldest-membership",
        property: Property::Safety,
        rule: "a slot needs promises from a phase 1 quorum of its own membership",
        source: "R2",
        detected_by: Seeds(frequent_membership_changes),
        bug: campaigns_in_the_oldest_membership,
    },
    Canary {
        id: "counts-votes-by-the-oldest-membership",
        property: Property::Safety,
        rule: "votes for a slot are counted by the membership of that slot",
        source: "R4",
        detected_by: Seeds(frequent_membership_changes),
        bug: counts_votes_by_the_oldest_membership,
    },
    Canary {
        id: "membership-change-is-immediate",
        property: Property::Safety,
        rule: "a membership change takes effect `alpha` slots later, on every node",
        source: "R2",
        detected_by: Seeds(frequent_membership_changes),
        bug: membership_change_is_immediate,
    },
    Canary {
        id: "removal-completes-when-chosen",
        property: Property::Safety,
        rule: "a removed node is needed until the others store all slots that it voted for",
        source: "CLUS1",
        detected_by: Seeds(frequent_membership_changes),
        bug: removal_completes_when_chosen,
    },
    Canary {
        id: "new-acceptors-get-no-prepare",
        property: Property::Progress,
        rule: "the leader sends its `Prepare` to the acceptors of a new membership",
        source: "R2",
        detected_by: Seeds(frequent_membership_changes),
        bug: new_acceptors_get_no_prepare,
    },
    Canary {
        id: "upgrades-with-an-old-member",
        property: Property::Safety,
        rule: "the version of the service rises when the programs of all members support it",
        source: "UP1",
        detected_by: Seeds(upgrades),
        bug: upgrades_with_an_old_member,
    },
];

/// Three voters and a small window. The membership changes about every 500 ms, and nodes are
/// partitioned and crash.
pub(super) fn frequent_membership_changes(plan: Plan) -> Plan {
    let plan = plan.of_voters(3).with_window(8);
    let rate = FaultRate::of_millis;
    let faults = BTreeMap::from([
        (FaultKind::MembershipChange, rate(500, 0)),
        (FaultKind::Partition, rate(900, 500)),
        (FaultKind::Crash, rate(1500, 400)),
    ]);
    let think_time = Duration::from_millis(50);
    let fault_period = Duration::from_secs(20);
    let latency = Duration::from_millis(20);
    let settings = Settings::default();
    Plan {
        clients: 8,
        operations: 100,
        think_time,
        fault_period,
        latency,
        loss: 50,
        reordering: 100,
        faults,
        roles_change: true,
        settings,
        ..plan
    }
}

/// The plan of [`frequent_membership_changes`], in which nodes restart with a new program.
fn upgrades(plan: Plan) -> Plan {
    Plan { upgrades: true, ..frequent_membership_changes(plan) }
}

/// The membership of one slot, used for all slots.
fn single(configurations: &Configurations, slot: Slot) -> Configurations {
    Configurations::genesis(configurations.at(slot).clone())
}

fn campaigns_in_the_oldest_membership() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, mut input, out| {
        if let Input::Message(
            _,
            Message::Local(LocalMessage::Advanced { next, configurations, .. }),
        ) = &mut input
        {
            *configurations = single(configurations, *next);
        }
        proposer.handle(context.now, input, out);
    })
}

fn counts_votes_by_the_oldest_membership() -> Box<dyn PlantedBug> {
    learners(|context, learner, input, out| {
        let vote = match &input {
            Input::Message(_, Message::Learner(LearnerMessage::Accepted { slot, .. })) => *slot,
            _ => Slot(0),
        };
        let newest = learner.configurations().newest().0;
        if newest <= learner.next() || vote < newest {
            return learner.handle(context.now, input, out);
        }
        // Only the vote is counted by the wrong membership. The resulting memberships are correct.
        let set = |learner: &mut Learner, configurations: &Configurations| {
            edit(learner, |state| state["configurations"] = json!(configurations));
        };
        let first = single(learner.configurations(), learner.next());
        let mut correct = learner.clone();
        correct.handle(context.now, input.clone(), &mut Vec::new());
        set(learner, &first);
        learner.handle(context.now, input, out);
        set(learner, correct.configurations());
    })
}

fn membership_change_is_immediate() -> Box<dyn PlantedBug> {
    learners(|context, learner, input, out| {
        learner.handle(context.now, input, out);
        let next = learner.next();
        if learner.configurations().newest().0 > next {
            edit(learner, |state| {
                if let Some(newest) =
                    state["configurations"].as_array_mut().and_then(|list| list.last_mut())
                {
                    newest[0] = json!(next);
                }
            });
            let LocalMessage::Advanced { .. } = learner.advanced() else { return };
            let message = Message::Local(learner.advanced());
            out.push(Effect::Send(Envelope { from: context.me, to: context.me, message }));
        }
    })
}

fn removal_completes_when_chosen() -> Box<dyn PlantedBug> {
    effects(|_, mut effect| {
        if let Effect::MembershipChanged(membership_status) = &mut effect {
            membership_status.settled = true;
        }
        vec![effect]
    })
}

fn new_acceptors_get_no_prepare() -> Box<dyn PlantedBug> {
    let mut prepared = BTreeMap::<paxos_core::Ballot, BTreeSet<NodeId>>::new();
    proposers(move |context, proposer, input, out| {
        let campaigns =
            matches!(input, Input::Message(_, Message::Local(LocalMessage::Campaign { .. })));
        let mut effects = Vec::new();
        proposer.handle(context.now, input, &mut effects);
        for effect in effects {
            if let Effect::Send(Envelope { to, message: Message::Acceptor(message), .. }) = &effect
                && let AcceptorMessage::Prepare { ballot, .. } = message
            {
                let known = prepared.entry(*ballot).or_default();
                if campaigns {
                    known.insert(*to);
                } else if !known.contains(to) {
                    continue;
                }
            }
            out.push(effect);
        }
    })
}

/// The election role believes that every program supports the version that its own supports.
fn upgrades_with_an_old_member() -> Box<dyn PlantedBug> {
    roles(|context, role, mut input, out| {
        if let Input::Message(_, Message::Election(ElectionMessage::Heartbeat(heartbeat))) =
            &mut input
        {
            heartbeat.service_version = u32::MAX;
        }
        role.handle(context.now, input, out);
    })
}
