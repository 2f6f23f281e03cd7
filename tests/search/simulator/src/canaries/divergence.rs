//! Replicas that differ. The checkers do not compare them here, so the nodes must raise the alarm.

use paxos_actors::internal::{Applier, DiskError};
use paxos_core::internal::{Batch, Replica, SnapshotSchedule};
use paxos_core::{Effect, NodeId, Slot, Time, Value};

use super::Detection::Seeds;
use super::plans::{latest_framework, with_frequent};
use super::role_bugs::replicas;
use super::{Canary, Property};
use crate::simulation::services::Deviation;
use crate::simulation::{Comparison, FaultKind, Plan, PlantedBug, Services};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "chosen-values-differ",
        property: Property::Safety,
        rule: "all replicas apply the same values, or a node raises an alarm",
        source: "PROC9",
        detected_by: Seeds(frequent_backups),
        bug: applies_other_values,
    },
    Canary {
        id: "replies-differ",
        property: Property::Safety,
        rule: "all replicas compute the same replies, or a node raises an alarm",
        source: "D17",
        detected_by: Seeds(frequent_backups),
        bug: || deviates(Deviation::Replies),
    },
    Canary {
        id: "states-differ-after-backups",
        property: Property::Safety,
        rule: "all replicas reach the same states, or a node raises an alarm",
        source: "D17",
        detected_by: Seeds(frequent_backups),
        bug: || deviates(Deviation::State),
    },
    Canary {
        id: "backups-shift-regular-snapshots",
        property: Property::Safety,
        rule: "the log determines the slots at which replicas compare their states",
        source: "the rule of `SnapshotSchedule::align`",
        detected_by: Seeds(frequent_backups),
        bug: || Box::new(UnalignedSchedule::default()),
    },
];

/// Three voters that begin to differ after backups have shifted their snapshots.
fn frequent_backups(plan: Plan) -> Plan {
    let mut plan = with_frequent(latest_framework(plan), FaultKind::Backup).of_voters(3);
    plan.faults.retain(|kind, _| *kind == FaultKind::Backup);
    plan.settings.snapshots.every_bytes = 2048;
    // A node that fetches a snapshot takes over the state of its peer.
    plan.settings.snapshots.keep = 3;
    let think_time = plan.fault_period / 40;
    Plan { clients: 6, operations: 100, think_time, idempotency_keys: false, ..plan }
}

fn differs(node: NodeId, slot: Slot) -> bool {
    node == NodeId(2) && slot >= Slot(300)
}

/// One node has batches with other stamps, which change no reply.
fn applies_other_values() -> Box<dyn PlantedBug> {
    replicas(Comparison::ByNodes, |node, replica, slot, value| match value {
        Value::Commands(batch) if differs(node, slot) => {
            let stamp = Time(batch.stamp.0 + 1);
            replica.apply(slot, &Value::Commands(Batch { stamp, ..batch.clone() }))
        }
        _ => replica.apply(slot, value),
    })
}

/// The service on one node reads something that is not replicated.
fn deviates(deviation: Deviation) -> Box<dyn PlantedBug> {
    replicas(Comparison::ByNodes, move |node, replica, slot, value| {
        if differs(node, slot) {
            replica.machine().deviate(deviation);
        }
        replica.apply(slot, value)
    })
}

/// Each node counts the bytes since its own last snapshot. During a step, the bug keeps the
/// schedule away from the applier, and then adds the slot itself.
#[derive(Debug, Default)]
pub struct UnalignedSchedule(Option<SnapshotSchedule>);

impl PlantedBug for UnalignedSchedule {
    fn before_step(&mut self, _: NodeId, applier: &mut Applier) -> Result<(), DiskError> {
        if let Some(Effect::Apply { .. }) = applier.held().first() {
            let unused = SnapshotSchedule::new(u64::MAX, 0);
            self.0 = Some(std::mem::replace(applier.parts().snapshot_schedule, unused));
        }
        Ok(())
    }

    fn on_scheduled(
        &mut self,
        schedule: &mut SnapshotSchedule,
        replica: &Replica<Services>,
        slot: Slot,
        value: &Value,
    ) {
        if let Some(kept) = self.0.take() {
            *schedule = kept;
            schedule.add(slot, value, replica.configurations());
        }
    }

    fn after_step(&mut self, applier: &mut Applier) -> Result<(), DiskError> {
        if let Some(kept) = self.0.take() {
            *applier.parts().snapshot_schedule = kept;
        }
        Ok(())
    }
}
