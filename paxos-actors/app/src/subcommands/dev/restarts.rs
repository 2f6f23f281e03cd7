//! Runs the nodes of `dev` in a child process, and restarts it until the cluster has dropped a
//! failing command. No process can restart itself after an abort or a stack overflow.

use std::collections::BTreeSet;
use std::os::unix::process::{ExitStatusExt, parent_id};
use std::path::Path;
use std::process::{self, ExitStatus};
use std::time::Duration;
use std::{env, fs, io};

use anyhow::Context;
use paxos_actors::internal::{DATA, Directory, StoredGate};
use paxos_core::NodeId;
use paxos_core::internal::{CommandPlace, GateOptions};
use paxos_net::ClusterSecret;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::cli::escape::escape_error;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::signals::Signals;
use crate::cli::stderr;

/// The most restarts without a new drop. Each node fails twice before a drop, and may be the only
/// one that fails in a run.
const RESTARTS_MAX: u16 = 2 * super::NODES + 2;

/// The child adds this to its exit code after a failure of the service.
const RESTART_OFFSET: i32 = 100;

/// How often the child looks for its parent, and the parent for a drop after a failure.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often the parent looks for a drop otherwise. The nodes of a program may restart themselves.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the command line of this process as a child, until a signal or a lasting failure.
pub(super) async fn supervise(dir: &Path, output: &Output) -> anyhow::Result<Exit> {
    let mut signals = Signals::catch()?;
    let mut command = child_command()?;
    let mut drops = stored_drops(dir);
    let mut restarts = 0;
    loop {
        let mut child = command.spawn().context("cannot start the process of the nodes")?;
        let status = loop {
            let ended = tokio::select! {
                biased;
                _ = signals.next() => return stop(child, signals.next()).await,
                status = child.wait() => Some(status?),
                () = sleep(if restarts > 0 { POLL_INTERVAL } else { IDLE_INTERVAL }) => None,
            };
            for place in stored_drops(dir) {
                if drops.insert(place) {
                    restarts = 0;
                    output.message(drop_text(dir, place));
                }
            }
            if let Some(status) = ended {
                break status;
            }
        };
        let (exit, needs_restart) = exit_of(status);
        if !needs_restart {
            return Ok(exit);
        }
        if restarts == RESTARTS_MAX {
            let why = format!(
                "the nodes still fail after {restarts} restarts, and have dropped no command. \
                 Correct the program, or remove the folder {} with its data",
                dir.display()
            );
            return Err(Fault::new(exit, why).into());
        }
        restarts += 1;
        let cause = if status.signal().is_some() { format!(" ({status})") } else { String::new() };
        output.message(format!(
            "dev: the nodes have failed{cause}. Restart {restarts} of at most {RESTARTS_MAX}"
        ));
    }
}

/// Ends the child after a failure of the service, so that its parent restarts it.
pub(super) fn exit_for_restart(node: NodeId, error: anyhow::Error) -> ! {
    stderr::write_error(&escape_error(&format!("node {}: {error}", node.0)));
    process::exit(RESTART_OFFSET + i32::from(Exit::of(&error).code()))
}

/// Resolves in the child when its parent has died. Stdin stays free for the tasks of the program.
pub(super) async fn orphaned(parent: u32) {
    while parent_id() == parent {
        sleep(POLL_INTERVAL).await;
    }
}

fn child_command() -> io::Result<Command> {
    let mut words = env::args_os().filter(|word| word != "--");
    let mut command = Command::new(env::current_exe()?);
    command.arg0(words.next().unwrap_or_default()).args(words);
    command.arg(format!("--child-of={}", process::id()));
    // The secret belongs to another cluster.
    for name in ClusterSecret::VARIABLES {
        command.env_remove(name);
    }
    Ok(command)
}

/// Stops the child in order, or kills it at a second signal.
async fn stop(mut child: Child, signal: impl Future<Output = Exit>) -> anyhow::Result<Exit> {
    if let Some(id) = child.id().and_then(|id| Pid::from_raw(id as i32)) {
        kill_process(id, Signal::TERM).ok();
    }
    let status = tokio::select! {
        biased;
        status = child.wait() => status?,
        exit = signal => {
            child.kill().await?;
            return Ok(exit);
        }
    };
    // A child that is still starting has no handlers, so the signal itself ends it.
    let signals = [Signal::TERM, Signal::INT, Signal::HUP].map(|signal| Some(signal.as_raw()));
    Ok(if signals.contains(&status.signal()) { Exit::Done } else { exit_of(status).0 })
}

/// The exit code for this end of the child, and whether a command can have caused it.
fn exit_of(status: ExitStatus) -> (Exit, bool) {
    let Some(code) = status.code() else { return (Exit::Internal, true) };
    for exit in [Exit::Internal, Exit::Disk] {
        if code == RESTART_OFFSET + i32::from(exit.code()) {
            return (exit, true);
        }
    }
    (Exit::of_code(code as u8), false)
}

/// The drops that any node has stored. The nodes may fail again before they answer a client.
fn stored_drops(dir: &Path) -> BTreeSet<CommandPlace> {
    let mut drops = BTreeSet::new();
    for folder in fs::read_dir(dir).into_iter().flatten().flatten() {
        let mut data = Directory::new(folder.path().join(DATA));
        // The drops in a [ledger](paxos_core::internal::DropLedger) do not depend on the options.
        if let Ok(stored) = StoredGate::read(&mut data, GateOptions::new(NodeId(0), 1)) {
            drops.extend(&stored.gate().ledger().drops);
        }
    }
    drops
}

fn drop_text(dir: &Path, place: CommandPlace) -> String {
    let slot = place.slot.0;
    let dir = dir.display();
    format!(
        "dev: the cluster has dropped a command in slot {slot}, and continues. To read it, run \
         `drops show {slot} --cluster {dir}/cluster.toml --identity {dir}/admin`"
    )
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_second_signal_kills_a_child_that_ignores_the_first() {
        let mut command = Command::new("sh");
        command.args(["-c", "trap '' TERM; echo; exec sleep 120"]).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let id = Pid::from_raw(child.id().unwrap() as i32).unwrap();
        child.stdout.take().unwrap().read_u8().await.unwrap();
        let exit = stop(child, async { Exit::Interrupted }).await.unwrap();
        assert_eq!(exit, Exit::Interrupted);
        assert!(rustix::process::test_kill_process(id).is_err());
    }
}
