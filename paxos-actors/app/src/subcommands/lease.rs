//! `lease`: shows and changes the length of leader leases.

use std::time::Duration;

use clap::{Args, Subcommand};
use paxos_actors::internal::LEASE_LIMITS;
use paxos_actors::node::bootstrap::InitError;
use paxos_core::ElectionOptions;
use paxos_core::internal::{format_duration, parse_duration};
use paxos_net::LeaseStatus;
use serde::Serialize;

use crate::cli::exit::Exit;
use crate::cli::options::Common;
use crate::cli::output::Output;

const SHOW_EXAMPLES: &str = "\
Examples:
  {app} lease show
  {app} lease show --cluster my-cluster/cluster.toml
  {app} lease show -o json";

const SET_EXAMPLES: &str = "\
Examples:
  {app} lease set 500ms
  {app} lease set none --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} lease set auto -o json";

/// The arguments of `lease`.
#[derive(Args, Debug)]
pub struct LeaseCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the current length, and whether it follows the network
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        #[command(flatten)]
        common: Common,
    },
    /// Change the length; requires an administrator's certificate
    ///
    /// Returns once the leader has applied the change. A lease that is granted already keeps its
    /// length. After a leader fails, no other node can be elected until its lease expires.
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// 20ms to 10s; none: a quorum confirms --read lease too; auto: follow the network
        #[arg(value_name = "DURATION|none|auto", value_parser = parse_choice)]
        choice: LeaseChoice,

        #[command(flatten)]
        common: Common,
    },
}

#[derive(Clone, Copy, Debug)]
enum LeaseChoice {
    Auto,
    Fixed(Duration),
}

#[derive(Serialize)]
struct ShownLease {
    /// 0 if there are no leases.
    lease_ms: u64,
    initial_ms: u64,
    fixed: bool,
    can_change: bool,
}

impl LeaseCommand {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// See [`Client::fix_lease`](paxos_net::Client::fix_lease).
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let status = match &self.action {
            Action::Show { common } => {
                common.with_client(async |client| Ok(client.lease().await?))?
            }
            Action::Set { choice: LeaseChoice::Auto, common } => {
                common.with_client(async |client| Ok(client.reset_lease().await?))?
            }
            Action::Set { choice: LeaseChoice::Fixed(length), common } => {
                fix(*length, common, output)?
            }
        };
        let shown = ShownLease {
            lease_ms: status.length.as_millis() as u64,
            initial_ms: status.initial.as_millis() as u64,
            fixed: status.is_fixed,
            can_change: true,
        };
        output.result(describe(status), &shown)?;
        Ok(Exit::Done)
    }
}

/// Parses the length of a lease. Zero means that there are no leases.
pub(super) fn parse_lease(text: &str) -> Result<Duration, String> {
    match text {
        "none" | "0" => Ok(Duration::ZERO),
        text => parse_duration(text).map_err(|error| format!("{error}, or none")),
    }
}

/// A warning if leases are longer than the silence after which a leader is suspected.
pub(super) fn failover_warning(lease: Duration, election: &ElectionOptions) -> Option<String> {
    (lease > election.suspect_after).then(|| {
        format!(
            "warning: leases of {} make failover slower: a near leader is suspected after {}, but \
             no other node can be elected until its lease expires",
            format_duration(lease),
            format_duration(election.suspect_after)
        )
    })
}

fn parse_choice(text: &str) -> Result<LeaseChoice, String> {
    if text == "auto" {
        return Ok(LeaseChoice::Auto);
    }
    let lease = parse_lease(text).map_err(|error| format!("{error}, or auto"))?;
    if !lease.is_zero() && !LEASE_LIMITS.contains(&lease) {
        return Err(InitError::Lease { lease }.to_string());
    }
    Ok(LeaseChoice::Fixed(lease))
}

fn fix(length: Duration, common: &Common, output: &Output) -> anyhow::Result<LeaseStatus> {
    let election = common.cluster_file()?.election;
    let status = common.with_client(async |client| Ok(client.fix_lease(length).await?))?;
    if let Some(warning) = failover_warning(length, &election) {
        output.message(warning);
    }
    Ok(status)
}

fn describe(status: LeaseStatus) -> String {
    let length = match status.length {
        Duration::ZERO => "none".to_owned(),
        length => format_duration(length),
    };
    if status.is_fixed {
        format!("{length}, fixed")
    } else if status.initial.is_zero() {
        format!("{length}, as the cluster was created; only `lease set DURATION` enables leases")
    } else {
        format!("{length}, auto: at least {}", format_duration(status.initial))
    }
}
