//! The service that the program runs: [`LockService`], and the commands of later versions.

use std::time::Duration;

use paxos_core::migrated::StoredPart;
use paxos_core::{Context, StateMachine, Time};
use serde::{Deserialize, Serialize};

use super::{Answer, Command, Done, LockService, Query};
use crate::client_info::ClientInfo;
use crate::error::LockServiceError;
use crate::ids::{LockSession, Token};
use crate::locks::{IfHeld, LockMode};
use crate::session_times::SessionTimes;
use crate::starts::StartRequest;

/// Version 2 of the lock service. It can change the ttl of an open session.
///
/// [`Command`] cannot grow, because programs match on all its variants. So [`LockService`] remains
/// version 1. Its clients and nodes work in a cluster of either version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LockServiceV2(LockService);

/// A command of [`LockServiceV2`]. It begins with the variants of [`Command`], so both have the
/// same encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "`Command` documents the fields")]
pub enum LockCommand {
    /// See [`Command::Open`].
    Open { times: SessionTimes, client: ClientInfo },
    /// See [`Command::Acquire`].
    Acquire {
        session: LockSession,
        name: String,
        mode: LockMode,
        if_held: IfHeld,
        start: Option<StartRequest>,
    },
    /// See [`Command::Renew`].
    Renew { session: LockSession },
    /// See [`Command::Release`].
    Release { session: LockSession, name: String, token: Token },
    /// See [`Command::Revoke`].
    Revoke { name: String },
    /// See [`Command::Close`].
    Close { session: LockSession },
    /// Renews a session with another ttl, or another [`ClientInfo::command`]. A shorter ttl does
    /// not take back time that an earlier renewal has granted. Since version 2.
    Amend { session: LockSession, ttl: Option<Duration>, command: Option<String> },
}

impl StateMachine for LockServiceV2 {
    const NAME: &'static str = LockService::NAME;
    const VERSION: u32 = 2;
    type Command = LockCommand;
    type Reply = Result<Done, LockServiceError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &LockCommand) -> u32 {
        if matches!(command, LockCommand::Amend { .. }) { 2 } else { 1 }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: LockCommand) -> Self::Reply {
        let command = match command {
            LockCommand::Open { times, client } => Command::Open { times, client },
            LockCommand::Acquire { session, name, mode, if_held, start } => {
                Command::Acquire { session, name, mode, if_held, start }
            }
            LockCommand::Renew { session } => Command::Renew { session },
            LockCommand::Release { session, name, token } => {
                Command::Release { session, name, token }
            }
            LockCommand::Revoke { name } => Command::Revoke { name },
            LockCommand::Close { session } => Command::Close { session },
            LockCommand::Amend { session, ttl, command } => {
                self.0.sessions.amend(session, context.identity, ttl, command)?;
                Command::Renew { session }
            }
        };
        self.0.apply(context, command)
    }

    fn query(&self, query: Query) -> Answer {
        self.0.query(query)
    }

    fn query_at(&self, now: Time, query: Query) -> Answer {
        self.0.query_at(now, query)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.0.next_deadline()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.0.on_timer(context);
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.0.on_leader_change(context);
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        LockService::migrate(part, bytes)
    }
}

#[cfg(test)]
mod tests {
    use paxos_testkit::Local;

    use super::*;

    #[test]
    fn a_new_ttl_applies_to_later_renewals_and_takes_no_time_back() {
        let seconds = Duration::from_secs;
        let mut service = Local::<LockServiceV2>::new();
        let times = SessionTimes { ttl: seconds(20), grace: Duration::ZERO };
        let opened = service.execute(LockCommand::Open { times, client: ClientInfo::default() });
        let Ok(Done::Opened(session)) = opened else { panic!("{opened:?}") };
        let amend = |ttl| LockCommand::Amend { session, ttl: Some(seconds(ttl)), command: None };
        let first = service.state().next_deadline().unwrap();

        assert_eq!(service.execute(amend(0)), Err(LockServiceError::BadTimes));
        let foreign = service.execute_as("client/eve", amend(120));
        assert_eq!(foreign, Err(LockServiceError::NotYours { session }));
        assert_eq!(service.state().next_deadline(), Some(first));

        assert_eq!(service.execute(amend(120)), Ok(Done::Renewed));
        let extended = service.state().next_deadline().unwrap();
        assert_eq!(extended.since(first).as_secs(), 105);
        assert_eq!(service.execute(amend(1)), Ok(Done::Renewed));
        assert_eq!(service.state().next_deadline(), Some(extended));
    }
}
