//! A minority of wrong clocks has no effect on the date that a leader announces, and the date that
//! commands see does not stay behind. A leader does not keep announcing a date that is right.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{Ballot, Configurations, NodeId, Time};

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
    members: Vec<NodeId>,
}

impl Dates {
    /// The process learns the date of a node, which may be its own.
    pub fn read(&mut self, node: NodeId, reading: Reading) {
        self.readings.insert(node, reading);
    }

    /// The process learns its memberships.
    pub fn set_members(&mut self, configurations: &Configurations) {
        self.members = configurations.newest().1.members.keys().copied().collect();
    }

    /// The process forgets all nodes but these and its members.
    pub fn retain(&mut self, nodes: &[NodeId]) {
        self.readings.retain(|node, _| nodes.contains(node) || self.members.contains(node));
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
