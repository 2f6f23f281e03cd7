//! What a check has found.

use std::fmt;

/// A mistake in a service. It prints as a report: what is wrong, the seed, and the steps.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of mistake.
    pub kind: FindingKind,
    /// What is wrong, and what to do.
    pub problem: String,
    /// The seed that repeats the run.
    pub seed: Option<u64>,
    /// What happened before, oldest first.
    pub steps: Vec<String>,
}

/// A kind of mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FindingKind {
    /// An invariant does not hold.
    Invariant,
    /// The service, a generator or a task has panicked.
    Panic,
    /// A value does not survive the encoding.
    Encoding,
    /// Replicas with the same log differ.
    Nondeterminism,
    /// A replica behaves differently after it was restored from a snapshot.
    Snapshot,
    /// This program cannot use recorded data, or gives it another meaning.
    Incompatible,
    /// An action outside of the cluster has happened twice.
    Repeated,
    /// Something does not happen after all faults have ended, a timer never ends, or a hook fails.
    NoProgress,
    /// A node has stopped, or has raised an alarm.
    Node,
    /// After a crash, a database does not have the state of its last commit.
    Commit,
}

impl Finding {
    pub(crate) fn new(kind: FindingKind, problem: impl Into<String>) -> Self {
        Finding { kind, problem: problem.into(), seed: None, steps: Vec::new() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        if let Some(seed) = self.seed {
            write!(f, "\n\nSeed {seed}; `.seeds({seed}..={seed})` repeats it.")?;
        }
        if !self.steps.is_empty() {
            f.write_str(if self.seed.is_some() { " Steps:" } else { "\n\nSteps:" })?;
        }
        self.steps.iter().try_for_each(|step| write!(f, "\n  {step}"))
    }
}

/// The same report, so that `unwrap` prints it.
impl fmt::Debug for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Finding {}

/// Fails the test with the report.
#[track_caller]
pub(crate) fn expect<T>(result: Result<T, Finding>) -> T {
    match result {
        Ok(value) => value,
        Err(finding) => panic!("{finding}"),
    }
}
