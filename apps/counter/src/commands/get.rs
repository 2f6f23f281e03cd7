//! `get`: reads a counter.

use clap::Args;
use paxos_actors::ClientOf;
use paxos_actors::client::Read;
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;

use counter::{CounterService, calls};

use crate::commands::named::{DEFAULT, NamedCounter, parse_name};

const EXAMPLES: &str = "\
Examples:
  counter get
  counter get hits --cluster my-cluster/cluster.toml
  counter get hits --read stale -o json --via 127.0.0.1:7402";

/// Print the value of a counter
///
/// By default the value includes every increment acknowledged before the command started.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Get {
    /// Name of the counter; a counter that does not exist yet has the value 0
    #[arg(default_value = DEFAULT, value_parser = parse_name)]
    name: String,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

impl Get {
    /// Reads the counter and prints its value.
    ///
    /// # Errors
    /// Client errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let get = calls::Get { name: self.name.clone() };
        let read = async |client: &ClientOf<CounterService>| {
            Ok(client.fetch(get, self.read.apply_to(client)?).await?)
        };
        let Read { answer: value, source } = self.common.with_typed_client(read)?;
        output.answer(&value.to_string(), &NamedCounter { name: &self.name, value }, source)?;
        Ok(Exit::Done)
    }
}
