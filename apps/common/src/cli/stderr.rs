//! Writes to stderr without blocking the caller: a stopped terminal or a full pipe must not stop a
//! node, a lock holder or a reader.

use std::io::{self, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use crate::cli::escape::escape_log;

/// Maximum number of texts that wait for stderr. Further ones are dropped and counted.
const QUEUE_MAX: usize = 4096;

/// Maximum time that [`flush`] waits.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static WRITER: LazyLock<Writer> = LazyLock::new(Writer::start);

struct Writer {
    queue: SyncSender<Job>,
    dropped: AtomicU64,
}

enum Job {
    Write(Vec<u8>),
    /// Confirm that everything before is written.
    Confirm(SyncSender<()>),
}

impl Writer {
    fn start() -> Writer {
        let (queue, jobs) = sync_channel(QUEUE_MAX);
        thread::spawn(move || work(&jobs));
        Writer { queue, dropped: AtomicU64::new(0) }
    }
}

fn work(jobs: &Receiver<Job>) {
    for job in jobs {
        let mut stderr = io::stderr().lock();
        // If stderr is closed, there is no other place to report that.
        match job {
            Job::Write(text) => stderr.write_all(&text).ok(),
            Job::Confirm(written) => written.try_send(()).ok(),
        };
        let dropped = WRITER.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            writeln!(stderr, "{dropped} lines were dropped, because nobody read stderr").ok();
        }
    }
}

/// Writes a text to stderr, or drops it if too many wait.
pub fn write(text: impl Into<Vec<u8>>) {
    if WRITER.queue.try_send(Job::Write(text.into())).is_err() {
        WRITER.dropped.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits until everything is written, but only for a moment. Must be called before the process
/// ends.
pub fn flush() {
    let (written, confirmed) = sync_channel(1);
    if WRITER.queue.try_send(Job::Confirm(written)).is_ok() {
        confirmed.recv_timeout(FLUSH_TIMEOUT).ok();
    }
}

/// Stderr as a writer for the log.
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        write(escape_log(&String::from_utf8_lossy(text)));
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
