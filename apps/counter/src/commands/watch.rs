//! `watch`: prints the value of a counter whenever it changes.

use std::time::Duration;

use clap::Args;
use paxos_actors::ClientOf;
use paxos_actors::client::{ClientError, Read, ReadLevel, WatchError};
use paxos_app::block_on;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;
use tokio::time::sleep;

use counter::{CounterService, calls};

use crate::commands::named::{DEFAULT, NamedCounter, parse_name};

/// Delay between attempts to read the counter again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "\
Examples:
  counter watch hits
  counter watch hits --count 1    (print the current value only)
  counter watch hits -o json --via 127.0.0.1:7402";

/// Print the value of a counter now and after each change
///
/// Each change is printed once. If the node fails, the command continues at another node. If the
/// nodes no longer store the missed changes, it reports this and continues from the current value.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WatchCounter {
    /// Name of the counter
    #[arg(default_value = DEFAULT, value_parser = parse_name)]
    name: String,

    /// Stop after N lines
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,

    #[command(flatten)]
    common: Common,
}

impl WatchCounter {
    /// Prints values until `--count` lines are printed or a signal arrives.
    ///
    /// # Errors
    /// Any client error before the first value; after that, only permanent errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        block_on(output.while_read(async {
            let client = self.common.client()?.typed()?;
            output.with_outage_reports(&client, self.follow(&client, output)).await
        }))
    }

    async fn follow(
        &self,
        client: &ClientOf<CounterService>,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        let mut left = self.count.unwrap_or(u64::MAX);
        let first = client.fetch(self.query(), ReadLevel::Linearizable).await?;
        let mut shown = first.answer;
        let mut events = client.subscribe(CounterService::CHANGED, &self.name, first.position());
        self.show(output, shown)?;
        left -= 1;
        while left > 0
            && let Some(next) = events.next().await
        {
            let value = match next {
                Ok(changed) => changed.event,
                Err(WatchError::Lagged { .. }) => {
                    let now = self.read_again(client).await?;
                    events = client.subscribe(CounterService::CHANGED, &self.name, now.position());
                    if now.answer == shown {
                        continue;
                    }
                    output.message("some changes were missed: the node no longer stores them");
                    now.answer
                }
                Err(error) => return Err(error.into()),
            };
            shown = value;
            self.show(output, shown)?;
            left -= 1;
        }
        client.close().await;
        Ok(Exit::Done)
    }

    async fn read_again(
        &self,
        client: &ClientOf<CounterService>,
    ) -> Result<Read<u64>, ClientError> {
        loop {
            match client.fetch(self.query(), ReadLevel::Linearizable).await {
                Err(error) if error.may_be_temporary() => sleep(RETRY_DELAY).await,
                done => return done,
            }
        }
    }

    fn query(&self) -> calls::Get {
        calls::Get { name: self.name.clone() }
    }

    fn show(&self, output: &Output, value: u64) -> anyhow::Result<()> {
        Ok(output.result(value, &NamedCounter { name: &self.name, value })?)
    }
}
