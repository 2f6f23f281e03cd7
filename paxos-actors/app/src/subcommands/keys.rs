//! `keys`: shows and changes the limits on idempotency keys.

use std::time::Duration;

use bytesize::ByteSize;
use clap::{Args, Subcommand};
use paxos_core::internal::{format_duration, parse_duration};
use paxos_core::{KeyLimits, KeyLimitsChange, KeyUsage};
use serde::Serialize;

use crate::cli::exit::Exit;
use crate::cli::options::Common;
use crate::cli::output::{Output, grouped};

const SHOW_EXAMPLES: &str = "\
Examples:
  {app} keys show
  {app} keys show --cluster my-cluster/cluster.toml
  {app} keys show -o json";

const SET_EXAMPLES: &str = "\
Examples:
  {app} keys set --lifetime 24h
  {app} keys set --size 1GiB --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} keys set --lifetime 10m --size 64MiB -o json";

/// The arguments of `keys`.
#[derive(Args, Debug)]
pub struct KeysCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the limits, the stored keys, and the identity that has most of them
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        #[command(flatten)]
        common: Common,
    },
    /// Change the limits; requires an administrator's certificate
    ///
    /// A shorter lifetime also applies to stored keys: a request that is repeated after it runs
    /// again. A smaller size deletes no key.
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// How long a key is kept: 10s to 720h
        #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
        #[arg(required_unless_present = "size")]
        lifetime: Option<Duration>,

        /// The memory for all keys and their answers: 64KiB to 2GiB
        #[arg(long, value_name = "BYTES", value_parser = parse_size)]
        size: Option<u64>,

        #[command(flatten)]
        common: Common,
    },
}

#[derive(Serialize)]
struct ShownKeys<'a> {
    keys: u64,
    bytes: u64,
    bytes_max: u64,
    lifetime_s: u64,
    largest_identity: Option<&'a str>,
    percent_of_share: u64,
}

impl KeysCommand {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// See [`Client::limit_keys`](paxos_net::Client::limit_keys).
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let usage = match &self.action {
            Action::Show { common } => {
                common.with_client(async |client| Ok(client.key_usage().await?))?
            }
            Action::Set { lifetime, size, common } => {
                let mut change = KeyLimitsChange::default();
                change.lifetime = *lifetime;
                change.bytes = *size;
                common.with_client(async |client| Ok(client.limit_keys(change).await?))?
            }
        };
        let shown = ShownKeys {
            keys: usage.keys,
            bytes: usage.bytes,
            bytes_max: usage.limits.bytes,
            lifetime_s: usage.limits.lifetime.as_secs(),
            largest_identity: usage.largest.as_ref().map(|(identity, _)| identity.as_str()),
            percent_of_share: usage.percent_of_share(),
        };
        output.result(describe(&usage), &shown)?;
        Ok(Exit::Done)
    }
}

fn describe(usage: &KeyUsage) -> String {
    let mut text = format!(
        "{} keys take {} of {}; each is kept for {}",
        grouped(usage.keys),
        ByteSize(usage.bytes),
        ByteSize(usage.limits.bytes),
        format_duration(usage.limits.lifetime)
    );
    if let Some((identity, _)) = &usage.largest {
        text.push_str(&format!("\n{identity} uses {} % of its share", usage.percent_of_share()));
    }
    text
}

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = parse_duration(text).map_err(|error| error.to_string())?;
    let is_valid = KeyLimits::LIFETIMES.contains(&lifetime);
    is_valid.then_some(lifetime).ok_or_else(|| "choose a lifetime from 10s to 720h".to_owned())
}

fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = text.parse().ok().map(|ByteSize(bytes)| bytes);
    let bytes = bytes.filter(|bytes| KeyLimits::BYTES.contains(bytes));
    bytes.ok_or_else(|| "choose a size from 64KiB to 2GiB".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_obeyed_or_refused() {
        assert_eq!(
            ["1GiB", "64 MB", "65536"].map(parse_size),
            [1 << 30, 64_000_000, 65536].map(Ok)
        );
        for text in ["", "512", "1,024MiB", "-1MiB", "3GiB", "1e9x"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
