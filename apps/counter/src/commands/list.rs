//! `list`: prints all counters.

use clap::Args;
use paxos_actors::ClientOf;
use paxos_actors::client::{ClientError, Read, ReadLevel};
use paxos_app::exit::Exit;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use serde::Serialize;

use counter::{CounterService, calls};

use crate::commands::named::NamedCounter;

const EXAMPLES: &str = "\
Examples:
  counter list
  counter list --read lease -o json
  counter list --cluster my-cluster/cluster.toml --via 127.0.0.1:7401";

/// Print all counters and their values
///
/// More than 1,000 counters are read in several requests. The output may include some of the
/// changes that happen between these requests.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ListCounters {
    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct All<'a> {
    counters: Vec<NamedCounter<'a>>,
}

impl ListCounters {
    /// Reads all counters page by page and prints them.
    ///
    /// # Errors
    /// Client errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let Read { answer, source } = self.common.with_typed_client(async |client| {
            Ok(all(client, self.read.apply_to(client)?).await?)
        })?;
        let named = answer.iter().map(|(name, value)| NamedCounter { name, value: *value });
        let all = All { counters: named.collect() };
        output.answer(&all.text(), &all, source)?;
        Ok(Exit::Done)
    }
}

impl All<'_> {
    fn text(&self) -> String {
        let widths = self.counters.iter().map(|named| named.name.chars().count());
        let width = widths.max().unwrap_or(0);
        let lines =
            self.counters.iter().map(|named| format!("{:width$}  {}", named.name, named.value));
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Reads all counters. The returned source is that of the first page; later pages are not older.
async fn all(
    client: &ClientOf<CounterService>,
    level: ReadLevel,
) -> Result<Read<Vec<(String, u64)>>, ClientError> {
    let mut found: Vec<(String, u64)> = Vec::new();
    let mut first = None;
    loop {
        let query = calls::List { after: found.last().map(|(name, _)| name.clone()) };
        let read = client.fetch(query, level).await?;
        let source = *first.get_or_insert(read.source);
        if read.answer.is_empty() {
            return Ok(Read { answer: found, source });
        }
        found.extend(read.answer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_aligned() {
        let named = |name, value| NamedCounter { name, value };
        let all = All { counters: vec![named("a", 1), named("größe", 22)] };
        assert_eq!(all.text(), "a      1\ngröße  22");
        let json = serde_json::to_string(&all).unwrap();
        let start = r#"{"counters":[{"name":"a","value":1},"#;
        assert!(json.starts_with(start), "{json}");
    }
}
