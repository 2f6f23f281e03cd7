//! Checks a lock service against its log: the command and the replicated time of each slot, and the
//! replies and events of the nodes. A lock has one holder at a time, unless all holders share it. A
//! grant ends when the holder releases the lock or its session expires. Tokens rise. Waiting
//! sessions get the lock in order. Only an admin ends the sessions of other clients. A command with
//! a period starts once in it, unless it replaces a killed or a withdrawn one. From version
//! 5 on, tokens and sessions follow the date. After a restore, no lock is granted for 10 s.

mod lifetime;
mod restore_wait;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};

use derive_more::AddAssign;
use lock::machine::event::LockEvent;
use lock::{IfHeld, LockMode, LockSession, SessionTimes};
use paxos_core::{Ballot, NodeId, SessionId, Slot, Time};
use rustc_hash::FxHasher;
use serde::{Deserialize, Serialize};

use self::lifetime::Lifetime;
use self::restore_wait::RestoreWait;
use crate::simulation::lock_requests::{ADMIN, LockReply, LockRequest, PERIOD, times};

/// The content of one slot, and the result of its execution.
#[derive(Clone, Debug, Default)]
pub struct SlotResult {
    /// The version of the service in this slot.
    pub version: u32,
    /// The least number of a new session or token by the date; 0 before version 5.
    pub date_number: u64,
    /// For a batch: replicated time after it, and the ballot of the leader that stamped it.
    pub stamp: Option<(Time, Ballot)>,
    /// The command, if any.
    pub command: Option<LockCommand>,
    /// The published events with their topics, in order.
    pub events: Vec<(String, LockEvent)>,
}

/// A command in the log, and its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LockCommand {
    /// The number of the client.
    pub sender: u64,
    /// The session of the client in the replicated log, not its lock session.
    pub client: SessionId,
    /// The sequence number of the command in that session.
    pub sequence: u64,
    /// The request.
    pub request: LockRequest,
    /// The reply; `None` if the command was not executed.
    pub reply: Option<LockReply>,
}

/// Statistics of the checked locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, AddAssign)]
pub struct LockCounts {
    /// All grants.
    pub grants: u64,
    /// Grants to a waiting session.
    pub from_queue: u64,
    /// Grants to a session that shares the lock with earlier holders.
    pub joined: u64,
    /// Grants that ended because their session expired.
    pub expired: u64,
    /// Renewals by the holder of a lock.
    pub renewed: u64,
    /// Waits that ended without a grant.
    pub left: u64,
    /// Requests with an expired session or an ended grant.
    pub late: u64,
    /// Tokens that a protected store rejected.
    pub fenced: u64,
}

/// Checks the locks.
#[derive(Debug, Default)]
pub struct Locks {
    /// Slots that cannot be checked before an earlier one.
    waiting: BTreeMap<Slot, SlotResult>,
    /// A hash of the result of each checked slot.
    checked: Vec<u64>,
    time: Time,
    leader: Ballot,
    version: u32,
    date_number: u64,
    wait: Option<RestoreWait>,
    /// The sequence number and the reply of the last command of each client.
    last_replies: BTreeMap<SessionId, (u64, LockReply)>,
    /// The highest session id.
    opened: u64,
    sessions: BTreeMap<u64, Session>,
    /// The sessions that were closed by a revocation, a theft or another client.
    revoked: BTreeSet<u64>,
    locks: BTreeMap<u64, Lock>,
    /// Grants that ended because their session expired: lock and session.
    expired_grants: Vec<(u64, u64)>,
    /// Events of the current slot that no rule has explained yet.
    unexplained: Vec<(String, LockEvent)>,
    counts: LockCounts,
}

/// An active session.
#[derive(Clone, Copy, Debug)]
struct Session {
    owner: u64,
    times: SessionTimes,
    lifetime: Lifetime,
}

/// The last start of the command of a lock.
#[derive(Clone, Copy, Debug)]
struct Start {
    period_end: Time,
    token: u64,
    has_ended: bool,
}

#[derive(Clone, Debug, Default)]
struct Lock {
    /// The token of the holders, or of the last grant.
    last: u64,
    mode: LockMode,
    holders: BTreeSet<u64>,
    queue: VecDeque<(u64, LockMode)>,
    start: Option<Start>,
}

/// The final state of a lock: its holders, its last token, and the waiting sessions.
pub type FinalLock = (Vec<u64>, u64, Vec<u64>);

impl Lock {
    /// Whether a session can hold the lock in this mode together with the present holders.
    fn admits(&self, mode: LockMode) -> bool {
        self.holders.is_empty() || (self.mode, mode) == (LockMode::Shared, LockMode::Shared)
    }

    /// Whether the command of the lock may start for a session.
    fn may_start(&self, now: Time, session: u64, repeats_killed: bool) -> bool {
        let Some(Start { period_end, token, has_ended }) = self.start else { return true };
        let runs = !has_ended && token == self.last && !self.holders.is_empty();
        let is_due = if runs { self.holders.contains(&session) } else { now >= period_end };
        is_due || repeats_killed && !has_ended
    }

    /// Its holder starts the command. A repeat and a replacement stay in the old period.
    fn record_start(&mut self, now: Time) {
        let continued =
            self.start.filter(|start| start.token == self.last || now < start.period_end);
        let period_end = continued.map_or(now.after(PERIOD), |start| start.period_end);
        self.start = Some(Start { period_end, token: self.last, has_ended: false });
    }
}

type CheckResult = Result<(), String>;

impl Locks {
    /// A node applies a slot. The first result is checked, and all nodes must have equal results.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(&mut self, node: NodeId, slot: Slot, result: SlotResult) -> CheckResult {
        if let Some(known) = self.checked.get(slot.0 as usize - 1) {
            return if *known == hash_of(&result) {
                Ok(())
            } else {
                Err(format!("locks: {node} has another result for {slot}: {result:?}"))
            };
        }
        if let Some(known) =
            self.waiting.get(&slot).filter(|known| hash_of(known) != hash_of(&result))
        {
            return Err(format!(
                "locks: for {slot}, {node} has {result:?} and another node {known:?}"
            ));
        }
        self.waiting.entry(slot).or_insert(result);
        while let Some(result) = self.waiting.remove(&self.next()) {
            let slot = self.next();
            self.checked.push(hash_of(&result));
            self.check_slot(result).map_err(|broken| format!("locks: in slot {slot}: {broken}"))?;
        }
        Ok(())
    }

    fn next(&self) -> Slot {
        Slot(self.checked.len() as u64 + 1)
    }

    /// Whether a session holds a lock with this token.
    pub fn is_held(&self, lock: u64, session: u64, token: u64) -> bool {
        let lock = self.locks.get(&lock).filter(|lock| lock.last == token);
        lock.is_some_and(|lock| lock.holders.contains(&session))
    }

    /// Whether a session was closed without its client asking for that.
    pub fn is_revoked(&self, session: u64) -> bool {
        self.revoked.contains(&session)
    }

    /// Returns the grants that expired since the last call: lock and session.
    pub fn take_expired_grants(&mut self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.expired_grants)
    }

    /// The counts so far.
    pub fn counts(&self) -> LockCounts {
        self.counts
    }

    /// Checks the final state of a lock on a node.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_final_state(&self, lock: u64, shown: &FinalLock) -> CheckResult {
        let Lock { last, holders, queue, .. } = self.locks.get(&lock).cloned().unwrap_or_default();
        let queue = queue.into_iter().map(|(session, _)| session).collect();
        let expected = (holders.into_iter().collect(), last, queue);
        if expected == *shown {
            Ok(())
        } else {
            Err(format!("locks: lock {lock} is {shown:?}, expected {expected:?}"))
        }
    }

    /// Checks the end of a run. `all_expired` says whether all expirations had time to happen.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_end(&self, all_expired: bool) -> CheckResult {
        if let Some((slot, _)) = self.waiting.first_key_value() {
            let next = self.next();
            return Err(format!("locks: no node applied {next}, but one applied {slot}"));
        }
        match self.sessions.first_key_value().filter(|_| all_expired) {
            Some((id, session)) => Err(format!("locks: session {id} has not expired: {session:?}")),
            None => Ok(()),
        }
    }

    fn check_slot(&mut self, result: SlotResult) -> CheckResult {
        let SlotResult { version, date_number, stamp, command, events } = result;
        self.date_number = date_number;
        self.version = version;
        self.unexplained = events;
        if let Some((stamp, by)) = stamp {
            let before = self.time;
            let jump = stamp.since(before);
            self.time = self.time.max(stamp);
            if by != self.leader {
                self.leader = by;
                if let Some(wait) = &mut self.wait {
                    wait.on_leader_change(before, jump);
                }
                for session in self.sessions.values_mut() {
                    session.lifetime.on_leader_change(self.time, jump, session.times, version);
                }
            }
        }
        self.expire_sessions()?;
        self.end_wait_if_over()?;
        if let Some(command) = command {
            self.check_command(command)?;
        }
        self.check_unexplained_events()
    }

    /// The wait has no event of its own, so only a grant shows that it has ended before its limit.
    fn end_wait_if_over(&mut self) -> CheckResult {
        let Some(wait) = self.wait else { return Ok(()) };
        let has_grant =
            self.unexplained.iter().any(|(_, event)| matches!(event, LockEvent::Granted { .. }));
        if has_grant && self.time < wait.earliest {
            return Err(format!("a lock is granted after a restore, before {}", wait.earliest));
        }
        if has_grant || self.time >= wait.latest {
            self.wait = None;
            for lock in self.locks.keys().copied().collect::<Vec<_>>() {
                self.grant_to_next(lock)?;
            }
        }
        Ok(())
    }

    /// Checks that every event has a cause.
    fn check_unexplained_events(&self) -> CheckResult {
        let holder = |topic: &String| {
            let mut locks = self.locks.iter();
            let lock = locks.find(|(lock, _)| *topic == lock_topic(**lock));
            lock.and_then(|(_, lock)| lock.holders.first())
        };
        for (topic, event) in &self.unexplained {
            if let (LockEvent::Granted { session, .. }, Some(by)) = (event, holder(topic)) {
                return Err(format!("{topic} is granted to {session}, but {by} holds it"));
            }
        }
        for (topic, event) in &self.unexplained {
            if let (LockEvent::Expired { session, .. }, Some(_)) = (event, holder(topic)) {
                return Err(format!("{topic} expires for {session} too early"));
            }
        }
        match self.unexplained.first() {
            Some((topic, event)) => Err(format!("{topic} has an event without a cause: {event:?}")),
            None => Ok(()),
        }
    }

    /// Ends the sessions that must have expired, and those that may expire and did.
    fn expire_sessions(&mut self) -> CheckResult {
        let time = self.time;
        let is_expired = |(id, session): (&u64, &Session)| {
            let gone = LockEvent::Gone { session: LockSession(*id) };
            let is_reported = self.unexplained.iter().any(|(_, event)| *event == gone);
            let until =
                if is_reported { session.lifetime.earliest() } else { session.lifetime.latest() };
            (until <= time).then_some((until, *id))
        };
        let mut expired: Vec<_> = self.sessions.iter().filter_map(is_expired).collect();
        expired.sort_unstable();
        // All expired sessions leave the queues before any lock is granted again.
        let mut changed = Vec::new();
        for (until, id) in expired {
            let ended = self.end_session(id, true, &mut changed);
            ended.map_err(|broken| format!("{broken}: session {id} expired at {until}"))?;
            if !self.take_event(&session_topic(id), |event| matches!(event, LockEvent::Gone { .. }))
            {
                return Err(format!("session {id} expired at {until} without an event"));
            }
        }
        changed.into_iter().try_for_each(|lock| self.grant_to_next(lock))
    }

    /// Adds the locks to `changed` that may be granted to others now.
    fn end_session(&mut self, id: u64, has_expired: bool, changed: &mut Vec<u64>) -> CheckResult {
        self.sessions.remove(&id);
        for lock in self.locks.keys().copied().collect::<Vec<_>>() {
            let Some(state) = self.locks.get_mut(&lock) else { continue };
            let before = state.queue.len();
            state.queue.retain(|(waiter, _)| *waiter != id);
            if state.queue.len() < before {
                changed.push(lock);
                self.counts.left += 1;
                let left = |event: &LockEvent| match event {
                    LockEvent::Left { session } => session.0 == id,
                    _ => false,
                };
                if !self.take_event(&lock_topic(lock), left) {
                    return Err(format!("{id} still waits for lock {lock}"));
                }
            } else if state.holders.remove(&id) {
                let token = state.last;
                changed.push(lock);
                if has_expired {
                    self.expired_grants.push((lock, id));
                    self.counts.expired += 1;
                }
                let ended = |event: &LockEvent| match event {
                    LockEvent::Expired { session, token: by } if has_expired => {
                        (session.0, by.0) == (id, token)
                    }
                    LockEvent::Released { session, token: by } => {
                        !has_expired && (session.0, by.0) == (id, token)
                    }
                    _ => false,
                };
                if !self.take_event(&lock_topic(lock), ended) {
                    return Err(format!("{id} still has grant {token} of lock {lock}"));
                }
            }
        }
        Ok(())
    }

    /// Grants a lock to the first waiting sessions that can hold it now. Only they are notified.
    fn grant_to_next(&mut self, lock: u64) -> CheckResult {
        while let Some((first, mode)) = self.next_in_queue(lock) {
            let token = self.take_grant(lock, first, mode)?;
            self.counts.from_queue += 1;
            let notified = |event: &LockEvent| match event {
                LockEvent::Granted { session, token: by, .. } => {
                    (session.0, by.0) == (first, token)
                }
                _ => false,
            };
            if !self.take_event(&session_topic(first), notified) {
                return Err(format!("{first} gets lock {lock}, but is not notified"));
            }
        }
        Ok(())
    }

    /// Removes the first waiting session from the queue if it can hold the lock now.
    fn next_in_queue(&mut self, lock: u64) -> Option<(u64, LockMode)> {
        let state = self.locks.get_mut(&lock)?;
        let (_, mode) = *state.queue.front()?;
        if self.wait.is_none() && state.admits(mode) { state.queue.pop_front() } else { None }
    }

    /// Checks the event that grants a lock to this session. Returns the token.
    fn take_grant(&mut self, lock: u64, to: u64, mode: LockMode) -> Result<u64, String> {
        let topic = lock_topic(lock);
        let grant = |published: &(String, LockEvent)| match &published.1 {
            LockEvent::Granted { session, token, mode, .. } if published.0 == topic => {
                Some((session.0, token.0, *mode))
            }
            _ => None,
        };
        let index = self.unexplained.iter().position(|published| grant(published).is_some());
        let Some((session, token, granted)) =
            index.and_then(|index| grant(&self.unexplained.remove(index)))
        else {
            return Err(format!("lock {lock} is free, but is not granted to {to}, which is next"));
        };
        if (session, granted) != (to, mode) {
            return Err(format!(
                "lock {lock} is granted to {session} as {granted:?}, but {to} is next as {mode:?}"
            ));
        }
        let state = self.locks.entry(lock).or_default();
        let joins = !state.holders.is_empty();
        let expected = if joins { state.last } else { self.date_number.max(state.last + 1) };
        if token != expected {
            let last = state.last;
            return Err(format!(
                "lock {lock} is granted with {token} after {last}, not with {expected}"
            ));
        }
        state.last = token;
        state.mode = mode;
        state.holders.insert(session);
        self.counts.grants += 1;
        self.counts.joined += u64::from(joins);
        Ok(token)
    }

    /// Whether a topic has a matching event that is not explained yet. Marks the event as
    /// explained.
    fn take_event(&mut self, topic: &str, is: impl Fn(&LockEvent) -> bool) -> bool {
        let index =
            self.unexplained.iter().position(|(published, event)| published == topic && is(event));
        index.map(|index| self.unexplained.remove(index)).is_some()
    }

    fn check_command(&mut self, command: LockCommand) -> CheckResult {
        let LockCommand { sender, client, sequence, request, reply } = command;
        let before = self.last_replies.get(&client).copied();
        // Excluded: the reply to a late copy of a command before the last one. The session stores
        // only the last reply, and no client waits for an earlier one.
        if let Some((last, first_reply)) = before.filter(|(last, _)| sequence <= *last) {
            return match reply {
                Some(reply) if sequence == last && reply != first_reply => {
                    Err(format!("{request:?} was answered {first_reply:?}, but now {reply:?}"))
                }
                _ => Ok(()),
            };
        }
        // Excluded: a command that the replica has refused. The service has not seen it, and the
        // checker `answers` judges the refusal.
        let Some(reply) = reply else { return Ok(()) };
        self.last_replies.insert(client, (sequence, reply));
        let expected = self.expected(sender, request, reply)?;
        if reply == expected {
            return Ok(());
        }
        let lock = match request {
            LockRequest::Acquire { lock, .. } => self.locks.get(&lock),
            _ => None,
        };
        Err(format!("{request:?} returns {reply:?}, expected {expected:?}; the lock is {lock:?}"))
    }

    /// The expected reply. If several replies are correct, it is the actual one.
    fn expected(
        &mut self,
        sender: u64,
        request: LockRequest,
        reply: LockReply,
    ) -> Result<LockReply, String> {
        let session = match request {
            LockRequest::Open { times: number } => return self.opened(sender, number, reply),
            LockRequest::Revoke { lock } => return self.revoked(sender, lock),
            LockRequest::Restore => return Ok(self.restored()),
            LockRequest::Release { session, lock, token }
                if !self.is_held(lock, session, token) =>
            {
                self.counts.late += 1;
                return Ok(LockReply::NotHolder);
            }
            _ => request.session().unwrap_or_default(),
        };
        let Some(state) = self.sessions.get_mut(&session) else {
            self.counts.late += 1;
            return Ok(LockReply::Expired);
        };
        if state.owner != sender {
            if (sender, request) != (ADMIN, LockRequest::Close { session }) {
                return Ok(LockReply::NotYours);
            }
            self.revoked.insert(session);
        }
        if let LockRequest::Amend { times: number, .. } = request {
            let ttl = times(number).ttl;
            if ttl <= state.times.grace {
                return Ok(LockReply::BadTimes);
            }
            state.times.ttl = ttl;
        }
        state.lifetime.renew(self.time, state.times, self.version);
        match request {
            LockRequest::Acquire { lock, mode, if_held, start, .. } => {
                self.requested(sender, session, lock, (mode, if_held, start))
            }
            LockRequest::Close { .. } => {
                self.close_sessions(&[session]).map(|()| LockReply::Closed)
            }
            LockRequest::Release { lock, token, .. } => self.released(session, lock, token),
            LockRequest::WithdrawStart { lock, .. } => {
                if let Some(state) = self.locks.get_mut(&lock)
                    && state.holders.contains(&session)
                {
                    state.start.take_if(|start| start.token == state.last);
                }
                Ok(LockReply::Renewed)
            }
            _ => {
                let holds = |state: &Lock| state.holders.contains(&session);
                self.counts.renewed += u64::from(self.locks.values().any(holds));
                Ok(LockReply::Renewed)
            }
        }
    }

    fn opened(&mut self, owner: u64, number: u64, reply: LockReply) -> Result<LockReply, String> {
        let expected = self.date_number.max(self.opened + 1);
        let LockReply::Opened(id) = reply else { return Ok(LockReply::Opened(expected)) };
        if id != expected {
            return Err(format!("session {id} is opened after {}, not {expected}", self.opened));
        }
        self.opened = id;
        let times = times(number);
        let mut lifetime = Lifetime::default();
        lifetime.renew(self.time, times, self.version);
        self.sessions.insert(id, Session { owner, times, lifetime });
        Ok(reply)
    }

    /// A restore renews every session by the rules of version 2.
    fn restored(&mut self) -> LockReply {
        for session in self.sessions.values_mut() {
            session.lifetime.renew(self.time, session.times, 2);
        }
        self.wait = Some(RestoreWait::begin(self.time));
        LockReply::Restored
    }

    fn released(&mut self, session: u64, lock: u64, token: u64) -> Result<LockReply, String> {
        let state = self.locks.entry(lock).or_default();
        state.holders.remove(&session);
        state.start.iter_mut().for_each(|start| start.has_ended |= start.token == token);
        let released = |event: &LockEvent| match event {
            LockEvent::Released { session: by, token: of } => (by.0, of.0) == (session, token),
            _ => false,
        };
        if !self.take_event(&lock_topic(lock), released) {
            return Err(format!("lock {lock} is released without an event"));
        }
        self.grant_to_next(lock).map(|()| LockReply::Released)
    }

    fn revoked(&mut self, sender: u64, lock: u64) -> Result<LockReply, String> {
        match self.revocable_holders(sender, lock) {
            None => Ok(LockReply::HeldByOther),
            Some(holders) if holders.is_empty() => Ok(LockReply::Free),
            Some(holders) => {
                self.revoked.extend(&holders);
                self.close_sessions(&holders).map(|()| LockReply::Released)
            }
        }
    }

    /// The holders of a lock; `None` unless this client may close all their sessions.
    fn revocable_holders(&mut self, sender: u64, lock: u64) -> Option<Vec<u64>> {
        let holders = &self.locks.entry(lock).or_default().holders;
        let is_own = |id| self.sessions.get(id).is_some_and(|session| session.owner == sender);
        (sender == ADMIN || holders.iter().all(is_own)).then(|| holders.iter().copied().collect())
    }

    fn close_sessions(&mut self, sessions: &[u64]) -> CheckResult {
        let mut changed = Vec::new();
        sessions.iter().try_for_each(|id| self.end_session(*id, false, &mut changed))?;
        changed.into_iter().try_for_each(|lock| self.grant_to_next(lock))
    }

    /// Checks a request for a lock, with its period and its right to steal.
    fn requested(
        &mut self,
        sender: u64,
        session: u64,
        lock: u64,
        (mode, if_held, start): (LockMode, IfHeld, Option<bool>),
    ) -> Result<LockReply, String> {
        let state = self.locks.entry(lock).or_default();
        match start {
            Some(_) if mode == LockMode::Shared => return Ok(LockReply::BadPeriod),
            Some(repeats) if !state.may_start(self.time, session, repeats) => {
                return Ok(LockReply::AlreadyStarted);
            }
            _ => {}
        }
        if if_held == IfHeld::Steal
            && !state.holders.is_empty()
            && !state.holders.contains(&session)
        {
            let Some(holders) = self.revocable_holders(sender, lock) else {
                return Ok(LockReply::HeldByOther);
            };
            let state = self.locks.entry(lock).or_default();
            state.queue.retain(|(waiter, _)| *waiter != session);
            state.queue.push_front((session, mode));
            if !state.admits(mode) {
                self.revoked.extend(&holders);
                self.close_sessions(&holders)?;
            }
            self.grant_to_next(lock)?;
        }
        let reply = self.acquired(session, lock, mode, if_held != IfHeld::Return)?;
        if start.is_some() && matches!(reply, LockReply::Held(_)) {
            self.locks.entry(lock).or_default().record_start(self.time);
        }
        Ok(reply)
    }

    fn acquired(
        &mut self,
        session: u64,
        lock: u64,
        mode: LockMode,
        waits: bool,
    ) -> Result<LockReply, String> {
        let state = self.locks.entry(lock).or_default();
        if state.holders.contains(&session) {
            self.counts.renewed += 1;
            return Ok(if state.mode == mode {
                LockReply::Held(state.last)
            } else {
                LockReply::OtherMode
            });
        }
        if let Some(index) = state.queue.iter().position(|(waiter, _)| *waiter == session) {
            let place = LockReply::Waiting(index as u64 + 1);
            return Ok(if state.queue[index].1 == mode { place } else { LockReply::OtherMode });
        }
        if self.wait.is_none() && state.queue.is_empty() && state.admits(mode) {
            return self.take_grant(lock, session, mode).map(LockReply::Held);
        }
        if !waits {
            return Ok(LockReply::Taken);
        }
        state.queue.push_back((session, mode));
        let ahead = state.queue.len() as u64;
        let queued = |event: &LockEvent| match event {
            LockEvent::Queued { session: id } => id.0 == session,
            _ => false,
        };
        if self.take_event(&lock_topic(lock), queued) {
            Ok(LockReply::Waiting(ahead))
        } else {
            Err(format!("lock {lock} is held, but {session} is not queued"))
        }
    }
}

fn hash_of(result: &SlotResult) -> u64 {
    let mut hasher = FxHasher::default();
    result.command.hash(&mut hasher);
    for (topic, event) in &result.events {
        (topic, format!("{event:?}")).hash(&mut hasher);
    }
    hasher.finish()
}

fn lock_topic(lock: u64) -> String {
    format!("lock/lock-{lock}")
}

fn session_topic(session: u64) -> String {
    format!("session/{session}")
}

#[cfg(test)]
mod tests;
