//! Nodes that keep the rules of release 0.2.0 for late batches and old disks.

use paxos_core::FrameworkVersion;

use super::Detection::Seeds;
use super::plans::{frequent_faults, latest_framework};
use super::{Canary, Property};
use crate::simulation::{LateFaults, Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "stranded-copy-runs-again",
        property: Property::Safety,
        rule: "a key that has expired since a batch was proposed does not run in that batch",
        source: "the invariant of `RecentBatches`",
        detected_by: Seeds(stranded_batches),
        bug: || Box::new(StaysAtVersion2),
    },
    Canary {
        id: "last-good-copy-is-replaced",
        property: Property::Safety,
        rule: "a node never replaces its history by one that does not continue it",
        source: "the invariant of `ForkCheck`",
        detected_by: Seeds(old_disks),
        bug: || Box::new(StaysAtVersion2),
    },
];

fn stranded_batches(plan: Plan) -> Plan {
    let late_faults = LateFaults { strands_batches: true, rolls_back_disks: false };
    Plan { late_faults, ..frequent_faults(latest_framework(plan)) }
}

fn old_disks(plan: Plan) -> Plan {
    let late_faults = LateFaults { strands_batches: false, rolls_back_disks: true };
    Plan { late_faults, ..frequent_faults(latest_framework(plan)) }
}

struct StaysAtVersion2;

impl PlantedBug for StaysAtVersion2 {
    fn framework(&self, _: FrameworkVersion) -> FrameworkVersion {
        FrameworkVersion::V2
    }
}
