//! A wait for a lock, which outlasts outages of the cluster and the expiry of its sessions.

use std::time::Duration;

use paxos_actors::Time;
use paxos_actors::client::uptime;
use tokio::time::{sleep, timeout};

use crate::client::{
    AcquireError, AcquireOptions, LATE_ANSWERS_MAX, LockClient, OpenSession, PAUSE, Wait,
};
use crate::machine::error::LockServiceError;
use crate::machine::ids::Token;
use crate::machine::last_start::{LastStart, StartState};

/// Pause before a waiter that has lost its place asks a full service again.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// A wait for a lock. If its session expires, it opens another one and joins the end of the queue.
///
/// [`LockClient::acquire`] suits most programs. This type also lets a program leave the queue
/// before it exits.
pub struct LockWaiter {
    client: LockClient,
    name: String,
    options: AcquireOptions,
    /// When the wait is over; `None` without a limit.
    end: Option<Time>,
    open: Option<OpenSession>,
    /// The number of sessions that have expired during this wait.
    expired: usize,
    /// Whether the cluster has opened a session within ttl minus grace. So a late answer is no
    /// fault of these times.
    can_answer_in_time: bool,
}

/// A lock that a session has acquired. Pass it to [`Guard::keep`](crate::Guard::keep).
#[non_exhaustive]
pub struct Grant {
    /// The session that holds the lock.
    pub open: OpenSession,
    /// The fencing token.
    pub token: Token,
    /// When the last acknowledged renewal was sent.
    pub sent: Time,
}

impl LockWaiter {
    /// Begins the time limit of the wait. Nothing is sent before [`granted`](Self::granted).
    pub fn new(client: &LockClient, name: &str, options: AcquireOptions) -> Self {
        LockWaiter {
            client: client.clone(),
            name: name.to_owned(),
            options,
            end: options.wait.end(uptime()),
            open: None,
            expired: 0,
            can_answer_in_time: false,
        }
    }

    /// Waits until a session holds the lock.
    ///
    /// # Errors
    /// [`AcquireError`]. After an error, or if the future is dropped, a session may still be in the
    /// queue: see [`into_session`](Self::into_session).
    pub async fn granted(&mut self) -> Result<Grant, AcquireError> {
        let mut result = self.attempt().await;
        loop {
            let error = match result {
                Ok(grant) => return Ok(grant),
                Err(error) => error,
            };
            let Some(pause) = self.pause_after(&error) else { return Err(self.reported(error)) };
            sleep(pause).await;
            let limit = self.client.answer_limit(self.end);
            result = timeout(limit, self.attempt()).await.unwrap_or_else(|_| match error {
                // It says why the cluster does not answer.
                AcquireError::Client(_) => Err(error),
                _ => Err(AcquireError::Unanswered(self.name.clone())),
            });
        }
    }

    /// Ends the wait. Close the session to leave the queue; dropping it does so in the background.
    pub fn into_session(self) -> Option<OpenSession> {
        self.open
    }

    /// Waits in one session.
    async fn attempt(&mut self) -> Result<Grant, AcquireError> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let times = self.options.times;
                let asked = uptime();
                let open = self.client.open(times).await?;
                let took = uptime().since(asked);
                self.can_answer_in_time |= took < times.ttl.saturating_sub(times.grace);
                self.open.insert(open)
            }
        };
        // The service records a start with the grant. If this wait ends without that answer, the
        // command has not run. With `repeats_killed`, the next caller starts it anyway.
        if self.options.period.is_some_and(|period| !period.repeats_killed) {
            open.unused_start = Some(self.name.clone());
        }
        let granted = self.client.acquire_until(open, &self.name, self.options, self.end).await;
        if let Ok(_) | Err(AcquireError::Refused(LockServiceError::AlreadyStarted { .. })) = granted
        {
            open.unused_start = None;
        }
        if granted.as_ref().is_err_and(AcquireError::is_expiry)
            && let Some(open) = self.open.take()
        {
            open.detach();
            self.expired += 1;
        }
        let (token, sent) = granted?;
        let open = self.open.take().expect("the session that has got the lock is open");
        Ok(Grant { open, token, sent })
    }

    /// The pause before the next attempt; `None` if this error ends the wait.
    fn pause_after(&self, error: &AcquireError) -> Option<Duration> {
        if self.end.is_some_and(|end| uptime() >= end) {
            return None;
        }
        let has_reached_cluster = self.open.is_some() || self.expired > 0;
        match error {
            // Without a limit, a wrong address would otherwise never be reported.
            AcquireError::Client(error) => {
                let waits = has_reached_cluster || matches!(self.options.wait, Wait::For(_));
                (waits && error.may_be_temporary()).then_some(PAUSE)
            }
            AcquireError::Late(_) => self.can_answer_in_time.then_some(PAUSE),
            AcquireError::Refused(LockServiceError::SessionExpired { .. }) => {
                (self.can_answer_in_time || self.expired < LATE_ANSWERS_MAX).then_some(PAUSE)
            }
            AcquireError::Refused(
                LockServiceError::TooManySessions
                | LockServiceError::TooManyLocks
                | LockServiceError::QueueFull,
            ) => (self.expired > 0).then_some(FULL_PAUSE),
            _ => None,
        }
    }

    /// The error with which the wait ends.
    fn reported(&self, error: AcquireError) -> AcquireError {
        match error {
            error if error.is_expiry() => AcquireError::Late(self.name.clone()),
            // An expired session of this wait may have recorded this start and lost the answer.
            // The caller must not conclude that the command has run.
            AcquireError::Refused(LockServiceError::AlreadyStarted {
                name,
                last: LastStart { state: StartState::Killed, .. },
            }) if self.expired > 0 => AcquireError::Late(name),
            error => error,
        }
    }
}
