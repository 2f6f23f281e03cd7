//! How a database answers queries beside its commands.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use paxos_core::{Slot, Time};

use super::refusal::ServiceRefusal;

type Answering<Q, A> = dyn Fn(&mut QueryContext, Q) -> io::Result<A> + Send + Sync;

/// The limits of the queries of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryLimits {
    /// How many queries run at once. Further ones wait. Default: 4.
    pub threads: usize,
    /// A query is refused after this time, or shortly before its client gives up. Default: 30 s.
    pub time: Duration,
}

/// Answers queries on other threads: see
/// [`DiskStateMachine::reader`](super::DiskStateMachine::reader).
pub struct DatabaseReader<Q, A> {
    pub(crate) limits: QueryLimits,
    answer: Arc<Answering<Q, A>>,
}

/// The context of a query.
#[derive(Clone, Debug)]
pub struct QueryContext {
    /// An estimate of replicated time, for display.
    pub now: Time,
    /// The first slot that the state does not contain. A reader raises it if it reads a later
    /// commit.
    pub next: Slot,
    began: Instant,
    time_limit: Duration,
    is_cancelled: Arc<AtomicBool>,
}

impl Default for QueryLimits {
    fn default() -> Self {
        QueryLimits { threads: 4, time: Duration::from_secs(30) }
    }
}

impl<Q, A> DatabaseReader<Q, A> {
    /// A reader that calls this function for each query. A [`ServiceRefusal`] goes to the client,
    /// and [`io::ErrorKind::WouldBlock`] lets it try again. Any other error stops the node.
    pub fn new(
        limits: QueryLimits,
        answer: impl Fn(&mut QueryContext, Q) -> io::Result<A> + Send + Sync + 'static,
    ) -> Self {
        DatabaseReader { limits, answer: Arc::new(answer) }
    }

    /// Answers a query on this thread.
    ///
    /// # Errors
    /// Those of its function.
    pub fn answer(&self, context: &mut QueryContext, query: Q) -> io::Result<A> {
        (self.answer)(context, query)
    }
}

impl QueryContext {
    /// The context of a query that begins now.
    pub fn new(now: Time, time_limit: Duration) -> Self {
        Self::cancelled_by(Arc::default(), now, time_limit)
    }

    pub(crate) fn cancelled_by(flag: Arc<AtomicBool>, now: Time, time_limit: Duration) -> Self {
        QueryContext { now, next: Slot(0), began: Instant::now(), time_limit, is_cancelled: flag }
    }

    /// For how long the query has run.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Checks that the query may continue. A long computation should call it now and then.
    ///
    /// # Errors
    /// After the time limit, or if the node closes its database.
    pub fn check_time(&self) -> Result<(), ServiceRefusal> {
        if self.elapsed() < self.time_limit && !self.is_cancelled.load(Ordering::Relaxed) {
            return Ok(());
        }
        let seconds = self.time_limit.as_secs_f64();
        Err(ServiceRefusal::new(format_args!(
            "the query has reached its time limit of {seconds:.1} s: ask for less, or allow more \
             time"
        )))
    }
}
