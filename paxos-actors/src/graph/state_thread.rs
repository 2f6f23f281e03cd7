//! The thread of the state machine, and the memory that it starts with.
//!
//! An allocator such as glibc's gives each thread an arena, and keeps freed memory in the arena
//! that it came from. If one thread has decoded a state and another one overwrites its entries,
//! both arenas grow to the size of the state. So a temporary thread recovers the state, and the
//! thread of the state machine starts directly after its end and inherits its arena. That thread
//! cannot do the recovery itself, because an [`Arbiter`] has a smaller stack.

use std::{io, panic, thread};

use actix::Arbiter;

use crate::runtime::router::STACK_BYTES;

/// Stops the thread unless it is taken.
#[derive(Default)]
pub(super) struct StateThread(Option<Arbiter>);

impl StateThread {
    /// Runs the recovery of a state in memory, and then starts the thread.
    pub(super) fn after<T: Send>(recover: impl FnOnce() -> T + Send) -> io::Result<(T, Self)> {
        let builder = thread::Builder::new().name("recovery".to_owned()).stack_size(STACK_BYTES);
        let joined =
            thread::scope(|scope| builder.spawn_scoped(scope, recover).map(|thread| thread.join()));
        let recovered = joined?.unwrap_or_else(|panic| panic::resume_unwind(panic));
        Ok((recovered, StateThread(Some(Arbiter::try_new()?))))
    }

    /// Starts the thread if it does not run yet.
    pub(super) fn take(mut self) -> io::Result<Arbiter> {
        self.0.take().map_or_else(Arbiter::try_new, Ok)
    }
}

impl Drop for StateThread {
    fn drop(&mut self) {
        if let Some(thread) = &self.0 {
            thread.stop();
        }
    }
}
