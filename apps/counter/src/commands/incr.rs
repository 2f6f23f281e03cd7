//! `incr`: adds to a counter, exactly once.

use clap::Args;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::Output;

use counter::CounterCommand;

use crate::commands::named::{DEFAULT, NamedCounter, parse_name};
use crate::request::RequestOption;

const EXAMPLES: &str = "\
Examples:
  counter incr
  counter incr hits --by 2 --via 127.0.0.1:7403
  counter incr hits --by 2 --request-id 7:1    (repeat after an unknown outcome)";

/// Add to a counter and print its new value
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Incr {
    /// Name of the counter
    #[arg(default_value = DEFAULT, value_parser = parse_name)]
    name: String,

    /// Amount to add
    #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
    by: u64,

    #[command(flatten)]
    request: RequestOption,

    #[command(flatten)]
    common: Common,
}

impl Incr {
    /// Increments the counter and prints its new value.
    ///
    /// # Errors
    /// Client errors, or a rejection such as an overflow.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let command = CounterCommand::Incr { name: self.name.clone(), by: self.by };
        match self.request.execute(&self.common, &command)? {
            Ok(value) => output.result(value, &NamedCounter { name: &self.name, value })?,
            Err(error) => return Err(Fault::new(Exit::CheckFailed, error.to_string()).into()),
        }
        Ok(Exit::Done)
    }
}
