//! `backup` copies the state of a running cluster; `restore` creates a new cluster from the copy.

mod files;
mod restore;
mod spool;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use paxos_actors::log::SnapshotContent;
use paxos_core::{ClusterId, NodeId, RestoreError, RoleKind, Slot, StateMachine};
use paxos_net::client::{Client, ClientError};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use self::files::{BackupManifest, BackupPlace};
pub use self::restore::RestoreCommand;
use self::spool::Spool;
use crate::cli::app::poll;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::subcommands::snapshot::{decode_state, failure_of, save};

#[doc(hidden)]
pub use crate::compat::in_backup::*;

/// Once the leader is up to date, `backup` waits this long for a follower before it copies from the
/// leader. If the leader itself took longer to answer, that time applies.
const FOLLOWER_GRACE: Duration = Duration::from_millis(500);

type StateDecoder = fn(&[u8]) -> Result<(), RestoreError>;

/// The arguments of `backup`.
#[derive(Args, Debug)]
pub struct BackupCommand {
    /// A new or empty folder for the backup, or - to write it to stdout as a tar archive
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

impl BackupCommand {
    /// Copies a snapshot that contains every command acknowledged before, or with
    /// `--without-quorum` the newest state that can be reached.
    ///
    /// # Errors
    /// See [`ClientError`]. Also if no quorum answers, if the certificate is not an
    /// administrator's, or if the folder is not empty. In these cases nothing is written.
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
        let place = BackupPlace::of(&self.dir);
        place.check_is_free()?;
        let cluster = self.common.client_config()?.cluster;
        let (needed, mut snapshot) =
            self.common.with_client(async |client| self.copy(client, &place, output).await)?;
        let progress = Progress::start(output, "checking and writing the backup".to_owned(), None);
        let manifest = self.check(cluster, needed, &mut snapshot, decode)?;
        place.write(&manifest, snapshot)?;
        drop(progress);
        let mut text =
            format!("{place}: everything up to slot {}, {} bytes", manifest.slot, manifest.bytes);
        if let Some(warning) = manifest.warning() {
            text.push_str(&format!("\nwarning: {warning}"));
        }
        match place {
            BackupPlace::Stream => output.message(text),
            BackupPlace::Path(_) => output.result(text, &manifest)?,
        }
        Ok(Exit::Done)
    }

    /// Returns the first slot that the backup need not cover, and a snapshot of all slots below it.
    async fn copy(
        &self,
        client: &Client,
        place: &BackupPlace,
        output: &Output,
    ) -> anyhow::Result<(Slot, Spool)> {
        let timeout = self.common.timeout;
        let copy =
            async |node, end, spool| copy_from(client, node, end, spool, timeout, output).await;
        if self.without_quorum {
            let (node, next) = most_advanced(client, self.node.map(NodeId)).await?;
            if next == Slot::FIRST {
                let text = "no node that answers knows an acknowledged command: nothing to copy";
                return Err(Fault::new(Exit::NoQuorum, text).into());
            }
            return Ok((next, copy(node, next, place.spool()?).await?));
        }
        let needed = client.read_index().await.map_err(unconfirmed)?;
        if let Some(node) = self.node {
            return Ok((needed, copy(NodeId(node), needed, place.spool()?).await?));
        }
        let mut failed = BTreeMap::new();
        loop {
            let node = up_to_date(client, needed, &failed, timeout).await?;
            match copy(node, needed, place.spool()?).await {
                Ok(snapshot) => return Ok((needed, snapshot)),
                // With every other node, the certificate or the local disk would fail too.
                Err(error) if Exit::of(&error) == Exit::Certificate || error.is::<io::Error>() => {
                    return Err(error);
                }
                Err(error) => drop(failed.insert(node, failure_of(node, &error))),
            }
        }
    }

    /// Checks that the snapshot covers every slot below `needed`, and describes it.
    fn check(
        &self,
        cluster: ClusterId,
        needed: Slot,
        snapshot: &mut Spool,
        decode: StateDecoder,
    ) -> anyhow::Result<BackupManifest> {
        let damaged =
            |why| Fault::new(Exit::Internal, format!("the received snapshot is damaged: {why}"));
        let SnapshotContent { end, state, .. } =
            SnapshotContent::read(cluster, snapshot.rewound()?)?.map_err(damaged)?;
        decode(&state).map_err(|RestoreError(why)| {
            let text =
                format!("this program cannot decode the state, so it wrote no backup: {why}");
            Fault::new(Exit::Disk, text)
        })?;
        if end < needed {
            let text = format!("the copy ends before slot {}, not before {}", end.0, needed.0);
            return Err(Fault::new(Exit::TryAgain, format!("{text}: try again")).into());
        }
        Ok(BackupManifest::new(cluster, end.0 - 1, snapshot.bytes()?, !self.without_quorum))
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
    mut spool: Spool,
    timeout: Duration,
    output: &Output,
) -> anyhow::Result<Spool> {
    save(client, node, end, timeout, output).await?;
    let (snapshot, mut chunk) = client.snapshot_chunk(node, None, 0).await?;
    let progress =
        Progress::start(output, format!("copying from node {}", node.0), Some(snapshot.bytes));
    let (to, mut offset) = (spool.rewound()?, 0);
    loop {
        to.write_all(&chunk).context("cannot store the copy")?;
        progress.add(chunk.len());
        offset += chunk.len() as u64;
        if offset >= snapshot.bytes || chunk.is_empty() {
            return Ok(spool);
        }
        (_, chunk) = client.snapshot_chunk(node, Some(snapshot.end), offset).await?;
    }
}
