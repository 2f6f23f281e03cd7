//! `backup` copies the state of a running cluster; `restore` creates a new cluster from the copy.

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use paxos_actors::log::Snapshots;
use paxos_actors::{ClusterFile, InitOptions, Preset};
use paxos_core::{ClusterId, NodeId, RestoreError, RoleKind, Slot, StateMachine};
use paxos_net::client::{Client, ClientConfig, ClientError};
use paxos_net::{Authority, Credentials, Identity};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::cli::app::{block_on, poll};
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::init::{CreatedFiles, LeaseOption};
use crate::subcommands::quorums::{QuorumOptions, tolerance};
use crate::subcommands::snapshot::{decode_state, failure_of, save};

#[doc(hidden)]
pub use crate::compat::in_backup::*;

/// The file in a backup that contains the state, as a snapshot.
const STATE: &str = "state.snap";

/// The file in a backup that describes it. It is written last, so it marks a finished backup.
const MANIFEST: &str = "backup.json";

/// The format version of backups that this program reads and writes.
const VERSION: u32 = 1;

/// Once the leader is up to date, `backup` waits this long for a follower before it copies from the
/// leader. If the leader itself took longer to answer, that time applies.
const FOLLOWER_GRACE: Duration = Duration::from_millis(500);

type StateDecoder = fn(&[u8]) -> Result<(), RestoreError>;

/// The arguments of `backup`.
#[derive(Args, Debug)]
pub struct BackupCommand {
    /// The folder for the backup; must not exist yet
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// Copy only from this node [default: any node that is up to date, preferably a follower]
    #[arg(long, value_name = "N")]
    node: Option<u64>,

    /// If the quorum is lost: copy the newest state that can be reached
    ///
    /// Commands that were acknowledged later may be missing. The output and backup.json report
    /// after which slot.
    #[arg(long)]
    without_quorum: bool,

    #[command(flatten)]
    common: Common,
}

/// The arguments of `restore`.
#[derive(Args, Debug)]
pub struct RestoreCommand {
    /// The folder of the backup
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,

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

/// The description of a backup.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    version: u32,
    /// The cluster that was backed up.
    cluster: ClusterId,
    /// The last slot that the backup contains.
    slot: u64,
    /// The size of the state file.
    bytes: u64,
    /// Whether a quorum confirmed that the backup contains every command acknowledged before it
    /// began. Otherwise commands acknowledged after `slot` may be missing. Release 24bdc03 asked
    /// no quorum, and its backups lack the field.
    #[serde(default)]
    complete: bool,
}

impl Manifest {
    /// A warning if commands may be missing from the backup.
    fn warning(&self) -> Option<String> {
        let slot = self.slot;
        (!self.complete).then(|| {
            format!(
                "no quorum confirmed this backup: commands acknowledged after slot {slot} may be \
                 missing"
            )
        })
    }
}

impl BackupCommand {
    /// Copies a snapshot that contains every command acknowledged before, or with
    /// `--without-quorum` the newest state that can be reached.
    ///
    /// # Errors
    /// See [`ClientError`]. Also if no quorum answers, if the certificate is not an
    /// administrator's, or if the folder exists. In these cases nothing is written.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        self.run_with(output, |_| Ok(()))
    }

    /// Like [`BackupCommand::run`], and checks that the service `S` decodes the copy.
    ///
    /// # Errors
    /// As for [`BackupCommand::run`]. Also if the service cannot decode the copy.
    pub fn run_as<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        self.run_with(output, decode_state::<S>)
    }

    fn run_with(&self, output: &Output, decode: StateDecoder) -> anyhow::Result<Exit> {
        if self.dir.exists() {
            let text = format!("{} exists already: name a new folder", self.dir.display());
            return Err(Fault::usage(text).into());
        }
        let cluster = self.common.client_config()?.cluster;
        let (needed, bytes) =
            self.common.with_client(async |client| self.copy(client, output).await)?;
        let manifest = self.store(cluster, needed, &bytes, decode)?;
        let mut text = format!(
            "{}: everything up to slot {}, {} bytes",
            self.dir.display(),
            manifest.slot,
            manifest.bytes
        );
        if let Some(warning) = manifest.warning() {
            text.push_str(&format!("\nwarning: {warning}"));
        }
        output.result(text, &manifest)?;
        Ok(Exit::Done)
    }

    /// Returns the first slot that the backup need not cover, and a snapshot of all slots below it.
    async fn copy(&self, client: &Client, output: &Output) -> anyhow::Result<(Slot, Vec<u8>)> {
        let timeout = self.common.timeout;
        if self.without_quorum {
            let (node, next) = most_advanced(client, self.node.map(NodeId)).await?;
            if next == Slot::FIRST {
                let text = "no node that answers knows an acknowledged command: nothing to copy";
                return Err(Fault::new(Exit::NoQuorum, text).into());
            }
            return Ok((next, copy_from(client, node, next, timeout, output).await?));
        }
        let needed = client.read_index().await.map_err(unconfirmed)?;
        if let Some(node) = self.node {
            return Ok((needed, copy_from(client, NodeId(node), needed, timeout, output).await?));
        }
        let mut failed = BTreeMap::new();
        loop {
            let node = up_to_date(client, needed, &failed, timeout).await?;
            match copy_from(client, node, needed, timeout, output).await {
                Ok(bytes) => return Ok((needed, bytes)),
                // Every other node would reject the certificate too.
                Err(error) if Exit::of(&error) == Exit::Certificate => return Err(error),
                Err(error) => drop(failed.insert(node, failure_of(node, &error))),
            }
        }
    }

    /// Checks that the snapshot covers every slot below `needed`, and writes the backup.
    fn store(
        &self,
        cluster: ClusterId,
        needed: Slot,
        bytes: &[u8],
        decode: StateDecoder,
    ) -> anyhow::Result<Manifest> {
        let damaged =
            |why| Fault::new(Exit::Internal, format!("the received snapshot is damaged: {why}"));
        let (end, state) = Snapshots::state_of(cluster, bytes.to_vec()).map_err(damaged)?;
        decode(&state).map_err(|RestoreError(why)| {
            let text =
                format!("this program cannot decode the state, so it wrote no backup: {why}");
            Fault::new(Exit::Disk, text)
        })?;
        if end < needed {
            let text = format!("the copy ends before slot {}, not before {}", end.0, needed.0);
            return Err(Fault::new(Exit::TryAgain, format!("{text}: try again")).into());
        }
        let manifest = Manifest {
            version: VERSION,
            cluster,
            slot: end.0 - 1,
            bytes: bytes.len() as u64,
            complete: !self.without_quorum,
        };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        write(&self.dir.join(STATE), bytes)?;
        write(&self.dir.join(MANIFEST), &serde_json::to_vec_pretty(&manifest)?)?;
        fs::File::open(&self.dir)?.sync_all()?;
        Ok(manifest)
    }
}

/// Adds advice for the operator if no quorum confirmed which slot the backup must cover.
fn unconfirmed(error: ClientError) -> anyhow::Error {
    let error = anyhow::Error::new(error);
    match Exit::of(&error) {
        Exit::NoQuorum | Exit::TryAgain => error.context(
            "no quorum confirmed which commands were acknowledged, so nothing was copied: start \
             more nodes, or use --without-quorum to copy the state of one node",
        ),
        _ => error,
    }
}

/// Finds a node that has applied every slot below `next`, preferably a follower, because the leader
/// is busy with clients. The leader is used only if no follower catches up within
/// [`FOLLOWER_GRACE`].
async fn up_to_date(
    client: &Client,
    next: Slot,
    failed: &BTreeMap<NodeId, String>,
    timeout: Duration,
) -> anyhow::Result<NodeId> {
    let members = client.members_at(next).await?.membership;
    let began = Instant::now();
    let mut deadline = began + timeout;
    let mut waiting = JoinSet::new();
    for node in members.replicas().filter(|node| !failed.contains_key(node)) {
        let client = client.clone();
        let is_leader = async move || {
            let report = client.status(node).await.ok().filter(|report| report.next >= next)?;
            Some(report.status.leader.is_some_and(|ballot| ballot.node == node))
        };
        waiting.spawn(async move { (node, poll(timeout, is_leader).await) });
    }
    let mut leader = None;
    while let Ok(Some(reached)) = timeout_at(deadline, waiting.join_next()).await {
        match reached {
            Ok((node, Some(false))) => return Ok(node),
            Ok((node, Some(true))) => {
                leader = Some(node);
                deadline = deadline.min(Instant::now() + FOLLOWER_GRACE.max(began.elapsed()));
            }
            Ok((_, None)) | Err(_) => {}
        }
    }
    leader.ok_or_else(|| {
        let reasons = match failed.is_empty() {
            true => " use a longer --timeout".to_owned(),
            false => failed.values().flat_map(|why| ["\n", why.as_str()]).collect(),
        };
        let text = format!("no node sent a snapshot of every slot below {}:{reasons}", next.0);
        Fault::new(Exit::TryAgain, text).into()
    })
}

/// Returns the node that has applied the most slots, and the first slot after them. Considers only
/// nodes that answer, or only the node `only` if it is given.
async fn most_advanced(client: &Client, only: Option<NodeId>) -> anyhow::Result<(NodeId, Slot)> {
    let reports = client.statuses().await;
    let answered = reports.into_values().flatten();
    let replicas = answered
        .filter(|report| report.hosts.contains(&RoleKind::Learner))
        .filter(|report| only.is_none_or(|only| only == report.node));
    let most = replicas.max_by_key(|report| report.next);
    let none = || match only {
        Some(node) => format!("node {} does not answer or stores no state", node.0),
        None => "no node that stores the state answers".to_owned(),
    };
    let most = most.ok_or_else(|| Fault::new(Exit::NoQuorum, none()))?;
    Ok((most.node, most.next))
}

/// Makes a node save a snapshot of every slot below `end`, and downloads it.
async fn copy_from(
    client: &Client,
    node: NodeId,
    end: Slot,
    timeout: Duration,
    output: &Output,
) -> anyhow::Result<Vec<u8>> {
    save(client, node, end, timeout, output).await?;
    let (snapshot, first) = client.snapshot_chunk(node, None, 0).await?;
    let mut bytes = first.to_vec();
    while (bytes.len() as u64) < snapshot.bytes {
        let (_, chunk) =
            client.snapshot_chunk(node, Some(snapshot.end), bytes.len() as u64).await?;
        if chunk.is_empty() {
            break;
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes)?;
    Ok(file.sync_all()?)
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
        let (manifest, state) = read(&self.backup)?;
        block_on(check_addresses_unused(&self.nodes))?;
        let preset = self.lease.apply(preset);
        let options =
            InitOptions { preset, ..InitOptions::new(self.dir.clone(), self.nodes.clone()) };
        let (cluster, membership) = paxos_actors::init_from_with::<S>(&options, &extended, &state)?;
        tolerance(&membership.quorums).iter().for_each(|line| output.message(line));
        if let Some(warning) = manifest.warning() {
            output.message(format_args!("warning: {warning}"));
        }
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

fn read(folder: &Path) -> anyhow::Result<(Manifest, Vec<u8>)> {
    let damaged = |path: PathBuf, why: &str| {
        let text = format!("{} is damaged: {why}; use another backup", path.display());
        Fault::new(Exit::Disk, text)
    };
    let other_release = |path: PathBuf, why: &str| {
        Fault::new(Exit::Disk, format!("{} cannot be used: {why}", path.display()))
    };
    let path = folder.join(MANIFEST);
    let text = fs::read(&path).map_err(|error| {
        let exit = if error.kind() == ErrorKind::NotFound { Exit::Usage } else { Exit::Disk };
        Fault::new(exit, format!("{} is not a backup: {error}", folder.display()))
    })?;
    // A newer release may have other fields, so the version comes first.
    let json: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    if let Some(version) = json["version"].as_u64().filter(|version| *version > VERSION.into()) {
        let why = format!("it has version {version} of a newer release: use a newer program");
        return Err(other_release(path, &why).into());
    }
    let manifest: Manifest =
        serde_json::from_slice(&text).map_err(|error| damaged(path.clone(), &error.to_string()))?;
    if manifest.version != VERSION {
        let version = manifest.version;
        let why = format!("it has version {version}, but this program reads version {VERSION}");
        return Err(damaged(path, &why).into());
    }
    let path = folder.join(STATE);
    let bytes = fs::read(&path).map_err(|error| damaged(path.clone(), &error.to_string()))?;
    let (end, state) = Snapshots::state_of(manifest.cluster, bytes).map_err(|why| {
        match Snapshots::is_damage(why) {
            true => damaged(path.clone(), why),
            false => other_release(path.clone(), why),
        }
    })?;
    if end != Slot(manifest.slot).next() {
        return Err(damaged(path, "its last slot differs from the one in backup.json").into());
    }
    Ok((manifest, state))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_reports_missing_damaged_and_newer_backups() {
        let folder = tempfile::tempdir().unwrap();
        let error = read(folder.path()).unwrap_err();
        assert!(error.to_string().contains("is not a backup"), "{error}");
        assert_eq!(Exit::of(&error), Exit::Usage);
        let damage = || {
            let error = read(folder.path()).unwrap_err();
            assert_eq!(Exit::of(&error), Exit::Disk);
            format!("{error:#}")
        };
        let version = VERSION;
        let cluster = ClusterId(7);
        let manifest = Manifest { version, cluster, slot: 9, bytes: 3, complete: true };
        fs::write(folder.path().join(MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
        assert!(damage().contains("state.snap is damaged"));
        fs::write(folder.path().join(STATE), b"abc").unwrap();
        assert!(damage().contains("it does not begin like a snapshot"));
        let newer = Manifest { version: VERSION + 1, ..manifest };
        fs::write(folder.path().join(MANIFEST), serde_json::to_vec(&newer).unwrap()).unwrap();
        assert!(damage().contains("version 2"));
    }
}
