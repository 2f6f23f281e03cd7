//! `restore`: creates a new cluster from a backup.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use paxos_actors::{ClusterFile, InitOptions, Preset};
use paxos_core::{ClusterId, NodeId, StateMachine};
use paxos_net::client::{Client, ClientConfig, ClientError};
use paxos_net::{Authority, Credentials, Identity};

use super::files::{CheckedBackup, claim_folder};
use super::moment::LogMoment;
use super::restore_source::read_state;
use crate::cli::app::block_on;
use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::subcommands::init::{CreatedFiles, LeaseOption};
use crate::subcommands::quorums::{QuorumOptions, tolerance};

/// The arguments of `restore`.
#[derive(Args, Debug)]
pub struct RestoreCommand {
    /// The folder of the backup, its tar archive, or - to read that archive from stdin
    ///
    /// Also the data directory of a stopped node, up to its last intact slot.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,

    /// The last slot to restore, or a date such as 2027-01-05T14:30:00Z [default: the newest]
    ///
    /// For a folder of `backup --follow`. A data directory takes only a slot.
    #[arg(long, value_name = "SLOT|DATE")]
    until: Option<LogMoment>,

    /// Addresses of the new nodes, numbered from 1 in this order
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',', required = true)]
    #[arg(value_parser = ClusterFile::check_address)]
    nodes: Vec<String>,

    /// The folder for the files of the new cluster
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,

    #[command(flatten)]
    lease: LeaseOption,

    #[command(flatten)]
    quorums: QuorumOptions,
}

impl RestoreCommand {
    /// Creates the files of a new cluster that starts with the state of the backup and the default
    /// settings of its service.
    ///
    /// # Errors
    /// If the backup is damaged, if a process answers at one of the addresses, or if the folder
    /// already contains a cluster. See also [`paxos_actors::InitError`].
    pub fn run<S: StateMachine>(&self, preset: Preset, output: &Output) -> anyhow::Result<Exit> {
        let mut extended = self.quorums.extended()?;
        extended.overrides_lease = self.lease.is_given();
        let scratch = claim_folder(&self.dir, "restore")?;
        let CheckedBackup { manifest, content, mut snapshot } =
            read_state::<S>(&self.backup, self.until, scratch.path(), output)?;
        block_on(check_addresses_unused(&self.nodes))?;
        let preset = self.lease.apply(preset);
        let options =
            InitOptions { preset, ..InitOptions::new(self.dir.clone(), self.nodes.clone()) };
        let step = format!("checking the state and writing it for {} nodes", self.nodes.len());
        let progress = Progress::start(output, step, None);
        let (cluster, membership) =
            paxos_actors::init_from_file::<S>(&options, &extended, &content, snapshot.rewound()?)?;
        drop(progress);
        tolerance(&membership.quorums).iter().for_each(|line| output.message(line));
        if membership.lease.is_zero() && options.preset.lease != Some(Duration::ZERO) {
            output.message("leases stay disabled, as in the old cluster; --lease overrides that");
        } else if let Some(warning) = LeaseOption::warning(&options.preset) {
            output.message(warning);
        }
        output.message(format_args!(
            "the new cluster starts with the state after slot {} of cluster {}",
            manifest.slot, manifest.cluster
        ));
        let created = CreatedFiles::of(&self.dir, &cluster);
        output.result(created.text(), &created)?;
        Ok(Exit::Done)
    }
}

/// Fails if a process answers at one of the addresses, because a restored cluster must not replace
/// a running one. A node of another cluster rejects the certificate, which also counts as an
/// answer.
async fn check_addresses_unused(addresses: &[String]) -> anyhow::Result<()> {
    let cluster = ClusterId(0);
    let nodes: BTreeMap<_, _> = (1..).map(NodeId).zip(addresses.iter().cloned()).collect();
    let certificate = Authority::create(cluster)?.issue(&Identity::client(cluster, "restore")?)?;
    let credentials = Credentials::of_leaf(&certificate)?;
    let client = Client::new(ClientConfig::new(cluster, nodes.clone(), credentials))?;
    let reports = client.statuses().await;
    client.close().await;
    for (node, report) in reports {
        if !matches!(report, Err(ClientError::Unreachable { .. })) {
            let address = nodes.get(&node).cloned().unwrap_or_default();
            let text = format!(
                "a process already answers at {address}: stop it, or choose another address; a \
                 restored cluster must not replace a running one"
            );
            return Err(Fault::new(Exit::Configuration, text).into());
        }
    }
    Ok(())
}
