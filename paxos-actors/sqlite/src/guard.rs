//! What the callbacks of a connection know about the call that runs, and what they find out.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::ServiceRefusal;
use paxos_actors::internal::report_progress;
use rusqlite::hooks::Action;

use crate::authorizer::{self, StatementKind};
use crate::budget::{STEPS_PER_TICK, StepBudget, StepPurpose, VALUE_MAX};
use crate::costs::Charge;
use crate::ffi::{LongWork, SqlAction, SqlClock};
use crate::query_budget::QueryBudget;
use crate::random::RandomSource;
use crate::schema::SEQUENCES;

/// The digest of one statement has at most this many rows. Only a migration can change more.
pub(crate) const CHANGED_ROWS_MAX: usize = 1 << 20;

/// SQLite draws a random row id from 1 to 2^62. The store takes smaller ids than these for ordinary
/// ones: only one draw in 2^42 is that small.
pub(crate) const RANDOM_ROW_IDS: RangeInclusive<i64> = 1 << 20..=1 << 62;

/// A result in progress may have this many times the length of a value. JSON as a text has up to
/// six times the bytes of JSONB.
const BUFFER_FACTOR: u64 = 8;

pub(crate) const TOO_COMPLEX: &str = "the statement is too complex, or needs too much memory";

pub(crate) type SharedGuard = Arc<Mutex<CallGuard>>;

/// The state of one call of a service.
#[derive(Default)]
pub(crate) struct CallGuard {
    pub(crate) limit: CallLimit,
    /// Whether the cluster has not switched to release 0.4.0 in this slot.
    pub(crate) has_old_rules: bool,
    /// Whether its steps show that the node is alive. A hook that only reads must end soon.
    pub(crate) reports_progress: bool,
    /// Of the statement that was compiled last.
    pub(crate) compile_ticks: u64,
    pub(crate) search: SearchWork,
    pub(crate) purpose: StepPurpose,
    /// The views that are invalid or have random column names, in lower case.
    pub(crate) unlisted_views: BTreeSet<String>,
    /// The last migration that has ended.
    pub(crate) version: u32,
    pub(crate) date: Option<Duration>,
    pub(crate) random: RandomSource,
    pub(crate) phase: CallPhase,
    /// Of the statement that was compiled last.
    pub(crate) kind: StatementKind,
    /// The row ids that the present statement has written, by table.
    pub(crate) changed: BTreeMap<String, BTreeSet<i64>>,
    /// Whether `sqlite_sequence` had the last row id at the start of the present statement.
    pub(crate) has_last_sequence_id: bool,
    pub(crate) outcome: CallOutcome,
}

/// A costly search first reads the occurrences of its phrases, and then compares them in one step.
#[derive(Default)]
pub(crate) struct SearchWork {
    per_tick: u64,
    /// For all that the present statement has read.
    total: u64,
}

#[derive(Default)]
pub(crate) enum CallLimit {
    /// A migration, or a read of the store itself.
    #[default]
    Unlimited,
    Steps(StepBudget),
    Time(QueryBudget),
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum CallPhase {
    /// A statement of the store itself runs, or none.
    #[default]
    Store,
    /// With the ticks so far.
    Compiling(u64),
    Running,
}

/// What a call has done. The service cannot hide any of it by ignoring an error.
#[derive(Default)]
pub(crate) struct CallOutcome {
    /// The first reason for which the call must be refused.
    pub(crate) violation: Option<String>,
    /// Whether that reason is a limit, which a run with other caches might not reach.
    pub(crate) is_at_limit: bool,
    /// Whether that reason is a value that is too long.
    pub(crate) has_long_value: bool,
    /// The first error of this machine.
    pub(crate) fault: Option<io::Error>,
    pub(crate) has_written: bool,
    /// Whether a statement may have failed for lack of a function.
    pub(crate) lacks_function: bool,
    pub(crate) has_changed_schema: bool,
    /// In lower case.
    pub(crate) dropped_tables: BTreeSet<String>,
    pub(crate) ticks: u64,
    /// The sum of the hashes of its changes.
    pub(crate) digest: u64,
}

impl CallOutcome {
    /// What becomes of the result of the service.
    pub(crate) fn verdict<T>(
        &mut self,
        result: Result<T, ServiceRefusal>,
    ) -> io::Result<Result<T, ServiceRefusal>> {
        let result =
            self.violation.as_ref().map_or(result, |reason| Err(ServiceRefusal::new(reason)));
        self.fault.take().map_or(Ok(result), Err)
    }
}

impl CallGuard {
    pub(crate) fn budget(&self) -> Option<&StepBudget> {
        match &self.limit {
            CallLimit::Steps(budget) => Some(budget),
            _ => None,
        }
    }

    pub(crate) fn is_query(&self) -> bool {
        matches!(self.limit, CallLimit::Time(..))
    }

    /// Whether the call may use what release 0.4.0 has added. The first migration of a new cluster
    /// runs before its switch, and no migration of 0.3.0 has ended with such statements.
    pub(crate) fn has_additions(&self) -> bool {
        !self.has_old_rules || self.budget().is_none()
    }

    /// Whether the ordinary limit of steps does not apply to changes of the schema.
    pub(crate) fn allows_large_schema(&self) -> bool {
        self.budget().is_none_or(StepBudget::is_extended)
    }

    pub(crate) fn clock(&self) -> SqlClock {
        if self.is_query() { SqlClock::Machine } else { SqlClock::Replicated(self.date) }
    }

    /// The most bytes of a value at the moment.
    pub(crate) fn length_max(&self) -> i32 {
        match &self.limit {
            CallLimit::Steps(budget) if self.phase == CallPhase::Running => {
                budget.length_max() as i32
            }
            CallLimit::Time(..) if self.phase == CallPhase::Running => 8 * VALUE_MAX as i32,
            _ => i32::MAX,
        }
    }

    pub(crate) fn refuse(&mut self, reason: String) {
        self.outcome.violation.get_or_insert(reason);
    }

    pub(crate) fn refuse_at_limit(&mut self, reason: String) {
        self.outcome.is_at_limit |= self.outcome.violation.is_none();
        self.refuse(reason);
    }

    pub(crate) fn refuse_long_value(&mut self) {
        self.outcome.has_long_value |= self.outcome.violation.is_none();
        self.refuse_at_limit(format!("string or blob too big: a row may have {VALUE_MAX} bytes"));
    }

    /// Whether the call may continue after this much work.
    pub(crate) fn spend(&mut self, steps: u64) -> bool {
        let spent = match &mut self.limit {
            CallLimit::Unlimited => Ok(()),
            CallLimit::Steps(budget) => budget.spend(steps, self.purpose),
            CallLimit::Time(budget) => budget.check(),
        };
        spent.map_err(|reason| self.refuse_at_limit(reason)).is_ok()
    }

    /// Whether SQLite may continue.
    pub(crate) fn on_progress(&mut self) -> bool {
        if self.reports_progress || LongWork::is_running() {
            report_progress();
        }
        match self.phase {
            CallPhase::Store => true,
            CallPhase::Compiling(ticks) if ticks < StepBudget::compile_ticks_max(self.budget()) => {
                self.phase = CallPhase::Compiling(ticks + 1);
                true
            }
            CallPhase::Compiling(_) if matches!(self.limit, CallLimit::Unlimited) => true,
            CallPhase::Compiling(_) => {
                self.refuse_at_limit(TOO_COMPLEX.to_owned());
                false
            }
            CallPhase::Running => {
                self.outcome.ticks += 1;
                self.spend(STEPS_PER_TICK) && self.pay_for_search()
            }
        }
    }

    pub(crate) fn allows(&mut self, action: &SqlAction<'_>) -> bool {
        match self.phase {
            CallPhase::Store => return true,
            CallPhase::Compiling(_) => self.kind.note(action),
            // No limit of memory applies to what a virtual table compiles.
            CallPhase::Running if action.is_in_view_or_trigger && self.budget().is_some() => {
                let reason = "a virtual table may not use a view or a trigger in a command";
                self.refuse_at_limit(reason.to_owned());
                return false;
            }
            CallPhase::Running => {}
        }
        if let Some(view) = authorizer::listed_table(action)
            && self.unlisted_views.contains(&view)
        {
            self.refuse(format!(
                "the view {view} is invalid, or has too many columns with one name: only a query \
                 may list its columns"
            ));
            return false;
        }
        let running = (self.phase == CallPhase::Running).then_some(&self.kind);
        authorizer::check_action(action, running).map_err(|reason| self.refuse(reason)).is_ok()
    }

    /// Whether a function may compare this many pairs of bytes. Nothing can interrupt it.
    pub(crate) fn spend_pairs(&mut self, pairs: u64) -> bool {
        let purpose = match self.purpose {
            StepPurpose::General if !self.has_old_rules => StepPurpose::Function,
            purpose => purpose,
        };
        let spent = match (&mut self.limit, self.phase) {
            (CallLimit::Steps(budget), CallPhase::Running) => {
                budget.spend(budget.steps_for(pairs, purpose), purpose)
            }
            (CallLimit::Time(budget), CallPhase::Running) => budget.admit(pairs),
            _ => Ok(()),
        };
        spent.map_err(|reason| self.refuse_at_limit(reason)).is_ok()
    }

    /// Whether a function with this cost may run.
    pub(crate) fn pay(&mut self, charge: Charge) -> bool {
        if let Some(reason) = charge.refusal {
            self.refuse(reason.to_owned());
            return false;
        }
        if charge.buffer_bytes > BUFFER_FACTOR * self.length_max() as u64 {
            self.refuse_long_value();
            return false;
        }
        if charge.work_per_tick > 0 && self.budget().is_some_and(StepBudget::is_trial) {
            // One tick more or less now exceeds the margin of a trial.
            self.refuse_at_limit(TOO_COMPLEX.to_owned());
            return false;
        }
        self.search.per_tick = self.search.per_tick.max(charge.work_per_tick);
        let query_work = if self.is_query() { charge.query_work } else { 0 };
        self.spend_pairs(charge.work.saturating_add(query_work))
    }

    pub(crate) fn on_row_change(&mut self, action: Action, table: &str, row: i64) {
        if self.phase != CallPhase::Running {
            return;
        }
        if row == i64::MAX {
            self.refuse(format!("the row id {row} is not allowed: later ids would be random"));
        }
        // The statement could read such an id before the store replaces it.
        if self.has_last_sequence_id
            && action == Action::SQLITE_INSERT
            && table == SEQUENCES
            && RANDOM_ROW_IDS.contains(&row)
        {
            self.refuse(format!(
                "{SEQUENCES} has the last row id, so the id of a new row would be random: give \
                 the row a small id"
            ));
        }
        match self.changed.get_mut(table) {
            Some(rows) if rows.len() < CHANGED_ROWS_MAX => drop(rows.insert(row)),
            Some(_) => {}
            None => drop(self.changed.insert(table.to_owned(), [row].into())),
        }
    }

    /// Whether the call may continue after it has written rows and index entries of this size.
    pub(crate) fn on_written(&mut self, bytes: usize, computed_keys: usize) -> bool {
        let CallLimit::Steps(budget) = &mut self.limit else { return true };
        let counted = budget.write(bytes as u64, computed_keys as u64, self.purpose);
        counted.map_err(|reason| self.refuse_at_limit(reason)).is_ok()
    }

    pub(crate) fn add_to_digest(&mut self, hash: u64) {
        self.outcome.digest = self.outcome.digest.wrapping_add(hash);
    }

    /// A query must have the time for all of it, because none of it may be done yet.
    fn pay_for_search(&mut self) -> bool {
        let per_tick = self.search.per_tick;
        self.search.total = self.search.total.saturating_add(per_tick);
        per_tick == 0
            || self.spend_pairs(if self.is_query() { self.search.total } else { per_tick })
    }
}
