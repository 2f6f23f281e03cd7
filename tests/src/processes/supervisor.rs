//! Starts a process again whenever it ends, as systemd or Kubernetes do.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::NamedTempFile;

use crate::processes::wait::until;

/// The supervisor notices the end of its process within this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A failed test prints this many lines of each log.
const PRINTED_LINES: usize = 30;

/// A process with the thread that restarts it. Dropping it kills the process.
pub struct Supervisor {
    /// The thread runs while the sender exists.
    running: Option<(Sender<()>, JoinHandle<()>)>,
    exits: Arc<AtomicUsize>,
    log: NamedTempFile,
}

impl Supervisor {
    /// Starts the first run. From now on, no child of this process leaves a core dump.
    ///
    /// # Panics
    /// If the log cannot be created.
    pub fn start(mut command: Command) -> Supervisor {
        let no_dumps = Rlimit { current: Some(0), ..getrlimit(Resource::Core) };
        setrlimit(Resource::Core, no_dumps).expect("a limit can be lowered");
        let log = NamedTempFile::new().expect("a temporary file can be created");
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        command.stderr(log.reopen().expect("the log can be opened"));
        let exits = Arc::new(AtomicUsize::new(0));
        let counted = exits.clone();
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            while run_once(&mut command, &stopped) {
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        Supervisor { running: Some((stop, thread)), exits, log }
    }

    /// How often the process has ended.
    pub fn exits(&self) -> usize {
        self.exits.load(Ordering::Relaxed)
    }

    /// The text on stderr of all runs.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits until the log contains a text.
    pub fn await_log(&self, text: &str) {
        until(text, || self.log().find(text));
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().ok();
        }
        if thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(PRINTED_LINES)..].join("\n");
            eprintln!("the log of a process after {} exits:\n{last}", self.exits());
        }
    }
}

/// Returns whether the process has ended by itself.
fn run_once(command: &mut Command, stopped: &Receiver<()>) -> bool {
    let mut child = command.spawn().expect("an app can be run");
    let mut has_ended = false;
    while !has_ended && stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        has_ended = child.try_wait().expect("a child can be waited for").is_some();
    }
    child.kill().ok();
    child.wait().expect("a child can be waited for");
    has_ended
}
