//! Runs random commands on replicas that must agree.
//!
//! ```text
//! seed --> steps --> script --> replay ---------------------+--> compare --> shrink --> diagnosis
//!                       +-----> replay with snapshots ------+
//!                       +-----> replay after a second ------+
//! ```

mod crashes;
mod diagnosis;
mod replay;
mod script;
mod shrink_budget;
mod steps;
mod timer;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use paxos_core::{Random, StateMachine};

use self::diagnosis::LateReplays;
use self::replay::{Mismatch, compare};
use self::script::{Generators, Script};
use self::shrink_budget::ShrinkBudget;
use self::steps::{CLIENTS, Step, StepSource};
use crate::finding::{Finding, FindingKind, expect};
use crate::invariant::Condition;
use crate::recording;

/// While steps are shrunk, replicas get this many chances to differ. The order of a small `HashMap`
/// is often the same by chance.
const SHRINK_ROUNDS: usize = 6;

/// A recording has this many steps.
const RECORDED_STEPS: usize = 200;

/// Checks the service `S` with random commands.
///
/// Each seed gives a run of commands, queries, pauses, ends of sessions and changes of leader. Some
/// commands share a batch. Every value passes through the encoding. After each slot, the invariants
/// must hold, and a twin that restarts from snapshots must have the same replies, events, deadline
/// and state. Some runs are repeated a second later, which shows a use of the clock. A database
/// is also dropped between a command and its commit, and must then have its committed state.
///
/// It also reports a `#[serde(skip)]` field that matters, an `on_timer` that leaves its deadline in
/// the past, and a type that the encoding cannot read. Pauses last from 1 ms to 37 hours. A seed
/// gives the same steps as long as the versions of the kit and of proptest stay the same.
///
/// The order of a map or a `HashSet` in a state, reply or answer is no mistake. The check does not
/// see a clock that is read in minutes or coarser units, or another order within one event. With a
/// state above 64 KiB, it checks only some errors for a changed state.
pub fn check<'a, S: StateMachine>() -> ServiceCheck<'a, S> {
    ServiceCheck {
        generators: Generators {
            commands: None,
            queries: None,
            identities: CLIENTS.map(str::to_owned).into(),
        },
        invariants: Vec::new(),
        seeds: (0..100).collect(),
        steps: 60,
        shrink_time: Duration::from_secs(30),
    }
}

/// The settings of [`check()`].
#[must_use = "nothing is checked before `run`"]
pub struct ServiceCheck<'a, S: StateMachine> {
    generators: Generators<'a, S>,
    invariants: Vec<Condition<'a, S>>,
    seeds: Vec<u64>,
    steps: usize,
    shrink_time: Duration,
}

impl<'a, S: StateMachine> ServiceCheck<'a, S> {
    /// Sets the source of commands. It must use no other randomness. As on a real cluster, the
    /// commands of other clients can run between the state that it sees and its command.
    pub fn commands(mut self, next: impl Fn(&mut Random, &S) -> S::Command + 'a) -> Self {
        self.generators.commands = Some(Box::new(next));
        self
    }

    /// Sets the source of queries. Without it, no query is checked.
    pub fn queries(mut self, next: impl Fn(&mut Random, &S) -> S::Query + 'a) -> Self {
        self.generators.queries = Some(Box::new(next));
        self
    }

    /// Sets the callers of commands and queries. A check fails if the access rule denies all
    /// commands. Default: `client/ada`, `client/bob` and `client/eve`.
    ///
    /// # Panics
    /// If there is none, or if one occurs twice.
    #[track_caller]
    pub fn identities(mut self, identities: &[&str]) -> Self {
        let distinct = BTreeSet::from_iter(identities).len();
        assert!(distinct > 0 && distinct == identities.len(), "name each identity once");
        self.generators.identities = identities.iter().map(ToString::to_string).collect();
        self
    }

    /// Adds a condition that must hold after each slot.
    #[track_caller]
    pub fn invariant(mut self, holds: impl Fn(&S) -> bool + 'a) -> Self {
        self.invariants.push(Condition::new(holds));
        self
    }

    /// Sets the seeds, one for each run. Default: `0..100`.
    pub fn seeds(self, seeds: impl IntoIterator<Item = u64>) -> Self {
        ServiceCheck { seeds: seeds.into_iter().collect(), ..self }
    }

    /// Sets the most steps in a run. Default: 60.
    pub fn steps(self, steps: usize) -> Self {
        ServiceCheck { steps, ..self }
    }

    /// Limits the search for fewer steps after a failure. It shows its progress on stderr every
    /// 5 s. Default: 30 s.
    pub fn shrink_time(self, shrink_time: Duration) -> Self {
        ServiceCheck { shrink_time, ..self }
    }

    /// Runs all seeds.
    ///
    /// # Panics
    /// With the first finding: what is wrong, the seed, and a shrunk list of steps.
    #[track_caller]
    pub fn run(self) {
        expect(self.try_run());
    }

    /// Like [`run`](Self::run), but returns the finding.
    ///
    /// # Errors
    /// The first finding.
    ///
    /// # Panics
    /// If there are no commands, seeds or steps, so that nothing would be checked.
    #[track_caller]
    pub fn try_run(self) -> Result<(), Finding> {
        self.assert_complete();
        self.check_seeds()
    }

    fn check_seeds(&self) -> Result<(), Finding> {
        let mut late = LateReplays::default();
        let mut denials = BTreeSet::new();
        for &seed in &self.seeds {
            let source = StepSource::new(seed, 1..=self.steps, self.generators.identities.len());
            let script = Script::of(&self.generators, &source.steps());
            denials.extend(script.denials.iter().copied());
            match compare(&script, &self.invariants) {
                Ok(observed) => late.keep(seed, source.steps(), script, observed),
                Err(mismatch) => {
                    let finding = self.explain(seed, source, mismatch);
                    return Err(Finding { seed: Some(seed), ..finding });
                }
            }
        }
        if denials.into_iter().eq([true]) {
            let problem = "The access rule has denied every command, so nothing was checked. Name \
                           callers with rights in `identities`.";
            return Err(Finding::new(FindingKind::NoProgress, problem));
        }
        late.check(&self.generators)
    }

    /// Writes one run to a file for [`compatible`](crate::compatible), unless the file exists.
    /// Commit it with the release that it describes.
    ///
    /// # Panics
    /// If that run has a finding, or if the file cannot be written.
    #[track_caller]
    #[expect(clippy::print_stderr, reason = "the test harness captures it")]
    pub fn record(self, path: impl AsRef<Path>) {
        self.assert_complete();
        let path = path.as_ref();
        if path.exists() {
            eprintln!("{} exists, so nothing was recorded", path.display());
            return;
        }
        let seed = self.seeds[0];
        let source = StepSource::new(
            seed,
            RECORDED_STEPS..=RECORDED_STEPS,
            self.generators.identities.len(),
        );
        let script = Script::of(&self.generators, &source.steps());
        if let Err(mismatch) = compare(&script, &self.invariants) {
            // A short run is shrunk much faster.
            expect(self.check_seeds());
            panic!("{}", self.explain(seed, source, mismatch));
        }
        if let Err(error) = recording::write::<S>(path, script.values()) {
            panic!("cannot write {}: {error}", path.display());
        }
    }

    #[track_caller]
    fn assert_complete(&self) {
        assert!(self.generators.commands.is_some(), "call `commands` before this");
        assert!(!self.seeds.is_empty() && self.steps > 0, "there are no seeds, or no steps");
    }

    /// Shrinks the steps as long as the same kind of mismatch remains.
    fn explain(&self, seed: u64, source: StepSource, mut smallest: Mismatch) -> Finding {
        let kind = smallest.kind();
        let rounds = if kind == FindingKind::Nondeterminism { SHRINK_ROUNDS } else { 1 };
        let mut budget = ShrinkBudget::new(seed, self.shrink_time);
        let steps = source.shrink(&mut budget, |steps: &[Step]| {
            let script = Script::of(&self.generators, steps);
            let found = (0..rounds).find_map(|_| compare(&script, &self.invariants).err());
            let Some(mismatch) = found.filter(|mismatch| mismatch.kind() == kind) else {
                return false;
            };
            smallest = mismatch;
            true
        });
        let mut finding = match smallest {
            Mismatch::Found(finding) => finding,
            Mismatch::Twins => diagnosis::of_twins(&self.generators, &steps),
        };
        if budget.is_spent() {
            finding.problem += "\nFewer steps may fail too. Raise `shrink_time` to find them.";
        }
        finding
    }
}
