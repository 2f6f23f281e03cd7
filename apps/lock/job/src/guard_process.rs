//! `guard`: the parent of the command, which stops the job if its supervisor dies.
//!
//! ```text
//! supervisor --- guard --- child, which becomes the command --- its processes
//! ```
//!
//! Each of the three has a process group of its own. The guard adopts the orphans of the job, so
//! the job has ended exactly when the guard has no child. The guard then exits with code 0.
//!
//! Its stdout is a socket to the supervisor. The guard writes a line for each [`GuardReport`], and
//! reads a line for each new end of the ttl. The system closes the socket when the supervisor dies.
//!
//! If the guard dies, the supervisor kills the job. If both get SIGKILL at once, Linux kills at
//! most the command itself. It does not even kill that if the command is set-user-ID or
//! set-group-ID, has file capabilities, or has changed its user or group.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::Duration;

use clap::Args;
use nix::sys::signal::{SigSet, Signal};
use rustix::process::{Pid, WaitOptions, getpid, wait};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::control_group::ControlGroup;
use crate::process_info::ProcessInfo;
use crate::process_tree::{ProcessTree, REACTION_TIME};
use crate::system::{KEEPS_ORPHANS, adopt_orphans, this_program, uptime};

/// Interval of clock checks. Timers stand still while the machine is suspended.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Start the command of a job, and stop all its processes if the supervisor dies
#[derive(Args, Debug)]
pub struct GuardProcess {
    /// End of the ttl, in microseconds on the clock of this machine
    #[arg(long)]
    ttl_end: u64,

    /// Send SIGKILL immediately, instead of SIGTERM
    #[arg(long)]
    kill: bool,

    /// Folder of the control group for the command
    #[arg(long)]
    control_group: Option<PathBuf>,
}

/// What the guard tells the supervisor about the command.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum GuardReport {
    /// It has this process id.
    Started(i32),
    /// This signal has stopped it.
    Stopped(i32),
    /// It has ended with this status of wait(2).
    Ended(i32),
}

impl GuardProcess {
    /// Starts the command, and waits until the job has ended. Returns the processes that could not
    /// be stopped. Needs a runtime with one thread, because it blocks the signals of its thread.
    ///
    /// # Errors
    /// The error of the operating system if the command was not started.
    pub async fn run(&self) -> io::Result<Vec<ProcessInfo>> {
        let socket = net::UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
        socket.set_nonblocking(true)?;
        let (ttl_ends, mut reports) = UnixStream::from_std(socket)?.into_split();
        let mut ttl_ends = BufReader::new(ttl_ends).lines();
        let mut children = signal(SignalKind::child())?;
        adopt_orphans();
        let name = env::args_os().next().unwrap_or_default();
        let mut child = hidden_command(&name, "child", self.control_group.as_deref())?;
        child.args(["--parent", &process::id().to_string()]).stdout(Stdio::null());
        let command = Pid::from_child(&child.spawn()?);
        // Only now, because the command would inherit the mask.
        block_signals()?;
        report(&mut reports, GuardReport::Started(command.as_raw_nonzero().get())).await;

        let control_group = self.control_group.clone().map(ControlGroup::at);
        let mut tree = ProcessTree::new(getpid(), command, control_group);
        let mut ttl_end = Duration::from_micros(self.ttl_end);
        loop {
            let has_children = reap(&mut tree, &mut reports).await;
            if has_ended(&tree, has_children) {
                return Ok(Vec::new());
            }
            tokio::select! {
                // The portable code runs `ps`, and its exit would wake this loop at once.
                _ = children.recv(), if has_children => {}
                () = sleep(CLOCK_CHECK_INTERVAL), if !has_children => {}
                line = ttl_ends.next_line() => match line {
                    Ok(Some(line)) => ttl_end = line.parse().map_or(ttl_end, Duration::from_micros),
                    Ok(None) | Err(_) => break,
                },
            }
        }

        // The supervisor has died, so nothing extends the ttl.
        let kill_at = if self.kill { uptime() } else { ttl_end };
        Ok(stop(&mut tree, kill_at, &mut reports).await)
    }
}

/// A hidden command of this program, in a process group of its own. `ps` shows it as `program`.
///
/// # Errors
/// If the path of this program is unknown.
pub fn hidden_command(
    program: &OsStr,
    name: &str,
    control_group: Option<&Path>,
) -> io::Result<Command> {
    let mut command = Command::new(this_program()?);
    command.arg0(program).arg(name).process_group(0);
    if let Some(folder) = control_group {
        command.args([OsStr::new("--control-group"), folder.as_os_str()]);
    }
    Ok(command)
}

/// Sends SIGTERM to the job if there is time left, and SIGKILL at `kill_at`. Waits for its end, or
/// returns the processes that cannot be stopped.
async fn stop(
    tree: &mut ProcessTree,
    kill_at: Duration,
    reports: &mut OwnedWriteHalf,
) -> Vec<ProcessInfo> {
    let left = || kill_at.saturating_sub(uptime());
    if !left().is_zero() {
        tree.terminate();
    }
    while !left().is_zero() {
        let has_children = reap(tree, reports).await;
        if has_ended(tree, has_children) {
            return Vec::new();
        }
        sleep(left().min(CLOCK_CHECK_INTERVAL)).await;
    }
    let first_kill = Instant::now();
    loop {
        tree.kill();
        sleep(CLOCK_CHECK_INTERVAL).await;
        let has_children = reap(tree, reports).await;
        if has_ended(tree, has_children) {
            return Vec::new();
        }
        if first_kill.elapsed() > REACTION_TIME && tree.is_out_of_reach() {
            return tree.survivors();
        }
    }
}

/// A service manager sends its signals to all processes, and the guard must outlive the others.
fn block_signals() -> io::Result<()> {
    let mut blocked = SigSet::all();
    blocked.remove(Signal::SIGCHLD);
    Ok(blocked.thread_set_mask()?)
}

/// Reaps the children that have ended, and reports changes of the command. Returns whether any
/// child is left.
async fn reap(tree: &mut ProcessTree, reports: &mut OwnedWriteHalf) -> bool {
    loop {
        let status = match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            Ok(Some((id, status))) if tree.running_command() == Some(id) => status,
            Ok(Some(_)) => continue,
            Ok(None) => return true,
            Err(_) => return false,
        };
        if let Some(signal) = status.stopping_signal() {
            report(reports, GuardReport::Stopped(signal)).await;
        } else {
            tree.on_command_end();
            report(reports, GuardReport::Ended(status.as_raw())).await;
        }
    }
}

fn has_ended(tree: &ProcessTree, has_children: bool) -> bool {
    !has_children && (KEEPS_ORPHANS || tree.is_gone())
}

async fn report(reports: &mut OwnedWriteHalf, report: GuardReport) {
    let line = format!("{}\n", serde_json::json!(report));
    // Fails if the supervisor has died.
    reports.write_all(line.as_bytes()).await.ok();
}
