//! Old data: the rules of old slots, and the state, commands and replies of release 24bdc03, which
//! had only exclusive locks.

use std::collections::{BTreeMap, BTreeSet};

use paxos_actors::service::FrameworkVersion;
use paxos_actors::service::migrated::{StoredPart, convert};
use paxos_actors::{Context, Time};
use serde::{Deserialize, Serialize};

use crate::machine::client_info::ClientInfo;
use crate::machine::error::LockServiceError;
use crate::machine::expiry::BOUNDED_SINCE;
use crate::machine::ids::{LockSession, Token};
use crate::machine::locks::{IfHeld, Lock, LockMode, Waiter};
use crate::machine::session_times::SessionTimes;
use crate::machine::sessions::{SessionEntry, SessionTable};
use crate::machine::starts::StartTable;
use crate::machine::{Done, LockCommand};

/// Whether a change of leader extends a session only up to a bound. A service that contains this
/// one may have run its own version 3 with release 0.2.0, which lacked the rule.
pub(crate) fn bounds_sessions(context: &Context<'_>) -> bool {
    context.version >= BOUNDED_SINCE && context.framework_version() >= FrameworkVersion::V3
}

/// In release 24bdc03, an admin could not close the sessions of other clients.
pub(crate) fn may_close(sessions: &SessionTable, id: LockSession, context: &Context<'_>) -> bool {
    if context.is_migrated() {
        sessions.are_owned_by(&[id], context.identity)
    } else {
        sessions.may_close(&[id], context.caller())
    }
}

/// A converted snapshot lacks the time of the last change of leader, so its log must lack it too.
pub(crate) fn records_leader_change(context: &Context<'_>) -> bool {
    !context.is_migrated()
}

pub(crate) fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
    match part {
        StoredPart::State => convert(bytes, OldState::convert),
        StoredPart::Command => convert(bytes, OldCommand::convert),
        StoredPart::Reply => {
            convert(bytes, |reply: Result<Done, _>| reply.map_err(OldError::convert))
        }
        _ => None,
    }
}

/// The encoding of the service. The parameters are the parts that differ between the releases.
#[derive(Serialize, Deserialize)]
struct Layout<Session, Lock, Starts> {
    sessions_opened: u64,
    sessions: BTreeMap<LockSession, Session>,
    deadlines: BTreeSet<(Time, LockSession)>,
    locks: BTreeMap<String, Lock>,
    free: BTreeSet<(Token, String)>,
    floor: Token,
    starts: Starts,
    now: Time,
}

type OldState = Layout<OldSession, OldLock, ()>;

impl OldState {
    fn convert(self) -> Layout<SessionEntry, Lock, StartTable> {
        Layout {
            sessions_opened: self.sessions_opened,
            sessions: self.sessions.into_iter().map(|(id, old)| (id, old.convert())).collect(),
            deadlines: self.deadlines,
            locks: self.locks.into_iter().map(|(name, old)| (name, old.convert())).collect(),
            free: self.free,
            floor: self.floor,
            starts: StartTable::default(),
            now: self.now,
        }
    }
}

#[derive(Deserialize)]
struct OldSession {
    identity: String,
    times: SessionTimes,
    expires: Time,
    names: BTreeSet<String>,
}

impl OldSession {
    fn convert(self) -> SessionEntry {
        let OldSession { identity, times, expires, names } = self;
        SessionEntry { identity, client: ClientInfo::default(), times, expires, names }
    }
}

#[derive(Deserialize)]
struct OldLock {
    last: Token,
    /// The token of a holder is always `last`.
    holder: Option<(LockSession, Token, Time)>,
    queue: Vec<(LockSession, Time)>,
}

impl OldLock {
    fn convert(self) -> Lock {
        let mode = LockMode::Exclusive;
        let holders = self.holder.into_iter().map(|(session, _, since)| (session, since));
        let queue = self.queue.into_iter().map(|(session, since)| Waiter { session, mode, since });
        Lock {
            last: self.last,
            mode: mode.into(),
            holders: holders.collect(),
            queue: queue.collect(),
        }
    }
}

#[derive(Deserialize)]
enum OldCommand {
    Open { times: SessionTimes },
    Acquire { session: LockSession, name: String, waits: bool },
    Renew { session: LockSession },
    Release { session: LockSession, name: String, token: Token },
    Close { session: LockSession },
}

impl OldCommand {
    fn convert(self) -> LockCommand {
        match self {
            OldCommand::Open { times } => {
                LockCommand::Open { times, client: ClientInfo::default() }
            }
            OldCommand::Acquire { session, name, waits } => {
                let if_held = if waits { IfHeld::Wait } else { IfHeld::Return };
                LockCommand::Acquire {
                    session,
                    name,
                    mode: LockMode::Exclusive,
                    if_held,
                    start: None,
                }
            }
            OldCommand::Renew { session } => LockCommand::Renew { session },
            OldCommand::Release { session, name, token } => {
                LockCommand::Release { session, name, token }
            }
            OldCommand::Close { session } => LockCommand::Close { session },
        }
    }
}

#[derive(Deserialize)]
enum OldError {
    SessionExpired { session: LockSession },
    NotYours { session: LockSession },
    NotHolder { name: String, token: Token },
    BadName,
    BadTimes,
    TooManySessions,
    TooManyLocks,
    QueueFull,
    TooManyNames,
}

impl OldError {
    fn convert(self) -> LockServiceError {
        match self {
            OldError::SessionExpired { session } => LockServiceError::SessionExpired { session },
            OldError::NotYours { session } => LockServiceError::NotYours { session },
            OldError::NotHolder { name, token } => LockServiceError::NotHolder { name, token },
            OldError::BadName => LockServiceError::BadName,
            OldError::BadTimes => LockServiceError::BadTimes,
            OldError::TooManySessions => LockServiceError::TooManySessions,
            OldError::TooManyLocks => LockServiceError::TooManyLocks,
            OldError::QueueFull => LockServiceError::QueueFull,
            OldError::TooManyNames => LockServiceError::TooManyNames,
        }
    }
}
