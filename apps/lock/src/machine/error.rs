//! The reasons for which the lock service rejects a command.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::machine::ids::{LockSession, Token};
use crate::machine::last_start::LastStart;
use crate::machine::limits::{
    LOCKS_MAX, NAME_MAX, NAMES_MAX, PERIOD_MAX, QUEUE_MAX, SESSIONS_MAX, STARTS_MAX, TTL_MAX,
    TTL_MIN,
};

/// Why a command was rejected. A rejected command has no effect, with one exception: an `Acquire`
/// with a valid name still renews its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum LockServiceError {
    /// The session has expired, was closed, or never existed.
    #[error("session {session} has expired or was closed: others may hold its locks now")]
    SessionExpired {
        /// The session.
        session: LockSession,
    },
    /// The session belongs to another client.
    #[error("session {session} is not yours: use the client certificate that opened it")]
    NotYours {
        /// The session.
        session: LockSession,
    },
    /// Another client holds the lock.
    #[error("{name} is held by another client: only an admin can release it or take it over")]
    HeldByOther {
        /// The lock.
        name: String,
    },
    /// The lock is not held under this session and token.
    #[error("{name} is not held with token {token}: no lock was released")]
    NotHolder {
        /// The lock.
        name: String,
        /// The token in the command.
        token: Token,
    },
    /// The session holds the lock or waits for it in the other mode.
    #[error("this session holds {name} or waits for it in the other mode: use another session")]
    OtherMode {
        /// The lock.
        name: String,
    },
    /// No session holds the lock.
    #[error("{name} is free")]
    Free {
        /// The lock.
        name: String,
    },
    /// The command has started within the period.
    #[error("the command of {name} has already started in this period")]
    AlreadyStarted {
        /// The lock.
        name: String,
        /// The last start.
        last: LastStart,
    },
    /// The period is out of range, or the lock would be shared.
    #[error(
        "to run once per period, a command needs an exclusive lock, and a period of 1 s to {} days",
        PERIOD_MAX.as_secs() / 86_400
    )]
    BadPeriod,
    /// The limit of periodic commands is reached.
    #[error("the limit of {STARTS_MAX} commands that run once per period is reached")]
    TooManyStarts,
    /// The name is not a valid lock name.
    #[error("a lock name has 1 to {NAME_MAX} bytes, no spaces and no control characters")]
    BadName,
    /// The ttl or the grace period of the session is out of range.
    #[error(
        "the ttl must be {:?} to {} h, and the grace period must be shorter than the ttl",
        TTL_MIN, TTL_MAX.as_secs() / 3600
    )]
    BadTimes,
    /// The limit of open sessions is reached.
    #[error("the limit of {SESSIONS_MAX} open sessions is reached: release some, or retry later")]
    TooManySessions,
    /// The limit of held locks is reached.
    #[error("the limit of {LOCKS_MAX} held locks is reached: release some, or retry later")]
    TooManyLocks,
    /// The queue of the lock is full.
    #[error("the queue of this lock is full ({QUEUE_MAX} sessions): retry later")]
    QueueFull,
    /// The session holds or waits for too many locks.
    #[error("a session can hold or wait for at most {NAMES_MAX} locks: open another session")]
    TooManyNames,
}
