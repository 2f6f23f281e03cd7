//! The rule that decides whether a call is sent again, and what its caller is told.
//!
//! It reads no clock and has no connection. `calls.rs` waits and sends for it.

use std::time::Duration;

use paxos_core::KeyLimits;
use paxos_core::internal::Operation;
use tokio::time::Instant;

use super::error::ClientError;
use super::window::is_large;
use crate::wire::protocol::{Call, Response, Unavailable};

/// The delay before the first retry. It doubles with each further retry.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);
/// The maximum delay between two retries, except for large calls to a busy node.
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_millis(200);
/// The minimum delay after a node was busy, for each byte of the call. Without it, clients would
/// send the same large calls again and again.
const BUSY_DELAY_PER_BYTE: Duration = Duration::from_micros(1);
/// The upper limit of that delay.
const BUSY_DELAY_MAX: Duration = Duration::from_secs(10);
/// No retry begins with less time left than this, or than one round trip.
const RETRY_TIME_MIN: Duration = Duration::from_millis(250);

const KEY_TOO_OLD: &str = "the lifetime of the key is nearly over, and a later repeat runs again";

/// The retries of one call. Each method `on_...` takes the result of the last [`Next`], and returns
/// the following one.
///
/// Invariant: after a [`Step::OutcomeUnknown`], the result of the call has a doubt.
///
/// Invariant: after a [`Step::OutcomeUnknown`], a command with an idempotency key is sent only
/// while the cluster still has that key. A later copy would run the command again.
#[derive(Clone)]
pub(super) struct Retries<'a> {
    call: &'a Call,
    /// Whether the caller prefers [`ClientError::Busy`] to a wait.
    ends_when_busy: bool,
    /// The error if no further attempt is made.
    error: ClientError,
    /// Why an attempt may have had an effect, if so.
    doubt: Option<String>,
    /// The delay before the next attempt.
    pause: Duration,
    /// The time that the next attempt needs for an answer.
    time_needed: Duration,
    /// The start of the first attempt that may have run a command with a key.
    key_sent: Option<Instant>,
    /// When the present attempt must end because of that key.
    key_limit: Option<Instant>,
}

/// What a call does next.
#[derive(Debug)]
pub(super) enum Next {
    /// Make an attempt that ends by [`Retries::attempt_limit`]. Then call [`Retries::on_step`].
    Send,
    /// Wait until this time. Then call [`Retries::on_due`], because the limit may have moved.
    SendAgainAt(Instant),
    /// Ask the cluster how long it keeps keys. Then call [`Retries::on_lifetime`].
    AskLifetime,
    /// Find out whether the call has ended two nodes. Then call [`Retries::on_inquiry`].
    Inquire,
    /// The call is over.
    Return(CallResult),
}

/// The present time, and the inputs that can change during any wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallMoment {
    pub(super) now: Instant,
    /// When the call ends. With an adaptive timeout, this follows the measured link.
    pub(super) limit: Instant,
    /// Whether the client was closed.
    pub(super) is_closed: bool,
}

/// The result of one attempt.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// The call is complete.
    Answered(Response),
    /// It had no effect, and a retry cannot succeed.
    Failed(ClientError),
    /// It had no effect, and a retry may succeed.
    Refused(ClientError),
    /// It may have had an effect, for the given reason.
    OutcomeUnknown(ClientError, String),
    /// It was not sent.
    NotSent,
    /// The node did not open a session with the hello, and must be asked for one.
    NotOpened,
}

/// What the client has observed in the attempts of a call.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Observed {
    /// When the last attempt was sent.
    pub(super) began: Option<Instant>,
    /// How long the last attempt waited for its response.
    pub(super) took: Duration,
    /// The round trip to the node of the last attempt.
    pub(super) round_trip: Duration,
    /// Whether two nodes have vanished with a copy of the call.
    pub(super) has_two_losses: bool,
}

/// The response to a call, and why an earlier attempt may have had an effect.
pub(crate) type CallResult = Result<(Response, Option<String>), FailedCall>;

/// A call that failed.
#[derive(Debug)]
pub(crate) struct FailedCall {
    /// The error.
    pub(crate) error: ClientError,
    /// Why it may have had an effect nevertheless, if so.
    pub(crate) doubt: Option<String>,
}

impl<'a> Retries<'a> {
    /// Begin with [`Retries::on_due`], or with [`Retries::on_step`] if an attempt is under way.
    pub(super) fn new(call: &'a Call, ends_when_busy: bool) -> Self {
        Retries {
            call,
            ends_when_busy,
            error: ClientError::Unavailable(Unavailable::default()),
            doubt: None,
            pause: RETRY_DELAY_MIN,
            time_needed: Duration::ZERO,
            key_sent: None,
            key_limit: None,
        }
    }

    /// When the present attempt ends, if the call ends at `limit`. That can move during the
    /// attempt, but a slow link does not make the cluster keep a key longer.
    pub(super) fn attempt_limit(&self, limit: Instant) -> Instant {
        self.key_limit.map_or(limit, |key_limit| key_limit.min(limit))
    }

    /// An attempt is due.
    pub(super) fn on_due(&mut self, moment: CallMoment) -> Next {
        if moment.now >= moment.limit {
            return self.give_up();
        }
        if moment.is_closed {
            return self.fail(ClientError::Closed);
        }
        // Within the shortest possible lifetime, the cluster need not be asked for its own.
        self.send_within(*KeyLimits::LIFETIMES.start(), moment.now).unwrap_or(Next::AskLifetime)
    }

    /// The cluster has named the lifetime of its keys, or has not done so within the limit.
    pub(super) fn on_lifetime(&mut self, moment: CallMoment, lifetime: Option<Duration>) -> Next {
        if let Some(lifetime) = lifetime
            && let Some(send) = self.send_within(lifetime, moment.now)
        {
            return send;
        }
        // If the time of the call is over, the key is not the reason why the call ends.
        if moment.now < moment.limit {
            self.doubt = Some(KEY_TOO_OLD.to_owned());
        }
        self.give_up()
    }

    /// An attempt has ended.
    pub(super) fn on_step(&mut self, moment: CallMoment, step: Step, observed: Observed) -> Next {
        match step {
            Step::Answered(response) => return Next::Return(Ok((response, self.doubt.take()))),
            // Only the time for this attempt has ended.
            Step::Failed(ClientError::Unreachable { .. })
                if self.attempt_limit(moment.limit) < moment.limit => {}
            Step::Failed(error) => return self.fail(error),
            Step::NotOpened => return self.on_due(moment),
            // After an unknown outcome, the caller gains more from a result than from an early end.
            Step::Refused(ClientError::Busy) if self.ends_when_busy && self.doubt.is_none() => {
                return self.fail(ClientError::Busy);
            }
            Step::Refused(error) => {
                if matches!(error, ClientError::Busy) {
                    self.pause = self.pause.max(busy_delay(self.call, observed.took));
                }
                self.error = error;
            }
            Step::OutcomeUnknown(error, doubt) => {
                // An error that describes the quorum is more useful than a timeout of another node.
                if !matches!(&self.error, ClientError::Unavailable(why) if why.total > 0) {
                    self.error = error;
                }
                self.doubt = Some(doubt);
                // The cluster may have stored the key at any time since the attempt began.
                if matches!(self.call, Call::Operate(Operation::RunOnce { .. })) {
                    self.key_sent.get_or_insert(observed.began.unwrap_or(moment.now));
                }
            }
            Step::NotSent => {}
        }
        self.time_needed = if is_large(self.call) { observed.took } else { observed.round_trip };
        if observed.has_two_losses { Next::Inquire } else { self.send_after_pause(moment) }
    }

    /// An inquiry has ended. Its error forbids another attempt.
    pub(super) fn on_inquiry(
        &mut self,
        moment: CallMoment,
        result: Result<(), ClientError>,
    ) -> Next {
        match result {
            Ok(()) => self.send_after_pause(moment),
            Err(error) => {
                self.doubt = Some(error.to_string());
                self.fail(error)
            }
        }
    }

    fn send_after_pause(&mut self, moment: CallMoment) -> Next {
        // Without the time for an answer, an attempt could only make the outcome more uncertain.
        let left = moment.limit.saturating_duration_since(moment.now);
        if left < RETRY_TIME_MIN.max(self.time_needed) {
            return self.give_up();
        }
        let due = moment.limit.min(moment.now + self.pause);
        self.pause = (self.pause * 2).min(RETRY_DELAY_MAX);
        Next::SendAgainAt(due)
    }

    /// Begins an attempt, unless a key with this lifetime may expire before the attempt arrives.
    fn send_within(&mut self, lifetime: Duration, now: Instant) -> Option<Next> {
        if let Some(key_sent) = self.key_sent {
            // The last tenth is a margin for the way to the log, and the one before for an attempt.
            if now >= key_sent + lifetime / 10 * 8 {
                return None;
            }
            self.key_limit = Some(key_sent + lifetime / 10 * 9);
        }
        Some(Next::Send)
    }

    fn give_up(&mut self) -> Next {
        self.fail(self.error.clone())
    }

    fn fail(&mut self, error: ClientError) -> Next {
        Next::Return(Err(FailedCall { error, doubt: self.doubt.take() }))
    }
}

/// The delay after a node was busy. A refused large call has used the link for `took`, and now
/// leaves it to the accepted ones.
fn busy_delay(call: &Call, took: Duration) -> Duration {
    let by_link = if is_large(call) { 4 * took } else { Duration::ZERO };
    by_link.max(BUSY_DELAY_PER_BYTE * call.payload_size() as u32).min(BUSY_DELAY_MAX)
}

#[cfg(test)]
mod tests;
