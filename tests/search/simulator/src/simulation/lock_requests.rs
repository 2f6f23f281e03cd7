//! Requests to the lock service and its replies, encoded as numbers: the commands and replies of
//! [`Services`](super::services::Services).

use std::hash::{Hash, Hasher};
use std::time::Duration;

use lock::machine::starts::StartRequest;
use lock::{
    ClientInfo, Done, IfHeld, LockCommand, LockMode, LockServiceError, LockSession, LockState,
    Period, SessionTimes, Token,
};

use super::dates::{DATE_ERROR, FIRST_DATE};

/// Commands from this number up to [`LOCK_REQUESTS_END`] are requests to the lock service.
pub const LOCK_REQUESTS: u64 = 1 << 62;

/// The first number after the requests to the lock service.
pub const LOCK_REQUESTS_END: u64 = 1 << 63;

/// The number of locks.
// Excluded: full tables of the service. They take 16,384 sessions or 65,536 locks, and megabytes in
// each snapshot.
pub const LOCKS: u64 = 3;

/// The client with the certificate of an admin.
pub const ADMIN: u64 = 0;

/// The period of every command that may start only once per period.
pub const PERIOD: Duration = Duration::from_secs(5);

/// The number of different session times.
pub const SESSION_TIMES: u64 = 10;

/// A request to the lock service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockRequest {
    /// Open a session.
    Open {
        /// The number of its times: see [`times`].
        times: u64,
    },
    /// Acquire a lock.
    Acquire {
        /// The session.
        session: u64,
        /// The lock.
        lock: u64,
        /// Whether others may hold the lock at the same time.
        mode: LockMode,
        /// What to do if another session holds the lock.
        if_held: IfHeld,
        /// For a command with a [`PERIOD`]: whether it may start again after it was killed.
        start: Option<bool>,
    },
    /// Renew a session.
    Renew {
        /// The session.
        session: u64,
    },
    /// Release a lock.
    Release {
        /// The session.
        session: u64,
        /// The lock.
        lock: u64,
        /// The fencing token of the grant.
        token: u64,
    },
    /// Close the sessions of all holders of a lock.
    Revoke {
        /// The lock.
        lock: u64,
    },
    /// Renew a session with another time to live.
    Amend {
        /// The session.
        session: u64,
        /// The number of the [`times`] with that time to live.
        times: u64,
    },
    /// Renew a session, and take back the start of its command.
    WithdrawStart {
        /// The session.
        session: u64,
        /// The lock.
        lock: u64,
    },
    /// Close a session.
    Close {
        /// The session.
        session: u64,
    },
    /// Treat the present state as a backup that has just been restored.
    Restore,
}

/// A reply of the lock service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LockReply {
    /// The session with this number is open.
    Opened(u64),
    /// The session holds the lock with this fencing token.
    Held(u64),
    /// The session waits for the lock, with this number of sessions before it.
    Waiting(u64),
    /// Another session holds the lock.
    Taken,
    /// The session is renewed.
    Renewed,
    /// The lock is released.
    Released,
    /// The session is closed.
    Closed,
    /// The session had already expired.
    Expired,
    /// The session does not hold the lock with this token.
    NotHolder,
    /// The session belongs to another client.
    NotYours,
    /// Another client holds the lock that was to be revoked or stolen.
    HeldByOther,
    /// The lock that was to be revoked is free.
    Free,
    /// The session holds the lock or waits for it in the other mode.
    OtherMode,
    /// The command has started within its period.
    AlreadyStarted,
    /// A command with a period needs an exclusive lock.
    BadPeriod,
    /// The time to live does not exceed the grace period.
    BadTimes,
    /// The service has begun the wait after a restore.
    Restored,
    /// Any other rejection. It must not occur.
    Refused,
}

/// Session times by number, with a time to live from 0.5 s to 8 s, with and without a grace period.
pub fn times(number: u64) -> SessionTimes {
    let ttl = Duration::from_millis(500 << (number / 2));
    let grace = if number.is_multiple_of(2) { ttl / 4 } else { Duration::ZERO };
    SessionTimes { ttl, grace }
}

/// The date that the lock service sees. A request has only 24 bits for a session or a token, so
/// each second since the earliest wrong date becomes a microsecond.
pub fn date_for_locks(date: Duration) -> Duration {
    Duration::from_micros(date.saturating_sub(FIRST_DATE - DATE_ERROR).as_secs())
}

/// The name of a lock.
pub fn lock_name(lock: u64) -> String {
    format!("lock-{lock}")
}

const IF_HELD: [IfHeld; 3] = [IfHeld::Return, IfHeld::Wait, IfHeld::Steal];

impl Hash for LockRequest {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.encode().hash(hasher);
    }
}

impl LockRequest {
    /// A request for a lock, without a period.
    pub fn acquire(session: u64, lock: u64, mode: LockMode, if_held: IfHeld) -> Self {
        LockRequest::Acquire { session, lock, mode, if_held, start: None }
    }

    /// The session that the request names.
    pub fn session(self) -> Option<u64> {
        match self {
            LockRequest::Open { .. } | LockRequest::Revoke { .. } | LockRequest::Restore => None,
            LockRequest::Acquire { session, .. }
            | LockRequest::Renew { session }
            | LockRequest::Release { session, .. }
            | LockRequest::Amend { session, .. }
            | LockRequest::WithdrawStart { session, .. }
            | LockRequest::Close { session } => Some(session),
        }
    }

    /// Encodes the request: its kind, lock, session and a further argument.
    pub fn encode(self) -> u64 {
        let (kind, lock, session, argument) = match self {
            LockRequest::Open { times } => (0, 0, 0, times),
            LockRequest::Acquire { session, lock, mode, if_held, start } => {
                let start = start.map_or(0, |repeats| 2 | u64::from(repeats));
                (
                    1,
                    lock,
                    session,
                    if_held as u64 | u64::from(mode == LockMode::Shared) << 2 | start << 3,
                )
            }
            LockRequest::Renew { session } => (2, 0, session, 0),
            LockRequest::Release { session, lock, token } => (3, lock, session, token),
            LockRequest::Close { session } => (4, 0, session, 0),
            LockRequest::Revoke { lock } => (5, lock, 0, 0),
            LockRequest::Amend { session, times } => (6, 0, session, times),
            LockRequest::WithdrawStart { session, lock } => (7, lock, session, 0),
            LockRequest::Restore => (8, 0, 0, 0),
        };
        LOCK_REQUESTS
            | kind << 56
            | (lock & 0xff) << 48
            | (session & 0xff_ffff) << 24
            | argument & 0xff_ffff
    }

    /// Decodes a request. Returns `None` if the command is not for the lock service.
    pub fn decode(encoded: u64) -> Option<LockRequest> {
        if !(LOCK_REQUESTS..LOCK_REQUESTS_END).contains(&encoded) {
            return None;
        }
        let lock = encoded >> 48 & 0xff;
        let session = encoded >> 24 & 0xff_ffff;
        let argument = encoded & 0xff_ffff;
        Some(match encoded >> 56 & 0x3f {
            0 => LockRequest::Open { times: argument },
            1 => {
                let mode = if argument & 4 > 0 { LockMode::Shared } else { LockMode::Exclusive };
                let if_held = *IF_HELD.get(argument as usize & 3)?;
                let start = (argument & 16 > 0).then_some(argument & 8 > 0);
                LockRequest::Acquire { session, lock, mode, if_held, start }
            }
            2 => LockRequest::Renew { session },
            3 => LockRequest::Release { session, lock, token: argument },
            4 => LockRequest::Close { session },
            5 => LockRequest::Revoke { lock },
            6 => LockRequest::Amend { session, times: argument },
            7 => LockRequest::WithdrawStart { session, lock },
            8 => LockRequest::Restore,
            _ => return None,
        })
    }

    /// Converts to a command of the lock service. A restore is none.
    pub fn to_command(self) -> Option<LockCommand> {
        let session = LockSession(self.session().unwrap_or_default());
        Some(match self {
            LockRequest::Open { times: number } => {
                LockCommand::Open { times: times(number), client: ClientInfo::default() }
            }
            LockRequest::Acquire { lock, mode, if_held, start, .. } => {
                let period = |repeats_killed| Period { length: PERIOD, repeats_killed };
                // Excluded: periods that end by the clocks of hosts. These may end one early by
                // design, so they stand still here.
                let start = start.map(|repeats| StartRequest { at_ms: 0, period: period(repeats) });
                LockCommand::Acquire { session, name: lock_name(lock), mode, if_held, start }
            }
            LockRequest::Renew { .. } => LockCommand::Renew { session },
            LockRequest::Release { lock, token, .. } => {
                LockCommand::Release { session, name: lock_name(lock), token: Token(token) }
            }
            LockRequest::Revoke { lock } => LockCommand::Revoke { name: lock_name(lock) },
            LockRequest::Amend { times: number, .. } => {
                let command = Some(number.to_string());
                LockCommand::Amend { session, ttl: Some(times(number).ttl), command }
            }
            LockRequest::WithdrawStart { lock, .. } => {
                LockCommand::WithdrawStart { session, name: lock_name(lock) }
            }
            LockRequest::Close { .. } => LockCommand::Close { session },
            LockRequest::Restore => return None,
        })
    }
}

/// The replies without an argument, in the order of their codes.
const PLAIN_REPLIES: [LockReply; 15] = {
    use LockReply::*;
    [
        Taken,
        Renewed,
        Released,
        Closed,
        Expired,
        NotHolder,
        NotYours,
        HeldByOther,
        Free,
        OtherMode,
        AlreadyStarted,
        BadPeriod,
        BadTimes,
        Refused,
        Restored,
    ]
};

impl LockReply {
    /// Converts a reply of the lock service.
    pub fn from_service(result: Result<Done, LockServiceError>) -> LockReply {
        match result {
            Ok(Done::Opened(session)) => LockReply::Opened(session.0),
            Ok(Done::State(LockState::Held(token))) => LockReply::Held(token.0),
            Ok(Done::State(LockState::Waiting(ahead))) => LockReply::Waiting(ahead),
            Ok(Done::State(LockState::Taken)) => LockReply::Taken,
            Ok(Done::Renewed) => LockReply::Renewed,
            Ok(Done::Released) => LockReply::Released,
            Ok(Done::Closed) => LockReply::Closed,
            Err(LockServiceError::SessionExpired { .. }) => LockReply::Expired,
            Err(LockServiceError::NotHolder { .. }) => LockReply::NotHolder,
            Err(LockServiceError::NotYours { .. }) => LockReply::NotYours,
            Err(LockServiceError::HeldByOther { .. }) => LockReply::HeldByOther,
            Err(LockServiceError::Free { .. }) => LockReply::Free,
            Err(LockServiceError::OtherMode { .. }) => LockReply::OtherMode,
            Err(LockServiceError::AlreadyStarted { .. }) => LockReply::AlreadyStarted,
            Err(LockServiceError::BadPeriod) => LockReply::BadPeriod,
            Err(LockServiceError::BadTimes) => LockReply::BadTimes,
            Err(_) => LockReply::Refused,
        }
    }

    /// Encodes the reply.
    pub fn encode(self) -> u64 {
        let (kind, argument) = match self {
            LockReply::Opened(session) => (0, session),
            LockReply::Held(token) => (1, token),
            LockReply::Waiting(ahead) => (2, ahead),
            _ => (3, PLAIN_REPLIES.iter().take_while(|reply| **reply != self).count() as u64),
        };
        argument << 8 | kind
    }

    /// Decodes a reply.
    pub fn decode(encoded: u64) -> LockReply {
        let argument = encoded >> 8;
        match encoded & 0xff {
            0 => LockReply::Opened(argument),
            1 => LockReply::Held(argument),
            2 => LockReply::Waiting(argument),
            _ => PLAIN_REPLIES.get(argument as usize).copied().unwrap_or(LockReply::Refused),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_replies_are_decoded_as_they_were_encoded() {
        let session = 70_000;
        let lock = 2;
        let token = 90_000;
        let mode = LockMode::Shared;
        let if_held = IfHeld::Steal;
        for request in [
            LockRequest::Open { times: SESSION_TIMES - 1 },
            LockRequest::acquire(session, lock, LockMode::Exclusive, IfHeld::Wait),
            LockRequest::acquire(session, lock, LockMode::Shared, IfHeld::Return),
            LockRequest::Acquire { session, lock, mode, if_held, start: Some(true) },
            LockRequest::Acquire { session, lock, mode, if_held, start: Some(false) },
            LockRequest::Revoke { lock },
            LockRequest::Amend { session, times: 3 },
            LockRequest::WithdrawStart { session, lock },
            LockRequest::Renew { session },
            LockRequest::Release { session, lock, token },
            LockRequest::Close { session },
            LockRequest::Restore,
        ] {
            assert_eq!(LockRequest::decode(request.encode()), Some(request));
        }
        assert_eq!(LockRequest::decode(7), None);
        assert_eq!(LockRequest::decode(LOCK_REQUESTS_END), None);
        let replies = [LockReply::Opened(session), LockReply::Held(token), LockReply::Waiting(3)];
        for reply in replies.into_iter().chain(PLAIN_REPLIES) {
            assert_eq!(LockReply::decode(reply.encode()), reply);
        }
    }

    #[test]
    fn all_times_are_within_the_limits() {
        assert!((0..SESSION_TIMES).all(|number| times(number).checked().is_ok()));
    }
}
