//! Finds out why replicas differ, from the way in which their results vary.
//!
//! | many replicas without snapshots | cause |
//! |---|---|
//! | vary in order, or between a few results | iteration over a `HashMap` |
//! | never return to an earlier result | a clock, or something else outside of the state |
//! | agree, but not with one that restarts | a field that the snapshot lacks |
//! | agree, but not with one that runs later | a clock |

use std::thread::sleep;
use std::time::{Duration, Instant};

use paxos_core::StateMachine;

use super::replay::{Mode, Observation, Part, difference, replay};
use super::script::{Generators, Script};
use super::steps::Step;
use crate::finding::{Finding, FindingKind};
use crate::json::contrast;

/// The number of replicas that show how a result varies.
const REPLICAS: usize = 32;

/// The number of runs that are repeated later.
const LATE_RUNS: usize = 20;

/// After this time, a clock that counts whole seconds has changed too.
const CLOCK_STEP: Duration = Duration::from_millis(1010);

const ORDER: &str = "The result depends on the order of a `HashMap` or `HashSet`, which differs in \
    each process, or on random numbers. Use a `BTreeMap` or `BTreeSet`, or sort first.";

const CLOCK: &str = "The result changes over time. It probably depends on `SystemTime::now()` or \
    `Instant::now()`, on random numbers, or on a static variable. Use `context.time` or \
    `context.date()`, or let the client put the value into its command.";

const OR_ORDER: &str = "The order of a large `HashMap` can have the same effect.";

const SNAPSHOT: &str = "The snapshot lacks something that matters, such as a field with \
    `#[serde(skip)]`. Store that field, or compute it again in `restore`. With a database, \
    check `export` and `import`.";

const UNREPEATABLE: &str = "Two replicas with the same log have differed once, and not again. Look \
    for random numbers, threads, and variables outside of the state.";

/// Runs that have passed, and must give the same results later.
#[derive(Default)]
pub(super) struct LateReplays {
    runs: Vec<(u64, Vec<Step>, Script, Vec<Observation>)>,
    last_kept: Option<Instant>,
}

impl LateReplays {
    pub(super) fn keep(
        &mut self,
        seed: u64,
        steps: Vec<Step>,
        script: Script,
        observed: Vec<Observation>,
    ) {
        if self.runs.len() < LATE_RUNS {
            self.runs.push((seed, steps, script, observed));
            self.last_kept = Some(Instant::now());
        }
    }

    pub(super) fn check<S: StateMachine>(
        self,
        generators: &Generators<'_, S>,
    ) -> Result<(), Finding> {
        sleep(CLOCK_STEP.saturating_sub(self.last_kept.map_or(CLOCK_STEP, |kept| kept.elapsed())));
        for (seed, steps, script, observed) in &self.runs {
            if difference(observed, &detailed::<S>(script, false)).is_some() {
                return Err(Finding { seed: Some(*seed), ..of_twins(generators, steps) });
            }
        }
        Ok(())
    }
}

/// Explains steps after which two replicas have differed.
pub(super) fn of_twins<S: StateMachine>(generators: &Generators<'_, S>, steps: &[Step]) -> Finding {
    let script = Script::of(generators, steps);
    let replicas: Vec<_> = (0..REPLICAS).map(|_| detailed::<S>(&script, false)).collect();
    let differences = replicas.iter().filter_map(|other| difference(&replicas[0], other));
    let varied = differences.min_by_key(|(index, ..)| *index);
    if let Some(found @ (index, one, other)) = varied
        && (one.hash.has_same_elements(other.hash) || returns_to_a_result(&replicas, index))
    {
        return differing::<S>(&script, found, ORDER);
    }
    let twin = detailed::<S>(&script, true);
    if let Some((index, one, other)) = difference(&replicas[0], &twin)
        && difference(&replicas[0], &detailed::<S>(&script, false)).is_none()
        && varied.is_none()
    {
        let values = contrast(["without it", "with it"], &one.json, &other.json);
        let name = one.name;
        let problem =
            format!("The {name} differs after a restart from a snapshot.{values}\n{SNAPSHOT}");
        let steps = script.describe::<S>(index + 1);
        return Finding { steps, ..Finding::new(FindingKind::Snapshot, problem) };
    }
    let cause = if varied.is_some() { format!("{CLOCK} {OR_ORDER}") } else { CLOCK.to_owned() };
    let found = of_clock(generators, steps, &cause);
    found.or_else(|| Some(differing::<S>(&script, varied?, &cause))).unwrap_or_else(|| Finding {
        steps: script.describe::<S>(script.actions.len()),
        ..Finding::new(FindingKind::Nondeterminism, UNREPEATABLE)
    })
}

/// Each comparison needs a second, so this tries all short candidates at once: single steps, pairs
/// of neighbours, and all steps.
fn of_clock<S: StateMachine>(
    generators: &Generators<'_, S>,
    steps: &[Step],
    cause: &str,
) -> Option<Finding> {
    let candidates = steps.windows(1).chain(steps.windows(2)).chain([steps]);
    let scripts: Vec<_> = candidates.map(|steps| Script::of(generators, steps)).collect();
    let before: Vec<_> = scripts.iter().map(|script| detailed::<S>(script, false)).collect();
    sleep(CLOCK_STEP);
    scripts.iter().zip(&before).find_map(|(script, before)| {
        Some(differing::<S>(script, difference(before, &detailed::<S>(script, false))?, cause))
    })
}

fn detailed<S: StateMachine>(script: &Script, restarts: bool) -> Vec<Observation> {
    replay::<S>(script, &[], Mode { restarts, in_detail: true }).observed
}

/// Whether a result of this action occurs again after another one.
fn returns_to_a_result(replicas: &[Vec<Observation>], index: usize) -> bool {
    let mut results: Vec<_> = replicas.iter().filter_map(|observed| observed.get(index)).collect();
    results.dedup();
    (1..results.len()).any(|at| results[..at].contains(&results[at]))
}

fn differing<S: StateMachine>(
    script: &Script,
    (index, one, other): (usize, &Part, &Part),
    cause: &str,
) -> Finding {
    let name = one.name;
    let values = contrast(["one", "other"], &one.json, &other.json);
    let problem =
        format!("The {name} differs between two replicas with the same log.{values}\n{cause}");
    let steps = script.describe::<S>(index + 1);
    Finding { steps, ..Finding::new(FindingKind::Nondeterminism, problem) }
}
