//! The lock service as a deterministic state machine.
//!
//! The state machine reads no clock. A session expires when replicated time reaches its deadline.
//! Its locks become free in the same step on every node. `expiry.rs` has the rules for deadlines.

mod calls;
pub mod client_info;
pub mod error;
pub mod event;
pub(crate) mod expiry;
pub(crate) mod ids;
pub(crate) mod last_start;
pub(crate) mod limits;
pub mod locks;
pub(crate) mod restore_wait;
pub mod session_times;
pub mod sessions;
pub mod starts;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use paxos_actors::service::migrated::StoredPart;
use paxos_actors::{Context, Encoding, StateMachine, Time};
use serde::{Deserialize, Serialize};

use crate::legacy;
pub use crate::machine::calls::{
    Answer, Done, HolderView, LockCommand, LockView, Query, WaiterView,
};
use crate::machine::client_info::ClientInfo;
use crate::machine::error::LockServiceError;
use crate::machine::event::{LockEvent, lock_topic, session_topic};
use crate::machine::expiry::{BOUNDED_SINCE, Expiry};
use crate::machine::ids::{LockSession, Token};
use crate::machine::locks::{IfHeld, Lock, LockMode, LockState, LockTable, Waiter, is_name};
use crate::machine::sessions::{NAMES_MAX, SessionEntry, SessionTable};
use crate::machine::starts::{CurrentGrant, StartRequest, StartTable};

/// Maximum number of locks or waiting sessions in one answer.
pub const PAGE_MAX: usize = 256;
/// Maximum number of holders of a lock in an answer.
pub(crate) const HOLDERS_SHOWN_MAX: usize = 16;

/// The service: sessions and locks.
///
/// Invariant: only open sessions hold a lock, and at most one unless all of them share it. Their
/// token is higher than that of all earlier holders that they did not share the lock with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// Snapshots contain this name.
#[serde(rename = "LockService")]
pub struct LockServiceV2 {
    pub(crate) sessions: SessionTable,
    locks: LockTable,
    starts: StartTable,
    /// Replicated time of the last command or timer. A query without a time computes durations
    /// from it.
    now: Time,
}

impl StateMachine for LockServiceV2 {
    const NAME: &'static str = "lock";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = 5;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = LockCommand;
    type Reply = Result<Done, LockServiceError>;
    type Query = Query;
    type Answer = Answer;

    fn introduced_in(command: &LockCommand) -> u32 {
        match command {
            LockCommand::WithdrawStart { .. } => 4,
            LockCommand::Amend { .. } => 2,
            _ => 1,
        }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: LockCommand) -> Self::Reply {
        let expiry = self.expiry(context);
        if let LockCommand::Amend { session, ttl, command } = &command {
            self.sessions.amend(expiry, *session, context.identity, *ttl, command.clone())?;
            self.note_ttl(context, ttl.unwrap_or_default());
        }
        self.now = context.time;
        match command {
            LockCommand::Open { times, client } => {
                let session = self.sessions.open(context, expiry, times, client)?;
                self.note_ttl(context, times.ttl);
                Ok(Done::Opened(session))
            }
            LockCommand::Acquire { session, name, mode, if_held, start } => {
                self.acquire(context, session, &name, mode, if_held, start).map(Done::State)
            }
            LockCommand::Renew { session } => {
                self.sessions.renew(expiry, session, context.identity)?;
                Ok(Done::Renewed)
            }
            LockCommand::Amend { .. } => Ok(Done::Renewed),
            LockCommand::WithdrawStart { session, name } => {
                self.sessions.renew(expiry, session, context.identity)?;
                if let Some(lock) = self.locks.get_held(&name)
                    && lock.holders.contains_key(&session)
                {
                    self.starts.withdraw(&name, lock.last);
                }
                Ok(Done::Renewed)
            }
            LockCommand::Release { session, name, token } => {
                self.release(context, session, name, token)
            }
            LockCommand::Revoke { name } => {
                let Some(lock) = self.locks.get_held(&name) else {
                    return Err(LockServiceError::Free { name });
                };
                let holders: Vec<_> = lock.holders.keys().copied().collect();
                if !self.sessions.may_close(&holders, context.caller()) {
                    return Err(LockServiceError::HeldByOther { name });
                }
                self.close_sessions(context, &holders);
                Ok(Done::Released)
            }
            LockCommand::Close { session } => {
                if !legacy::may_close(&self.sessions, session, context) {
                    return Err(LockServiceError::NotYours { session });
                }
                match self.close_sessions(context, &[session]) {
                    0 => Err(LockServiceError::SessionExpired { session }),
                    _ => Ok(Done::Closed),
                }
            }
        }
    }

    fn query(&self, query: Query) -> Answer {
        self.answer(None, query)
    }

    fn query_at(&self, now: Time, query: Query) -> Answer {
        self.answer(Some(now), query)
    }

    fn next_deadline(&self) -> Option<Time> {
        let of_wait = restore_wait::next_deadline(&self.locks, self.last_step());
        self.sessions.next_deadline().into_iter().chain(of_wait).min()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.now = context.time;
        let ended = self.sessions.expire(self.expiry(context));
        self.end_sessions(context, ended, true);
        for name in restore_wait::end_if_over(&mut self.locks, context.time) {
            self.grant_next(context, &name);
        }
    }

    /// Extends every session. The deadlines were computed from the time of the previous leader.
    /// That time may lag the new leader's time by the length of the leaderless period.
    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        let uncounted = context.time.since(self.last_step());
        if legacy::records_leader_change(context) {
            self.starts.on_leader_change(context.time);
        }
        restore_wait::postpone(&mut self.locks, uncounted);
        // The note shows a later restore that this state has had a leader, even at the time 0.
        self.note_ttl(context, Duration::ZERO);
        let expiry = self.expiry(context);
        if expiry.is_bounded {
            self.sessions.postpone_all(expiry, uncounted);
        } else {
            self.sessions.renew_all(expiry);
        }
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        if to == BOUNDED_SINCE && self.expiry(context).is_bounded {
            self.now = context.time;
            self.sessions.schedule_tick(self.expiry(context));
        }
        if to == ids::DATED_SINCE {
            self.note_ttl(context, self.sessions.longest_ttl());
        }
    }

    fn on_restore(&mut self, _: u64) {
        self.prepare_restore();
    }

    fn migrate(part: StoredPart, bytes: &[u8]) -> Option<Vec<u8>> {
        legacy::migrate(part, bytes)
    }
}

impl LockServiceV2 {
    /// Invariant: `now` changes only the durations in the answer. A session holds its locks until
    /// the log ends it, even if no time is left.
    fn answer(&self, now: Option<Time>, query: Query) -> Answer {
        let now = now.unwrap_or(self.now);
        match query {
            Query::Show { name } => {
                Answer::Lock(self.view(now, &name, self.locks.get(&name), HOLDERS_SHOWN_MAX))
            }
            Query::List { prefix, after } => {
                let held = self.locks.with_prefix_after(&prefix, &after);
                let held = held.filter(|(_, lock)| !lock.holders.is_empty()).take(PAGE_MAX);
                Answer::Locks(
                    held.map(|(name, lock)| self.view(now, name, Some(lock), 1)).collect(),
                )
            }
            Query::Queue { name, skip } => {
                let queue = self.locks.get(&name).into_iter().flat_map(|lock| &lock.queue);
                let skip = usize::try_from(skip).unwrap_or(usize::MAX);
                let waiters = (1..).zip(queue).skip(skip).take(PAGE_MAX);
                let waiters = waiters.map(|(place, waiter)| WaiterView {
                    place,
                    session: waiter.session,
                    identity: self.identity(waiter.session),
                    client: self.client(waiter.session),
                    waited_ms: millis(now.since(waiter.since)),
                });
                Answer::Queue(waiters.collect())
            }
        }
    }

    /// Renews every session and begins the wait, because the old cluster may have renewed sessions
    /// and granted locks after the backup. The first leader of the new cluster applies the rules of
    /// its version.
    fn prepare_restore(&mut self) {
        // A new cluster begins with a restore of the empty state, which has never had a leader.
        if *self == Self::default() {
            return;
        }
        let now = self.last_step();
        let leader_since = self.starts.leader_since();
        self.sessions.renew_all(Expiry { now, leader_since, is_bounded: false });
        restore_wait::begin(&mut self.locks, now, self.sessions.longest_ttl());
    }

    /// Older programs cannot read the note, so it needs version 5.
    fn note_ttl(&mut self, context: &Context<'_>, ttl: Duration) {
        if ids::is_dated(context) {
            restore_wait::note_ttl(&mut self.locks, ttl);
        }
    }

    fn expiry(&self, context: &Context<'_>) -> Expiry {
        let is_bounded = legacy::bounds_sessions(context);
        Expiry { now: context.time, leader_since: self.starts.leader_since(), is_bounded }
    }

    /// The last replicated time that the service has seen.
    fn last_step(&self) -> Time {
        self.now.max(self.starts.leader_since())
    }

    fn acquire(
        &mut self,
        context: &mut Context<'_>,
        id: LockSession,
        name: &str,
        mode: LockMode,
        if_held: IfHeld,
        start: Option<StartRequest>,
    ) -> Result<LockState, LockServiceError> {
        if !is_name(name) {
            return Err(LockServiceError::BadName);
        }
        let session = self.sessions.renew(self.expiry(context), id, context.identity)?;
        if session.names.len() >= NAMES_MAX && !session.names.contains(name) {
            return Err(LockServiceError::TooManyNames);
        }
        if let Some(request) = &start {
            if mode == LockMode::Shared {
                return Err(LockServiceError::BadPeriod);
            }
            let grant = self.locks.get_held(name).map(|lock| CurrentGrant {
                token: lock.last,
                is_own: lock.holders.contains_key(&id),
            });
            self.starts.check(context.time, name, grant, request)?;
        }
        if if_held == IfHeld::Steal {
            self.steal(context, id, name, mode)?;
        }
        let waits = if_held != IfHeld::Return;
        let (state, is_new) = self.locks.acquire(context, name, id, mode, waits)?;
        if let (LockState::Held(token), Some(request)) = (state, &start) {
            self.starts.record(context.time, name, token, request);
        }
        let event = match state {
            LockState::Held(token) => {
                let identity = context.identity.to_owned();
                LockEvent::Granted { session: id, token, mode, identity }
            }
            LockState::Waiting(_) => LockEvent::Queued { session: id },
            LockState::Taken => return Ok(state),
        };
        if is_new {
            context.publish(&lock_topic(name), &event);
            self.sessions.add_name(id, name);
        }
        Ok(state)
    }

    /// Grants a held lock to this session before all waiting ones, and closes the sessions of the
    /// holders unless it can share the lock with them.
    fn steal(
        &mut self,
        context: &mut Context<'_>,
        id: LockSession,
        name: &str,
        mode: LockMode,
    ) -> Result<(), LockServiceError> {
        let is_foreign = |lock: &&Lock| !lock.holders.contains_key(&id);
        let Some(lock) = self.locks.get_held(name).filter(is_foreign) else { return Ok(()) };
        let holders: Vec<_> = lock.holders.keys().copied().collect();
        if !self.sessions.may_close(&holders, context.caller()) {
            return Err(LockServiceError::HeldByOther { name: name.to_owned() });
        }
        let can_share = lock.admits(mode, context.first_number());
        self.locks.put_first(context.time, name, id, mode);
        self.sessions.add_name(id, name);
        if !can_share {
            self.close_sessions(context, &holders);
        }
        self.grant_next(context, name);
        Ok(())
    }

    fn release(
        &mut self,
        context: &mut Context<'_>,
        id: LockSession,
        name: String,
        token: Token,
    ) -> Result<Done, LockServiceError> {
        let lock = self.locks.get(&name).filter(|lock| lock.last == token);
        if lock.is_none_or(|lock| !lock.holders.contains_key(&id)) {
            return Err(LockServiceError::NotHolder { name, token });
        }
        let session = self.sessions.renew(self.expiry(context), id, context.identity)?;
        session.names.remove(&name);
        self.starts.end(&name, token);
        self.end_grant(context, &name, id, false);
        self.grant_next(context, &name);
        Ok(Done::Released)
    }

    /// Closes sessions. Returns how many were open.
    fn close_sessions(&mut self, context: &mut Context<'_>, ids: &[LockSession]) -> usize {
        let expiry = self.expiry(context);
        let close = |id: &LockSession| Some((*id, self.sessions.remove(expiry, *id)?));
        let closed: Vec<_> = ids.iter().filter_map(close).collect();
        let count = closed.len();
        self.end_sessions(context, closed, false);
        count
    }

    /// Releases the locks of ended sessions and removes the sessions from all queues.
    ///
    /// Invariant: all ended sessions leave all queues before any lock is granted again. So no lock
    /// is granted to a session that ends in the same step.
    fn end_sessions(
        &mut self,
        context: &mut Context<'_>,
        ended: Vec<(LockSession, SessionEntry)>,
        expired: bool,
    ) {
        let mut changed = BTreeSet::new();
        for (id, session) in ended {
            if expired {
                context.publish(&session_topic(id), &LockEvent::Gone { session: id });
            }
            for name in session.names {
                if self.locks.leave(&name, id) {
                    context.publish(&lock_topic(&name), &LockEvent::Left { session: id });
                } else {
                    self.end_grant(context, &name, id, expired);
                }
                changed.insert(name);
            }
        }
        for name in changed {
            self.grant_next(context, &name);
        }
    }

    fn end_grant(
        &mut self,
        context: &mut Context<'_>,
        name: &str,
        session: LockSession,
        expired: bool,
    ) {
        let Some(token) = self.locks.end_grant(name, session) else { return };
        let event = if expired {
            LockEvent::Expired { session, token }
        } else {
            LockEvent::Released { session, token }
        };
        context.publish(&lock_topic(name), &event);
    }

    /// Grants the lock to the next sessions in the queue, if it has become free for them. Only
    /// these sessions are notified on their own topics.
    fn grant_next(&mut self, context: &mut Context<'_>, name: &str) {
        for (Waiter { session, mode, .. }, token) in self.locks.grant_next(context, name) {
            let identity = self.identity(session);
            let event = LockEvent::Granted { session, token, mode, identity };
            context.publish(&session_topic(session), &event);
            context.publish(&lock_topic(name), &event);
        }
    }

    fn identity(&self, session: LockSession) -> String {
        self.sessions.get(session).map(|session| session.identity.clone()).unwrap_or_default()
    }

    fn client(&self, session: LockSession) -> ClientInfo {
        self.sessions.get(session).map(|session| session.client.clone()).unwrap_or_default()
    }

    fn view(&self, now: Time, name: &str, lock: Option<&Lock>, holders_max: usize) -> LockView {
        let leader_since = self.starts.leader_since();
        let holder = |(session, since): (&LockSession, &Time)| {
            let expires = self.sessions.get(*session).map(|session| session.deadline(leader_since));
            HolderView {
                session: *session,
                identity: self.identity(*session),
                client: self.client(*session),
                held_ms: millis(now.since(*since)),
                left_ms: expires.map_or(0, |expires| millis(expires.since(now))),
            }
        };
        let held = lock.filter(|lock| !lock.holders.is_empty());
        let holders = held.into_iter().flat_map(|lock| &lock.holders);
        LockView {
            name: name.to_owned(),
            last: lock.map(|lock| lock.last).unwrap_or_default(),
            mode: held.map(Lock::mode),
            holders: holders.take(holders_max).map(holder).collect(),
            holding: lock.map_or(0, |lock| lock.holders.len() as u64),
            waiting: lock.map_or(0, |lock| lock.queue.len() as u64),
            last_start: self.starts.last(now, name, held.map(|lock| lock.last)),
        }
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

#[cfg(test)]
impl LockServiceV2 {
    pub(crate) fn check(&self, first_token: u64) {
        self.sessions.check_deadlines(self.starts.leader_since());
        self.locks.check(first_token, |name, session| {
            self.sessions.get(session).is_some_and(|session| session.names.contains(name))
        });
    }
}
