//! A command in its own process group, so that its child processes are stopped with it.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::thread;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;

use crate::commands::control_group::ControlGroup;
use crate::commands::process_info::ProcessInfo;
use crate::commands::processes;

/// Changes that may wait to be handled. Then the thread that watches the command waits.
const CHANGES_MAX: usize = 16;

/// A running command and all processes that it started, unless they left the group.
pub struct ProcessGroup {
    child: Child,
    id: Pid,
    changes: Receiver<Change>,
    control_group: Option<ControlGroup>,
}

/// A change of the state of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A signal has stopped it.
    Stopped(Signal),
    /// It has ended. Its child processes may still run.
    Ended,
}

impl ProcessGroup {
    /// Starts a command, which joins the control group.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn start(
        mut command: Command,
        control_group: Option<ControlGroup>,
    ) -> io::Result<ProcessGroup> {
        // If SIGCHLD is ignored, which is inherited from the parent process, the system reaps
        // children and discards their status. Installing a signal handler prevents that.
        drop(signal(SignalKind::child())?);
        let (sender, changes) = channel(CHANGES_MAX);
        let (id_sender, started) = oneshot::channel();
        // The thread starts first, so that the command never runs without it.
        thread::Builder::new().spawn(move || {
            if let Ok(id) = started.blocking_recv() {
                watch(id, &sender);
            }
        })?;
        let child = command.process_group(0).spawn()?;
        let id = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let id = id.ok_or_else(|| io::Error::other("the child has no process id"))?;
        id_sender.send(id).ok();
        Ok(ProcessGroup { child, id, changes, control_group })
    }

    /// The id of the group, which is also the process id of the command.
    pub fn id(&self) -> Pid {
        self.id
    }

    /// Sends a signal to all processes of the group. Stopped processes are continued, so that they
    /// can handle it.
    pub fn signal(&self, signal: Signal) {
        self.send(signal);
        self.send(Signal::CONT);
    }

    /// Sends a signal, and does not continue stopped processes.
    pub fn send(&self, signal: Signal) {
        // Fails if the group has already ended, or if all its processes belong to another user.
        kill_process_group(self.id, signal).ok();
    }

    /// Kills all processes of the command, also those that have left the group.
    pub fn kill_all(&self) {
        self.signal(Signal::KILL);
        for process in processes::descendants() {
            process.signal(Signal::KILL).ok();
        }
        self.kill_control_group();
    }

    /// Whether there is a control group, which can kill processes of other users.
    pub fn has_control_group(&self) -> bool {
        self.control_group.is_some()
    }

    /// Kills all processes in the control group, also those of other users. Returns whether there
    /// is a control group.
    pub fn kill_control_group(&self) -> bool {
        self.control_group.as_ref().is_some_and(|group| group.kill().is_ok())
    }

    /// The next change of the command.
    pub async fn changed(&mut self) -> Change {
        // If the thread failed, `reap` waits for the command instead.
        self.changes.recv().await.unwrap_or(Change::Ended)
    }

    /// The processes that still run.
    pub fn running(&self) -> Vec<ProcessInfo> {
        processes::in_group(self.id)
    }

    /// Returns the exit status of the ended command. The group must not be used afterwards.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn reap(mut self) -> io::Result<ExitStatus> {
        self.child.wait()
    }
}

/// Sends each change of a process, until it has ended.
fn watch(id: Pid, changes: &Sender<Change>) {
    loop {
        // `NOWAIT` leaves an ended child as a zombie. So the system cannot reuse its process id,
        // which is also the id of the group.
        let options = WaitIdOptions::EXITED | WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT;
        let change = match waitid(WaitId::Pid(id), options) {
            Err(rustix::io::Errno::INTR) => continue,
            Ok(Some(status)) if status.stopped() => {
                let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
                waitid(WaitId::Pid(id), options).ok();
                let signal = status.stopping_signal().and_then(Signal::from_named_raw);
                Change::Stopped(signal.unwrap_or(Signal::STOP))
            }
            _ => Change::Ended,
        };
        // The receiver may have been dropped.
        changes.blocking_send(change).ok();
        if change == Change::Ended {
            return;
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // After `reap`, the system may have reused the process id.
        if let Ok(None) = self.child.try_wait() {
            self.signal(Signal::KILL);
        }
    }
}
