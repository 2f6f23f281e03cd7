//! `show`: shows the state of one lock.

use clap::Args;
use paxos_actors::client::Read;
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;

use lock::machine::starts::{LastStart, StartState};
use lock::machine::{HolderView, LockView};
use lock::{LockMode, Token};

use crate::commands::shared::{RESTORE_WAIT, others, parse_name, rfc3339, seconds, with_locks};

const EXAMPLES: &str = "\
Examples:
  lock show nightly
  lock show nightly -o json
  lock show nightly --read stale --via 127.0.0.1:7402";

/// Show the holders of a lock, their fencing token, and the number of waiting sessions
///
/// Exit code 1 if the lock is free.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ShowLock {
    /// Name of the lock
    #[arg(value_parser = parse_name)]
    name: String,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

impl ShowLock {
    /// Reads the lock, and prints it.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let Read { answer: lock, source } = with_locks(&self.common, async |locks| {
            Ok(locks.show(&self.name, self.read.apply_to(locks.client())?).await?)
        })?;
        output.answer(&text(&lock), &lock, source)?;
        Ok(if lock.mode.is_some() { Exit::Done } else { Exit::CheckFailed })
    }
}

fn text(lock: &LockView) -> String {
    let LockView { name, last, mode, holding, waiting, .. } = lock;
    let mut lines = vec![match mode {
        None if *waiting > 0 => format!("{name} is free, but {RESTORE_WAIT}; {waiting} waiting"),
        None if *last == Token(0) => format!("{name} is free"),
        None => format!("{name} is free; its last token is {last}"),
        Some(LockMode::Exclusive) => format!("{name} is held with token {last}; {waiting} waiting"),
        Some(LockMode::Shared) => {
            format!("{name} is shared by {holding} sessions with token {last}; {waiting} waiting")
        }
    }];
    lines.extend(lock.holders.iter().map(|holder| {
        let HolderView { session, identity, client, held_ms, left_ms } = holder;
        let held = seconds(*held_ms);
        let left = seconds(*left_ms);
        format!(
            "session {session}  {identity}  for {held}, for {left} more unless renewed  {client}"
        )
    }));
    match others(holding - lock.holders.len() as u64) {
        others if others.is_empty() => {}
        others => lines.push(others.trim_start().to_owned()),
    }
    if let Some(LastStart { at_ms, state, .. }) = lock.last_start {
        let state = match state {
            StartState::Running => "still runs",
            StartState::Ended => "has ended",
            StartState::Killed => "was killed",
        };
        lines.push(format!("its command was last started at {}, and {state}", rfc3339(at_ms)));
    }
    lines.join("\n")
}
