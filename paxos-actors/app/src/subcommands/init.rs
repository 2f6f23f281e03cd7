//! `init`: founds a cluster on waiting hosts, or creates the files of one.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use paxos_actors::config::ClusterFile;
use paxos_actors::node::bootstrap::{CLUSTER_FILE, InitOptions, Preset};
use paxos_core::{Membership, StateMachine};
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::subcommands::founding::{self, FoundingOptions};
use crate::subcommands::lease::{failover_warning, parse_lease};
use crate::subcommands::quorums::{QuorumOptions, tolerance};

/// The arguments of `init`.
#[derive(Args, Debug)]
pub struct InitCommand {
    /// Create files for these voters, which store the state and can lead; numbered from 1 in this
    /// order [default: found the cluster on the hosts of PAXOS_PEERS]
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    #[arg(value_parser = ClusterFile::check_address)]
    nodes: Vec<String>,

    /// Addresses of witnesses: they vote and store no state; numbered after the voters
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    #[arg(value_parser = ClusterFile::check_address)]
    witnesses: Vec<String>,

    /// Addresses of learners: they store the state and can lead, but do not vote
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    #[arg(value_parser = ClusterFile::check_address)]
    learners: Vec<String>,

    /// Addresses of read replicas: they store the state, but neither vote nor lead
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    #[arg(value_parser = ClusterFile::check_address)]
    read_replicas: Vec<String>,

    /// The folder for the new files [default: .]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    #[command(flatten)]
    lease: LeaseOption,

    #[command(flatten)]
    quorums: QuorumOptions,

    #[command(flatten)]
    founding: FoundingOptions,
}

/// The length of leader leases in a new cluster.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct LeaseOption {
    /// Shortest length of leader leases, or none [default: 100ms]
    ///
    /// Only reads with --read lease rely on a lease. Such a read can be stale if a clock drifts by
    /// more than 5 %, or if the leader runs in a virtual machine that is paused or migrated
    /// together with its clock. Choose none in that case: a quorum then confirms --read lease too.
    /// After a leader fails, no other node can be elected until its lease expires. On a slow
    /// network, the length grows by itself. `lease set` changes it in a running cluster.
    #[arg(long = "lease", value_name = "DURATION", value_parser = parse_lease)]
    length: Option<Duration>,
}

impl LeaseOption {
    /// The preset of a service, with the lease length from the command line if one was given.
    pub fn apply(self, preset: Preset) -> Preset {
        Preset { lease: self.length.or(preset.lease), ..preset }
    }

    /// A warning if leases are longer than the silence after which a leader is suspected.
    pub fn warning(preset: &Preset) -> Option<String> {
        failover_warning(preset.lease?, &preset.election)
    }

    pub(super) fn is_given(self) -> bool {
        self.length.is_some()
    }
}

/// The created files, as printed.
#[derive(Serialize)]
pub struct CreatedFiles {
    cluster: String,
    file: PathBuf,
    nodes: Vec<CreatedNode>,
}

#[derive(Serialize)]
struct CreatedNode {
    node: u64,
    addr: String,
    folder: PathBuf,
}

impl InitCommand {
    /// Founds the cluster on the waiting hosts. With `--nodes`, it creates the files of a cluster
    /// with the default settings of its service, and prints them and the next steps.
    ///
    /// # Errors
    /// See [`paxos_actors::node::bootstrap::InitError`]. An existing cluster is never overwritten.
    pub fn run<S: StateMachine>(&self, preset: Preset, output: &Output) -> anyhow::Result<Exit> {
        if self.nodes.is_empty() && self.witnesses.is_empty() {
            let has_roles = !self.learners.is_empty() || !self.read_replicas.is_empty();
            let has_settings = self.lease.is_given() || self.quorums.is_given();
            let access = founding::access(has_roles || has_settings || self.dir.is_some())?;
            let founded =
                self.founding.found::<S>(access, output, async |hosts| hosts.init().await)?;
            output.result(founded.text(), &founded)?;
            return Ok(Exit::Done);
        }
        let dir = self.dir.as_deref().unwrap_or(Path::new("."));
        let options = InitOptions {
            preset: self.lease.apply(preset),
            witnesses: self.witnesses.clone(),
            learners: self.learners.clone(),
            read_replicas: self.read_replicas.clone(),
            ..InitOptions::new(dir, self.nodes.clone())
        };
        let extended = self.quorums.extended()?;
        require_replicas(&extended.apply(options.membership()?)?)?;
        let (cluster, membership) =
            paxos_actors::node::bootstrap::init_with::<S>(&options, &extended)?;
        let created = CreatedFiles::of(dir, &cluster);
        output.result(created.text(), &created)?;
        for line in tolerance(&membership.quorums) {
            output.message(line);
        }
        if let Some(warning) = LeaseOption::warning(&options.preset) {
            output.message(warning);
        }
        Ok(Exit::Done)
    }
}

/// Fails if a cluster with witnesses has too few nodes that store the state.
fn require_replicas(membership: &Membership) -> Result<(), Fault> {
    let Some(needed) = membership.replicas_needed() else { return Ok(()) };
    if membership.can_have_enough_snapshots() {
        return Ok(());
    }
    let count = membership.replicas().count();
    Err(Fault::usage(format!(
        "the number of nodes that store the state is {count}, but must be at least {needed}: add \
         learners. With fewer, witnesses never trim their logs, and no member removal completes"
    )))
}

impl CreatedFiles {
    /// The files of `cluster` in the folder `dir`.
    pub fn of(dir: &Path, cluster: &ClusterFile) -> CreatedFiles {
        let nodes = cluster.nodes.iter().map(|(node, address)| CreatedNode {
            node: node.0,
            addr: address.clone(),
            folder: paxos_actors::internal::node_folder(dir, *node),
        });
        CreatedFiles {
            cluster: cluster.cluster.to_string(),
            file: dir.join(CLUSTER_FILE),
            nodes: nodes.collect(),
        }
    }

    /// The files as text, and where to copy them.
    pub fn text(&self) -> String {
        let mut text = format!("{}  cluster {}", self.file.display(), self.cluster);
        for CreatedNode { node, addr, folder } in &self.nodes {
            text.push_str(&format!("\n{}  node {node} at {addr}", folder.display()));
        }
        text.push_str("\nCopy the cluster file and each node's folder to the host of that node,");
        text.push_str("\nand the cluster file and client/ to clients. Keep ca/ off all of them.");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_length_is_optional_and_long_leases_cause_a_warning() {
        let chosen = |text: &str| {
            let length = Some(parse_lease(text).unwrap());
            LeaseOption { length }.apply(Preset::default())
        };
        assert_eq!(LeaseOption::default().apply(Preset::default()), Preset::default());
        assert_eq!(chosen("none"), chosen("0"));
        assert_eq!(chosen("none").lease, Some(Duration::ZERO));
        assert!(parse_lease("5").unwrap_err().contains("none"));
        assert_eq!(LeaseOption::warning(&chosen("200ms")), None);
        assert!(LeaseOption::warning(&chosen("1s")).unwrap().contains("after 250ms"));
    }

    #[test]
    fn text_lists_the_cluster_file_and_each_node_folder() {
        let node = CreatedNode { node: 1, addr: "h1:7400".into(), folder: "d/node-1".into() };
        let file = "d/cluster.toml".into();
        let text = CreatedFiles { cluster: "feed".into(), file, nodes: vec![node] }.text();
        assert!(text.starts_with("d/cluster.toml  cluster feed\nd/node-1  node 1 at h1:7400"));
    }
}
