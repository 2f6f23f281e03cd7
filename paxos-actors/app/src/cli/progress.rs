//! Reports the progress of a long step to stderr.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use paxos_actors::internal::{AdminAdvice, CopyListener};

use crate::cli::output::Output;

/// The time between two messages, and before the first one.
const INTERVAL: Duration = Duration::from_secs(1);

/// Writes a message each second until it is dropped. It has a thread, because a step may block.
pub(crate) struct Progress {
    bytes: Arc<AtomicU64>,
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Progress {
    /// Begins a step. `total` is its number of bytes, if that is known.
    pub(crate) fn start(output: &Output, step: String, total: Option<u64>) -> Self {
        let output = output.clone();
        let began = Instant::now();
        let bytes = Arc::<AtomicU64>::default();
        let (running, ended) = channel();
        let counted = bytes.clone();
        let thread = thread::Builder::new().spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let amount = amount(counted.load(Ordering::Relaxed), total);
                output.message(format_args!("{step}: {amount}{} s", began.elapsed().as_secs()));
            }
        });
        // Without a thread, the step runs silently.
        Progress { bytes, thread: thread.ok().map(|thread| (running, thread)) }
    }

    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.thread.take() {
            drop(running);
            thread.join().ok();
        }
    }
}

impl CopyListener for Output {
    fn advice(&self) -> &'static AdminAdvice {
        &AdminAdvice::OPTIONS
    }

    fn message(&self, text: &str) {
        Output::message(self, text);
    }

    fn warning(&self, text: &str) {
        Output::warning(text);
    }

    fn begin_step(&self, step: String, total: Option<u64>) -> Box<dyn Fn(usize) + Send> {
        let progress = Progress::start(self, step, total);
        Box::new(move |bytes| progress.add(bytes))
    }
}

fn amount(done: u64, total: Option<u64>) -> String {
    match (done, total) {
        (0, None) => String::new(),
        (_, None) => format!("{} after ", ByteSize(done)),
        (_, Some(total)) => format!("{} of {} after ", ByteSize(done), ByteSize(total)),
    }
}
