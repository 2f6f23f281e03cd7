//! The events that watchers receive.

use serde::{Deserialize, Serialize};

use crate::machine::ids::{LockSession, Token};
use crate::machine::locks::LockMode;

/// A change of a lock or of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockEvent {
    /// The lock was granted to a session.
    Granted {
        /// The new holder.
        session: LockSession,
        /// The token of the grant.
        token: Token,
        /// Whether others can hold the lock at the same time.
        mode: LockMode,
        /// The client of the session, as its certificate names it.
        identity: String,
    },
    /// The holder released the lock.
    Released {
        /// The former holder.
        session: LockSession,
        /// The token of the grant that ended.
        token: Token,
    },
    /// The holder's session expired, which released the lock.
    Expired {
        /// The session.
        session: LockSession,
        /// The token of the grant that ended.
        token: Token,
    },
    /// The watched session expired. Published on the session's own topic only.
    Gone {
        /// The session.
        session: LockSession,
    },
    /// A session joined the queue of the lock.
    Queued {
        /// The session.
        session: LockSession,
    },
    /// A session left the queue without getting the lock.
    Left {
        /// The session.
        session: LockSession,
    },
}

/// The topic with all events of a lock.
pub fn lock_topic(name: &str) -> String {
    format!("lock/{name}")
}

/// The topic with the events of one session: locks granted to it while it waited, and its expiry.
pub fn session_topic(session: LockSession) -> String {
    format!("session/{session}")
}
