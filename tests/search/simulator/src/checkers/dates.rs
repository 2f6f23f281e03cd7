//! A minority of wrong clocks has no effect on the date that a leader announces, and the date that
//! commands see does not stay behind. A leader does not keep announcing a date that is right.
//!
//! A leader announces only with readings of a quorum that are at most 5 s old. If most of those
//! clocks are right, its announced date is never ahead, and lags by at most the transit time of
//! their reports. With right clocks, commands see a date that is over 5 s behind for at most 1 s
//! after their leader could know it.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::Quorums;
use paxos_core::{Ballot, Configurations, NodeId, Slot, Time};

/// The quality of a date that a process has received or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// It comes from a wrong clock.
    Wrong,
    /// It comes from a right clock, and was this long in transit.
    Right(Duration),
}

/// A reading counts for this long after its arrival.
const READING_AGE_MAX: Duration = Duration::from_secs(5);

/// Checks the announcements of one process. All clocks must run at the right rate.
#[derive(Debug, Default)]
pub struct Dates {
    /// The last reading of each clock, and the real date of its arrival.
    readings: BTreeMap<NodeId, (Reading, Duration)>,
    members: Vec<NodeId>,
    /// The quorums of all memberships that the process knows.
    quorums: Vec<Quorums>,
}

impl Dates {
    /// The process learns the date of a node, which may be its own, at the `real` date.
    pub fn read(&mut self, node: NodeId, reading: Reading, real: Duration) {
        self.readings.insert(node, (reading, real));
    }

    /// The process learns its memberships.
    pub fn set_members(&mut self, configurations: &Configurations) {
        self.members = configurations.newest().1.members.keys().copied().collect();
        let memberships = configurations.from(Slot::FIRST);
        self.quorums = memberships.map(|membership| membership.quorums.clone()).collect();
    }

    /// The process forgets all nodes but these and its members.
    pub fn retain(&mut self, nodes: &[NodeId]) {
        self.readings.retain(|node, _| nodes.contains(node) || self.members.contains(node));
    }

    /// The process announces a date. Its fresh readings must be those of a quorum. If most of them
    /// are right, the date lags the `real` one by at most the transit time of their readings.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn announced(&self, date: Duration, real: Duration) -> Result<(), String> {
        let fresh =
            self.readings.iter().filter(|(_, (_, arrival))| real - *arrival <= READING_AGE_MAX);
        let nodes: Vec<_> = fresh.clone().map(|(node, _)| *node).collect();
        if !self
            .quorums
            .iter()
            .any(|quorums| quorums.is_phase1(&nodes) || quorums.is_phase2(&nodes))
        {
            return Err(format!("date: {date:?} is announced with the clocks of only {nodes:?}"));
        }
        let transits = fresh.filter_map(|(_, (reading, _))| match reading {
            Reading::Right(transit) => Some(*transit),
            Reading::Wrong => None,
        });
        let most_are_right = 2 * transits.clone().count() > nodes.len();
        let earliest = real - transits.max().unwrap_or_default();
        // Excluded: a process that has heard of no majority of right clocks. The date is a median,
        // so it may be wrong then.
        if most_are_right && !(earliest..=real).contains(&date) {
            return Err(format!("date: {date:?} is announced at {real:?}: {:?}", self.readings));
        }
        Ok(())
    }
}

/// Commands may see a date that is behind by this much. Dates of peers arrive up to 3 s late.
pub const LAG_MAX: Duration = Duration::from_secs(5);

/// A leader corrects a larger lag within this time after it has applied a batch with it.
const CORRECTED_WITHIN: Duration = Duration::from_secs(1);

/// Checks the date that the commands of one process see.
#[derive(Debug, Default)]
pub struct DateLag {
    /// Since when this leadership knows that the date is behind.
    known: Option<(Ballot, Time)>,
}

impl DateLag {
    /// At the real time `now`, the leader of `ballot` has applied a batch of its own. Its date was
    /// behind by `lag` at the real time `stamped`.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(
        &mut self,
        now: Time,
        ballot: Ballot,
        stamped: Time,
        lag: Duration,
        has_commands: bool,
    ) -> Result<(), String> {
        self.known.take_if(|(known, _)| *known != ballot || lag <= LAG_MAX);
        if lag <= LAG_MAX {
            return Ok(());
        }
        let (_, since) = self.known.get_or_insert((ballot, now));
        if has_commands && stamped.since(*since) > CORRECTED_WITHIN {
            Err(format!("date: commands of {ballot} see a date that is {lag:?} behind"))
        } else {
            Ok(())
        }
    }
}

/// An announcement that moves the date by less than this was not needed.
const CORRECTION_MIN: Duration = Duration::from_millis(20);

/// A ballot may have this many needless announcements. Each version of the service gets one, and
/// a correction that reaches the proposer late can miss by just the error that it corrects.
const NEEDLESS_MAX: u64 = 2;

/// Bounds the announcements in the log, because each of them begins an epoch.
#[derive(Debug, Default)]
pub struct Announcements {
    /// The ballot of the last announcement, and its needless ones.
    needless: Option<(Ballot, u64)>,
}

impl Announcements {
    /// The log has an announcement of the leader of `ballot`. Without it, the date would be
    /// `running` in its slot.
    pub fn applied(&mut self, ballot: Ballot, announced: Duration, running: Option<Duration>) {
        let is_needless = running.is_some_and(|date| date.abs_diff(announced) < CORRECTION_MIN);
        match &mut self.needless {
            Some((last, count)) if *last == ballot => *count += u64::from(is_needless),
            _ => self.needless = Some((ballot, 0)),
        }
    }

    /// Checks the announcements of the last leader.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check(&self) -> Result<(), String> {
        match self.needless {
            Some((ballot, count)) if count > NEEDLESS_MAX => {
                Err(format!("date: {ballot} has announced a date that was right {count} times"))
            }
            _ => Ok(()),
        }
    }
}
