//! A laboratory that compares failure detectors and orders of campaigns. [`Laboratory`] is its
//! command line, to which a program can add its own detectors.
//!
//! It measures at two levels. A replay passes hours of heartbeats to a detector alone, and counts
//! its mistakes. A trial runs the complete actor graph over QUIC for some seconds of virtual time,
//! with all checkers active, and measures the outage. A seed gives every policy the same network
//! and the same faults at the same moments.
//!
//! Each folder of the source uses only those below it:
//!
//! | folder | contents |
//! |---|---|
//! | `commands/` | one file for each command |
//! | `report/` | `report`: both levels on several networks, the answers, and the page |
//! | `comparison/` | `compare`: trials of the four policies of the cluster file |
//! | `replay/` | the quality of a detector on a trace, and the sweep of its parameter |
//! | `cluster/` | a trial, its scenarios and its observer |
//! | `setup/` | detectors, policies and networks |
//! | the files beside them | statistics, parallel runs, files and the style of figures |

mod chart;
mod cluster;
mod commands;
mod comparison;
mod files;
mod parallel;
mod replay;
mod report;
mod setup;
mod statistics;

use std::ffi::OsString;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::time::Duration;

#[doc(no_inline)]
pub use paxos_core::{Detector, NodeId, Time};

use crate::setup::detector::{Family, OwnDetector};

/// The command line of the laboratory. `examples/smoothed_silence.rs` adds a detector to it.
#[derive(Debug)]
#[must_use]
pub struct Laboratory {
    families: Vec<Family>,
}

impl Laboratory {
    /// The laboratory with the built-in detectors.
    pub fn new() -> Self {
        Laboratory { families: Family::BUILT_IN.into() }
    }

    /// Adds a detector to `report`, `replay` and `run`. `build` gets a value of its parameter and
    /// the interval of heartbeats. A larger value must make the detector wait longer. The
    /// laboratory sweeps `values`, and finds the one with the detection time of the others.
    ///
    /// The report warns if no value gives that detection time, if outages do not end, or if the
    /// detector is much slower in a cluster than in the replay.
    ///
    /// # Panics
    /// If the name is taken, or is not 1 to 24 lowercase letters, digits and hyphens. If `values`
    /// is empty or not finite.
    pub fn detector<D>(
        mut self,
        name: &str,
        parameter: &str,
        values: RangeInclusive<f64>,
        build: impl Fn(f64, Duration) -> D + Send + Sync + 'static,
    ) -> Self
    where
        D: Detector + Clone + Debug + Send + Sync + 'static,
    {
        let is_taken = commands::POLICY_NAMES.iter().any(|(policy, ..)| *policy == name)
            || self.families.iter().any(|family| family.name() == name);
        assert!(!is_taken, "the name {name:?} is taken: choose another one for the detector");
        self.families.push(OwnDetector::new(name, parameter, values, build).into());
        self
    }

    /// Runs the command line of this process.
    pub fn main(self) -> ExitCode {
        self.run(std::env::args_os())
    }

    /// Runs this command line. Its first word is the name of the program.
    pub fn run(self, words: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
        commands::run(words.into_iter().map(Into::into).collect(), &self.families)
    }
}

impl Default for Laboratory {
    fn default() -> Self {
        Self::new()
    }
}
