//! The sessions of a client.

use std::pin::pin;

use parking_lot::Mutex;
use paxos_core::SessionId;
use paxos_core::internal::Operation;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::client::delays::within_moving;
use crate::wire::protocol::Call;

/// A command stops waiting for a session when one of this many parts of its time is left. Otherwise
/// all commands of a long queue would start too late, and end with an unknown outcome.
const TIME_PARTS: u32 = 8;

/// The sessions of a client. Each session has at most one command outstanding, so the number of
/// sessions limits the number of commands in flight.
pub(crate) struct SessionPool {
    idle: Mutex<Vec<Session>>,
    permits: Semaphore,
}

/// A session and the sequence number of its next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) next: u64,
}

/// Permission to have one command in flight.
pub(crate) struct SessionPermit<'a> {
    sessions: &'a SessionPool,
    _permit: SemaphorePermit<'a>,
}

impl SessionPool {
    pub(crate) fn new(max: usize) -> Self {
        let permits = Semaphore::new(max.clamp(1, Semaphore::MAX_PERMITS));
        SessionPool { idle: Mutex::default(), permits }
    }

    /// Waits for a permit. Returns `None` if there is none in time for an answer by the deadline.
    pub(crate) async fn reserve(
        &self,
        deadline: impl Fn() -> Instant,
    ) -> Option<SessionPermit<'_>> {
        let permit = match self.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                let answer_time = deadline().saturating_duration_since(Instant::now()) / TIME_PARTS;
                let last_start = || deadline() - answer_time;
                within_moving(&last_start, pin!(self.permits.acquire())).await?.ok()?
            }
        };
        Some(SessionPermit { sessions: self, _permit: permit })
    }

    /// Takes all idle sessions out of the pool, to close them.
    pub(crate) fn drain(&self) -> Vec<Session> {
        std::mem::take(&mut *self.idle.lock())
    }
}

impl Session {
    /// Makes a command the next one of this session.
    pub(crate) fn number(self, call: &mut Call) {
        if let Call::Operate(Operation::Run { session, sequence, .. }) = call {
            *session = self.id;
            *sequence = self.next;
        }
    }
}

impl SessionPermit<'_> {
    /// Takes an idle session out of the pool. If the future of a command is dropped, its session
    /// does not return, because the next sequence number is unknown.
    pub(crate) fn take(&self) -> Option<Session> {
        self.sessions.idle.lock().pop()
    }

    /// Returns a session to the pool after its last command has a known outcome.
    pub(crate) fn put_back(&self, session: Session) {
        self.sessions.idle.lock().push(session);
    }
}
