//! The client library of the lock service.
//!
//! ```no_run
//! # async fn example(client: paxos_actors::Client) -> anyhow::Result<()> {
//! use lock::{AcquireOptions, LockClient};
//!
//! let locks = LockClient::new(client);
//! let guard = locks.acquire("nightly", AcquireOptions::default()).await?;
//! tokio::select! {
//!     () = work(guard.token()) => guard.release().await?,
//!     loss = guard.lost() => anyhow::bail!("{loss}"),
//! }
//! # Ok(()) }
//! # async fn work(_: lock::Token) {}
//! ```
//!
//! A guard reports the loss of its lock before another client can get the lock, as long as this
//! program runs. If the program or the machine was suspended, the guard reports the loss too late.
//! The protected resource must then reject the stale token.

mod guard;
mod schedule;
mod waiter;

use std::time::Duration;

use paxos_actors::client::{ClientError, Read, ReadLevel, TopicFilter, Watched, Watcher, uptime};
use paxos_actors::service::Position;
use paxos_actors::{Client, Time};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use crate::client::schedule::{RenewalSchedule, RenewalStep};
use crate::machine::client_info::ClientInfo;
use crate::machine::error::LockServiceError;
use crate::machine::event::session_topic;
use crate::machine::ids::{LockSession, Token};
use crate::machine::locks::{IfHeld, LockMode, LockState};
use crate::machine::session_times::SessionTimes;
use crate::machine::starts::{Period, StartRequest};
use crate::machine::{Answer, Done, LockCommand, LockServiceV2, LockView, Query, WaiterView};

pub use self::guard::{Guard, Loss};
pub use self::waiter::{Grant, LockWaiter};

/// Pause before the next attempt after a temporary failure.
const PAUSE: Duration = Duration::from_millis(50);

/// How long to wait for the answer to the last request after the wait for the lock is over. At
/// least eight round trips: an earlier request may still be under way.
const LAST_ANSWER: Duration = Duration::from_secs(3);

/// How many answers may arrive with less than the grace period left before a lock counts as not
/// acquired.
const LATE_ANSWERS_MAX: usize = 3;

/// Number of renewals within the time for which one renewal is valid.
const RENEWALS: u32 = 3;

/// Options for acquiring a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcquireOptions {
    /// The ttl and the grace period of the session.
    pub times: SessionTimes,
    /// What to do if another session holds the lock.
    pub wait: Wait,
    /// Whether others may hold the lock at the same time.
    pub mode: LockMode,
    /// Acquire the lock only if the command that it protects has not started in this period.
    /// Further requests fail with [`LockServiceError::AlreadyStarted`], also those that wait.
    pub period: Option<Period>,
}

/// What to do if another session holds the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// Wait until the lock is granted. The cluster must answer the first request.
    #[default]
    Forever,
    /// Wait for this long, also for a cluster that is not up yet; zero means the same as `No`.
    For(Duration),
    /// Do not wait.
    No,
    /// Close the sessions of the holders. Only admins can close the sessions of others. A holder
    /// notices this at its next renewal, so it may still use the lock for a third of its ttl. Only
    /// its lower fencing token protects the resource then.
    Steal,
}

impl Wait {
    /// When a wait that begins at `now` is over; `None` without a limit.
    fn end(self, now: Time) -> Option<Time> {
        match self {
            Wait::Forever | Wait::Steal => None,
            Wait::No => Some(now),
            Wait::For(time) => Some(now.after(time)),
        }
    }
}

/// Why a lock was not acquired.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AcquireError {
    /// Another session holds the lock, and the wait is over or was not requested.
    #[error("{0} is held by another session: not acquired")]
    NotAcquired(String),
    /// The session expired while it waited, or the answer arrived with less than the grace period
    /// left.
    #[error("{0} is not acquired: the session ran out of time before the answer; retry")]
    Late(String),
    /// The wait is over, and no node answered the last request.
    #[error("{0} is not acquired: no node answered within the wait")]
    Unanswered(String),
    /// The service rejected the command.
    #[error(transparent)]
    Refused(#[from] LockServiceError),
    /// The service did not answer in time, or the connection failed.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl AcquireError {
    fn is_expiry(&self) -> bool {
        matches!(self, AcquireError::Refused(LockServiceError::SessionExpired { .. }))
    }
}

/// A client of the lock service. Clones share its connections.
#[derive(Clone)]
pub struct LockClient {
    client: Client,
    info: ClientInfo,
}

impl LockClient {
    /// Creates a lock client that uses this cluster client.
    pub fn new(client: Client) -> Self {
        LockClient { client, info: ClientInfo::of_this_process("") }
    }

    /// Adds this command to the description of the client.
    pub fn with_command(mut self, command: &str) -> Self {
        self.info = ClientInfo::of_this_process(command);
        self
    }

    /// Acquires a lock and renews its session until the guard is released, dropped or lost. The
    /// wait outlasts outages and expired sessions: see [`LockWaiter`].
    ///
    /// # Errors
    /// [`AcquireError`]. If the future is dropped, its session is closed and leaves the queue. If
    /// the service cannot be reached, that happens when the session expires.
    pub async fn acquire(
        &self,
        name: &str,
        options: AcquireOptions,
    ) -> Result<Guard, AcquireError> {
        let mut waiter = LockWaiter::new(self, name, options);
        match waiter.granted().await {
            Ok(Grant { open, token, sent }) => Ok(Guard::keep(open, name, token, sent)),
            Err(error) => {
                if let Some(open) = waiter.into_session() {
                    // The session expires by itself if this fails.
                    open.close().await.ok();
                }
                Err(error)
            }
        }
    }

    /// Waits until a session holds a lock. Returns the token, and when the last acknowledged
    /// renewal was sent. If the future is dropped, the session stays in the queue. The session has
    /// its own times already; those in `options` are not used.
    ///
    /// # Errors
    /// [`AcquireError`].
    pub async fn acquire_in(
        &self,
        open: &OpenSession,
        name: &str,
        options: AcquireOptions,
    ) -> Result<(Token, Time), AcquireError> {
        match self.acquire_until(open, name, options, options.wait.end(uptime())).await {
            Err(error) if error.is_expiry() => Err(AcquireError::Late(name.to_owned())),
            granted => granted,
        }
    }

    /// Opens a session.
    ///
    /// # Errors
    /// [`AcquireError`].
    pub async fn open(&self, times: SessionTimes) -> Result<OpenSession, AcquireError> {
        match self.execute(&LockCommand::Open { times, client: self.info.clone() }).await? {
            Done::Opened(session) => Ok(OpenSession {
                client: self.clone(),
                session,
                times,
                is_detached: false,
                unused_start: None,
            }),
            _ => Err(unexpected_answer().into()),
        }
    }

    /// Renews a session.
    ///
    /// # Errors
    /// [`AcquireError`], in particular if the session has expired.
    pub async fn renew(&self, session: LockSession) -> Result<(), AcquireError> {
        self.execute(&LockCommand::Renew { session }).await.map(drop)
    }

    /// Closes the sessions of all holders of a lock. Admins can do so for every lock, others only
    /// for their own sessions.
    ///
    /// # Errors
    /// [`AcquireError`], in particular if the lock is free.
    pub async fn revoke(&self, name: &str) -> Result<(), AcquireError> {
        self.execute(&LockCommand::Revoke { name: name.to_owned() }).await.map(drop)
    }

    /// Closes a session, which releases all its locks.
    ///
    /// # Errors
    /// [`AcquireError`], in particular if the session has expired.
    pub async fn close(&self, session: LockSession) -> Result<(), AcquireError> {
        self.execute(&LockCommand::Close { session }).await.map(drop)
    }

    /// Executes a command.
    ///
    /// # Errors
    /// [`AcquireError`].
    pub async fn execute(&self, command: &LockCommand) -> Result<Done, AcquireError> {
        Ok(self.client.execute_as::<LockServiceV2>(command).await??)
    }

    /// Reads one lock.
    ///
    /// # Errors
    /// [`ClientError`] if the cluster does not answer.
    pub async fn show(&self, name: &str, level: ReadLevel) -> Result<Read<LockView>, ClientError> {
        let query = Query::Show { name: name.to_owned() };
        match self.client.query_as::<LockServiceV2>(&query, level).await? {
            Read { answer: Answer::Lock(answer), source } => Ok(Read { answer, source }),
            _ => Err(unexpected_answer()),
        }
    }

    /// Reads the held locks with this prefix, page by page.
    ///
    /// # Errors
    /// [`ClientError`] if the cluster does not answer.
    pub async fn list(
        &self,
        prefix: &str,
        level: ReadLevel,
    ) -> Result<Read<Vec<LockView>>, ClientError> {
        let query = |found: &[LockView]| {
            let after = found.last().map(|lock| lock.name.clone()).unwrap_or_default();
            Query::List { prefix: prefix.to_owned(), after }
        };
        self.read_pages(level, query, |answer| match answer {
            Answer::Locks(page) => Some(page),
            _ => None,
        })
        .await
    }

    /// Reads the queue of a lock, page by page.
    ///
    /// # Errors
    /// [`ClientError`] if the cluster does not answer.
    pub async fn queue(
        &self,
        name: &str,
        level: ReadLevel,
    ) -> Result<Read<Vec<WaiterView>>, ClientError> {
        let query =
            |found: &[WaiterView]| Query::Queue { name: name.to_owned(), skip: found.len() as u64 };
        self.read_pages(level, query, |answer| match answer {
            Answer::Queue(page) => Some(page),
            _ => None,
        })
        .await
    }

    /// `query` returns the query for the items after those already found, and `page` extracts the
    /// items from an answer.
    async fn read_pages<T>(
        &self,
        level: ReadLevel,
        query: impl Fn(&[T]) -> Query,
        page: impl Fn(Answer) -> Option<Vec<T>>,
    ) -> Result<Read<Vec<T>>, ClientError> {
        let mut found = Vec::new();
        loop {
            let Read { answer, source } =
                self.client.query_as::<LockServiceV2>(&query(&found), level).await?;
            let page = page(answer).ok_or_else(unexpected_answer)?;
            if page.is_empty() {
                return Ok(Read { answer: found, source });
            }
            found.extend(page);
        }
    }

    /// The underlying cluster client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Waits until a session holds a lock with more than the grace period left.
    async fn acquire_until(
        &self,
        open: &OpenSession,
        name: &str,
        options: AcquireOptions,
        end: Option<Time>,
    ) -> Result<(Token, Time), AcquireError> {
        let request = self.request(open, name, options, end);
        let (mut token, mut sent) = match options.wait {
            Wait::For(time) if !time.is_zero() => {
                let answered = timeout(self.answer_limit(end), request).await;
                answered.unwrap_or_else(|_| Err(AcquireError::Unanswered(name.to_owned())))?
            }
            _ => request.await?,
        };
        for _ in 0..LATE_ANSWERS_MAX {
            let now = uptime();
            if RenewalSchedule::new(open.times(), sent).next_step(now) != RenewalStep::Stop {
                return Ok((token, sent));
            }
            // The session may still hold the lock. Another request renews it.
            (token, sent) = self.request(open, name, options, Some(now)).await?;
        }
        Err(AcquireError::Late(name.to_owned()))
    }

    /// The time left for the last answer of a wait that is over at `end`.
    fn answer_limit(&self, end: Option<Time>) -> Duration {
        let left = end.map_or(Duration::MAX, |end| end.since(uptime()));
        left.saturating_add(LAST_ANSWER.max(8 * self.client.round_trip()))
    }

    /// Requests the lock until this session holds it or the wait is over.
    ///
    /// Invariant: the last request is sent when the wait is over, so its answer reflects the state
    /// at that moment.
    async fn request(
        &self,
        open: &OpenSession,
        name: &str,
        options: AcquireOptions,
        end: Option<Time>,
    ) -> Result<(Token, Time), AcquireError> {
        let session = open.session();
        let mut grants = None;
        loop {
            let sent = uptime();
            let waits = end.is_none_or(|end| sent < end);
            let if_held = if !waits {
                IfHeld::Return
            } else if options.wait == Wait::Steal {
                IfHeld::Steal
            } else {
                IfHeld::Wait
            };
            let name = name.to_owned();
            let mode = options.mode;
            let start = options.period.map(StartRequest::now);
            let command =
                LockCommand::Acquire { session, name: name.clone(), mode, if_held, start };
            let asked = match self.execute(&command).await {
                Ok(Done::State(LockState::Held(token))) => return Ok((token, sent)),
                Ok(Done::State(LockState::Waiting(_))) if waits => {
                    let remaining = end.map_or(Duration::MAX, |end| end.since(uptime()));
                    self.await_grant(open, &name, remaining, &mut grants).await
                }
                Ok(Done::State(LockState::Waiting(_) | LockState::Taken)) => {
                    return Err(AcquireError::NotAcquired(name));
                }
                Ok(_) => Err(unexpected_answer()),
                Err(AcquireError::Client(error)) => Err(error),
                Err(error) => return Err(error),
            };
            match asked {
                Ok(()) => {}
                // The next attempt repeats the request in the same session.
                Err(error) if waits && error.may_be_temporary() => sleep(PAUSE).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until a queued session gets the lock, its next renewal is due, or the wait is over.
    async fn await_grant(
        &self,
        open: &OpenSession,
        name: &str,
        remaining: Duration,
        grants: &mut Option<Watcher>,
    ) -> Result<(), ClientError> {
        let session = open.session();
        let watcher = match grants {
            Some(watcher) => watcher,
            None => {
                let source = self.show(name, ReadLevel::Lease).await?.source;
                let topics = vec![TopicFilter::Exact(session_topic(session))];
                *grants = Some(self.client.watch(topics, Position::start_of(source.next)));
                // The next request shows whether the lock was granted before the watch started.
                return Ok(());
            }
        };
        let granted = async {
            loop {
                match watcher.next().await {
                    Ok(Watched::Idle { .. }) => {}
                    Ok(Watched::Event { .. }) => return Ok(true),
                    Ok(Watched::Lagged { .. }) => return Ok(false),
                    Err(error) => return Err(error),
                }
            }
        };
        let time = remaining.min(open.times().ttl / RENEWALS);
        let keeps_watching = timeout(time, granted).await.unwrap_or(Ok(true))?;
        if !keeps_watching {
            // The next read shows what the watch missed.
            *grants = None;
        }
        Ok(())
    }
}

/// An open session. Dropping it closes it in the background. If the service cannot be reached, the
/// session keeps its locks until it expires.
pub struct OpenSession {
    client: LockClient,
    session: LockSession,
    times: SessionTimes,
    /// Whether dropping this value leaves the session as it is.
    is_detached: bool,
    /// The lock for which a wait may have recorded a start, although no caller has got the grant.
    unused_start: Option<String>,
}

impl OpenSession {
    /// The number of the session.
    pub fn session(&self) -> LockSession {
        self.session
    }

    /// The ttl and the grace period of the session.
    pub fn times(&self) -> SessionTimes {
        self.times
    }

    /// Closes the session, which releases all its locks.
    ///
    /// # Errors
    /// [`AcquireError`].
    pub async fn close(mut self) -> Result<(), AcquireError> {
        let closed = close_session(&self.client, self.session, self.unused_start.clone()).await;
        self.is_detached = true;
        closed
    }

    /// Keeps the session open and returns its number, so that another process can use it.
    pub fn detach(mut self) -> LockSession {
        self.is_detached = true;
        self.session
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        if !self.is_detached
            && let Ok(runtime) = Handle::try_current()
        {
            let client = self.client.clone();
            let session = self.session;
            let unused_start = self.unused_start.take();
            runtime.spawn(async move { close_session(&client, session, unused_start).await.ok() });
        }
    }
}

async fn close_session(
    client: &LockClient,
    session: LockSession,
    unused_start: Option<String>,
) -> Result<(), AcquireError> {
    if let Some(name) = unused_start {
        // A service before version 4 refuses this, and the session must end anyway.
        client.execute(&LockCommand::WithdrawStart { session, name }).await.ok();
    }
    client.close(session).await
}

fn unexpected_answer() -> ClientError {
    ClientError::Undecodable("the answer does not match the request".to_owned())
}
