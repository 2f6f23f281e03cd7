//! What the compiled program of a statement counts towards the limits of its command.

use rusqlite::ffi::SQLITE_NOMEM;
use rusqlite::{Error, Result, Statement, StatementStatus};

use super::{GuardedConnection, STACK_BYTES};
use crate::ffi;
use crate::guard::CallPhase;
use crate::script::SqlScript;

/// Less than the memory of one instruction.
const INSTRUCTION_BYTES: u64 = 16;

/// Compiling a program of this size costs no steps.
const FREE_INSTRUCTIONS: u64 = 500;
const INSTRUCTIONS_PER_STEP: u64 = 4;
const STEPS_PER_COMPILE_TICK: u64 = 25;

impl GuardedConnection {
    /// Refuses a program that is too large for the length of its values.
    pub(super) fn check_program(
        &self,
        statement: &Statement<'_>,
        script: &mut SqlScript<'_>,
    ) -> Result<()> {
        let Some(budget) = self.guard.lock().budget().copied() else { return Ok(()) };
        let Some(max) = budget.program_max() else { return Ok(()) };
        // The memory may differ between nodes. It only saves counting a last program that must fit.
        let bytes = statement.get_status(StatementStatus::MemUsed) as u64;
        if bytes / INSTRUCTION_BYTES <= max && !script.uncounted.contains(';') {
            return Ok(());
        }
        let count = || ffi::count_instructions(&self.raw, script.uncounted);
        let (instructions, rest) =
            stacker::grow(STACK_BYTES, || self.in_phase(CallPhase::Store, false, count))?;
        script.uncounted = rest;
        if instructions > max {
            self.guard.lock().refuse_at_limit(format!(
                "a statement has more than {max} instructions, the limit with rows of up to {} \
                 bytes: split it",
                budget.length_max()
            ));
        }
        self.check()
    }

    /// Counts steps for the statement that was compiled last. No node may have had it in a cache.
    pub(super) fn charge_compilation(&self, statement: &Statement<'_>) -> Result<()> {
        let guard = self.guard.lock();
        if guard.has_old_rules || guard.budget().is_none() {
            return Ok(());
        }
        let mut steps = STEPS_PER_COMPILE_TICK * guard.compile_ticks;
        drop(guard);
        // The memory only saves counting a program that must be free.
        let bytes = statement.get_status(StatementStatus::MemUsed) as u64;
        if bytes / INSTRUCTION_BYTES > FREE_INSTRUCTIONS {
            let sql = self.text_of(statement)?;
            // With NULL in the place of its parameters, a rare statement does not compile.
            let counted =
                self.in_phase(CallPhase::Store, false, || ffi::count_instructions(&self.raw, &sql));
            let instructions = counted.map_or(0, |(instructions, _)| instructions);
            steps += instructions.saturating_sub(FREE_INSTRUCTIONS) / INSTRUCTIONS_PER_STEP;
        }
        self.guard.lock().spend(steps);
        self.check()
    }

    pub(super) fn text_of(&self, statement: &Statement<'_>) -> Result<String> {
        let no_memory = || Error::SqliteFailure(rusqlite::ffi::Error::new(SQLITE_NOMEM), None);
        self.in_phase(CallPhase::Store, false, || statement.expanded_sql().ok_or_else(no_memory))
    }
}
