//! Gets an intact snapshot from one of the nodes.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::Context;
use paxos_actors::log::{SnapshotContent, Snapshots};
use paxos_core::{ClusterId, NodeId, RestoreError, RoleKind, Slot};
use paxos_net::client::{Client, ClientError};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::files::BackupManifest;
use super::spool::Spool;
use crate::cli::app::poll;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::progress::Progress;
use crate::subcommands::snapshot::{failure_of, save};

/// The pause before a busy node is asked for a chunk again.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Once the leader is up to date, `backup` waits this long for a follower before it copies from the
/// leader. If the leader itself took longer to answer, that time applies.
const FOLLOWER_GRACE: Duration = Duration::from_millis(500);

pub(super) type StateDecoder = fn(&[u8]) -> Result<(), RestoreError>;

/// The options of a download.
#[derive(Clone)]
pub(super) struct SnapshotDownload {
    pub(super) cluster: ClusterId,
    pub(super) only: Option<NodeId>,
    pub(super) without_quorum: bool,
    pub(super) timeout: Duration,
    pub(super) decode: StateDecoder,
    pub(super) output: Output,
}

#[derive(Debug, Error)]
#[error("the snapshot of node {node} is damaged: {why}; check the disk of that node")]
struct DamagedCopy {
    node: u64,
    why: &'static str,
}

impl SnapshotDownload {
    /// A download of every acknowledged command, from any node.
    pub(super) fn new(
        common: &Common,
        decode: StateDecoder,
        output: &Output,
    ) -> anyhow::Result<Self> {
        Ok(SnapshotDownload {
            cluster: common.client_config()?.cluster,
            only: None,
            without_quorum: false,
            timeout: common.timeout,
            decode,
            output: output.clone(),
        })
    }

    /// Tries one node after the other. `spool` returns an empty file for each attempt.
    pub(super) async fn run(
        &self,
        client: &Client,
        spool: &dyn Fn() -> io::Result<Spool>,
    ) -> anyhow::Result<(BackupManifest, Spool)> {
        let confirmed = if self.without_quorum {
            None
        } else {
            Some(client.read_index().await.map_err(unconfirmed)?)
        };
        // A node replaces a damaged snapshot that it has sent, so it gets a second attempt.
        let mut failed = BTreeMap::new();
        let mut repairing = Vec::new();
        loop {
            let selected = match repairing.pop_if(|_| self.without_quorum) {
                // The other nodes may have an older state.
                Some(again) => Ok(again),
                None => self.select(client, confirmed, &failed).await,
            };
            let (node, needed) = selected.or_else(|error| repairing.pop().ok_or(error))?;
            let spool = spool().context("cannot store the copy")?;
            let copied = copy_from(client, node, needed, spool, self.timeout, &self.output).await;
            let error = match copied.and_then(|copy| self.check(node, needed, copy)) {
                Ok(checked) => return Ok(checked),
                Err(error) => error,
            };
            if error.is::<DamagedCopy>() {
                self.output.message(format_args!("warning: {error}"));
                repairing.extend((!failed.contains_key(&node)).then_some((node, needed)));
            } else if self.only.is_some() || self.without_quorum || is_local(&error) {
                // Without a quorum, only lasting damage justifies the older state of another node.
                return Err(error);
            }
            failed.insert(node, failure_of(node, &error));
        }
    }

    /// A node that has not failed, and the first slot that its snapshot need not cover.
    async fn select(
        &self,
        client: &Client,
        confirmed: Option<Slot>,
        failed: &BTreeMap<NodeId, String>,
    ) -> anyhow::Result<(NodeId, Slot)> {
        if let Some(why) = self.only.and_then(|node| failed.get(&node)) {
            return Err(Fault::new(Exit::TryAgain, why).into());
        }
        match (confirmed, self.only) {
            (Some(next), Some(node)) => Ok((node, next)),
            (Some(next), None) => Ok((up_to_date(client, next, failed, self.timeout).await?, next)),
            (None, only) => most_advanced(client, only, failed).await,
        }
    }

    /// Checks that the snapshot covers every slot below `needed`, and describes it.
    fn check(
        &self,
        NodeId(node): NodeId,
        needed: Slot,
        mut copy: Spool,
    ) -> anyhow::Result<(BackupManifest, Spool)> {
        let _progress = Progress::start(&self.output, "checking the copy".to_owned(), None);
        let SnapshotContent { end, state, .. } =
            SnapshotContent::read(self.cluster, copy.rewound()?)?.map_err(|why| {
                // No release changes the header, so another number in it is damage too.
                let why = if Snapshots::is_damage(why) { why } else { "its header is invalid" };
                DamagedCopy { node, why }
            })?;
        (self.decode)(&state).map_err(|RestoreError(why)| {
            let text =
                format!("this program cannot decode the state, so it wrote no backup: {why}");
            Fault::new(Exit::Disk, text)
        })?;
        if end < needed {
            let text = format!("the copy ends before slot {}, not before {}", end.0, needed.0);
            return Err(
                Fault::new(Exit::TryAgain, format!("node {node}: {text}: try again")).into()
            );
        }
        Ok((
            BackupManifest::new(self.cluster, end.0 - 1, copy.bytes()?, !self.without_quorum),
            copy,
        ))
    }
}

/// Whether the certificate, the local disk or this program would fail with every other node too.
fn is_local(error: &anyhow::Error) -> bool {
    match Exit::of(error) {
        Exit::Certificate => true,
        Exit::Disk => !error.is::<ClientError>(),
        _ => false,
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
    // An adaptive timeout now follows the pace of the nodes.
    let timeout = timeout.max(client.timeout());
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
        let reasons = if failed.is_empty() {
            " use a longer --timeout".to_owned()
        } else {
            failed.values().flat_map(|why| ["\n", why.as_str()]).collect()
        };
        let text = format!("no node sent a snapshot of every slot below {}:{reasons}", next.0);
        Fault::new(Exit::TryAgain, text).into()
    })
}

/// Returns the node that has applied the most slots, and the first slot after them. Considers only
/// nodes that answer, or only the node `only` if it is given.
async fn most_advanced(
    client: &Client,
    only: Option<NodeId>,
    failed: &BTreeMap<NodeId, String>,
) -> anyhow::Result<(NodeId, Slot)> {
    let reports = client.statuses().await;
    let answered = reports.into_values().flatten();
    let replicas = answered
        .filter(|report| report.hosts.contains(&RoleKind::Learner))
        .filter(|report| !failed.contains_key(&report.node))
        .filter(|report| only.is_none_or(|only| only == report.node));
    let most = replicas.max_by_key(|report| report.next);
    let none = || match only {
        Some(node) => format!("node {} does not answer or stores no state", node.0),
        None if !failed.is_empty() => Vec::from_iter(failed.values().cloned()).join("\n"),
        None => "no node that stores the state answers".to_owned(),
    };
    let most = most.ok_or_else(|| Fault::new(Exit::NoQuorum, none()))?;
    if most.next == Slot::FIRST {
        let text = "no node that answers knows an acknowledged command: nothing to copy";
        return Err(Fault::new(Exit::NoQuorum, text).into());
    }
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
    let chunk_at = async |end, offset| {
        let deadline = Instant::now() + timeout.max(client.timeout());
        loop {
            match client.snapshot_chunk(node, end, offset).await {
                Err(ClientError::Busy) if Instant::now() < deadline => sleep(BUSY_PAUSE).await,
                answer => return answer,
            }
        }
    };
    let (snapshot, mut chunk) = chunk_at(None, 0).await?;
    let progress =
        Progress::start(output, format!("copying from node {}", node.0), Some(snapshot.bytes));
    let to = spool.rewound()?;
    let mut offset = 0;
    loop {
        to.write_all(&chunk).context("cannot store the copy")?;
        progress.add(chunk.len());
        offset += chunk.len() as u64;
        if offset >= snapshot.bytes || chunk.is_empty() {
            return Ok(spool);
        }
        (_, chunk) = chunk_at(Some(snapshot.end), offset).await?;
    }
}
