//! Writes to stderr without blocking the caller: a stopped terminal or a full pipe must not stop a
//! node, a lock holder or a reader.

use std::io::{self, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Duration;

use serde_json::json;
use tracing::Level;

use crate::cli::escape::{escape_json, escape_log};

/// Maximum number of texts that wait for stderr. Further ones are dropped and counted.
const QUEUE_MAX: usize = 4096;

/// Maximum time that [`flush`] waits.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static WRITER: LazyLock<Writer> = LazyLock::new(Writer::start);

/// Whether each line must be a JSON object.
static IS_JSON: AtomicBool = AtomicBool::new(false);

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
        // A panic here would deadlock, because its hook needs this writer.
        thread::Builder::new().spawn(move || work(&jobs)).ok();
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
            let text = format!("{dropped} lines were dropped, because nobody read stderr\n");
            stderr.write_all(&formatted(Level::WARN, text.into())).ok();
        }
    }
}

/// Writes a text to stderr, or drops it if too many wait. With `--log json`, it becomes the message
/// of one JSON object.
pub fn write(text: impl Into<Vec<u8>>) {
    let text = text.into();
    let level = if text.starts_with(b"warning: ") { Level::WARN } else { Level::INFO };
    enqueue(formatted(level, text));
}

/// Writes a warning that must not get lost, and waits for as long as stderr blocks.
pub fn warn_and_wait(text: &str) {
    flush();
    let text = formatted(Level::WARN, format!("warning: {text}\n").into());
    // If stderr is closed, there is no other place to report that.
    io::stderr().write_all(&text).ok();
}

/// Writes the reason for which the process ends, and waits for that.
pub(crate) fn write_error(text: &str) {
    enqueue(formatted(Level::ERROR, format!("{}\n", text.trim_end()).into()));
    flush();
}

pub(crate) fn use_json(is_json: bool) {
    IS_JSON.store(is_json, Ordering::Relaxed);
}

/// As JSON, a text has the fields of a line of the log.
fn formatted(level: Level, text: Vec<u8>) -> Vec<u8> {
    if !IS_JSON.load(Ordering::Relaxed) {
        return text;
    }
    let line = json!({
        "timestamp": format!("{:.6}", jiff::Timestamp::now()),
        "level": level.as_str(),
        "message": String::from_utf8_lossy(&text).trim_end(),
        "target": "paxos_app",
    });
    format!("{}\n", escape_json(&line.to_string())).into()
}

fn enqueue(text: Vec<u8>) {
    match WRITER.queue.try_send(Job::Write(text)) {
        Ok(()) => {}
        // The system has provided no thread for the writer.
        Err(TrySendError::Disconnected(Job::Write(text))) => {
            io::stderr().write_all(&text).ok();
        }
        Err(_) => {
            WRITER.dropped.fetch_add(1, Ordering::Relaxed);
        }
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
        enqueue(escape_log(&String::from_utf8_lossy(text)).into());
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
