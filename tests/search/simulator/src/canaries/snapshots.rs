//! Bugs in snapshots, log compaction and catching up.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_checkers::draws::DRIFT_PPM;
use paxos_checkers::role_state::JsonState;
use paxos_core::{
    Configurations, Effect, Envelope, Input, LearnerMessage, LocalMessage, Message, NodeId,
    ProposerMessage, Role, RoleKind, Slot, Time,
};
use serde_json::json;

use super::Detection::Seeds;
use super::acceptors::promises;
use super::disks::{ChangesRecovery, DiskBug};
use super::lone_leader::three_voters;
use super::plans::frequent_faults;
use super::role_bugs::{edit, ignoring, learners, proposers, roles, sent};
use super::{Canary, Property};
use crate::simulation::snapshot_fields::{Sessions, State, edit_snapshot};
use crate::simulation::{AnyRole, FaultKind, FaultRate, Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "trims-before-the-snapshot-is-synced",
        property: Property::Safety,
        rule: "only slots below a synced snapshot are trimmed",
        source: "CLUS4",
        detected_by: Seeds(frequent_faults),
        bug: trims_before_the_snapshot_is_synced,
    },
    Canary {
        id: "witness-trims-at-the-first-snapshot",
        property: Property::Safety,
        rule: "a witness trims only when every phase 1 quorum stores a snapshot",
        source: "the invariant of `Learner::allow_trim`",
        detected_by: Seeds(with_witnesses),
        bug: witness_trims_at_the_first_snapshot,
    },
    Canary {
        id: "separate-witness-trims-at-the-first-snapshot",
        property: Property::Safety,
        rule: "if all acceptors are witnesses, more replicas store a snapshot than may fail",
        source: "`Membership::has_enough_snapshots`",
        detected_by: Seeds(separate_witnesses),
        bug: witness_trims_at_the_first_snapshot,
    },
    Canary {
        id: "witness-trims-by-a-past-membership",
        property: Property::Safety,
        rule: "a witness trims only slots below the end of its learner's log",
        source: "CLUS12",
        detected_by: Seeds(changing_witnesses),
        bug: witness_trims_by_a_past_membership,
    },
    Canary {
        id: "promise-without-trim-point",
        property: Property::Safety,
        rule: "a promise reports which slots are trimmed",
        source: "B5",
        detected_by: Seeds(frequent_snapshots),
        bug: || promises(|_, promise| promise.trimmed = Slot(0)),
    },
    Canary {
        id: "restart-forgets-the-trim",
        property: Property::Safety,
        rule: "trimmed slots stay trimmed after every restart",
        source: "A20",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(ChangesRecovery(|recovered| recovered.trimmed = Slot(0))),
    },
    Canary {
        id: "snapshot-without-sessions",
        property: Property::Safety,
        rule: "every snapshot contains the sessions",
        source: "D6",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(ChangesSnapshot(without_sessions)),
    },
    Canary {
        id: "snapshot-without-time",
        property: Property::Safety,
        rule: "every snapshot contains the replicated time",
        source: "the invariant of `Replica`",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(ChangesSnapshot(without_time)),
    },
    Canary {
        id: "snapshot-renamed-before-its-sync",
        property: Property::Safety,
        rule: "a snapshot gets its final name only after it is synced",
        source: "DISK3",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(DiskBug::NoSnapshotSync),
    },
    Canary {
        id: "fills-under-wrong-slots",
        property: Property::Safety,
        rule: "a learner sends each chosen value with its own slot",
        source: "CLUS5",
        detected_by: Seeds(frequent_snapshots),
        bug: fills_under_wrong_slots,
    },
    Canary {
        id: "restores-an-older-snapshot",
        property: Property::Safety,
        rule: "a replica never returns to an earlier state",
        source: "the invariant of `Learner::on_restored`",
        detected_by: Seeds(frequent_snapshots),
        bug: restores_an_older_snapshot,
    },
    Canary {
        id: "snapshots-are-not-fetched",
        property: Property::Progress,
        rule: "slots that every peer has trimmed are replaced by a fetched snapshot",
        source: "CLUS5",
        detected_by: Seeds(frequent_snapshots),
        bug: || {
            ignoring(RoleKind::SnapshotSync, |message| {
                matches!(message, LocalMessage::MissingSlots { .. })
            })
        },
    },
    Canary {
        id: "membership-missing-from-a-snapshot",
        property: Property::Safety,
        rule: "every snapshot contains all memberships, including future ones",
        source: "D6",
        detected_by: Seeds(super::memberships::frequent_membership_changes),
        bug: || Box::new(ChangesSnapshot(without_memberships)),
    },
    Canary {
        id: "first-page-counts-as-all",
        property: Property::Safety,
        rule: "a promise counts only for the slots that its pages cover without a gap",
        source: "B4",
        detected_by: Seeds(small_pages),
        bug: first_page_counts_as_all,
    },
];

/// Frequent snapshots, so that a node finds the log trimmed after a short absence.
fn frequent_snapshots(plan: Plan) -> Plan {
    // No leases, so that leaders change and nodes fetch more often.
    let mut plan = frequent_faults(plan).with_lease(Duration::ZERO, DRIFT_PPM);
    plan.settings.snapshots.every_bytes = 64;
    plan.settings.snapshots.keep = 1;
    plan
}

/// The same with five nodes. Two are witnesses, and replicas must agree before they trim.
fn with_witnesses(plan: Plan) -> Plan {
    let mut plan = frequent_snapshots(plan).of_voters(5);
    for node in [4, 5].map(NodeId) {
        if let Some(member) = plan.membership.members.get_mut(&node) {
            member.role = paxos_core::MemberRole::Witness;
        }
    }
    plan.membership.snapshot_replicas = 1;
    plan
}

/// The same with membership changes during partitions, so that leaders lag behind the changes.
fn changing_witnesses(plan: Plan) -> Plan {
    let mut plan = with_witnesses(plan);
    let rate = |part, duration| FaultRate { interval: plan.fault_period / part, duration };
    let duration = Duration::from_secs(1);
    plan.faults = [
        (FaultKind::MembershipChange, rate(30, duration)),
        (FaultKind::Partition, rate(20, 2 * duration)),
        (FaultKind::Pause, rate(20, 2 * duration)),
    ]
    .into();
    Plan { roles_change: true, ..plan.with_window(8) }
}

/// The same with three witnesses as the only acceptors, and three replicas.
fn separate_witnesses(plan: Plan) -> Plan {
    frequent_snapshots(plan).with_separate_roles(3, 3)
}

fn small_pages(plan: Plan) -> Plan {
    let mut plan = super::plans::frequent_leader_changes(plan);
    plan.settings.acceptor.page_values = 1;
    plan
}

fn trims_before_the_snapshot_is_synced() -> Box<dyn PlantedBug> {
    sent(|message| {
        if let Message::Local(LocalMessage::SnapshotsDurable { end, oldest, .. }) = message {
            *oldest = end.plus(5);
        }
    })
}

fn witness_trims_at_the_first_snapshot() -> Box<dyn PlantedBug> {
    learners(|context, learner, input, out| {
        if let Input::Message(me, Message::Local(LocalMessage::SnapshotsDurable { end, .. })) =
            &input
        {
            let message = LocalMessage::TrimAllowed { below: *end };
            out.push(Effect::Send(Envelope::local(*me, message)));
        }
        learner.handle(context.now, input, out);
    })
}

/// Counts snapshots even if they are beyond the learner's own log.
fn witness_trims_by_a_past_membership() -> Box<dyn PlantedBug> {
    learners(|context, learner, input, out| {
        learner.handle(context.now, input, out);
        let state = learner.to_json();
        let saved: BTreeMap<NodeId, Slot> =
            serde_json::from_value(state["snapshot_ends"].clone()).unwrap_or_default();
        let membership = learner.configurations().at(learner.next());
        let chosen_values = |below: &Slot| {
            let holders = saved.iter().filter(|(_, saved)| *saved >= below);
            membership.has_enough_snapshots(&holders.map(|(node, _)| *node).collect::<Vec<_>>())
        };
        if let Some(below) = saved.values().copied().filter(chosen_values).max() {
            let message = LocalMessage::TrimAllowed { below };
            out.push(Effect::Send(Envelope::local(context.me, message)));
        }
    })
}

/// Changes the state that a node restores from its snapshot.
struct ChangesSnapshot(fn(&mut State));

impl PlantedBug for ChangesSnapshot {
    fn snapshot(&mut self, _: NodeId, state: &mut Vec<u8>) {
        *state = edit_snapshot(state, self.0);
    }
}

fn without_sessions(state: &mut State) {
    state.sessions = Sessions::default();
}

fn without_memberships(state: &mut State) {
    // A restarted node knows the membership that it was formatted with.
    let membership = three_voters().with_alpha(state.configurations.alpha()).expect("known");
    state.configurations = Configurations::genesis(membership);
}

fn without_time(state: &mut State) {
    state.time = Time(0);
}

/// If the requested slots are trimmed, the learner sends later values under the requested slots.
fn fills_under_wrong_slots() -> Box<dyn PlantedBug> {
    learners(|context, learner, input, out| {
        let requested = match &input {
            Input::Message(_, Message::Learner(LearnerMessage::Fetch { first })) => Some(*first),
            _ => None,
        };
        let from = out.len();
        learner.handle(context.now, input, out);
        let chosen_values = || {
            let chosen = learner.to_json()["chosen"].take();
            let chosen = serde_json::from_value::<BTreeMap<Slot, _>>(chosen);
            chosen.unwrap_or_default().into_values().take(4).collect::<Vec<_>>()
        };
        for effect in &mut out[from..] {
            if let Effect::Send(Envelope { message: Message::Learner(message), .. }) = effect
                && let LearnerMessage::Fill { first, chosen, snapshot, .. } = message
                && let Some(requested) = requested
                && snapshot.is_some()
            {
                *first = requested;
                *chosen = chosen_values();
                *snapshot = None;
            }
        }
    })
}

/// Completes every fetch and restores its snapshot, even if the node has already applied later
/// slots. If the node still dropped such fetches, few seeds would reach the bug in the learner.
fn restores_an_older_snapshot() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| {
        if let Input::Message(_, Message::Local(message)) = &input {
            match (&mut *role, message) {
                (AnyRole::SnapshotSync(_), LocalMessage::Advanced { .. }) => return,
                (AnyRole::Learner(learner), LocalMessage::Restored(restored))
                    if restored.next < learner.next() =>
                {
                    edit(&mut **learner, |state| state["next"] = json!(restored.next.0 - 1));
                }
                _ => {}
            }
        }
        role.handle(context.now, input, out);
    })
}

fn first_page_counts_as_all() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, mut input, out| {
        if let Input::Message(_, Message::Proposer(ProposerMessage::Promise(page))) = &mut input {
            page.next = None;
        }
        proposer.handle(context.now, input, out);
    })
}
