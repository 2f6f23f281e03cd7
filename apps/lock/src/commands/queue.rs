//! `queue`: shows the sessions that wait for a lock.

use clap::Args;
use paxos_actors::client::Read;
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use serde::Serialize;

use lock::machine::WaiterView;

use crate::commands::shared::{parse_name, seconds, with_locks};

const EXAMPLES: &str = "\
Examples:
  lock queue nightly
  lock queue nightly -o json
  lock queue nightly --cluster my-cluster/cluster.toml --via 127.0.0.1:7401";

/// Show the sessions that wait for a lock, next in line first
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ShowQueue {
    /// Name of the lock
    #[arg(value_parser = parse_name)]
    name: String,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Waiters<'a> {
    name: &'a str,
    queue: &'a [WaiterView],
}

impl ShowQueue {
    /// Reads all pages, and prints the queue.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let name = self.name.as_str();
        let Read { answer: queue, source } = with_locks(&self.common, async |locks| {
            Ok(locks.queue(name, self.read.apply_to(locks.client())?).await?)
        })?;
        let line = |WaiterView { place, session, identity, client, waited_ms }: &WaiterView| {
            let waited = seconds(*waited_ms);
            format!("{place}  session {session}  {identity}  for {waited}  {client}")
        };
        let text = queue.iter().map(line).collect::<Vec<_>>().join("\n");
        output.answer(&text, &Waiters { name, queue: &queue }, source)?;
        Ok(Exit::Done)
    }
}
