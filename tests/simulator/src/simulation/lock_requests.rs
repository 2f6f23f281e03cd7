//! Requests to the lock service and its replies, encoded as numbers: the commands and replies of
//! [`Services`](super::services::Services).

use std::time::Duration;

use lock::{
    ClientInfo, Command, Done, IfHeld, LockMode, LockServiceError, LockSession, LockState,
    SessionTimes, Token,
};

/// Commands from this number up to [`LOCK_REQUESTS_END`] are requests to the lock service.
pub const LOCK_REQUESTS: u64 = 1 << 62;

/// The first number after the requests to the lock service.
pub const LOCK_REQUESTS_END: u64 = 1 << 63;

/// The number of locks.
pub const LOCKS: u64 = 3;

/// The number of different session times.
pub const SESSION_TIMES: u64 = 10;

/// A request to the lock service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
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
        /// Whether to wait if another session holds the lock.
        waits: bool,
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
    /// Close a session.
    Close {
        /// The session.
        session: u64,
    },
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
    /// Any other rejection. It must not occur.
    Refused,
}

/// Session times by number, with a time to live from 0.5 s to 8 s, with and without a grace period.
pub fn times(number: u64) -> SessionTimes {
    let ttl = Duration::from_millis(500 << (number / 2));
    let grace = if number.is_multiple_of(2) { ttl / 4 } else { Duration::ZERO };
    SessionTimes { ttl, grace }
}

/// The name of a lock.
pub fn lock_name(lock: u64) -> String {
    format!("lock-{lock}")
}

impl LockRequest {
    /// Encodes the request: its kind, lock, session and a further argument.
    pub fn encode(self) -> u64 {
        let (kind, lock, session, argument) = match self {
            LockRequest::Open { times } => (0, 0, 0, times),
            LockRequest::Acquire { session, lock, mode, waits } => {
                (1, lock, session, u64::from(waits) | u64::from(mode == LockMode::Shared) << 1)
            }
            LockRequest::Renew { session } => (2, 0, session, 0),
            LockRequest::Release { session, lock, token } => (3, lock, session, token),
            LockRequest::Close { session } => (4, 0, session, 0),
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
        let (lock, session) = (encoded >> 48 & 0xff, encoded >> 24 & 0xff_ffff);
        let argument = encoded & 0xff_ffff;
        Some(match encoded >> 56 & 0x3f {
            0 => LockRequest::Open { times: argument },
            1 => {
                let mode = if argument & 2 > 0 { LockMode::Shared } else { LockMode::Exclusive };
                LockRequest::Acquire { session, lock, mode, waits: argument & 1 > 0 }
            }
            2 => LockRequest::Renew { session },
            3 => LockRequest::Release { session, lock, token: argument },
            4 => LockRequest::Close { session },
            _ => return None,
        })
    }

    /// Converts to a command of the lock service.
    pub fn to_command(self) -> Command {
        match self {
            LockRequest::Open { times: number } => {
                let client = ClientInfo::default();
                Command::Open { times: times(number), client }
            }
            LockRequest::Acquire { session, lock, mode, waits } => {
                let if_held = if waits { IfHeld::Wait } else { IfHeld::Return };
                let (session, name) = (LockSession(session), lock_name(lock));
                Command::Acquire { session, name, mode, if_held, start: None }
            }
            LockRequest::Renew { session } => Command::Renew { session: LockSession(session) },
            LockRequest::Release { session, lock, token } => Command::Release {
                session: LockSession(session),
                name: lock_name(lock),
                token: Token(token),
            },
            LockRequest::Close { session } => Command::Close { session: LockSession(session) },
        }
    }
}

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
            Err(_) => LockReply::Refused,
        }
    }

    /// Encodes the reply.
    pub fn encode(self) -> u64 {
        let (kind, argument) = match self {
            LockReply::Opened(session) => (0, session),
            LockReply::Held(token) => (1, token),
            LockReply::Waiting(ahead) => (2, ahead),
            LockReply::Taken => (3, 0),
            LockReply::Renewed => (4, 0),
            LockReply::Released => (5, 0),
            LockReply::Closed => (6, 0),
            LockReply::Expired => (7, 0),
            LockReply::NotHolder => (8, 0),
            LockReply::Refused => (9, 0),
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
            3 => LockReply::Taken,
            4 => LockReply::Renewed,
            5 => LockReply::Released,
            6 => LockReply::Closed,
            7 => LockReply::Expired,
            8 => LockReply::NotHolder,
            _ => LockReply::Refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_replies_are_decoded_as_they_were_encoded() {
        let (session, lock, token) = (70_000, 2, 90_000);
        for request in [
            LockRequest::Open { times: SESSION_TIMES - 1 },
            LockRequest::Acquire { session, lock, mode: LockMode::Exclusive, waits: true },
            LockRequest::Acquire { session, lock, mode: LockMode::Shared, waits: true },
            LockRequest::Acquire { session, lock, mode: LockMode::Shared, waits: false },
            LockRequest::Renew { session },
            LockRequest::Release { session, lock, token },
            LockRequest::Close { session },
        ] {
            assert_eq!(LockRequest::decode(request.encode()), Some(request));
        }
        assert_eq!(LockRequest::decode(7), None);
        assert_eq!(LockRequest::decode(LOCK_REQUESTS_END), None);
        for reply in [
            LockReply::Opened(session),
            LockReply::Held(token),
            LockReply::Waiting(3),
            LockReply::Taken,
            LockReply::Renewed,
            LockReply::Released,
            LockReply::Closed,
            LockReply::Expired,
            LockReply::NotHolder,
            LockReply::Refused,
        ] {
            assert_eq!(LockReply::decode(reply.encode()), reply);
        }
    }

    #[test]
    fn all_times_are_within_the_limits() {
        assert!((0..SESSION_TIMES).all(|number| times(number).checked().is_ok()));
    }
}
