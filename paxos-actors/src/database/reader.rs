//! How a database answers queries beside its commands.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use paxos_core::{Access, AccessContext, Slot, Time};

use super::refusal::ServiceRefusal;

/// Commands wait for a rule on their thread, so it gets no more than a query has by default.
const RULE_TIME: Duration = Duration::from_secs(2);

type Answering<Q, A> = dyn Fn(&mut QueryContext, Q) -> io::Result<A> + Send + Sync;

/// The limits of the queries of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryLimits {
    /// How many queries run at once. Up to 16 MiB of further ones wait, and the rest are refused as
    /// busy. Default: 4.
    pub threads: usize,
    /// A query is refused after this time, or shortly before its client gives up. Default: 30 s.
    pub time: Duration,
}

/// Answers queries on other threads: see
/// [`DiskStateMachine::reader`](super::DiskStateMachine::reader).
pub struct DatabaseReader<Q, A> {
    pub(crate) limits: QueryLimits,
    /// Whether it asks the rule for access itself.
    pub(crate) has_rule: bool,
    answer: Arc<Answering<Q, A>>,
}

/// A denial within an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("the rule for access denies the query")]
pub(crate) struct DeniedQuery;

/// The context of a query.
#[derive(Clone, Debug)]
pub struct QueryContext {
    /// An estimate of replicated time, for display.
    pub now: Time,
    /// The first slot that the state does not contain. A reader raises it if it reads a later
    /// commit.
    pub next: Slot,
    /// The version of the service in that state. Such a reader sets it too.
    pub version: u32,
    pub(crate) identity: Arc<str>,
    began: Instant,
    time_limit: Duration,
    is_cancelled: Arc<AtomicBool>,
}

/// The limit for the rule of a query or a watch, if it runs between commands. `None` for a command,
/// whose verdict must be equal on all nodes.
pub fn limit_of_rule<C, Q>(limits: QueryLimits, access: Access<'_, C, Q>) -> Option<QueryContext> {
    match access {
        Access::Command(_) => None,
        _ => Some(limit_between_commands(limits)),
    }
}

/// The limit for a read on the thread of the commands, such as that of a gauge.
pub fn limit_between_commands(limits: QueryLimits) -> QueryContext {
    QueryContext::new(Time(0), limits.time.min(RULE_TIME))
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
        DatabaseReader { limits, has_rule: false, answer: Arc::new(answer) }
    }

    /// Like [`DatabaseReader::new`], but the function applies the rule for access, in the state
    /// that it reads, and returns `None` for a denial.
    ///
    /// For other readers, the node asks [`allows`](super::DiskStateMachine::allows) before the
    /// query waits for a thread. That is not enough for a reader that can see later commits.
    pub fn with_rule(
        limits: QueryLimits,
        answer: impl Fn(&mut QueryContext, Q) -> io::Result<Option<A>> + Send + Sync + 'static,
    ) -> Self {
        let reader = Self::new(limits, move |context, query| {
            answer(context, query)?.ok_or_else(|| io::Error::other(DeniedQuery))
        });
        DatabaseReader { has_rule: true, ..reader }
    }

    /// Answers a query on this thread.
    ///
    /// # Errors
    /// Those of its function.
    pub fn answer(&self, context: &mut QueryContext, query: Q) -> io::Result<A> {
        (self.answer)(context, query)
    }
}

impl DeniedQuery {
    pub(crate) fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

impl QueryContext {
    /// The context of a query that begins now.
    pub fn new(now: Time, time_limit: Duration) -> Self {
        Self::cancelled_by(Arc::default(), now, time_limit)
    }

    pub(crate) fn cancelled_by(flag: Arc<AtomicBool>, now: Time, time_limit: Duration) -> Self {
        QueryContext {
            now,
            next: Slot(0),
            version: 1,
            identity: Arc::default(),
            began: Instant::now(),
            time_limit,
            is_cancelled: flag,
        }
    }

    /// The same context for this caller, instead of one with an empty identity.
    #[must_use]
    #[doc(hidden)]
    pub fn with_caller(self, caller: AccessContext<'_>) -> Self {
        QueryContext { identity: caller.identity.into(), version: caller.version, ..self }
    }

    /// The caller of the query.
    pub fn caller(&self) -> AccessContext<'_> {
        AccessContext::new(&self.identity, self.version)
    }

    /// Asks a rule for access about the caller. Its refusal is logged, and counts as a denial.
    ///
    /// # Errors
    /// If the time limit may have interrupted the rule.
    #[doc(hidden)]
    pub fn ask_rule(
        &self,
        rule: impl FnOnce(AccessContext<'_>) -> Result<bool, ServiceRefusal>,
    ) -> Result<bool, ServiceRefusal> {
        if ServiceRefusal::logged("allows", rule(self.caller())) {
            Ok(true)
        } else {
            self.check_time().map(|()| false)
        }
    }

    /// For how long the query has run.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// The time until the query reaches its limit.
    pub fn time_left(&self) -> Duration {
        self.time_limit.saturating_sub(self.elapsed())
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
