//! The smallest supervisor, for `tests/jobs.rs`. It prints each change of its job, and obeys
//! signals.

use std::ffi::OsString;
use std::future::pending;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use lock_job::{Child, GuardProcess, GuardedJob, JobChange, JobSpec, uptime};
use tokio::signal::unix::{SignalKind, signal};

/// Longer than any test.
const LONG_TTL: Duration = Duration::from_secs(3600);

#[derive(Parser)]
enum Command {
    Run {
        /// Begin with a ttl that has ended
        #[arg(long)]
        expired: bool,
        #[arg(long)]
        kill: bool,
        line: Vec<OsString>,
    },
    Guard(GuardProcess),
    Child(Child),
}

fn main() -> io::Result<ExitCode> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    match Command::parse() {
        Command::Run { expired, kill, line } => {
            let ttl = if expired { Duration::ZERO } else { LONG_TTL };
            runtime()?.block_on(supervise(line, ttl, kill))?;
        }
        Command::Guard(guard) => {
            runtime()?.block_on(guard.run())?;
        }
        Command::Child(child) => return child.run().map(ExitCode::from),
    }
    Ok(ExitCode::SUCCESS)
}

async fn supervise(line: Vec<OsString>, ttl: Duration, kills_at_once: bool) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut kill = signal(SignalKind::user_defined1())?;
    let mut extend_and_leave = signal(SignalKind::user_defined2())?;
    let spec = JobSpec {
        supervisor_name: "job_runner",
        line,
        variables: vec![("ADDED", "added".into())],
        hidden_variables: &["HIDDEN"],
        control_group: None,
    };
    let mut job = GuardedJob::start(spec, uptime() + ttl, kills_at_once).await?;
    loop {
        tokio::select! {
            _ = terminate.recv() => job.tree().terminate(),
            _ = kill.recv() => job.kill(),
            _ = extend_and_leave.recv() => {
                job.extend_until(uptime() + LONG_TTL);
                drop(job);
                // A task of this runtime has yet to send the extension.
                return pending().await;
            }
            change = job.changed() => match change {
                JobChange::CommandStopped(_) => println!("command stopped"),
                JobChange::CommandEnded(status) => println!("command ended: {:?}", status.code()),
                JobChange::GuardDied => println!("guard died"),
                JobChange::Ended => break,
            },
        }
    }
    match job.finish().await {
        Ok(()) => println!("job ended"),
        Err(error) => println!("not started: {:?}", error.kind()),
    }
    Ok(())
}
