//! The commands and queries of the lock service, and their results.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::machine::client_info::ClientInfo;
use crate::machine::ids::{LockSession, Token};
use crate::machine::locks::{IfHeld, LockMode, LockState};
use crate::machine::session_times::SessionTimes;
use crate::machine::starts::{LastStart, StartRequest};

/// A command of the lock service. Every successful command except `Close` renews the session that
/// it names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockCommand {
    /// Opens a session.
    Open {
        /// The ttl and the grace period of the session.
        times: SessionTimes,
        /// The client's description of itself.
        client: ClientInfo,
    },
    /// Acquires a lock or joins its queue. Repeating the command is safe: the holder gets its token
    /// again, and a waiting session keeps its place.
    Acquire {
        /// The session that wants the lock.
        session: LockSession,
        /// The lock.
        name: String,
        /// Whether other sessions may hold the lock at the same time.
        mode: LockMode,
        /// What to do if other sessions hold the lock.
        if_held: IfHeld,
        /// Grant the lock only if its command may start now, and record the start. The command
        /// counts as killed if its session ends before the lock is released.
        start: Option<StartRequest>,
    },
    /// Renews a session.
    Renew {
        /// The session to renew.
        session: LockSession,
    },
    /// Releases a lock. Rejected if the token is not that of the current grant.
    Release {
        /// The session that holds the lock.
        session: LockSession,
        /// The lock.
        name: String,
        /// The token of the grant.
        token: Token,
    },
    /// Closes the sessions of all holders of a lock. An admin can do so for every lock, others only
    /// if all holders are their own sessions.
    Revoke {
        /// The lock.
        name: String,
    },
    /// Closes a session: releases its locks and leaves all queues. An admin can close every
    /// session, others only their own.
    Close {
        /// The session to close.
        session: LockSession,
    },
    /// Renews a session with other settings. Since version 2.
    Amend {
        /// The session.
        session: LockSession,
        /// Its new ttl. A shorter one does not take back time that an earlier renewal has granted.
        ttl: Option<Duration>,
        /// Its new [`ClientInfo::command`].
        command: Option<String>,
    },
    /// Renews a session, and forgets the start that it has recorded with its present grant. The
    /// period is then not used up. Send it only if the command has certainly not run. Without such
    /// a start, it only renews the session. Since version 4.
    WithdrawStart {
        /// The session that holds the lock.
        session: LockSession,
        /// The lock.
        name: String,
    },
}

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    /// The session was opened.
    Opened(LockSession),
    /// The result of `Acquire`.
    State(LockState),
    /// The session was renewed.
    Renewed,
    /// The lock was released or revoked.
    Released,
    /// The session was closed.
    Closed,
}

/// A query of the lock service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// One lock. The answer is [`Answer::Lock`].
    Show {
        /// Its name.
        name: String,
    },
    /// Held locks in order of their names, at most 256, each with its first holder. The
    /// answer is [`Answer::Locks`]; an empty list marks the end.
    List {
        /// Return only locks with this prefix.
        prefix: String,
        /// Return only names that sort after this one.
        after: String,
    },
    /// The queue of a lock, at most 256 sessions, next in line first. The answer is
    /// [`Answer::Queue`].
    Queue {
        /// The lock.
        name: String,
        /// Skip this many sessions at the front.
        skip: u64,
    },
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// A lock. A lock that was never acquired is reported as free.
    Lock(LockView),
    /// Held locks.
    Locks(Vec<LockView>),
    /// Waiting sessions.
    Queue(Vec<WaiterView>),
}

/// A lock in an answer, and in JSON output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LockView {
    /// Its name.
    pub name: String,
    /// The token of its holders, or of its last grant if it is free; 0 if none is known.
    pub last: Token,
    /// Whether its holders share it; `None` if it is free.
    pub mode: Option<LockMode>,
    /// The first holders, at most 16.
    pub holders: Vec<HolderView>,
    /// Number of holders.
    pub holding: u64,
    /// Number of waiting sessions.
    pub waiting: u64,
    /// The last start of its command, if the command runs once per period.
    pub last_start: Option<LastStart>,
}

/// The holder of a lock in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderView {
    /// The session.
    pub session: LockSession,
    /// The client of the session, as its certificate names it.
    pub identity: String,
    /// The client's description of itself.
    pub client: ClientInfo,
    /// How long the lock has been held, as estimated by the answering node.
    pub held_ms: u64,
    /// The time until the session expires, unless it is renewed. It is an estimate for display, and
    /// includes the grace period and the margin for clock drift.
    pub left_ms: u64,
}

/// A waiting session in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WaiterView {
    /// Its place in the queue, from 1.
    pub place: u64,
    /// The session.
    pub session: LockSession,
    /// The client of the session, as its certificate names it.
    pub identity: String,
    /// The client's description of itself.
    pub client: ClientInfo,
    /// How long the session has waited, as estimated by the answering node.
    pub waited_ms: u64,
}
