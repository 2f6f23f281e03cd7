//! The faults that a run plans, and those that have happened.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::fault_kind::FaultKind;
use crate::switch::{Conditions, Traffic};

/// The faults of a run.
#[derive(Clone, Debug)]
pub struct FaultPlan {
    /// The kinds of faults in nodes, links, disks and clocks.
    pub kinds: BTreeSet<FaultKind>,
    /// The network conditions while faults occur.
    pub conditions: Conditions,
    /// Whether slow syncs are expected.
    pub slow_syncs: bool,
    /// Whether every other fault selects the leader.
    pub aims_at_leader: bool,
    /// Partitions also cut links of the clients with numbers below this.
    pub clients: u64,
    /// The longest time between two faults.
    pub interval: Duration,
    /// The longest duration of a fault.
    pub duration: Duration,
    /// Faults occur for this long, and until every kind has happened. Then all faults end.
    pub period: Duration,
    /// The longest round trip between two nodes.
    pub round_trip: Duration,
}

/// The faults that happened, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// Faults of datagrams.
    pub traffic: Traffic,
    /// Crashes that lost unsynced data.
    pub torn: u64,
    /// Slow syncs.
    pub slowed: u64,
    /// Faults of nodes, links, disks and clocks, by kind.
    pub counts: BTreeMap<FaultKind, u64>,
}

impl FaultCounts {
    /// The number of faults of each kind.
    pub fn by_kind(&self) -> impl Iterator<Item = (String, u64)> {
        let Traffic { lost, duplicated, reordered, cut, overflowed, .. } = self.traffic;
        let counts = [
            ("datagrams lost", lost),
            ("datagrams on cut links", cut),
            ("datagrams beyond full queues", overflowed),
            ("datagrams duplicated", duplicated),
            ("datagrams reordered", reordered),
            ("torn writes", self.torn),
            ("syncs slowed", self.slowed),
        ];
        let counts = counts.into_iter().map(|(kind, count)| (kind.to_owned(), count));
        counts.chain(self.counts.iter().map(|(kind, count)| (format!("{kind:?}"), *count)))
    }

    /// Planned faults that have not happened.
    pub fn overdue(&self, plan: &FaultPlan) -> Vec<FaultKind> {
        // Excluded: permanent damage that never occurs. Not every cluster tolerates it.
        let is_missing =
            |kind: &&FaultKind| !kind.is_permanent() && !self.counts.contains_key(kind);
        plan.kinds.iter().filter(is_missing).copied().collect()
    }

    /// The names of all planned faults that have not happened.
    pub fn missing(&self, plan: &FaultPlan) -> Vec<String> {
        let Conditions { loss, duplication, reordering, .. } = plan.conditions;
        let counts = [
            ("loss", loss > 0 && self.traffic.lost == 0),
            ("duplication", duplication > 0 && self.traffic.duplicated == 0),
            ("reordering", reordering > 0 && self.traffic.reordered == 0),
            ("slow syncs", plan.slow_syncs && self.slowed == 0),
        ];
        let counts = counts.into_iter().filter(|(_, missing)| *missing);
        let faults = self.overdue(plan).into_iter().map(|kind| format!("{kind:?}"));
        counts.map(|(kind, _)| kind.to_owned()).chain(faults).collect()
    }
}
