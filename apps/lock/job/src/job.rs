//! A job as its supervisor sees it: a tree of processes below a [guard](super::guard_process).

use std::ffi::OsString;
use std::io;
use std::mem;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::child::{ChildSocket, socket_pair};
use crate::control_group::ControlGroup;
use crate::guard_process::{CLOCK_CHECK_INTERVAL, GuardReport, hidden_command};
use crate::process_info::ProcessInfo;
use crate::process_tree::ProcessTree;
use crate::processes::children_of;
use crate::system::{adopt_orphans, reap_orphans};

/// The guard learns of no smaller change of the end of the ttl. Each reading of it differs a bit.
const TTL_END_PRECISION: Duration = Duration::from_millis(1);

/// What to start.
pub struct JobSpec {
    /// The name of this program, under which `ps` shows the guard.
    pub supervisor_name: &'static str,
    /// The program and its arguments.
    pub line: Vec<OsString>,
    /// Variables in addition to those of this process.
    pub variables: Vec<(&'static str, OsString)>,
    /// Variables of this process that neither the guard nor the command gets.
    pub hidden_variables: &'static [&'static str],
    /// With a control group, processes of other users can be killed too.
    pub control_group: Option<ControlGroup>,
}

/// A running job. If this value is dropped, the guard stops the job as if this process had died.
pub struct GuardedJob {
    tree: ProcessTree,
    guard: Child,
    guard_has_died: bool,
    reports: Lines<BufReader<OwnedReadHalf>>,
    ttl_end: watch::Sender<Duration>,
    child_socket: ChildSocket,
    children: unix::Signal,
    /// Children that this process had before, as `tee` in `program > >(tee log)`.
    strangers: Vec<ProcessInfo>,
}

/// A change of the state of a job.
#[derive(Clone, Copy, Debug)]
pub enum JobChange {
    /// A signal has stopped the command.
    CommandStopped(Signal),
    /// The command has ended. Other processes may still run.
    CommandEnded(ExitStatus),
    /// The guard has died, and nothing would stop the job after the death of this process.
    GuardDied,
    /// All processes have ended.
    Ended,
}

impl GuardedJob {
    /// Starts the guard, and through it the command. If this process dies, the guard sends SIGKILL
    /// when the [uptime](super::system::uptime) is `ttl_end`, or immediately with `kills_at_once`.
    ///
    /// # Errors
    /// The error of the operating system. The command has not started then.
    pub async fn start(
        spec: JobSpec,
        ttl_end: Duration,
        kills_at_once: bool,
    ) -> io::Result<GuardedJob> {
        // If SIGCHLD is ignored, which is inherited from the parent process, the system reaps
        // children and discards their status. Installing a signal handler prevents that.
        let children = signal(SignalKind::child())?;
        let strangers = children_of(getpid());
        adopt_orphans();
        let (mut child_socket, stdin) = ChildSocket::open()?;
        let (socket, stdout) = socket_pair()?;
        let folder = spec.control_group.as_ref().map(ControlGroup::folder);
        // The block closes the ends of the sockets that belong to the guard. Otherwise this process
        // would not notice its death.
        let guard = {
            let mut guard = hidden_command(spec.supervisor_name.as_ref(), "guard", folder)?;
            for name in spec.hidden_variables {
                guard.env_remove(name);
            }
            guard
                .args(["--ttl-end", &ttl_end.as_micros().to_string()])
                .args(kills_at_once.then_some("--kill"))
                .envs(spec.variables)
                .stdin(stdin)
                .stdout(stdout)
                .spawn()?
        };
        let (reports, to_guard) = socket.into_split();
        let mut reports = BufReader::new(reports).lines();
        let command = match next_report(&mut reports).await {
            Some(GuardReport::Started(id)) => Pid::from_raw(id),
            _ => None,
        };
        let command = command.ok_or_else(|| io::Error::other("its guard process has ended"))?;
        child_socket.start(&spec.line).await?;
        let (ttl_end, ttl_ends) = watch::channel(ttl_end);
        tokio::spawn(send_ttl_ends(ttl_ends, to_guard));
        let tree = ProcessTree::new(Pid::from_child(&guard), command, spec.control_group);
        let guard_has_died = false;
        Ok(GuardedJob {
            tree,
            guard,
            guard_has_died,
            reports,
            ttl_end,
            child_socket,
            children,
            strangers,
        })
    }

    /// Its processes.
    pub fn tree(&self) -> &ProcessTree {
        &self.tree
    }

    /// Tells the guard when the ttl ends.
    pub fn extend_until(&self, ttl_end: Duration) {
        if ttl_end.saturating_sub(*self.ttl_end.borrow()) >= TTL_END_PRECISION {
            self.ttl_end.send_replace(ttl_end);
        }
    }

    /// Sends SIGKILL to each process of the job.
    pub fn kill(&self) {
        self.tree.kill();
        if !self.guard_has_died {
            // A stopped guard would never report the end.
            kill_process(Pid::from_child(&self.guard), Signal::CONT).ok();
        }
    }

    /// The next change. Dropping the future loses none.
    pub async fn changed(&mut self) -> JobChange {
        while !self.guard_has_died {
            tokio::select! {
                report = next_report(&mut self.reports) => return self.on_report(report),
                _ = self.children.recv() => reap_orphans(Pid::from_child(&self.guard)),
            }
        }
        while !self.tree.is_gone() {
            reap_orphans(Pid::from_child(&self.guard));
            sleep(CLOCK_CHECK_INTERVAL / 2).await;
        }
        JobChange::Ended
    }

    /// Ends the guard. Processes that still run continue.
    ///
    /// # Errors
    /// Why the command did not start, if it did not.
    pub async fn finish(mut self) -> io::Result<()> {
        // Both do nothing if the guard has ended.
        self.guard.kill().ok();
        self.guard.wait().ok();
        self.child_socket.start_error().await.map_or(Ok(()), Err)
    }

    fn on_report(&mut self, report: Option<GuardReport>) -> JobChange {
        match report {
            Some(GuardReport::Stopped(signal)) => {
                JobChange::CommandStopped(Signal::from_named_raw(signal).unwrap_or(Signal::STOP))
            }
            Some(GuardReport::Ended(status)) => {
                self.tree.on_command_end();
                JobChange::CommandEnded(ExitStatus::from_raw(status))
            }
            Some(GuardReport::Started(_)) => unreachable!("the guard starts one command"),
            // The guard closes the socket only when it exits.
            None if self.guard.wait().is_ok_and(|status| status.success()) => JobChange::Ended,
            None => {
                self.guard_has_died = true;
                self.tree.on_parent_death(mem::take(&mut self.strangers));
                JobChange::GuardDied
            }
        }
    }
}

/// `None` if the guard has ended.
async fn next_report(reports: &mut Lines<BufReader<OwnedReadHalf>>) -> Option<GuardReport> {
    serde_json::from_str(&reports.next_line().await.ok()??).ok()
}

/// This is a task of its own, so that a stopped guard cannot block the supervision.
async fn send_ttl_ends(mut ttl_ends: watch::Receiver<Duration>, mut guard: OwnedWriteHalf) {
    while ttl_ends.changed().await.is_ok() {
        let line = format!("{}\n", ttl_ends.borrow_and_update().as_micros());
        // Fails if the guard has ended.
        guard.write_all(line.as_bytes()).await.ok();
    }
}
