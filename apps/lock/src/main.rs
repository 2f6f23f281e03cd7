//! The command line of the lock service.

mod amendment;
mod commands;
mod routes;

use std::env;
use std::process::ExitCode;

use clap::Subcommand;
use paxos_actors::driver::gateway::GatewayOptions;
use paxos_actors::election::{ElectionOptions, ElectionPolicy};
use paxos_actors::node::bootstrap::Preset;
use paxos_app::Program;
use paxos_app::output::Output;

use lock::LockServiceV2;
use lock_job::{Child, GuardProcess};

use crate::commands::acquire::AcquireLock;
use crate::commands::demo;
use crate::commands::fence::Fence;
use crate::commands::list::ListLocks;
use crate::commands::once::RunOnce;
use crate::commands::queue::ShowQueue;
use crate::commands::run::RunWithLock;
use crate::commands::session::{RELEASE_EXAMPLES, RENEW_EXAMPLES, ReleaseOptions, SessionOptions};
use crate::commands::show::ShowLock;
use crate::commands::supervision::run_guard;
use crate::commands::watch::WatchLock;

#[global_allocator]
static ALLOCATOR: paxos_allocator::MiMalloc = paxos_allocator::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  lock demo
  lock init    (with PAXOS_PEERS and PAXOS_SECRET, once all hosts run `serve`)
  lock run nightly -- ./backup.sh";

/// Replicated locks with a fair queue and fencing tokens
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
enum Command {
    Run(RunWithLock),
    Once(RunOnce),
    Acquire(AcquireLock),
    /// Renew a session, so that it lives for another ttl
    ///
    /// Exit code 1 if the session has expired. Other clients may hold its locks then.
    #[command(after_help = RENEW_EXAMPLES)]
    Renew(SessionOptions),
    /// Release a lock, or all locks of a session
    ///
    /// An admin can release the lock of every client, others only their own. The command under the
    /// lock is stopped at its next renewal, within a third of its ttl. Until then, only its lower
    /// fencing token protects the resource. Exit code 1 if the lock is free, or if the session has
    /// already expired.
    #[command(after_help = RELEASE_EXAMPLES)]
    Release(ReleaseOptions),
    Show(ShowLock),
    List(ListLocks),
    Queue(ShowQueue),
    Watch(WatchLock),
    Fence(Fence),
    /// Demonstrate that a lock has one holder at a time, even when the leader is killed
    ///
    /// Starts three nodes in a temporary folder and lets several clients compete for one lock. Then
    /// it kills the leader with SIGKILL and restarts it. Exit code 1 if two clients held the lock
    /// at the same time, if the fencing tokens did not rise, or if a client lost the lock.
    #[command(after_help = demo::EXAMPLES)]
    Demo,
    #[command(hide = true)]
    Guard(GuardProcess),
    #[command(hide = true)]
    Child(Child),
}

fn program() -> Program<LockServiceV2> {
    Program::new()
        .named("lock", env!("CARGO_PKG_VERSION"))
        .preset(preset())
        .routes(routes::ROUTES)
        .node(|node| node.event_type::<lock::machine::event::LockEvent>(""))
}

fn main() -> ExitCode {
    paxos_allocator::keep_freed_memory();
    let program = program();
    let words =
        commands::output_flag::disambiguate(program.command::<Command>(), env::args_os().collect());
    program.run_words(words, run)
}

fn run(command: Command, output: &Output) -> anyhow::Result<ExitCode> {
    let exit = match command {
        Command::Run(run) => return run.run(output),
        Command::Once(once) => return once.run(output),
        Command::Child(child) => return Ok(ExitCode::from(child.run()?)),
        Command::Guard(guard) => run_guard(&guard, output),
        Command::Acquire(acquire) => return acquire.run(output),
        Command::Renew(session) => session.renew(output),
        Command::Release(release) => release.run(output),
        Command::Show(show) => show.run(output),
        Command::List(list) => list.run(output),
        Command::Queue(queue) => queue.run(output),
        Command::Watch(watch) => watch.run(output),
        Command::Fence(fence) => fence.run(output),
        Command::Demo => demo::run(output),
    };
    exit.map(ExitCode::from)
}

/// Defaults for the lock service. Commands are small and rare, and a client waits for each one, so
/// no command is held back to fill a batch. The state is small, so it can be saved often. The phi
/// failure detector detects a failed leader; its successor needs no random delay.
fn preset() -> Preset {
    let mut preset = Preset {
        election: ElectionOptions { policy: ElectionPolicy::Phi, ..ElectionOptions::default() },
        gateway: GatewayOptions { batches_in_flight: 64, ..GatewayOptions::default() },
        window: Some(256),
        ..Preset::default()
    };
    preset.snapshots.every_bytes = 4 << 20;
    preset
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        program().command::<Command>().try_get_matches_from(line.split(' '))
    }

    #[test]
    fn command_line_is_valid() {
        program().command::<Command>().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        for line in [
            "lock run nightly -w 30s --ttl 10s --on-lost kill --grace 3s -- true",
            "lock run nightly -n -E 1 --cluster my-cluster/cluster.toml -- sh -c exit",
            "lock run nightly -s -o ./report",
            "lock once nightly --every 24h --retry-killed -- ./backup.sh",
            "lock acquire nightly -w 0.5 -o json",
            "lock acquire nightly --shared --steal",
            "lock renew --session 7",
            "lock release --session 7",
            "lock show nightly --read lease -o json",
            "lock list backups/",
            "lock queue nightly",
            "lock watch nightly --from 33 --count 2",
            "lock fence check nightly 33",
            "lock status -o json",
            "lock demo",
        ] {
            let parsed = parse(line);
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
        }
        for line in [
            "lock run x",
            "lock run x -n -w 1 -- true",
            "lock run x -s -x -- true",
            "lock run x -n --steal -- true",
            "lock run a\tb -- true",
            "lock once x -- true",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
