//! Events that shut a process down in order: SIGINT, SIGTERM, the end of stdin, and a reader of
//! stdout that has gone away.

use std::future::Future;
use std::io::{self, Read};
use std::thread;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::cli::exit::Exit;
use crate::cli::system;

/// Receives SIGINT and SIGTERM from the moment it is created.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the signal handlers. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the operating system refuses a handler.
    pub fn catch() -> io::Result<Self> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Waits for a signal and returns the matching exit code.
    pub async fn next(&mut self) -> Exit {
        tokio::select! {
            _ = self.interrupt.recv() => Exit::Interrupted,
            _ = self.terminate.recv() => Exit::Terminated,
        }
    }
}

/// Whether this process was started with a signal ignored, as `nohup` does with SIGHUP. Must be
/// called before a handler for the signal is installed. On other systems than Linux, it is false.
pub fn is_ignored(signal: SignalKind) -> bool {
    system::ignored_signals().is_some_and(|mask| mask >> (signal.as_raw_value() - 1) & 1 == 1)
}

/// Runs `work` until it completes or a signal arrives. A signal drops `work`, which stops its child
/// processes and removes its temporary folders.
///
/// # Errors
/// The errors of `work`.
pub async fn unless_stopped(
    work: impl Future<Output = anyhow::Result<Exit>>,
) -> anyhow::Result<Exit> {
    let mut signals = Signals::catch()?;
    tokio::select! {
        exit = work => exit,
        exit = signals.next() => Ok(exit),
    }
}

/// Like [`unless_stopped`], for a command that may print nothing for a long time. It also ends when
/// the reader of stdout has gone away, as `grep -m1` does after its match.
///
/// # Errors
/// The errors of `work`.
pub async fn while_read(work: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    tokio::select! {
        exit = unless_stopped(work) => exit,
        () = stdout_closed() => Ok(Exit::ClosedPipe),
    }
}

/// Resolves when stdout is a pipe or a terminal that was closed at the other end.
async fn stdout_closed() {
    let (sender, closed) = oneshot::channel();
    thread::spawn(move || {
        let stdout = io::stdout();
        // Without requested events, only an error or the end of the connection is reported.
        let mut polled = [PollFd::new(&stdout, PollFlags::empty())];
        while poll(&mut polled, None).is_err_and(|error| error == Errno::INTR) {}
        sender.send(()).ok();
    });
    closed.await.ok();
}

/// Resolves when stdin is closed. A separate thread reads it, because not every stdin can be
/// polled.
pub async fn stdin_closed() {
    let (sender, closed) = oneshot::channel();
    thread::spawn(move || {
        let mut bytes = [0; 256];
        while io::stdin().read(&mut bytes).is_ok_and(|count| count > 0) {}
        // The receiver is gone if the process stops for another reason.
        sender.send(()).ok();
    });
    closed.await.ok();
}
