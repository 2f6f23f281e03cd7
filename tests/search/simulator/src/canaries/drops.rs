//! Bugs in the drop of a failing command. The invariants are those of `paxos-core/src/drops`.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_actors::internal::{AnyReplica, Applier, ApplierParts, DiskError, StoredGate};
use paxos_core::internal::{
    Batch, ClusterEntry, DropEntry, DropGate, DropMessage, DropOutput, Life, SlotHold, UpkeepInput,
};
use paxos_core::{Ballot, Configurations, Effect, MemberRole, NodeId, Slot, Time, Value};

use super::Detection::Seeds;
use super::disks::DiskBug;
use super::role_bugs::upkeeps;
use super::{Canary, Property};
use crate::simulation::{FailingCommands, FaultKind, FaultRate, Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "only-voters-decide",
        property: Property::Safety,
        rule: "a drop needs the holds of learners too",
        source: "drops, invariant 1",
        detected_by: Seeds(with_learner),
        bug: only_voters_decide,
    },
    Canary {
        id: "slot-is-noted-late",
        property: Property::Safety,
        rule: "a replica never holds a slot that it has completed",
        source: "drops, invariant 2",
        detected_by: Seeds(frequent_failures),
        bug: || Box::new(NotesLate::default()),
    },
    Canary {
        id: "restart-ends-a-hold",
        property: Property::Safety,
        rule: "a hold outlasts its process",
        source: "drops, invariant 2",
        detected_by: Seeds(frequent_failures),
        bug: restart_ends_hold,
    },
    Canary {
        id: "old-hold-counts",
        property: Property::Safety,
        rule: "a hold counts only for its own round",
        source: "drops, invariant 3",
        detected_by: Seeds(frequent_retries),
        bug: old_hold_counts,
    },
    Canary {
        id: "new-replica-does-not-ask",
        property: Property::Safety,
        rule: "a replica that is no decider first learns the drops",
        source: "drops, invariant 4",
        detected_by: Seeds(with_new_members),
        bug: does_not_ask,
    },
    Canary {
        id: "stale-note-is-trusted",
        property: Property::Safety,
        rule: "a power loss makes an open note unreliable",
        source: "`FoundNote`",
        detected_by: Seeds(frequent_power_losses),
        bug: || Box::new(DiskBug::SameCacheId),
    },
    Canary {
        id: "verdicts-only-retry",
        property: Property::Progress,
        rule: "a command that fails everywhere is dropped",
        source: "`DropGate`",
        detected_by: Seeds(frequent_failures),
        bug: only_retries,
    },
];

const FREQUENT: FailingCommands = FailingCommands {
    one_in: 2,
    power_losses: 0,
    has_full_mailboxes: false,
    retry_after: Duration::from_millis(300),
    without_consent: None,
};

/// Three voters that keep their power.
fn frequent_failures(plan: Plan) -> Plan {
    let faults = [(FaultKind::Partition, FaultRate::of_millis(2000, 500))].into();
    Plan { failing_commands: Some(FREQUENT), faults, ..plan.of_voters(3).with_failing_commands() }
}

fn frequent_retries(plan: Plan) -> Plan {
    let failing = FailingCommands { retry_after: Duration::from_millis(20), ..FREQUENT };
    Plan { failing_commands: Some(failing), ..frequent_failures(plan) }
}

fn frequent_power_losses(plan: Plan) -> Plan {
    let failing = FailingCommands { power_losses: 500, ..FREQUENT };
    Plan { failing_commands: Some(failing), ..frequent_failures(plan) }
}

fn with_learner(plan: Plan) -> Plan {
    let mut plan = frequent_failures(plan);
    plan.faults.insert(FaultKind::SlowStateMachine, FaultRate::of_millis(500, 1000));
    let membership = plan.membership.with_role(NodeId(3), MemberRole::Learner);
    Plan { membership: membership.expect("two voters remain"), ..plan }
}

fn with_new_members(plan: Plan) -> Plan {
    let mut plan = frequent_failures(plan);
    plan.faults.insert(FaultKind::MembershipChange, FaultRate::of_millis(1000, 0));
    Plan { roles_change: true, ..plan }
}

type GateChange = Result<(), DiskError>;

/// Changes the gate before the applier asks it to admit a slot.
fn gates(
    change: impl FnMut(NodeId, &mut StoredGate, &dyn AnyReplica) -> GateChange + 'static,
) -> Box<dyn PlantedBug> {
    Box::new(GateBug(change))
}

struct GateBug<F>(F);

impl<F: FnMut(NodeId, &mut StoredGate, &dyn AnyReplica) -> GateChange> PlantedBug for GateBug<F> {
    fn before_step(&mut self, node: NodeId, applier: &mut Applier) -> GateChange {
        let Some(Effect::Apply { .. }) = applier.held().first() else { return Ok(()) };
        let ApplierParts { gate, replica, .. } = applier.parts();
        (self.0)(node, gate, replica)
    }
}

/// Asks the gate as the applier will. A repeated question changes nothing.
fn admit(stored: &mut StoredGate, replica: &dyn AnyReplica) -> GateChange {
    stored.admit(replica.next(), replica.framework_version(), replica.configurations()).map(drop)
}

/// A wait keeps the deciders of its first question.
fn only_voters_decide() -> Box<dyn PlantedBug> {
    gates(|me, stored, replica| {
        let slot = replica.next();
        let mut membership = replica.configurations().at(slot).clone();
        membership.members.retain(|node, member| *node == me || member.role == MemberRole::Voter);
        let voters = Configurations::genesis(membership);
        stored.admit(slot, replica.framework_version(), &voters).map(drop)
    })
}

/// Notes a slot only when the next one begins: after a slot, the gate returns to its state before.
#[derive(Default)]
struct NotesLate(Option<(Slot, DropGate)>);

impl PlantedBug for NotesLate {
    fn before_step(&mut self, _: NodeId, applier: &mut Applier) -> GateChange {
        let ApplierParts { gate: stored, replica, .. } = applier.parts();
        stored.update(|gate| gate.on_completed(Slot(replica.next().0 - 1)))?;
        admit(stored, replica)?;
        self.0 = Some((replica.next(), stored.gate().clone()));
        Ok(())
    }

    fn after_step(&mut self, applier: &mut Applier) -> GateChange {
        match self.0.take() {
            Some((slot, before)) if slot.next() == applier.replica().next() => {
                applier.parts().gate.update(|gate| *gate = before)
            }
            _ => Ok(()),
        }
    }
}

/// The second process that arrives at a hold tries the slot, as its program may be corrected. Its
/// gate sees a retry that the log does not have.
fn restart_ends_hold() -> Box<dyn PlantedBug> {
    let mut arrivals = BTreeMap::new();
    gates(move |node, stored, replica| {
        let has_held = stored.gate().holds();
        admit(stored, replica)?;
        let Some(hold) = present_hold(stored).filter(|_| !has_held) else { return Ok(()) };
        let slot = replica.next();
        let count = arrivals.entry((node, slot, hold)).or_insert(0);
        *count += 1;
        if *count != 2 {
            return Ok(());
        }
        let retry = DropEntry::Verdict { slot, round: hold.round, drops: None };
        let bytes = ClusterEntry::Drops(retry).encode();
        let value = Value::Commands(Batch { stamp: Time(0), by: Ballot::ZERO, bytes });
        stored.update(|gate| gate.on_chosen(slot, &value))
    })
}

/// The holds of earlier rounds arrive late, and count for the present one.
fn old_hold_counts() -> Box<dyn PlantedBug> {
    let mut holds: BTreeMap<Slot, BTreeMap<NodeId, SlotHold>> = BTreeMap::new();
    gates(move |node, stored, replica| {
        admit(stored, replica)?;
        let Some(own) = present_hold(stored) else { return Ok(()) };
        let slot = replica.next();
        let holds = holds.entry(slot).or_default();
        holds.insert(node, own);
        for (peer, old) in holds.iter().filter(|(_, hold)| hold.round < own.round) {
            let hold = Some(SlotHold { round: own.round, ..*old });
            stored.update(|gate| gate.on_message(*peer, DropMessage::Waiting { slot, hold }))?;
        }
        Ok(())
    })
}

fn present_hold(stored: &StoredGate) -> Option<SlotHold> {
    let attempt = stored.gate().ledger().attempt?;
    let hold = SlotHold { life: Life::FIRST, round: attempt.round, blamed: attempt.blamed? };
    stored.gate().holds().then_some(hold)
}

/// A replica that is no decider assumes that the slot has no drops.
fn does_not_ask() -> Box<dyn PlantedBug> {
    gates(|node, stored, replica| {
        let slot = replica.next();
        if replica.configurations().at(slot).members.contains_key(&node) {
            return Ok(());
        }
        stored.update(|gate| gate.on_state(slot.next(), []))
    })
}

fn only_retries() -> Box<dyn PlantedBug> {
    upkeeps(|upkeep, readings, mut input, out| {
        if let UpkeepInput::Drops(DropOutput::Propose(entry)) = &mut input
            && let DropEntry::Verdict { drops, .. } = entry
        {
            *drops = None;
        }
        upkeep.handle(readings, input, out);
    })
}
