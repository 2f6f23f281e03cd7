//! Canaries: planted bugs that test the checkers. Each one breaks one rule of the protocol, and a
//! checker must detect it.
//!
//! Bugs are planted between the roles and the simulated world. The product contains no code for
//! them. `tests/search/docs/simulator.md` explains how to run them and lists the measurements.
//!
//! One bug has no canary, because no checker detects it: acceptors send their votes to every
//! learner, and each learner counts them itself. Clients cannot observe this bug, because a node
//! answers only the commands that it proposed itself, and a new leader answers reads only after all
//! slots that its quorum reported are chosen.
//!
//! The plans of `acceptance-is-no-promise`, `confirms-a-deposed-leader` and
//! `restores-an-older-snapshot` have no leases, because leases would hide these bugs.

mod acceptors;
mod disks;
mod divergence;
mod drops;
mod eviction;
mod frameworks;
mod late_faults;
mod leaderships;
mod learners;
mod leases;
mod locks;
mod lone_leader;
mod memberships;
mod plans;
mod proposers;
mod reads;
pub(crate) mod role_bugs;
mod rooms;
mod services;
mod snapshots;
mod time;
mod upkeep;
mod watches;

use std::panic;

pub use self::divergence::UnalignedSchedule;
use crate::checkers::reporting_checker;
use crate::simulation::{Plan, PlantedBug, run_with_bug};

/// One planted bug.
#[derive(Debug)]
pub struct Canary {
    /// The name, as in `tests/search/docs/simulator.md`.
    pub id: &'static str,
    /// The property that the bug violates.
    pub property: Property,
    /// The rule that the bug breaks.
    pub rule: &'static str,
    /// The source of the rule or of the bug. Ids refer to `tests/search/docs/faults.md`.
    pub source: &'static str,
    /// How the bug is detected.
    pub detected_by: Detection,
    /// Creates the bug.
    pub bug: fn() -> Box<dyn PlantedBug>,
}

/// How a bug is detected.
#[derive(Clone, Copy, Debug)]
pub enum Detection {
    /// By simulated runs of seeds. The function changes their plans so that the bug takes effect
    /// more often.
    Seeds(fn(Plan) -> Plan),
    /// By a fixed scenario, which returns an error. For bugs that seeds rarely reveal.
    Scenario(fn(&mut dyn PlantedBug) -> Result<(), String>),
}

/// The kinds of properties that bugs violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// Nothing wrong happens.
    Safety,
    /// What should happen does happen, in bounded time and with bounded effort.
    Progress,
}

/// A detected bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detected {
    /// The checker that detected it.
    pub checker: &'static str,
    /// The message of the checker.
    pub message: String,
}

/// All canaries.
pub fn all() -> impl Iterator<Item = &'static Canary> {
    [
        acceptors::CANARIES,
        proposers::CANARIES,
        learners::CANARIES,
        reads::CANARIES,
        leases::CANARIES,
        disks::CANARIES,
        services::CANARIES,
        locks::CANARIES,
        rooms::CANARIES,
        snapshots::CANARIES,
        memberships::CANARIES,
        frameworks::CANARIES,
        leaderships::CANARIES,
        watches::CANARIES,
        divergence::CANARIES,
        time::CANARIES,
        late_faults::CANARIES,
        upkeep::CANARIES,
        drops::CANARIES,
        eviction::CANARIES,
    ]
    .into_iter()
    .flatten()
}

impl Canary {
    /// Returns the canary with this name.
    pub fn named(id: &str) -> Option<&'static Canary> {
        all().find(|canary| canary.id == id)
    }

    /// Runs a seed or the scenario with the bug, and returns what detected it. If panics abort, an
    /// assertion of the product ends the process.
    pub fn run(&self, seed: u64) -> Option<Detected> {
        let mut bug = (self.bug)();
        let result = panic::catch_unwind(panic::AssertUnwindSafe(|| match self.detected_by {
            Detection::Seeds(plan) => run_with_bug(seed, plan, bug.as_mut()).map(|_| ()),
            Detection::Scenario(scenario) => scenario(bug.as_mut()),
        }));
        let message = match result {
            Ok(result) => result.err()?,
            Err(_) => return Some(Detected { checker: ASSERTION, message: String::new() }),
        };
        let checker = match self.detected_by {
            Detection::Seeds(_) => reporting_checker(&message)?,
            Detection::Scenario(_) => SCENARIO,
        };
        Some(Detected { checker, message })
    }
}

/// The checker name for bugs that a fixed scenario detects.
pub const SCENARIO: &str = "scenario";

/// The checker name for bugs that an assertion of the product detects.
pub const ASSERTION: &str = "assertion";
