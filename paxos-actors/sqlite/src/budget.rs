//! The limits of one command.
//!
//! They count SQLite's instructions, which depend only on the data and the schema. An instruction
//! costs time and space in proportion to its values, so a command with long values gets fewer.
//! SQLite can only limit their length, and not report it. So a command first runs with short values
//! and all steps. If a value is too long, it runs again with longer values and fewer steps.
//!
//! The count also depends a little on what SQLite has cached. So a run with caches is only a trial:
//! it counts at least as much as a run without them. If it reaches a limit, the command runs again
//! with empty caches, and only that run decides.
//!
//! Some callers have further steps for changes of the schema. If such a command reaches a limit, it
//! runs once more, with an *extended* budget.
//!
//! Only changes of the schema get it, because the stored data bounds their work. An endless
//! `INSERT` with a billion steps would fill every disk.

/// The most bytes of a text, a blob or a row, except in a migration.
pub const VALUE_MAX: usize = 2 << 20;

/// SQLite reports its progress after this many instructions.
pub(crate) const STEPS_PER_TICK: u64 = 100;

/// Values of this size get all steps. SQLite checks only the stored values that overflow their
/// page, and all longer ones do.
pub(crate) const VALUE_MIN: usize = 4096;

/// The rows and index entries of a command may have this many times its limit of steps, in bytes.
const WRITTEN_PER_STEP: u64 = 80;

/// A trial ends after this part of the steps, so that a refusal does not take all of them twice.
const TRIAL_DIVISOR: u64 = 4;

/// More than the steps with which a virtual table reads its settings at its first use.
const CONNECT_STEPS: u64 = 1000;

/// The limit of the planner for one statement. A trial has half of it.
const COMPILE_TICKS_MAX: u64 = 10_000;

/// The limits of one run of a command.
#[derive(Clone, Copy)]
pub(crate) struct StepBudget {
    /// With short values.
    steps_max: u64,
    steps: u64,
    /// The bytes of the rows and index entries that were written.
    written: u64,
    length_max: usize,
    is_trial: bool,
    /// The further steps for changes of the schema, and how many of them are used.
    schema_steps_max: u64,
    schema_steps: u64,
}

/// What a command spends steps on.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum StepPurpose {
    /// Any statement. Release 0.3.0 knew no other purpose.
    #[default]
    General,
    Schema,
    /// The work within one call of a function.
    Function,
}

impl StepPurpose {
    fn advice(self, general: &'static str) -> &'static str {
        match self {
            Self::General => general,
            Self::Schema => "let an administrator or a migration change the schema",
            Self::Function => "split it, or give its functions shorter arguments",
        }
    }
}

impl StepBudget {
    /// For a first run with empty caches. SQLite checks the length of a literal only when its
    /// statement runs for the first time, so those of the schema must fit from the start.
    pub(crate) fn deciding(steps_max: u64, longest_definition: usize) -> Self {
        let first = StepBudget {
            steps_max,
            steps: 0,
            written: 0,
            length_max: VALUE_MIN,
            is_trial: false,
            schema_steps_max: 0,
            schema_steps: 0,
        };
        let all = std::iter::successors(Some(first), StepBudget::with_longer_values);
        all.reduce(
            |budget, next| if budget.length_max < longest_definition { next } else { budget },
        )
        .unwrap_or(first)
    }

    /// The same for a run with caches, in a database with this many virtual tables.
    pub(crate) fn as_trial(self, virtual_tables: usize) -> Self {
        StepBudget { steps: CONNECT_STEPS * virtual_tables as u64, is_trial: true, ..self }
    }

    /// For the next run, after a value was too long.
    pub(crate) fn with_longer_values(&self) -> Option<Self> {
        let length_max = VALUE_MAX.min(4 * self.length_max);
        (length_max > self.length_max).then_some(StepBudget { length_max, ..*self })
    }

    /// For the repeat of a run that has succeeded.
    pub(crate) fn without_end(self) -> Self {
        let schema_steps_max = if self.is_extended() { u64::MAX } else { 0 };
        StepBudget { steps_max: u64::MAX, is_trial: false, schema_steps_max, ..self }
    }

    /// The same with further steps for changes of the schema.
    pub(crate) fn extended(self, schema_steps_max: u64) -> Self {
        StepBudget { schema_steps_max, ..self }
    }

    pub(crate) fn is_extended(&self) -> bool {
        self.schema_steps_max > 0
    }

    pub(crate) fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Whether it comes from [`StepBudget::without_end`].
    pub(crate) fn is_repeat(&self) -> bool {
        self.steps_max == u64::MAX
    }

    /// The most bytes of a value.
    pub(crate) fn length_max(&self) -> usize {
        self.length_max
    }

    /// The most instructions of a statement, if long values lower SQLite's own limit. Each can keep
    /// a value in memory, and SQLite reports no progress before the end of a loop.
    pub(crate) fn program_max(&self) -> Option<u64> {
        (self.length_max > VALUE_MIN).then(|| self.steps_allowed() / 2)
    }

    /// Fails with the text of the refusal.
    pub(crate) fn spend(&mut self, steps: u64, purpose: StepPurpose) -> Result<(), String> {
        if purpose == StepPurpose::Schema && self.is_extended() {
            self.schema_steps = self.schema_steps.saturating_add(steps);
            let allowed = self.schema_steps_max;
            if self.schema_steps > allowed {
                return Err(format!("the changes of the schema need more than {allowed} steps"));
            }
            return Ok(());
        }
        self.steps = self.steps.saturating_add(steps);
        let allowed = self.steps_allowed() / if self.is_trial { TRIAL_DIVISOR } else { 1 };
        if self.steps <= allowed {
            return Ok(());
        }
        let values = (self.length_max > VALUE_MIN)
            .then(|| format!(", the limit with rows of up to {} bytes", self.length_max));
        Err(format!(
            "the command needs more than {allowed} steps of SQLite{}: {}",
            values.unwrap_or_default(),
            purpose.advice("split it, or add an index")
        ))
    }

    /// Counts written rows and index entries. SQLite does not report a computed key of an index,
    /// so that counts as the longest value. Fails with the text of the refusal.
    pub(crate) fn write(
        &mut self,
        bytes: u64,
        computed_keys: u64,
        purpose: StepPurpose,
    ) -> Result<(), String> {
        if purpose == StepPurpose::Schema && self.is_extended() {
            return Ok(());
        }
        self.written += bytes + computed_keys * self.length_max as u64;
        let allowed = self.steps_max.saturating_mul(WRITTEN_PER_STEP);
        if self.written > allowed {
            let advice = purpose.advice("split it");
            return Err(format!("the command writes more than {allowed} bytes: {advice}"));
        }
        Ok(())
    }

    /// The steps for comparing this many pairs of bytes.
    pub(crate) fn steps_for(&self, pairs: u64, purpose: StepPurpose) -> u64 {
        // Long values do not lower the further steps.
        let is_further = purpose == StepPurpose::Schema && self.is_extended();
        pairs.saturating_mul(4) / if is_further { VALUE_MIN } else { self.length_max } as u64
    }

    pub(crate) fn compile_ticks_max(budget: Option<&Self>) -> u64 {
        COMPILE_TICKS_MAX / if budget.is_some_and(|budget| !budget.is_trial) { 1 } else { 2 }
    }

    /// Invariant: the steps times the length of a value never exceed those of short values.
    fn steps_allowed(&self) -> u64 {
        self.steps_max / (self.length_max / VALUE_MIN) as u64
    }
}
