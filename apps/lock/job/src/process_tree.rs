//! The processes of a job: a command, and all processes that it has started.

use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process_group};

use crate::control_group::ControlGroup;
use crate::process_info::ProcessInfo;
use crate::processes::{children_of, in_group, with_descendants, with_orphans};
use crate::system::KEEPS_ORPHANS;

/// A process of another user that outlasts SIGKILL by this time cannot be stopped.
pub const REACTION_TIME: Duration = Duration::from_secs(1);

/// How often [`ProcessTree::kill`] looks for processes that have started since its last look.
const SWEEPS_MAX: usize = 16;

/// A command in a process group of its own, and its descendants in any group or session.
pub struct ProcessTree {
    /// The parent of the command, which also adopts its orphans.
    parent: Pid,
    /// Children of `parent` that do not belong to the job.
    strangers: Vec<ProcessInfo>,
    /// The id of the command, and of its process group.
    command: Pid,
    /// Until the command ends, the system cannot reuse its id.
    command_runs: bool,
    control_group: Option<ControlGroup>,
}

impl ProcessTree {
    /// The tree of a running command, which is the only child of `parent`.
    pub fn new(parent: Pid, command: Pid, control_group: Option<ControlGroup>) -> ProcessTree {
        ProcessTree { parent, strangers: Vec::new(), command, command_runs: true, control_group }
    }

    /// The id of the command, and of its process group.
    pub fn command(&self) -> Pid {
        self.command
    }

    /// The id of the command, unless it has ended.
    pub fn running_command(&self) -> Option<Pid> {
        self.command_runs.then_some(self.command)
    }

    /// Records that the command has ended. Other processes may still run.
    pub fn on_command_end(&mut self) {
        self.command_runs = false;
    }

    /// Records that the parent has died, so that this process has adopted the tree. `strangers` are
    /// its other children.
    pub fn on_parent_death(&mut self, strangers: Vec<ProcessInfo>) {
        self.parent = getpid();
        self.strangers = strangers;
        // Nothing reports the end of the command any more.
        self.command_runs = false;
    }

    /// The running processes, each after its parent.
    pub fn processes(&self) -> Vec<ProcessInfo> {
        with_descendants(self.roots())
    }

    /// Whether all processes have ended and were reaped. A list can miss a process that starts
    /// meanwhile. It cannot miss all its ancestors, if this process is the one that reaps them.
    pub fn is_gone(&self) -> bool {
        self.roots().is_empty()
    }

    /// Whether only processes of other users run. An empty list proves nothing: it may have missed
    /// a short-lived process.
    pub fn is_out_of_reach(&self) -> bool {
        let processes = self.processes();
        !processes.is_empty() && processes.iter().all(ProcessInfo::is_protected)
    }

    /// Sends a signal to the process group of the command. Stopped processes are continued, so that
    /// they can handle it.
    pub fn signal_group(&self, signal: Signal) {
        self.send_to_group(signal);
        self.send_to_group(Signal::CONT);
    }

    /// Sends a signal to the process group of the command, and does not continue stopped processes.
    pub fn send_to_group(&self, signal: Signal) {
        if self.command_runs || self.processes().iter().any(|process| self.is_in_group(process)) {
            // Fails if the group has just ended, or if all its processes belong to another user.
            kill_process_group(self.command, signal).ok();
        }
    }

    /// Sends SIGTERM to each process, and continues it. Processes that start later get none: they
    /// may be the cleanup that this signal asks for.
    pub fn terminate(&self) {
        // If the system cannot adopt orphans, further walks would only delay the signal.
        let processes =
            if KEEPS_ORPHANS { with_orphans(|| self.roots()) } else { self.processes() };
        // `signal_group` walks the tree only once, so it could miss the last process of the group.
        if self.command_runs || processes.iter().any(|process| self.is_in_group(process)) {
            // Both fail if the group has just ended, or if it belongs to another user.
            kill_process_group(self.command, Signal::TERM).ok();
            kill_process_group(self.command, Signal::CONT).ok();
        }
        for process in processes {
            // A process may have left the group since it was listed, as `timeout` does.
            if !self.is_in_group(&process) || process.has_left_group() {
                process.signal(Signal::TERM).ok();
                process.signal(Signal::CONT).ok();
            }
        }
    }

    /// Sends SIGKILL to each process. A list of processes is not atomic, so the caller repeats this
    /// until the job has ended.
    pub fn kill(&self) {
        let mut found = self.processes();
        self.send_to_group(Signal::KILL);
        self.kill_control_group();
        let mut killed = Vec::new();
        for _ in 0..SWEEPS_MAX {
            found.retain(|process| {
                !killed.contains(process) && process.signal(Signal::KILL).is_ok()
            });
            if found.is_empty() {
                return;
            }
            killed.append(&mut found);
            found = self.processes();
        }
    }

    /// Whether there is a control group, which can kill processes of other users.
    pub fn has_control_group(&self) -> bool {
        self.control_group.is_some()
    }

    /// Kills all processes in the control group, also those of other users.
    pub fn kill_control_group(&self) {
        if let Some(group) = &self.control_group {
            group.kill().ok();
        }
    }

    /// The processes that SIGKILL cannot reach.
    pub fn survivors(&self) -> Vec<ProcessInfo> {
        let mut survivors = self.processes();
        survivors.retain(ProcessInfo::is_protected);
        survivors
    }

    /// The processes from which all others descend.
    fn roots(&self) -> Vec<ProcessInfo> {
        let mut roots = children_of(self.parent);
        roots.retain(|process| !self.strangers.contains(process));
        if !KEEPS_ORPHANS {
            roots.extend(in_group(self.command));
        }
        roots
    }

    fn is_in_group(&self, process: &ProcessInfo) -> bool {
        process.group == self.command.as_raw_nonzero().get()
    }
}
