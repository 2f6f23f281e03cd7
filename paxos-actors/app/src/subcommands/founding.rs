//! What `init` and `restore` share when they found a cluster on the waiting hosts of `PAXOS_PEERS`.

use std::time::Duration;

use clap::Args;
use paxos_actors::internal::{Clock, FoundedCluster, FoundingCommand};
use paxos_actors::node::FoundingError;
use paxos_core::StateMachine;
use paxos_net::{Network, PeerAccess};
use serde::Serialize;

use crate::cli::app::block_on;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::parse_timeout;
use crate::cli::output::Output;
use crate::cli::peers;

/// The options of a founding on waiting hosts.
#[derive(Args, Debug)]
pub(super) struct FoundingOptions {
    /// With PAXOS_PEERS: the limit of the wait for the hosts, and of that for the opening of the
    /// cluster
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout, default_value = "60s")]
    timeout: Duration,
}

/// The new cluster, as printed.
#[derive(Serialize)]
pub(super) struct FoundedOnHosts {
    cluster: String,
    nodes: Vec<FoundedNode>,
}

#[derive(Serialize)]
struct FoundedNode {
    node: u64,
    addr: String,
}

/// The hosts and the credentials for a command without `--nodes`. `has_file_options`: it has an
/// option that only the files of a cluster can take.
pub(super) fn access(has_file_options: bool) -> anyhow::Result<PeerAccess> {
    if !peers::has_peers() {
        let text = "set PAXOS_PEERS and PAXOS_SECRET to reach the waiting hosts, or create the \
                    files of a cluster with --nodes <HOST:PORT,..>";
        return Err(Fault::usage(text).into());
    }
    if has_file_options {
        let text = "an option of this command needs --nodes. With PAXOS_PEERS, all listed hosts \
                    vote, and their PAXOS_SETTINGS has lease, phase1, phase2 and priority";
        return Err(Fault::usage(text).into());
    }
    peers::access(None)
}

impl FoundingOptions {
    /// Runs `init` or `restore` of a [`FoundingCommand`].
    pub(super) fn found<S: StateMachine>(
        &self,
        access: PeerAccess,
        output: &Output,
        run: impl AsyncFnOnce(&FoundingCommand<'_>) -> Result<FoundedCluster, FoundingError>,
    ) -> anyhow::Result<FoundedOnHosts> {
        let command = FoundingCommand {
            access,
            service: S::NAME,
            timeout: self.timeout,
            network: Network::default(),
            clock: Clock::Machine,
            on_message: &|text| output.message(text),
        };
        let failed =
            |error: FoundingError| Fault::new(Exit::of_code(error.exit_code()), error.to_string());
        let founded = block_on(async { Ok(run(&command).await.map_err(failed)?) })?;
        let nodes = (1..).zip(founded.addresses).map(|(node, addr)| FoundedNode { node, addr });
        Ok(FoundedOnHosts { cluster: founded.cluster.to_string(), nodes: nodes.collect() })
    }
}

impl FoundedOnHosts {
    pub(super) fn text(&self) -> String {
        let mut text = format!("founded cluster {}", self.cluster);
        for FoundedNode { node, addr } in &self.nodes {
            text.push_str(&format!("\nnode {node} at {addr}"));
        }
        text
    }
}
