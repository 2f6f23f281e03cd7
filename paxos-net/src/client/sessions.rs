//! The sessions of a client.

use std::sync::Arc;

use parking_lot::Mutex;
use paxos_core::SessionId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::client::delays::within_moving;

/// A command stops waiting for a session when one of this many parts of its time is left. Otherwise
/// all commands of a long queue would start too late, and end with an unknown outcome.
const TIME_PARTS: u32 = 8;

/// The sessions of a client. Each session has at most one command outstanding, so the number of
/// sessions limits the number of commands in flight.
pub(crate) struct SessionPool {
    idle: Mutex<Vec<Session>>,
    permits: Arc<Semaphore>,
}

/// A session and the sequence number of its next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) next: u64,
}

/// Permission to have one command in flight.
pub(crate) struct SessionPermit {
    sessions: Arc<SessionPool>,
    _permit: OwnedSemaphorePermit,
}

impl SessionPool {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(max.clamp(1, Semaphore::MAX_PERMITS)));
        Arc::new(SessionPool { idle: Mutex::default(), permits })
    }

    /// Waits for a permit. Returns `None` if there is none in time for an answer by the deadline.
    pub(crate) async fn reserve(
        self: &Arc<Self>,
        deadline: impl Fn() -> Instant,
    ) -> Option<SessionPermit> {
        let permits = || self.permits.clone();
        let permit = match permits().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                let answer_time = deadline().saturating_duration_since(Instant::now()) / TIME_PARTS;
                let last_start = move || deadline() - answer_time;
                Box::pin(within_moving(last_start, permits().acquire_owned())).await?.ok()?
            }
        };
        Some(SessionPermit { sessions: self.clone(), _permit: permit })
    }

    /// Takes all idle sessions out of the pool, to close them.
    pub(crate) fn drain(&self) -> Vec<Session> {
        std::mem::take(&mut *self.idle.lock())
    }
}

impl SessionPermit {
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
