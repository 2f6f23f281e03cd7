//! Bugs in the duties of the upkeep, and in the steps by which a leader gives up its ballot.

use std::time::Duration;

use paxos_core::internal::{
    ElectionMessage, Replica, UpkeepEffect, UpkeepInput, UpkeepMessage, UpkeepStatus,
};
use paxos_core::{FrameworkVersion, Input, LocalMessage, Message, NodeId, Proposal, Role};
use serde_json::json;

use super::Detection::Seeds;
use super::plans::latest_framework;
use super::role_bugs::{edit, roles, upkeeps};
use super::{Canary, Property};
use crate::simulation::services::Deviation;
use crate::simulation::{AnyRole, Comparison, Plan, PlantedBug, Services};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "date-stays-behind",
        property: Property::Progress,
        rule: "a leader announces the date again if commands see an older one",
        source: "the rule of `Announcer::on_applied`",
        detected_by: Seeds(planned_steps),
        bug: || {
            without(|input, effect| matches!(input, UpkeepInput::Applied(_)) && proposes(effect))
        },
    },
    Canary {
        id: "commit-time-counts-as-lag",
        property: Property::Progress,
        rule: "a steady leader repeats no announcement, however long its commits take",
        source: "the rule of `Announcer::on_replica`",
        detected_by: Seeds(|plan| Plan {
            operations: 10,
            ..latest_framework(plan).with_slow_disks()
        }),
        bug: || {
            upkeeps(|upkeep, readings, input, out| {
                if !matches!(input, UpkeepInput::Stamps { .. }) {
                    upkeep.handle(readings, input, out);
                }
            })
        },
    },
    Canary {
        id: "priorities-are-not-sent",
        property: Property::Progress,
        rule: "a steady node with the highest priority becomes the leader",
        source: "the rule of `Placement`",
        detected_by: Seeds(planned_steps),
        bug: || {
            without(|_, effect| {
                matches!(effect, UpkeepEffect::Send(_, UpkeepMessage::Priority { .. }))
            })
        },
    },
    Canary {
        id: "lease-is-not-passed-on",
        property: Property::Progress,
        rule: "the roles learn the length of leases from the replica",
        source: "the duties of `Upkeep`",
        detected_by: Seeds(planned_steps),
        bug: || without(|_, effect| matches!(effect, UpkeepEffect::Roles(Input::Lease(_)))),
    },
    Canary {
        id: "leads-with-a-blocked-service",
        property: Property::Progress,
        rule: "a leader with a blocked service transfers leadership",
        source: "the duties of `Upkeep`",
        detected_by: Seeds(planned_steps),
        bug: || {
            upkeeps(|upkeep, mut readings, input, out| {
                readings.service_call = None;
                upkeep.handle(readings, input, out);
            })
        },
    },
    Canary {
        id: "no-first-batch",
        property: Property::Progress,
        rule: "a leader gets a fencing number without a command",
        source: "the duties of `Upkeep`",
        detected_by: Seeds(|plan| Plan {
            framework: FrameworkVersion::V1,
            ..plan.with_planned_steps()
        }),
        bug: || without(|_, effect| proposes(effect)),
    },
    Canary {
        id: "setting-precedes-the-switch",
        property: Property::Safety,
        rule: "a setting changes only after all members support it",
        source: "the rule of `UpkeepStatus::propose_setting`",
        detected_by: Seeds(|plan| {
            let mut plan = plan.with_mixed_frameworks();
            plan.adaptation.lease_interval = Some(Duration::from_secs(1));
            plan
        }),
        bug: || Box::new(AllowsEverySetting),
    },
    Canary {
        id: "live-state-differs",
        property: Property::Safety,
        rule: "live states of any size are equal, or a node raises an alarm",
        source: "the rule of `SnapshotSchedule::encodes_live_state`",
        detected_by: Seeds(large_states),
        bug: || Box::new(LiveStateDeviates),
    },
    Canary {
        id: "resigns-without-electors",
        property: Property::Progress,
        rule: "a leader resigns by its own decision only if it hears a phase 1 quorum",
        source: "the invariant of leadership transfers",
        detected_by: Seeds(planned_steps),
        bug: || hears_peers(|peer, now| peer["at"] = now),
    },
    Canary {
        id: "counts-silent-acceptors",
        property: Property::Progress,
        rule: "an acceptor that has just started does not count for a successor",
        source: "the invariant of leadership transfers",
        detected_by: Seeds(planned_steps),
        bug: || hears_peers(|peer, now| peer["promises_from"] = now),
    },
];

fn planned_steps(plan: Plan) -> Plan {
    latest_framework(plan).with_planned_steps()
}

/// Three voters without faults. Only a turn makes a node encode its live state.
fn large_states(plan: Plan) -> Plan {
    let mut plan = latest_framework(plan).only_reordering().of_voters(3);
    plan.settings.snapshots.every_bytes = 2048;
    let think_time = plan.fault_period / 40;
    Plan { clients: 6, operations: 100, think_time, reordering: 0, direct_snapshots: false, ..plan }
}

/// The driver drops the effects that match.
fn without(is_dropped: fn(&UpkeepInput, &UpkeepEffect) -> bool) -> Box<dyn PlantedBug> {
    upkeeps(move |upkeep, readings, input, out| {
        upkeep.handle(readings, input.clone(), out);
        out.retain(|effect| !is_dropped(&input, effect));
    })
}

fn proposes(effect: &UpkeepEffect) -> bool {
    use LocalMessage::Propose;
    matches!(effect, UpkeepEffect::Local(Propose { proposal: Proposal::Commands(_), .. }))
}

/// A leader changes what it knows of each peer before it decides about a transfer.
fn hears_peers(change: fn(&mut serde_json::Value, serde_json::Value)) -> Box<dyn PlantedBug> {
    roles(move |context, role, input, out| {
        let decides = matches!(
            &input,
            Input::Message(_, Message::Local(LocalMessage::Transfer { .. }))
                | Input::Message(_, Message::Election(ElectionMessage::Heartbeat(_)))
        );
        if let AnyRole::Election(election) = role
            && decides
            && election.leader().is_some_and(|ballot| ballot.node == context.me)
        {
            edit(*election, |state| {
                let peers = state["peers"]["peers"].as_object_mut().into_iter().flatten();
                peers.for_each(|(_, peer)| change(peer, json!(context.now)));
            });
        }
        role.handle(context.now, input, out);
    })
}

struct AllowsEverySetting;

impl PlantedBug for AllowsEverySetting {
    fn status_for_settings(&mut self, status: &mut UpkeepStatus) {
        status.required = FrameworkVersion::LATEST;
    }
}

/// The service of one node depends on a field that its snapshots lack.
struct LiveStateDeviates;

impl PlantedBug for LiveStateDeviates {
    fn comparison(&self) -> Comparison {
        Comparison::ByNodes
    }

    fn live_replica(&mut self, node: NodeId, replica: &mut Replica<Services>) {
        if node == NodeId(2) {
            replica.machine().deviate(Deviation::State);
        }
    }
}
