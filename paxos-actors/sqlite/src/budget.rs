//! The limits of one command.
//!
//! They count SQLite's instructions, which depend only on the data and the schema. An instruction
//! costs time and space in proportion to its values, so the longer a command has run, the shorter
//! its values must be.
//!
//! The count also depends a little on what SQLite has cached. So the first run of a command, with
//! caches, is only a trial: it counts at least as much as a run without them. If it comes near a
//! limit, the command runs again with empty caches, and only that run decides.

/// The most bytes of a text, a blob or a row, except in a migration.
pub const VALUE_MAX: usize = 2 << 20;

/// SQLite reports its progress after this many instructions.
pub(crate) const STEPS_PER_TICK: u64 = 100;

/// Values of this size are always allowed. SQLite checks only values that overflow their page, and
/// all longer ones do.
pub(crate) const VALUE_MIN: usize = 4096;

/// The steps so far, times the length of a value, may reach this many times the limit of steps.
const BYTES_PER_STEP: u64 = 1024;

/// More than the steps with which a virtual table reads its settings at its first use.
const CONNECT_STEPS: u64 = 1000;

/// The limit of the planner for one statement. A trial has half of it.
const COMPILE_TICKS_MAX: u64 = 10_000;

#[derive(Clone, Copy)]
pub(crate) struct StepBudget {
    steps_max: u64,
    steps: u64,
    is_trial: bool,
}

impl StepBudget {
    /// For a run with caches, in a database with this many virtual tables.
    pub(crate) fn trial(steps_max: u64, virtual_tables: usize) -> Self {
        StepBudget { steps_max, steps: CONNECT_STEPS * virtual_tables as u64, is_trial: true }
    }

    /// For a run with empty caches.
    pub(crate) fn deciding(steps_max: u64) -> Self {
        StepBudget { steps_max, steps: 0, is_trial: false }
    }

    pub(crate) fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Fails with the text of the refusal.
    pub(crate) fn spend(&mut self, steps: u64) -> Result<(), String> {
        self.steps += steps;
        match self.steps <= self.steps_max {
            true => Ok(()),
            false => Err(format!(
                "the command needs more than {} steps of SQLite: split it, or add an index",
                self.steps_max
            )),
        }
    }

    /// The most bytes of a value from now on.
    pub(crate) fn length_max(&self) -> usize {
        let length = self.steps_max.saturating_mul(BYTES_PER_STEP) / self.steps.max(1);
        length.clamp(VALUE_MIN as u64, VALUE_MAX as u64) as usize
    }

    /// The text of the refusal after a value was too long.
    pub(crate) fn too_long(&self) -> String {
        match self.length_max() {
            VALUE_MAX => format!("string or blob too big: a row may have {VALUE_MAX} bytes"),
            length => format!(
                "string or blob too big: after {} steps of SQLite, a row may have {length} bytes. \
                 Split the command",
                self.steps
            ),
        }
    }

    pub(crate) fn compile_ticks_max(budget: Option<&Self>) -> u64 {
        COMPILE_TICKS_MAX / if budget.is_some_and(|it| !it.is_trial) { 1 } else { 2 }
    }
}
