//! Events that shut a process down in order: SIGINT, SIGTERM, the end of stdin, and a reader of
//! stdout that has gone away.

use std::future::Future;
use std::io::{self, IsTerminal, Read};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::cli::exit::Exit;
use crate::cli::{stderr, system};

/// The interval between two attempts to start a thread.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

    /// Whether this process was started with a signal ignored, as `nohup` does with SIGHUP. Must be
    /// called before a handler for the signal is installed. On other systems than Linux, it is
    /// false.
    pub fn is_ignored(signal: SignalKind) -> bool {
        system::ignored_signals().is_some_and(|mask| mask >> (signal.as_raw_value() - 1) & 1 == 1)
    }
}

/// Lets a server continue after SIGHUP, which tools send to make it read its files again. systemd
/// takes an end by that signal for a success, and would not restart the server. At a terminal,
/// SIGHUP means that the terminal has closed, and still ends the process.
///
/// Must be called within a tokio runtime.
pub(crate) fn survive_hangup() -> io::Result<()> {
    if io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal() {
        return Ok(());
    }
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            stderr::write(
                "SIGHUP has no effect: new certificates need no signal, and new settings need a \
                 restart\n",
            );
        }
    });
    Ok(())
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

/// Resolves when stdout is a pipe or a terminal that was closed at the other end.
pub(crate) async fn stdout_closed() {
    let wait = || {
        let stdout = io::stdout();
        // Linux always reports an error or the end of the connection, but macOS only on request.
        let mut polled = [PollFd::new(&stdout, PollFlags::HUP)];
        while poll(&mut polled, None).is_err_and(|error| error == Errno::INTR) {}
        // On macOS, `poll` also returns for a device that it cannot watch, such as /dev/null.
        while !polled[0].revents().intersects(PollFlags::HUP | PollFlags::ERR) {
            thread::park();
        }
    };
    watch_on_thread("stdout", thread::Builder::new, wait).await;
}

/// Resolves when stdin is closed. A separate thread reads it, because not every stdin can be
/// polled.
pub async fn stdin_closed() {
    let wait = || {
        let mut bytes = [0; 256];
        while io::stdin().read(&mut bytes).is_ok_and(|count| count > 0) {}
    };
    watch_on_thread("stdin", thread::Builder::new, wait).await;
}

/// Resolves when `wait` has returned. A lack of threads delays it, and does not stop the process.
async fn watch_on_thread(stream: &str, mut builder: impl FnMut() -> thread::Builder, wait: fn()) {
    let mut has_warned = false;
    loop {
        let (sender, closed) = oneshot::channel();
        let started = builder().spawn(move || {
            wait();
            // The receiver is gone if the process stops for another reason.
            sender.send(()).ok();
        });
        let Err(error) = started else {
            closed.await.ok();
            return;
        };
        if !has_warned {
            has_warned = true;
            stderr::write(format!(
                "warning: the system provides no thread to watch {stream}: {error}. Check the \
                 limits on memory and threads\n"
            ));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_watch_waits_until_its_thread_can_start() {
        let mut stacks = [usize::MAX / 4, 1 << 20].into_iter();
        let builder = || thread::Builder::new().stack_size(stacks.next().unwrap());
        watch_on_thread("a test", builder, || {}).await;
        assert_eq!(stacks.next(), None);
    }
}
