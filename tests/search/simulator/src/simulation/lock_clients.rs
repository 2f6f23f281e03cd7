//! Simulated clients of the lock service. They acquire locks or wait for them, hold several at
//! once, present fencing tokens to the protected resources, renew sessions and release locks. Some
//! stop renewing until their session expires, and then continue as if they still held the lock.
//! At times they revoke or steal locks, change their ttl, or send requests that must be rejected.

use std::collections::BTreeMap;
use std::time::Duration;

use lock::{IfHeld, LockMode};
use paxos_core::internal::Outcome;
use paxos_core::{Event, NodeId, Random, Slot, Time, Value};

use super::lock_requests::{LOCKS, LockReply, LockRequest, SESSION_TIMES, date_for_locks, times};
use super::services::Service;
use super::workload::{LoggedCommand, is_of_sum};
use super::world::World;
use crate::checkers::holders::LockClaim;
use crate::checkers::locks::{LockCommand, LockCounts, SlotResult};
use crate::checkers::tokens;

/// A client of a lock service.
#[derive(Clone, Debug, Default)]
pub struct LockClient {
    /// Its session, and the number of the session's times.
    session: Option<(u64, u64)>,
    /// Until when that session is valid by its own clock.
    valid_until: Time,
    /// The locks that it waits for, each with the mode and the time of its first request.
    waiting: BTreeMap<u64, (LockMode, Time)>,
    /// The locks that it holds by the last replies, the newest last.
    held: Vec<HeldLock>,
    /// All grants that it received.
    pub granted: Vec<(HeldLock, tokens::Call)>,
    /// The locks that it holds by its own clock.
    pub claims: Vec<LockClaim>,
    /// How slow its clock is, in thousandths.
    clock_slowness: u32,
    /// The number of replies that it received.
    pub answered: usize,
}

/// A lock that a client holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldLock {
    lock: u64,
    token: u64,
    mode: LockMode,
}

/// How slow the clock of a client can be, in thousandths.
// Excluded: clients with slower clocks. The service promises them nothing.
const CLOCK_SLOWNESS_MAX: u64 = 50;

/// A client normally sends this number of requests within the time to live of its session.
const REQUESTS_PER_TTL: u32 = 3;

/// One in this many pauses of a client that holds or waits for a lock is longer than its session.
const LONG_PAUSE_ONE_IN: u64 = 10;

/// One in this many requests is an unusual one.
const UNUSUAL_ONE_IN: u64 = 8;

impl LockClient {
    /// The lock client with this number.
    pub fn new(client: u64) -> LockClient {
        LockClient {
            clock_slowness: (client * 10 % (CLOCK_SLOWNESS_MAX + 10)) as u32,
            ..LockClient::default()
        }
    }

    /// Draws the next request for this version of the service. At the end of a run, the client
    /// releases its locks and closes its session.
    pub fn next_request(
        &mut self,
        random: &mut Random,
        finishing: bool,
        is_last: bool,
        version: u32,
    ) -> LockRequest {
        let Some((session, _)) = self.session else {
            return LockRequest::Open { times: random.below(SESSION_TIMES) };
        };
        // Excluded: unusual requests and further locks after the faults. A deadlock among clients
        // would look like a lost grant.
        let request = if !finishing && random.below(UNUSUAL_ONE_IN) == 0 {
            unusual_request(random, session, version)
        } else {
            self.usual_request(random, session, finishing, is_last, version)
        };
        // The client stops using a lock before it sends the request to release it.
        match request {
            LockRequest::Close { session: closed } if closed == session => self.claims.clear(),
            LockRequest::Release { session, lock, token } => {
                self.claims.retain(|claim| {
                    (claim.session, claim.lock, claim.token) != (session, lock, token)
                });
            }
            _ => {}
        }
        request
    }

    fn usual_request(
        &self,
        random: &mut Random,
        session: u64,
        finishing: bool,
        is_last: bool,
        version: u32,
    ) -> LockRequest {
        let chance = random.below(12);
        let lock = random.below(LOCKS);
        let mode = draw_mode(random);
        let acquire = |lock, mode, waits| {
            let if_held = if waits { IfHeld::Wait } else { IfHeld::Return };
            LockRequest::acquire(session, lock, mode, if_held)
        };
        match (self.waiting.first_key_value(), self.held.last()) {
            _ if chance == 0 && !finishing => LockRequest::Close { session },
            (None, None) if finishing && is_last => LockRequest::Close { session },
            (None, None) if chance == 1 => LockRequest::Renew { session },
            (None, None) => acquire(lock, mode, chance < 10),
            // The client releases its newest lock first.
            (_, Some(&HeldLock { lock, token, .. })) if finishing || chance < 4 => {
                LockRequest::Release { session, lock, token }
            }
            (Some((lock, (mode, _))), _) => acquire(*lock, *mode, true),
            (None, Some(_)) if chance < 7 => acquire(lock, mode, chance == 4),
            (None, Some(_)) if chance > 8 && version >= 4 => {
                LockRequest::WithdrawStart { session, lock }
            }
            (None, Some(_)) => LockRequest::Renew { session },
        }
    }

    /// Processes the reply to a request that was first sent at `invoked`.
    pub fn on_reply(
        &mut self,
        (invoked, now): (Time, Time),
        request: LockRequest,
        reply: LockReply,
    ) {
        self.answered += 1;
        match (request, reply) {
            (LockRequest::Open { times }, LockReply::Opened(session)) => {
                self.session = Some((session, times));
            }
            _ if request.session() != self.session.map(|(session, _)| session) => {}
            (LockRequest::Acquire { lock, mode, .. }, LockReply::Held(token)) => {
                let held = HeldLock { lock, token, mode };
                let since = self.waiting.remove(&lock).map_or(invoked, |(_, since)| since);
                if !self.held.contains(&held) {
                    let action = tokens::Action::Granted(token);
                    let call = tokens::Call { invoked: since.0, answered: now.0, action };
                    self.granted.push((held, call));
                    self.held.push(held);
                }
                self.extend_locks(invoked);
            }
            (LockRequest::Acquire { lock, mode, .. }, LockReply::Waiting(_)) => {
                self.waiting.entry(lock).or_insert((mode, invoked));
                self.extend_locks(invoked);
            }
            (LockRequest::Amend { session, times }, LockReply::Renewed) => {
                self.session = Some((session, times));
                self.extend_locks(invoked);
            }
            (_, LockReply::Renewed | LockReply::Taken) => self.extend_locks(invoked),
            (LockRequest::Release { lock, token, .. }, _) => {
                self.held.retain(|held| (held.lock, held.token) != (lock, token));
            }
            (_, LockReply::Closed | LockReply::Expired) => {
                self.session = None;
                self.valid_until = Time(0);
                self.waiting.clear();
                self.held.clear();
                self.claims.clear();
            }
            _ => {}
        }
    }

    /// Extends its locks: they are valid for the time to live after the answered request was sent.
    /// A shorter time to live takes no time back.
    fn extend_locks(&mut self, sent: Time) {
        let (Some((session, _)), Some(ttl)) = (self.session, self.ttl()) else { return };
        let until = self.valid_until.max(sent.after(ttl + ttl * self.clock_slowness / 1000));
        let claims =
            |held: &HeldLock| LockClaim { lock: held.lock, session, token: held.token, until };
        self.claims = self.held.iter().map(claims).collect();
        self.valid_until = until;
    }

    /// The newest lock and its token, which the client presents to the protected resource.
    pub fn newest_lock(&self) -> Option<(u64, u64)> {
        self.held.last().map(|held| (held.lock, held.token))
    }

    /// Whether it neither holds a lock nor waits for one.
    pub fn is_idle(&self) -> bool {
        self.held.is_empty() && self.waiting.is_empty()
    }

    /// Maximum time until its next request, if it holds or waits for a lock.
    fn request_interval(&self) -> Option<Duration> {
        self.ttl().filter(|_| !self.is_idle()).map(|ttl| ttl / REQUESTS_PER_TTL)
    }

    fn ttl(&self) -> Option<Duration> {
        self.session.map(|(_, number)| times(number).ttl)
    }
}

fn draw_mode(random: &mut Random) -> LockMode {
    if random.below(2) == 0 { LockMode::Shared } else { LockMode::Exclusive }
}

/// A request that ignores what the client holds, and may name the session of another client.
fn unusual_request(random: &mut Random, own: u64, version: u32) -> LockRequest {
    let session =
        if random.below(4) == 0 { (own + random.below(7)).saturating_sub(3) } else { own };
    let lock = random.below(LOCKS);
    let mode = draw_mode(random);
    match random.below(12) {
        0 => LockRequest::Revoke { lock },
        1 | 2 => LockRequest::acquire(session, lock, mode, IfHeld::Steal),
        3 => LockRequest::Close { session },
        4 => LockRequest::Release { session, lock, token: random.below(20) },
        // Excluded: an amendment in version 1. The gateway refuses it before it reaches the log.
        5 | 6 if version >= 2 => LockRequest::Amend { session, times: random.below(SESSION_TIMES) },
        // Excluded: restores in earlier versions, so that most runs have no waits of 10 s.
        7 if version >= 5 => LockRequest::Restore,
        _ => {
            let mode = if random.below(4) == 0 { mode } else { LockMode::Exclusive };
            let if_held =
                [IfHeld::Return, IfHeld::Wait, IfHeld::Steal][random.below(5) as usize / 2];
            let start = Some(random.below(2) == 0);
            LockRequest::Acquire { session, lock, mode, if_held, start }
        }
    }
}

impl World<'_> {
    /// Maximum pause of a client that holds or waits for a lock. Some pauses are longer than its
    /// session.
    pub(super) fn lock_client_pause(&mut self, id: usize) -> Option<Duration> {
        let interval = self.clients[id].lock_client.request_interval()?;
        let expires = self.healed.is_none() && self.random.below(LONG_PAUSE_ONE_IN) == 0;
        Some(if expires { interval * REQUESTS_PER_TTL * 4 } else { interval })
    }

    /// Reports to the checker which locks a client holds by its own clock.
    pub(super) fn report_held_locks(&mut self, id: usize) -> Result<(), String> {
        let claims = &self.clients[id].lock_client.claims;
        // Excluded: the claims of a revoked session. A revocation does not wait for the holder, so
        // only the token protects then.
        let is_held = |claim: &LockClaim| {
            self.locks.is_held(claim.lock, claim.session, claim.token)
                || self.locks.is_revoked(claim.session)
        };
        self.holders.check_claims(self.now, id, claims, is_held)
    }

    /// Checks the lock requests, replies and events of a slot that a node has applied.
    pub(super) fn check_lock_events(
        &mut self,
        node: NodeId,
        slot: Slot,
        value: &Value,
        date: Option<Duration>,
        (outcomes, events): (&[Outcome], &[Event]),
    ) -> Result<(), String> {
        if self.plan.service != Service::Lock {
            return Ok(());
        }
        let version = self.rules_in(slot);
        let mut result = SlotResult { version, ..SlotResult::default() };
        if self.has_dated_locks(slot) {
            result.date_number = date.map_or(0, |date| date_for_locks(date).as_micros() as u64);
        }
        if let Value::Commands(batch) = value {
            result.stamp = self.timeline.after(slot).map(|moment| (moment.time, batch.by));
            result.command = lock_command(value, outcomes);
        }
        for event in events.iter().filter(|event| !is_of_sum(event)) {
            let lock_event = postcard::from_bytes(&event.bytes);
            let lock_event =
                lock_event.map_err(|error| format!("locks: invalid event: {error}"))?;
            result.events.push((event.topic.clone(), lock_event));
        }
        self.locks.applied(node, slot, result)?;
        let expired = self.locks.take_expired_grants();
        let mut expired = expired.into_iter();
        expired.try_for_each(|(lock, session)| self.holders.check_expiry(self.now, lock, session))
    }

    /// Checks the final state of the locks on each node and the tokens that clients received.
    /// Returns the statistics and the number of replies.
    pub(super) fn check_locks(&self) -> Result<(LockCounts, usize), String> {
        if self.plan.service != Service::Lock {
            return Ok((LockCounts::default(), 0));
        }
        // Excluded: sessions that outlive a run without timers. Only a later command ends them.
        self.locks.check_end(self.plan.service_timers)?;
        for running in self.running.values().filter(|running| running.next().is_some()) {
            for lock in 0..LOCKS {
                let machine = running.replica().machine();
                let Some(view) = machine.lock(lock) else { continue };
                let holders = view.holders.iter().map(|holder| holder.session.0).collect();
                let queue = machine.queue(lock).into_iter().map(|session| session.0).collect();
                self.locks.check_final_state(lock, &(holders, view.last.0, queue))?;
            }
        }
        let lock_clients = || self.clients.iter().map(|client| &client.lock_client);
        for lock in 0..LOCKS {
            let granted = lock_clients().flat_map(|lock_client| &lock_client.granted);
            let granted = granted.filter(|(held, _)| held.lock == lock);
            let mut calls = Vec::new();
            let mut shared = BTreeMap::new();
            for (held, call) in granted {
                match held.mode {
                    LockMode::Exclusive => calls.push(*call),
                    // The first of the sessions that share the token received it before any of them
                    // got its reply.
                    LockMode::Shared => {
                        let first = shared.entry(held.token).or_insert(*call);
                        first.invoked = first.invoked.min(call.invoked);
                        first.answered = first.answered.min(call.answered);
                    }
                }
            }
            calls.extend(shared.into_values());
            tokens::check(&calls)?;
        }
        let counts = LockCounts { fenced: self.holders.rejected(), ..self.locks.counts() };
        Ok((counts, lock_clients().map(|lock_client| lock_client.answered).sum()))
    }

    /// Before its next operation, a client may present its token to the protected resource, even if
    /// its session has expired.
    pub(super) fn use_lock(&mut self, id: usize) -> Result<(), String> {
        if self.plan.service != Service::Lock {
            return Ok(());
        }
        let lock_client = &self.clients[id].lock_client;
        match lock_client.newest_lock() {
            Some(newest) if self.random.below(2) == 0 => {
                let (lock, token) = newest;
                // Excluded: a rejected token of a revoked grant. Its holder may not know of the
                // revocation.
                let claims = |claim: &LockClaim| {
                    claim.lock == lock
                        && claim.until > self.now
                        && !self.locks.is_revoked(claim.session)
                };
                let is_claimed = lock_client.claims.iter().any(claims);
                let accepted = self.holders.use_token(id, newest, is_claimed)?;
                let verb = if accepted { "accepts" } else { "rejects" };
                self.trace(NodeId(0), || {
                    format!("the resource of lock {lock} {verb} token {token} of client {id}")
                });
            }
            _ => {}
        }
        Ok(())
    }
}

/// The lock request in a value, if there is one, and the reply to it.
fn lock_command(value: &Value, outcomes: &[Outcome]) -> Option<LockCommand> {
    let LoggedCommand { client: sender, session: client, sequence, command, reply } =
        LoggedCommand::of(value, outcomes)?;
    let request = LockRequest::decode(command)?;
    let reply = reply.map(LockReply::decode);
    Some(LockCommand { sender, client, sequence, request, reply })
}
