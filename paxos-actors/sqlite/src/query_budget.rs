//! The limits of one query. Unlike those of a command, they may differ between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use paxos_actors::database::QueryContext;

use crate::ffi;

/// A query that has run this long ends if it keeps the write-ahead log from shrinking.
const LONG_QUERY: Duration = Duration::from_millis(200);

/// One call of a function may compare this many pairs of bytes, if the query has the time.
const PAIRS_MAX: u64 = 1 << 32;
const NANOSECONDS_PER_PAIR: u64 = 2;

/// Functions look at the clock after this much work.
const PAIRS_PER_CHECK: u64 = 1 << 20;

pub(crate) struct QueryBudget {
    context: QueryContext,
    temporary_bytes: u64,
    /// The commits that have found the write-ahead log too large, now and before the query.
    crowded_commits: Arc<AtomicU64>,
    crowded_before: u64,
    /// The work of functions since the last look at the clock.
    unchecked_pairs: u64,
}

impl QueryBudget {
    pub(crate) fn new(
        context: QueryContext,
        temporary_bytes: u64,
        crowded_commits: Arc<AtomicU64>,
    ) -> Self {
        let crowded_before = crowded_commits.load(Ordering::Relaxed);
        QueryBudget {
            context,
            temporary_bytes,
            crowded_commits,
            crowded_before,
            unchecked_pairs: 0,
        }
    }

    /// Fails with the text of the refusal. Call it on the thread of the query.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.is_crowded() && self.context.elapsed() > LONG_QUERY {
            return Err("too much was written while the query ran: try again".to_owned());
        }
        if ffi::file_growth() > self.temporary_bytes {
            return Err(format!(
                "the query needs more than {} bytes of temporary files: ask for less, or add an \
                 index",
                self.temporary_bytes
            ));
        }
        self.context.check_time().map_err(|refusal| refusal.to_string())
    }

    /// Nothing can interrupt a function, so it must fit into the remaining time at its worst.
    pub(crate) fn admit(&mut self, pairs: u64) -> Result<(), String> {
        self.unchecked_pairs = self.unchecked_pairs.saturating_add(pairs);
        if self.unchecked_pairs < PAIRS_PER_CHECK {
            return Ok(());
        }
        self.unchecked_pairs = 0;
        self.check()?;
        if pairs > PAIRS_MAX {
            return Err("the arguments of a text function are too long".to_owned());
        }
        if pairs > PAIRS_PER_CHECK
            && Duration::from_nanos(NANOSECONDS_PER_PAIR * pairs) > self.context.time_left()
        {
            return Err(
                "the arguments of a function are too long for the time limit of the query: \
                        ask for less, or allow more time"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn is_crowded(&self) -> bool {
        self.crowded_commits.load(Ordering::Relaxed) != self.crowded_before
    }
}
