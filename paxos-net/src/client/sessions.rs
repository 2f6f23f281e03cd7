//! The sessions of a client.
//!
//! A cluster keeps the last reply of each session, and ends the sessions of others once its table
//! is full. So a client closes those that it no longer needs.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::SessionId;
use paxos_core::internal::Operation;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Client, ClientConfig, ClientError, Inner};
use crate::wire::protocol::Call;

/// A client keeps this many idle sessions for good.
const IDLE_KEPT: usize = 64;

/// The pause between two rounds in which a client closes sessions.
const CLOSING_INTERVAL: Duration = Duration::from_secs(1);

/// A round closes at most this many sessions, so that most requests of a connection stay free for
/// calls, also while the cluster does not answer.
const CLOSES_PER_ROUND: usize = 128;

/// Further idle sessions are closed if no command has needed them for this many rounds.
const IDLE_ROUNDS: u32 = 5;

/// The open sessions of a client. Each has at most one command outstanding.
#[derive(Default)]
pub(super) struct SessionPool(Mutex<Sessions>);

#[derive(Default)]
struct Sessions {
    /// The one that was used last is at the end.
    idle: Vec<Session>,
    /// The number of sessions at the start of `idle` that no command has used in the last `rounds`.
    unneeded: usize,
    rounds: u32,
    in_use: usize,
    /// They are never used again, and wait to be closed.
    surplus: Vec<SessionId>,
    /// The task that closes sessions. It exists only while it may find work.
    closer: Option<JoinHandle<()>>,
}

/// A session and the sequence number of its next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) id: SessionId,
    pub(super) next: u64,
}

/// A session with a command in flight. If that call is cancelled, the next sequence number is
/// unknown, and the session is closed.
pub(super) struct UsedSession<'a> {
    client: &'a Arc<Inner>,
    pub(super) session: Session,
}

impl SessionPool {
    /// Takes all sessions without a command out of the pool, to close them.
    pub(super) fn drain(&self) -> Vec<SessionId> {
        let Sessions { idle, unneeded, surplus, .. } = &mut *self.0.lock();
        *unneeded = 0;
        idle.drain(..).map(|session| session.id).chain(surplus.drain(..)).collect()
    }

    /// Takes a session that the next round would not close.
    fn take_backlog(&self) -> Option<SessionId> {
        let surplus = &mut self.0.lock().surplus;
        if surplus.len() > CLOSES_PER_ROUND { surplus.pop() } else { None }
    }

    /// The sessions to close in this round. `None` ends the task that closes them.
    fn next_round(&self) -> Option<Vec<SessionId>> {
        let sessions = &mut *self.0.lock();
        sessions.rounds += 1;
        if sessions.rounds >= IDLE_ROUNDS {
            let unneeded = sessions.idle.drain(..sessions.unneeded.saturating_sub(IDLE_KEPT));
            sessions.surplus.extend(unneeded.map(|session| session.id));
            sessions.unneeded = sessions.idle.len();
            sessions.rounds = 0;
        }
        if !sessions.needs_closer() {
            sessions.closer = None;
            return None;
        }
        let kept = sessions.surplus.len().saturating_sub(CLOSES_PER_ROUND);
        Some(sessions.surplus.split_off(kept))
    }
}

impl Sessions {
    fn needs_closer(&self) -> bool {
        !self.surplus.is_empty() || self.idle.len() + self.in_use > IDLE_KEPT
    }

    /// Starts the task that closes sessions, if there may be work for it.
    fn start_closer(&mut self, client: &Arc<Inner>) {
        // The runtime of an earlier task may have stopped, and a call can be dropped outside one.
        if self.needs_closer()
            && self.closer.as_ref().is_none_or(JoinHandle::is_finished)
            && let Ok(runtime) = Handle::try_current()
        {
            self.closer = Some(runtime.spawn(close_surplus(Arc::downgrade(client))));
        }
    }
}

impl Session {
    /// Makes a command the next one of this session.
    pub(super) fn number(self, call: &mut Call) {
        if let Call::Operate(Operation::Run { session, sequence, .. }) = call {
            *session = self.id;
            *sequence = self.next;
        }
    }
}

impl<'a> UsedSession<'a> {
    /// Takes the idle session that was used last.
    pub(super) fn from_pool(client: &'a Arc<Inner>) -> Option<Self> {
        let mut sessions = client.sessions.0.lock();
        // Otherwise, each call that is cancelled while it opens a session would leave that behind.
        if sessions.idle.is_empty() {
            let unclaimed = client.nodes.take_unclaimed_sessions();
            sessions.idle.extend(unclaimed.into_iter().map(|id| Session { id, next: 1 }));
            sessions.start_closer(client);
        }
        let session = sessions.idle.pop()?;
        sessions.unneeded = sessions.unneeded.min(sessions.idle.len());
        sessions.in_use += 1;
        Some(UsedSession { client, session })
    }

    /// Opens a session. Callers can cancel calls faster than the rounds close their sessions. So if
    /// more sessions wait than one round closes, this call first closes one of them.
    pub(super) async fn open(client: &'a Client, deadline: Instant) -> Result<Self, ClientError> {
        if let Some(id) = client.inner.sessions.take_backlog() {
            // If this call is cancelled too, or the closing fails, the session waits again.
            let old = UsedSession::new(&client.inner, id);
            if client.try_close(id, deadline).await {
                old.abandon();
            }
        }
        Ok(UsedSession::new(&client.inner, client.open_until(deadline).await?))
    }

    fn new(client: &'a Arc<Inner>, id: SessionId) -> Self {
        let mut sessions = client.sessions.0.lock();
        sessions.in_use += 1;
        sessions.start_closer(client);
        UsedSession { client, session: Session { id, next: 1 } }
    }

    /// Returns the session to the pool, after its command has a known outcome.
    pub(super) fn put_back(self, next: u64) {
        let mut sessions = self.client.sessions.0.lock();
        sessions.in_use -= 1;
        sessions.idle.push(Session { next, ..self.session });
        std::mem::forget(self);
    }

    /// Forgets a session that has ended, or in which the caller may repeat its command.
    pub(super) fn abandon(self) {
        self.client.sessions.0.lock().in_use -= 1;
        std::mem::forget(self);
    }
}

impl Drop for UsedSession<'_> {
    fn drop(&mut self) {
        let mut sessions = self.client.sessions.0.lock();
        sessions.in_use -= 1;
        sessions.surplus.push(self.session.id);
        sessions.start_closer(self.client);
    }
}

/// Keeps the client alive only while it closes sessions.
async fn close_surplus(client: Weak<Inner>) {
    loop {
        sleep(CLOSING_INTERVAL).await;
        let Some(inner) = client.upgrade().filter(|inner| !inner.is_closed()) else { return };
        let Some(surplus) = inner.sessions.next_round() else { return };
        let client = Client::of(inner, ClientConfig::TIMEOUT);
        let mut closing = client.begin_closing(surplus, client.deadline());
        while let Some(Ok(still_open)) = closing.join_next().await {
            client.inner.sessions.0.lock().surplus.extend(still_open);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_closes_only_some_of_many_sessions() {
        let pool = SessionPool::default();
        pool.0.lock().surplus.extend((1..=300).map(SessionId));
        let rounds: Vec<_> = std::iter::from_fn(|| Some(pool.next_round()?.len())).collect();
        assert_eq!(rounds, [128, 128, 44]);
    }
}
