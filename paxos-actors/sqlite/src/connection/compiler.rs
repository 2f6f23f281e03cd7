//! Bounds what SQLite's compiler may build for one statement.
//!
//! Subqueries and aliases can multiply an expression without end, and SQLite calls no hook while it
//! copies one. Only its requests for memory show the size of its trees.
//!
//! Invariant: the size that decides follows from the statement and the schema alone. It counts
//! requested bytes, not blocks of the allocator. The connection has no lookaside memory, and a
//! *rehearsal* first loads all that SQLite keeps between statements.

use rusqlite::{Result, Statement};

use super::GuardedConnection;
use crate::authorizer::StatementKind;
use crate::budget::StepBudget;
use crate::ffi::{self, TREE_BYTES_MAX};
use crate::guard::CallPhase;

impl GuardedConnection {
    /// Compiles a statement of the store that contains expressions of the service.
    pub(super) fn compile_text(&self, sql: &str) -> Result<Statement<'_>> {
        self.within_limits(|| self.raw.prepare(sql).map(drop), || self.raw.prepare(sql))
    }

    /// Compiles a statement of the service. Both functions must compile the same one.
    pub(super) fn compile<T>(
        &self,
        rehearse: impl FnOnce() -> Result<()>,
        prepare: impl FnOnce() -> Result<T>,
    ) -> Result<(T, StatementKind)> {
        let compiled = self.within_limits(rehearse, || {
            self.guard.lock().kind = StatementKind::default();
            prepare()
        })?;
        Ok((compiled, self.guard.lock().kind.clone()))
    }

    fn within_limits<T>(
        &self,
        rehearse: impl FnOnce() -> Result<()>,
        prepare: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let guard = self.guard.lock();
        let is_trial = guard.budget().is_some_and(StepBudget::is_trial);
        let is_repeat = guard.budget().is_some_and(StepBudget::is_repeat);
        let needs_rehearsal = guard.budget().is_some() && !guard.has_old_rules;
        drop(guard);
        // These two runs decide nothing, so a wide margin takes the place of the rehearsal.
        if is_trial {
            return self.with_bytes(TREE_BYTES_MAX / 2, prepare);
        }
        if is_repeat {
            return self.with_bytes(2 * TREE_BYTES_MAX, prepare);
        }
        // An error that does not end the call occurs again below.
        if needs_rehearsal && self.with_bytes(2 * TREE_BYTES_MAX, rehearse).is_err() {
            self.check()?;
        }
        self.with_bytes(TREE_BYTES_MAX, prepare)
    }

    fn with_bytes<T>(&self, bytes: i64, compile: impl FnOnce() -> Result<T>) -> Result<T> {
        self.in_phase(CallPhase::Compiling(0), false, || ffi::with_memory_limit(bytes, compile))
    }
}
