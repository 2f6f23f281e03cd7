//! Keeps room for the threads that libraries start for a node. tokio and actix panic if the system
//! refuses one, and the node would then run without its HTTP server or the checks of its files.

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};

use crate::config::start_error::StartError;

/// One thread for blocking tasks, and three for short tasks that could take its place.
pub(super) const TASK_THREADS: usize = 4;

/// The workers of the HTTP server, the thread that accepts its connections, and one more for the
/// server that answers during a long start. So a limit that suits a short start suits a long one.
pub(super) const HTTP_THREADS: usize = 4;

/// Idle threads, which end when this value is dropped.
pub(super) struct ThreadReserve(Vec<(Sender<()>, JoinHandle<()>)>);

impl ThreadReserve {
    pub(super) fn start(count: usize) -> Result<Self, StartError> {
        let mut reserve = ThreadReserve(Vec::new());
        for _ in 0..count {
            let (keep, dropped) = channel();
            let idle = move || dropped.recv().unwrap_or_default();
            let thread = thread::Builder::new().name("reserve".to_owned()).spawn(idle);
            reserve.0.push((keep, thread.map_err(StartError::no_thread)?));
        }
        Ok(reserve)
    }
}

impl Drop for ThreadReserve {
    fn drop(&mut self) {
        let threads: Vec<_> = self.0.drain(..).map(|(_keep, thread)| thread).collect();
        for thread in threads {
            thread.join().ok();
        }
    }
}
