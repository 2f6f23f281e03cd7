//! `list`: lists the held locks.

use std::collections::BTreeMap;

use clap::Args;
use paxos_actors::client::Read;
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;

use lock::machine::LockView;

use crate::commands::shared::with_locks;

const EXAMPLES: &str = "\
Examples:
  lock list
  lock list backups/ -o json
  lock list --read lease --cluster my-cluster/cluster.toml";

/// List the locks that are currently held
///
/// A long list is read in several steps. Changes between two steps may be missing.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ListLocks {
    /// Only list locks with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

impl ListLocks {
    /// Reads all pages, and prints the locks.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let Read { answer, source } = with_locks(&self.common, async |locks| {
            Ok(locks.list(&self.prefix, self.read.apply_to(locks.client())?).await?)
        })?;
        output.answer(&text(&answer), &BTreeMap::from([("locks", &answer)]), source)?;
        Ok(Exit::Done)
    }
}

fn text(locks: &[LockView]) -> String {
    let width = locks.iter().map(|lock| lock.name.chars().count()).max().unwrap_or(0);
    let lines = locks.iter().map(|LockView { name, last, holders, holding, waiting, .. }| {
        let holders = match holders.first() {
            Some(holder) if *holding == 1 => holder.identity.clone(),
            _ => format!("{holding} sessions"),
        };
        format!("{name:width$}  token {last}  {holders}  {waiting} waiting")
    });
    lines.collect::<Vec<_>>().join("\n")
}
