//! Runs a search and returns its result.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stateright::{Checker, Expectation, HasDiscoveries, Model, Path};

use super::bug::Bug;
use super::configuration::Configuration;
use super::properties::Rule;
use super::system::{Action, State, System};

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The number of distinct states.
    pub states: usize,
    /// The number of steps, including steps to known states.
    pub transitions: usize,
    /// The maximum number of states on a shortest path to a state.
    pub depth: usize,
    /// The duration of the search.
    pub took: Duration,
    /// The first violation.
    pub violation: Option<Violation>,
    /// Goals that were not reached.
    pub unreached: Vec<&'static str>,
}

/// A violated rule and the steps that lead to the violation.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The name of the rule.
    pub rule: &'static str,
    /// The steps, one line each.
    pub trace: Vec<String>,
}

impl Verdict {
    /// Whether every rule held and every goal was reached.
    pub fn passed(&self) -> bool {
        self.violation.is_none() && self.unreached.is_empty()
    }
}

/// Searches all histories within the bounds, or up to the first violation. With one thread the
/// trace of the violation is a shortest one.
pub fn check(
    configuration: Configuration,
    bug: Arc<dyn Bug>,
    rules: &[Rule],
    threads: usize,
) -> Verdict {
    let began = Instant::now();
    let system = System::new(configuration, bug, rules.to_vec());
    let checker = system.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    let system = checker.model();
    // The checker replays the path to the violation, so the model must allow steps after it again.
    system.broken.store(false, Ordering::Relaxed);
    let mut discoveries = checker.discoveries();
    let mut verdict = Verdict {
        states: checker.unique_state_count(),
        transitions: checker.state_count(),
        depth: checker.max_depth(),
        took: began.elapsed(),
        violation: None,
        unreached: Vec::new(),
    };
    for property in system.properties() {
        match (discoveries.remove(property.name), property.expectation) {
            (Some(path), Expectation::Always) if verdict.violation.is_none() => {
                let trace = trace(system, path);
                verdict.violation = Some(Violation { rule: property.name, trace });
            }
            (None, Expectation::Sometimes) => verdict.unreached.push(property.name),
            _ => {}
        }
    }
    if verdict.states <= configuration.too_few_states {
        verdict.unreached.push("the minimum number of states");
    }
    verdict
}

fn trace(system: &System, path: Path<State, Action>) -> Vec<String> {
    let steps = path.into_vec().into_iter();
    let steps = steps.filter_map(|(state, action)| Some((state, action?)));
    steps.map(|(state, action)| system.describe(&state, action)).collect()
}
