//! Simulated clients of the lock service. They acquire locks or wait for them, hold several at
//! once, present fencing tokens to the protected resources, renew sessions and release locks. Some
//! stop renewing until their session expires, and then continue as if they still held the lock.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use lock::LockMode;
use paxos_core::service::batch::Commands;
use paxos_core::{Event, NodeId, Operation, Outcome, Random, SessionId, Slot, Time, Value};

use super::client::Client;
use super::lock_requests::{LOCKS, LockReply, LockRequest, SESSION_TIMES, times};
use super::services::Service;
use super::world::World;
use crate::checkers::holders::LockClaim;
use crate::checkers::locks::{LockCommand, LockCounts, SlotResult};
use crate::checkers::tokens;

/// A client of a lock service.
#[derive(Clone, Debug, Default)]
pub struct LockClient {
    /// Its session, and the number of the session's times.
    session: Option<(u64, u64)>,
    stage: Stage,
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

/// The state of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// It neither holds a lock nor waits for one.
    #[default]
    Idle,
    /// It waits for a lock, which it first requested at `since`.
    Waiting { lock: u64, mode: LockMode, since: Time },
    /// It holds one or more locks, by the last replies.
    Holding,
}

/// How slow the clock of a client can be, in thousandths.
const CLOCK_SLOWNESS_MAX: u64 = 50;

/// A client normally sends this number of requests within the time to live of its session.
const REQUESTS_PER_TTL: u32 = 3;

/// One in this many pauses of a client that holds or waits for a lock is longer than its session.
const LONG_PAUSE_ONE_IN: u64 = 10;

impl LockClient {
    /// The lock client with this number.
    pub fn new(client: u64) -> LockClient {
        LockClient {
            clock_slowness: (client * 10 % (CLOCK_SLOWNESS_MAX + 10)) as u32,
            ..LockClient::default()
        }
    }

    /// Draws the next request. At the end of a run, the client releases its locks and closes its
    /// session.
    pub fn next_request(
        &mut self,
        random: &mut Random,
        finishing: bool,
        is_last: bool,
    ) -> LockRequest {
        let chance = random.below(12);
        let (lock, times) = (random.below(LOCKS), random.below(SESSION_TIMES));
        let mode = if random.below(2) == 0 { LockMode::Shared } else { LockMode::Exclusive };
        let Some((session, _)) = self.session else { return LockRequest::Open { times } };
        // The client releases its newest lock first.
        let newest = self.held.last().copied().unwrap_or_default();
        let release = LockRequest::Release { session, lock: newest.lock, token: newest.token };
        // A session cannot change the mode of its lock.
        let mode = self.held.iter().find(|held| held.lock == lock).map_or(mode, |held| held.mode);
        let request = match self.stage {
            Stage::Idle if chance == 0 || finishing && is_last => LockRequest::Close { session },
            Stage::Idle if chance == 1 => LockRequest::Renew { session },
            Stage::Idle => LockRequest::Acquire { session, lock, mode, waits: chance < 10 },
            Stage::Waiting { .. } if chance == 0 && !finishing => LockRequest::Close { session },
            Stage::Waiting { lock, mode, .. } => {
                LockRequest::Acquire { session, lock, mode, waits: true }
            }
            Stage::Holding => match chance {
                0 => LockRequest::Close { session },
                1..4 => release,
                _ if finishing => release,
                // If the client already holds the lock, it gets the same reply. It never waits for
                // a second lock, which could cause a deadlock.
                4..7 => LockRequest::Acquire { session, lock, mode, waits: false },
                _ => LockRequest::Renew { session },
            },
        };
        // The client stops using a lock before it sends the request to release it.
        match request {
            LockRequest::Close { .. } => self.claims.clear(),
            LockRequest::Release { lock, .. } => self.claims.retain(|claim| claim.lock != lock),
            _ => {}
        }
        request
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
            (LockRequest::Acquire { lock, mode, .. }, LockReply::Held(token)) => {
                let held = HeldLock { lock, token, mode };
                if !self.held.contains(&held) {
                    let since = match self.stage {
                        Stage::Waiting { since, .. } => since,
                        Stage::Idle | Stage::Holding => invoked,
                    };
                    let action = tokens::Action::Granted(token);
                    let call = tokens::Call { invoked: since.0, answered: now.0, action };
                    self.granted.push((held, call));
                    self.held.push(held);
                }
                self.stage = Stage::Holding;
                self.extend_locks(invoked);
            }
            (LockRequest::Acquire { lock, mode, .. }, LockReply::Waiting(_)) => {
                if !matches!(self.stage, Stage::Waiting { .. }) {
                    self.stage = Stage::Waiting { lock, mode, since: invoked };
                }
            }
            (LockRequest::Renew { .. }, LockReply::Renewed)
            | (LockRequest::Acquire { .. }, LockReply::Taken) => {
                self.extend_locks(invoked);
            }
            (LockRequest::Release { lock, .. }, LockReply::Released | LockReply::NotHolder) => {
                self.held.retain(|held| held.lock != lock);
                self.stage = if self.held.is_empty() { Stage::Idle } else { Stage::Holding };
            }
            _ => {
                *self = LockClient { session: None, stage: Stage::Idle, ..std::mem::take(self) };
                self.held.clear();
                self.claims.clear();
            }
        }
    }

    /// Extends its locks: they are valid for the time to live after the answered request was sent.
    fn extend_locks(&mut self, sent: Time) {
        let (Some((session, _)), Some(ttl)) = (self.session, self.ttl()) else { return };
        let until = sent.after(ttl + ttl * self.clock_slowness / 1000);
        let claims =
            |held: &HeldLock| LockClaim { lock: held.lock, session, token: held.token, until };
        self.claims = self.held.iter().map(claims).collect();
    }

    /// The newest lock and its token, which the client presents to the protected resource.
    pub fn newest_lock(&self) -> Option<(u64, u64)> {
        self.held.last().map(|held| (held.lock, held.token))
    }

    /// Whether it neither holds a lock nor waits for one.
    pub fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    /// Maximum time until its next request, if it holds or waits for a lock.
    fn request_interval(&self) -> Option<Duration> {
        self.ttl().filter(|_| self.stage != Stage::Idle).map(|ttl| ttl / REQUESTS_PER_TTL)
    }

    fn ttl(&self) -> Option<Duration> {
        self.session.map(|(_, number)| times(number).ttl)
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
        let is_held = |it: &LockClaim| self.locks.is_held(it.lock, it.session, it.token);
        self.holders.check_claims(self.now, id, claims, is_held)
    }

    /// Checks the lock requests, replies and events of a slot that a node has applied.
    pub(super) fn check_lock_events(
        &mut self,
        node: NodeId,
        slot: Slot,
        value: &Value,
        (outcomes, events): (&[Outcome], &[Event]),
    ) -> Result<(), String> {
        if self.plan.service != Service::Lock {
            return Ok(());
        }
        let mut result = SlotResult::default();
        if let Value::Commands(batch) = value {
            result.stamp = self.timeline.after(slot).map(|moment| (moment.time, batch.by));
            result.command = lock_command(&batch.bytes, outcomes);
        }
        for event in events {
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
        self.locks.check_end(self.plan.service_timers)?;
        for running in self.running.values().filter(|running| running.next().is_some()) {
            for lock in 0..LOCKS {
                let machine = running.replica.machine();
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
            let (mut calls, mut shared) = (Vec::new(), BTreeMap::new());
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
                let claims = |claim: &LockClaim| claim.lock == lock && claim.until > self.now;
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

/// The lock request in a batch, if there is one, and the reply to it.
fn lock_command(batch: &[u8], outcomes: &[Outcome]) -> Option<LockCommand> {
    let commands = Commands::<Bytes>::decode(batch)?;
    let [entry] = commands.entries.as_slice() else { return None };
    let (client, sequence, command) = match &entry.operation {
        Operation::Run { session, sequence, command } => (*session, *sequence, command),
        // A key acts as a session with one command.
        Operation::RunOnce { key, command } => {
            let (client, _) = Client::parse_ticket(commands.origin.number);
            (SessionId(key.text().parse::<u64>().ok()? << 32 | client as u64), 1, command)
        }
        Operation::Open | Operation::Close { .. } => return None,
    };
    let request = LockRequest::decode(postcard::from_bytes(command).ok()?)?;
    let reply = match outcomes {
        [Outcome::Replied(reply)] => postcard::from_bytes(reply).ok().map(LockReply::decode),
        _ => None,
    };
    Some(LockCommand { client, sequence, request, reply })
}
