//! The table of lock sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_core::{Context, Time};
use paxos_net::is_admin;
use serde::{Deserialize, Serialize};

use crate::client_info::ClientInfo;
use crate::error::LockServiceError;
use crate::ids::LockSession;
use crate::session_times::SessionTimes;

pub use crate::limits::{NAMES_MAX, SESSIONS_MAX};

/// The open sessions.
///
/// Invariant: the table contains a session from the command that opens it until the command that
/// closes it or its deadline in replicated time. Every holder and every waiting session is in the
/// table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionTable {
    /// The number of the last session.
    opened: u64,
    open: BTreeMap<LockSession, SessionEntry>,
    /// The deadline of each session.
    deadlines: BTreeSet<(Time, LockSession)>,
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionEntry {
    /// The client, as its certificate names it.
    pub(crate) identity: String,
    /// The client's description of itself.
    pub(crate) client: ClientInfo,
    pub(crate) times: SessionTimes,
    /// In replicated time.
    pub(crate) expires: Time,
    /// The locks that the session holds or waits for.
    pub(crate) names: BTreeSet<String>,
}

impl SessionTable {
    pub(crate) fn open(
        &mut self,
        context: &Context<'_>,
        times: SessionTimes,
        client: ClientInfo,
    ) -> Result<LockSession, LockServiceError> {
        let times = times.checked()?;
        if self.open.len() >= SESSIONS_MAX {
            return Err(LockServiceError::TooManySessions);
        }
        self.opened = (self.opened + 1).max(context.first_number());
        let id = LockSession(self.opened);
        let expires = context.time.after(times.span());
        let identity = context.identity.to_owned();
        let names = BTreeSet::new();
        let client = client.sanitized();
        self.open.insert(id, SessionEntry { identity, client, times, expires, names });
        self.deadlines.insert((expires, id));
        Ok(id)
    }

    /// The session, if it is open.
    pub(crate) fn get(&self, id: LockSession) -> Option<&SessionEntry> {
        self.open.get(&id)
    }

    /// Renews the session that a command names.
    pub(crate) fn renew(
        &mut self,
        now: Time,
        id: LockSession,
        identity: &str,
    ) -> Result<&mut SessionEntry, LockServiceError> {
        self.check(id, identity)?;
        self.extend(now, id);
        self.open.get_mut(&id).ok_or(LockServiceError::SessionExpired { session: id })
    }

    /// Changes the ttl of later renewals, and the command that describes a session.
    pub(crate) fn amend(
        &mut self,
        id: LockSession,
        identity: &str,
        ttl: Option<Duration>,
        command: Option<String>,
    ) -> Result<(), LockServiceError> {
        self.check(id, identity)?;
        let session =
            self.open.get_mut(&id).ok_or(LockServiceError::SessionExpired { session: id })?;
        if let Some(ttl) = ttl {
            session.times = SessionTimes { ttl, ..session.times }.checked()?;
        }
        if let Some(command) = command {
            session.client = ClientInfo { command, ..session.client.clone() }.sanitized();
        }
        Ok(())
    }

    /// Renews every session.
    pub(crate) fn renew_all(&mut self, now: Time) {
        let all: Vec<_> = self.open.keys().copied().collect();
        for id in all {
            self.extend(now, id);
        }
    }

    /// Records that a session holds a lock or waits for it.
    pub(crate) fn add_name(&mut self, id: LockSession, name: &str) {
        if let Some(session) = self.open.get_mut(&id) {
            session.names.insert(name.to_owned());
        }
    }

    /// Whether this client may close all these sessions. An admin may close every session, others
    /// only their own.
    pub(crate) fn may_close(&self, ids: &[LockSession], identity: &str) -> bool {
        is_admin(identity) || self.are_owned_by(ids, identity)
    }

    /// Whether this identity opened all of these sessions that are still open.
    pub(crate) fn are_owned_by(&self, ids: &[LockSession], identity: &str) -> bool {
        let is_foreign = |id| self.open.get(id).is_some_and(|session| session.identity != identity);
        !ids.iter().any(is_foreign)
    }

    /// Removes a session.
    pub(crate) fn remove(&mut self, id: LockSession) -> Option<SessionEntry> {
        let session = self.open.remove(&id)?;
        self.deadlines.remove(&(session.expires, id));
        Some(session)
    }

    /// The earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(time, _)| *time)
    }

    /// Removes and returns the expired sessions, in order of their deadlines.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<(LockSession, SessionEntry)> {
        let due = self.deadlines.iter().take_while(|(time, _)| *time <= now);
        let due: Vec<_> = due.map(|(_, id)| *id).collect();
        due.into_iter().filter_map(|id| Some((id, self.remove(id)?))).collect()
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        assert_eq!(self.open.len(), self.deadlines.len());
        self.open.len()
    }

    fn check(&self, id: LockSession, identity: &str) -> Result<(), LockServiceError> {
        match self.open.get(&id) {
            None => Err(LockServiceError::SessionExpired { session: id }),
            Some(session) if session.identity != identity => {
                Err(LockServiceError::NotYours { session: id })
            }
            Some(_) => Ok(()),
        }
    }

    fn extend(&mut self, now: Time, id: LockSession) {
        let Some(session) = self.open.get_mut(&id) else { return };
        self.deadlines.remove(&(session.expires, id));
        // A late request with a shorter ttl must not end a session on which its client relies.
        session.expires = session.expires.max(now.after(session.times.span()));
        self.deadlines.insert((session.expires, id));
    }
}
