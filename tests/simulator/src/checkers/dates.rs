//! A minority of wrong clocks has no effect on the date that a leader announces.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::NodeId;

/// The quality of a date that a process has received or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// It comes from a wrong clock.
    Wrong,
    /// It comes from a right clock, and was this long in transit.
    Right(Duration),
}

/// Checks the announcements of one process. All clocks must run at the right rate.
#[derive(Debug, Default)]
pub struct Dates {
    readings: BTreeMap<NodeId, Reading>,
}

impl Dates {
    /// The process learns the date of a node, which may be its own.
    pub fn read(&mut self, node: NodeId, reading: Reading) {
        self.readings.insert(node, reading);
    }

    /// The process forgets all other nodes.
    pub fn retain(&mut self, nodes: &[NodeId]) {
        self.readings.retain(|node, _| nodes.contains(node));
    }

    /// The process announces a date. If most clocks that it knows are right, the date lags the
    /// `real` one by at most the transit time of their readings.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn announced(&self, date: Duration, real: Duration) -> Result<(), String> {
        let transits = self.readings.values().filter_map(|reading| match reading {
            Reading::Right(transit) => Some(*transit),
            Reading::Wrong => None,
        });
        let most_are_right = 2 * transits.clone().count() > self.readings.len();
        let earliest = real - transits.max().unwrap_or_default();
        // Excluded: a process that has heard of no majority of right clocks. The date is a median,
        // so it may be wrong then.
        if most_are_right && !(earliest..=real).contains(&date) {
            return Err(format!("date: {date:?} is announced at {real:?}: {:?}", self.readings));
        }
        Ok(())
    }
}
