//! The table of lock sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_actors::{AccessContext, Context, Time};
use serde::{Deserialize, Serialize};

use crate::machine::client_info::ClientInfo;
use crate::machine::error::LockServiceError;
use crate::machine::expiry::{self, Expiry};
use crate::machine::ids::{LockSession, next_number};
use crate::machine::session_times::SessionTimes;

pub use crate::machine::limits::{NAMES_MAX, SESSIONS_MAX};

/// Marks the next tick among the deadlines. No session has this number.
const TICK: LockSession = LockSession(0);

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
    /// The [deadline](SessionEntry::deadline) of each session, and at most one [`TICK`].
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
    /// The end of the time that its renewals have granted, in replicated time.
    pub(crate) expires: Time,
    /// The locks that the session holds or waits for.
    pub(crate) names: BTreeSet<String>,
}

impl SessionEntry {
    /// When the session expires. The last change of leader may have extended it.
    pub(crate) fn deadline(&self, leader_since: Time) -> Time {
        expiry::deadline(self.times, self.expires, leader_since)
    }
}

impl SessionTable {
    pub(crate) fn open(
        &mut self,
        context: &Context<'_>,
        expiry: Expiry,
        times: SessionTimes,
        client: ClientInfo,
    ) -> Result<LockSession, LockServiceError> {
        let times = times.checked()?;
        if self.open.len() >= SESSIONS_MAX {
            return Err(LockServiceError::TooManySessions);
        }
        self.opened = next_number(context, self.opened);
        let id = LockSession(self.opened);
        let expires = expiry.end_of_renewal(times);
        let identity = context.identity.to_owned();
        let names = BTreeSet::new();
        let client = client.sanitized();
        self.open.insert(id, SessionEntry { identity, client, times, expires, names });
        self.deadlines.insert((expires, id));
        self.request_tick(expiry, times.ttl);
        Ok(id)
    }

    /// The session, if it is open.
    pub(crate) fn get(&self, id: LockSession) -> Option<&SessionEntry> {
        self.open.get(&id)
    }

    /// Renews the session that a command names.
    pub(crate) fn renew(
        &mut self,
        expiry: Expiry,
        id: LockSession,
        identity: &str,
    ) -> Result<&mut SessionEntry, LockServiceError> {
        let times = self.owned(id, identity)?.times;
        self.extend(expiry, id, times);
        self.open.get_mut(&id).ok_or(LockServiceError::SessionExpired { session: id })
    }

    /// Renews a session with another ttl, and changes the command that describes it.
    pub(crate) fn amend(
        &mut self,
        expiry: Expiry,
        id: LockSession,
        identity: &str,
        ttl: Option<Duration>,
        command: Option<String>,
    ) -> Result<(), LockServiceError> {
        let session = self.owned(id, identity)?;
        let times = match ttl {
            Some(ttl) => SessionTimes { ttl, ..session.times }.checked()?,
            None => session.times,
        };
        if let Some(command) = command {
            session.client = ClientInfo { command, ..session.client.clone() }.sanitized();
        }
        self.extend(expiry, id, times);
        Ok(())
    }

    /// Renews every session.
    pub(crate) fn renew_all(&mut self, expiry: Expiry) {
        for session in self.open.values_mut() {
            session.expires = session.expires.max(expiry.end_of_renewal(session.times));
        }
        self.reset_deadlines(expiry);
    }

    /// Gives every session this time back, which must not count towards its age.
    pub(crate) fn postpone_all(&mut self, expiry: Expiry, by: Duration) {
        for session in self.open.values_mut() {
            session.expires = session.expires.after(by);
        }
        self.reset_deadlines(expiry);
    }

    /// Ensures that the next tick is early enough for all sessions.
    pub(crate) fn schedule_tick(&mut self, expiry: Expiry) {
        if let Some(ttl) = self.open.values().map(|session| session.times.ttl).min() {
            self.request_tick(expiry, ttl);
        }
    }

    /// The longest ttl of the open sessions; zero if there are none.
    pub(crate) fn longest_ttl(&self) -> Duration {
        self.open.values().map(|session| session.times.ttl).max().unwrap_or_default()
    }

    /// Records that a session holds a lock or waits for it.
    pub(crate) fn add_name(&mut self, id: LockSession, name: &str) {
        if let Some(session) = self.open.get_mut(&id) {
            session.names.insert(name.to_owned());
        }
    }

    /// Whether this client may close all these sessions. An admin may close every session, others
    /// only their own.
    pub(crate) fn may_close(&self, ids: &[LockSession], caller: AccessContext<'_>) -> bool {
        caller.is_admin() || self.are_owned_by(ids, caller.identity)
    }

    /// Whether this identity opened all of these sessions that are still open.
    pub(crate) fn are_owned_by(&self, ids: &[LockSession], identity: &str) -> bool {
        let is_foreign = |id| self.open.get(id).is_some_and(|session| session.identity != identity);
        !ids.iter().any(is_foreign)
    }

    /// Removes a session.
    pub(crate) fn remove(&mut self, expiry: Expiry, id: LockSession) -> Option<SessionEntry> {
        let session = self.open.remove(&id)?;
        self.deadlines.remove(&(session.deadline(expiry.leader_since), id));
        if self.open.is_empty() {
            // An idle service needs no tick.
            self.deadlines.clear();
        }
        Some(session)
    }

    /// The earliest deadline, or the next tick.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(time, _)| *time)
    }

    /// Removes and returns the expired sessions, in order of their deadlines. Replaces a tick that
    /// is due by the next one.
    pub(crate) fn expire(&mut self, expiry: Expiry) -> Vec<(LockSession, SessionEntry)> {
        let mut due = Vec::new();
        while self.next_deadline().is_some_and(|time| time <= expiry.now) {
            due.extend(self.deadlines.pop_first().map(|(_, id)| id));
        }
        let ended = due.iter().filter_map(|id| Some((*id, self.remove(expiry, *id)?))).collect();
        if due.contains(&TICK) {
            self.schedule_tick(expiry);
        }
        ended
    }

    #[cfg(test)]
    pub(crate) fn ids(&self) -> impl Iterator<Item = LockSession> {
        self.open.keys().copied()
    }

    #[cfg(test)]
    pub(crate) fn check_deadlines(&self, leader_since: Time) {
        let (ticks, stored): (BTreeSet<_>, BTreeSet<_>) =
            self.deadlines.iter().copied().partition(|(_, id)| *id == TICK);
        assert_eq!(stored, self.deadlines_of_sessions(leader_since));
        assert!(ticks.len() <= self.open.len().min(1), "{ticks:?}");
    }

    /// The session, if it is open and belongs to this identity.
    fn owned(
        &mut self,
        id: LockSession,
        identity: &str,
    ) -> Result<&mut SessionEntry, LockServiceError> {
        match self.open.get_mut(&id) {
            None => Err(LockServiceError::SessionExpired { session: id }),
            Some(session) if session.identity != identity => {
                Err(LockServiceError::NotYours { session: id })
            }
            Some(session) => Ok(session),
        }
    }

    /// Renews a session, which has these times from now on.
    fn extend(&mut self, expiry: Expiry, id: LockSession, times: SessionTimes) {
        let Some(session) = self.open.get_mut(&id) else { return };
        self.deadlines.remove(&(session.deadline(expiry.leader_since), id));
        session.times = times;
        // A late request with a shorter ttl must not end a session on which its client relies.
        session.expires = session.expires.max(expiry.end_of_renewal(times));
        self.deadlines.insert((session.deadline(expiry.leader_since), id));
        // The ttl may be shorter now, or the session was opened under rules without ticks.
        self.request_tick(expiry, times.ttl);
    }

    fn reset_deadlines(&mut self, expiry: Expiry) {
        self.deadlines = self.deadlines_of_sessions(expiry.leader_since);
        self.schedule_tick(expiry);
    }

    fn deadlines_of_sessions(&self, leader_since: Time) -> BTreeSet<(Time, LockSession)> {
        self.open.iter().map(|(id, session)| (session.deadline(leader_since), *id)).collect()
    }

    /// Ensures that the next tick is early enough for a session with this ttl.
    fn request_tick(&mut self, expiry: Expiry, ttl: Duration) {
        let Some(mut at) = expiry.next_tick(ttl) else { return };
        // The search passes only the sessions that expire before the tick.
        if let Some(tick) = self.deadlines.iter().copied().find(|(_, id)| *id == TICK) {
            self.deadlines.remove(&tick);
            at = at.min(tick.0);
        }
        self.deadlines.insert((at, TICK));
    }
}
