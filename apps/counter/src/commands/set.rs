//! `set`: sets a counter, optionally only if it has an expected value.

use clap::Args;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::Output;

use counter::{CounterCommand, CounterError};

use crate::commands::named::{NamedCounter, parse_name};
use crate::request::RequestOption;

const EXAMPLES: &str = "\
Examples:
  counter set hits 100
  counter set hits 0 --if-value 100    (else print the current value, exit 1)
  counter set hits 5 -o json";

/// Set a counter and print its new value
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// Name of the counter
    #[arg(value_parser = parse_name)]
    name: String,

    /// New value
    value: u64,

    /// Set the counter only if its current value is OLD
    #[arg(long, value_name = "OLD")]
    if_value: Option<u64>,

    #[command(flatten)]
    request: RequestOption,

    #[command(flatten)]
    common: Common,
}

impl Set {
    /// Sets the counter and prints its new value, or the current one if it is not `--if-value`.
    ///
    /// # Errors
    /// Client errors, or a rejection such as too many counters.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let name = self.name.clone();
        let command = CounterCommand::Set { name, value: self.value, if_value: self.if_value };
        let (value, exit) = match self.request.execute(&self.common, &command)? {
            Ok(value) => (value, Exit::Done),
            Err(CounterError::Differs { present }) => (present, Exit::CheckFailed),
            Err(error) => return Err(Fault::new(Exit::CheckFailed, error.to_string()).into()),
        };
        output.result(value, &NamedCounter { name: &self.name, value })?;
        Ok(exit)
    }
}
