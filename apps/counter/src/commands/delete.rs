//! `delete`: removes a counter, optionally only if it has an expected value.

use clap::Args;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::Output;

use counter::CounterCommand;

use crate::commands::named::{NamedCounter, parse_name};
use crate::request::RequestOption;

const EXAMPLES: &str = "\
Examples:
  counter delete hits
  counter delete hits --if-value 100    (else exit 1)
  counter delete hits -o json";

/// Delete a counter and print its last value
///
/// Afterwards it has the value 0, like every name that was never used, and `list` leaves it out.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DeleteCounter {
    /// Name of the counter
    #[arg(value_parser = parse_name)]
    name: String,

    /// Delete the counter only if its current value is OLD
    #[arg(long, value_name = "OLD")]
    if_value: Option<u64>,

    #[command(flatten)]
    request: RequestOption,

    #[command(flatten)]
    common: Common,
}

impl DeleteCounter {
    /// Deletes the counter and prints its last value.
    ///
    /// # Errors
    /// Client errors, or another value than `--if-value`.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let command = CounterCommand::Delete { name: self.name.clone(), if_value: self.if_value };
        let value = self
            .request
            .execute(&self.common, &command)?
            .map_err(|error| Fault::new(Exit::CheckFailed, error.to_string()))?;
        output.result(value, &NamedCounter { name: &self.name, value })?;
        Ok(Exit::Done)
    }
}
