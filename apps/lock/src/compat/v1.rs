//! Version 1 of the service. [`Command`] cannot grow, because programs match on all its variants.
//! So [`LockService`] remains that version, and runs its commands as those of [`LockServiceV2`].
//! Both have the same encoding, so its clients and nodes work in a cluster of any version.

use paxos_actors::service::migrated::StoredPart;
use paxos_core::service::state_machine::ServiceVisitor;
use paxos_core::{Context, StateMachine, Time};
use serde::{Deserialize, Serialize};

use crate::client::{AcquireError, LockClient};
use crate::client_info::ClientInfo;
use crate::error::LockServiceError;
use crate::expiry::BOUNDED_SINCE;
use crate::ids::{LockSession, Token};
use crate::locks::{IfHeld, LockMode};
use crate::machine::{Answer, Done, LockCommand, LockService, LockServiceV2, Query};
use crate::session_times::SessionTimes;
use crate::starts::StartRequest;

/// A command of the lock service. Every successful command except `Close` renews the session that
/// it names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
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
}

impl Command {
    pub(crate) fn into_newest(self) -> LockCommand {
        match self {
            Command::Open { times, client } => LockCommand::Open { times, client },
            Command::Acquire { session, name, mode, if_held, start } => {
                LockCommand::Acquire { session, name, mode, if_held, start }
            }
            Command::Renew { session } => LockCommand::Renew { session },
            Command::Release { session, name, token } => {
                LockCommand::Release { session, name, token }
            }
            Command::Revoke { name } => LockCommand::Revoke { name },
            Command::Close { session } => LockCommand::Close { session },
        }
    }
}

impl LockClient {
    /// [`execute`](Self::execute) for a command of version 1.
    ///
    /// # Errors
    /// [`AcquireError`].
    pub async fn run(&self, command: &Command) -> Result<Done, AcquireError> {
        self.execute(&command.clone().into_newest()).await
    }
}

impl StateMachine for LockService {
    const NAME: &'static str = LockServiceV2::NAME;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = Command;
    type Reply = Result<Done, LockServiceError>;
    type Query = Query;
    type Answer = Answer;

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: Command,
    ) -> Result<Done, LockServiceError> {
        as_newest(self, context, |service, context| service.apply(context, command.into_newest()))
    }

    fn query(&self, query: Query) -> Answer {
        self.answer(None, query)
    }

    fn query_at(&self, now: Time, query: Query) -> Answer {
        self.answer(Some(now), query)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.first_deadline()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        as_newest(self, context, LockServiceV2::on_timer);
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        as_newest(self, context, LockServiceV2::on_leader_change);
    }

    fn on_restore(&mut self, _: u64) {
        self.prepare_restore();
    }

    // The hooks of release 24bdc03. A service that contains this one calls them from its own hooks,
    // and with the empty defaults no session would expire.
    fn due(&self) -> Option<Time> {
        self.next_deadline()
    }

    fn wake(&mut self, context: &mut Context<'_>) {
        self.on_timer(context);
    }

    fn led(&mut self, context: &mut Context<'_>) {
        self.on_leader_change(context);
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        LockServiceV2::migrate(part, bytes)
    }

    fn with_newest<V: ServiceVisitor>(visitor: V) -> V::Output {
        visitor.visit::<LockServiceV2>()
    }
}

/// A service that contains [`LockService`] passes its own version. Its log must replay by the old
/// rules of expiry, however high that version is.
fn as_newest<T>(
    state: &mut LockService,
    context: &mut Context<'_>,
    call: impl FnOnce(&mut LockServiceV2, &mut Context<'_>) -> T,
) -> T {
    let version = context.version;
    context.version = version.min(BOUNDED_SINCE - 1);
    let mut service = LockServiceV2(std::mem::take(state));
    let result = call(&mut service, context);
    context.version = version;
    *state = service.0;
    result
}
