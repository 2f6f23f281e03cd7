//! Gets an intact snapshot from one of the nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::ClusterId;
use paxos_core::{NodeId, RestoreError, RoleKind, Slot};
use paxos_net::{Client, ClientError, NodeStatus};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::error::{AdminAdvice, AdminError};
use super::manifest::BackupManifest;
use super::snapshot::{CopyListener, failure_of, save_snapshot};
use super::spool::Spool;
use crate::log::{SnapshotContent, Snapshots};

/// The pause between two questions whether a node is up to date.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The pause before a busy node is asked for a chunk again.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Once the leader is up to date, `backup` waits this long for a follower before it copies from the
/// leader. If the leader itself took longer to answer, that time applies.
const FOLLOWER_GRACE: Duration = Duration::from_millis(500);

/// Checks that the service decodes a state.
pub type StateDecoder = Arc<dyn Fn(&[u8]) -> Result<(), RestoreError> + Send + Sync>;

/// The options of a download.
#[derive(Clone)]
pub struct SnapshotDownload {
    /// The cluster of the nodes.
    pub cluster: ClusterId,
    /// The node to copy from; `None`: any that is up to date.
    pub only: Option<NodeId>,
    /// Whether to copy the newest state that can be reached, instead of all acknowledged commands.
    pub without_quorum: bool,
    /// The least time for each step.
    pub timeout: Duration,
    /// The check of the copy.
    pub decode: StateDecoder,
    /// Gets the progress.
    pub listener: Arc<dyn CopyListener>,
}

/// Why the copy from one node is of no use.
enum CopyError {
    /// The reason why its bytes are no snapshot.
    Damaged(&'static str),
    Failed(AdminError),
}

impl SnapshotDownload {
    /// Tries one node after the other. `spool` returns an empty file for each attempt.
    ///
    /// # Errors
    /// If no node has sent an intact snapshot, or if the copy cannot be stored.
    pub async fn run(
        &self,
        client: &Client,
        spool: &dyn Fn() -> io::Result<Spool>,
    ) -> Result<(BackupManifest, Spool), AdminError> {
        let confirmed = if self.without_quorum {
            None
        } else {
            let index = client.read_index().await;
            Some(index.map_err(|error| unconfirmed(error, self.listener.advice()))?)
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
            let spool = spool().map_err(cannot_store)?;
            let copied = self.copy_from(client, node, needed, spool).await;
            let why = match copied
                .map_err(CopyError::Failed)
                .and_then(|copy| self.check(node, needed, copy))
            {
                Ok(checked) => return Ok(checked),
                Err(CopyError::Damaged(why)) => {
                    let why = format!(
                        "the snapshot of node {} is damaged: {why}; check the disk of that node",
                        node.0
                    );
                    self.listener.warning(&why);
                    repairing.extend((!failed.contains_key(&node)).then_some((node, needed)));
                    why
                }
                // Without a quorum, only lasting damage justifies the older state of another node.
                Err(CopyError::Failed(error))
                    if self.only.is_some() || self.without_quorum || is_local(&error) =>
                {
                    return Err(error);
                }
                Err(CopyError::Failed(error)) => failure_of(node, &error),
            };
            failed.insert(node, why);
        }
    }

    /// A node that has not failed, and the first slot that its snapshot need not cover.
    async fn select(
        &self,
        client: &Client,
        confirmed: Option<Slot>,
        failed: &BTreeMap<NodeId, String>,
    ) -> Result<(NodeId, Slot), AdminError> {
        if let Some(why) = self.only.and_then(|node| failed.get(&node)) {
            return Err(AdminError::TryAgain(why.clone()));
        }
        match (confirmed, self.only) {
            (Some(next), Some(node)) => Ok((node, next)),
            (Some(next), None) => {
                let node = up_to_date(client, next, failed, self.timeout, self.listener.advice());
                Ok((node.await?, next))
            }
            (None, only) => most_advanced(client, only, failed).await,
        }
    }

    /// Checks that the snapshot covers every slot below `needed`, and describes it.
    fn check(
        &self,
        NodeId(node): NodeId,
        needed: Slot,
        mut copy: Spool,
    ) -> Result<(BackupManifest, Spool), CopyError> {
        let _step = self.listener.begin_step("checking the copy".to_owned(), None);
        let unreadable = |error| CopyError::Failed(cannot_store(error));
        let content = copy.rewound().and_then(|file| SnapshotContent::read(self.cluster, file));
        let SnapshotContent { end, state, .. } = content.map_err(unreadable)?.map_err(|why| {
            // No release changes the header, so another number in it is damage too.
            CopyError::Damaged(if Snapshots::is_damage(why) {
                why
            } else {
                "its header is invalid"
            })
        })?;
        (self.decode)(&state).map_err(|RestoreError(why)| {
            let text =
                format!("this program cannot decode the state, so it wrote no backup: {why}");
            CopyError::Failed(AdminError::Disk(text))
        })?;
        if end < needed {
            let text = format!("the copy ends before slot {}, not before {}", end.0, needed.0);
            return Err(CopyError::Failed(AdminError::TryAgain(format!(
                "node {node}: {text}: try again"
            ))));
        }
        let bytes = copy.bytes().map_err(unreadable)?;
        Ok((BackupManifest::new(self.cluster, end.0 - 1, bytes, !self.without_quorum), copy))
    }

    /// A state that differs from others is copied only if the operator has named its node.
    async fn status_if_usable(
        &self,
        client: &Client,
        node: NodeId,
    ) -> Result<NodeStatus, AdminError> {
        let report = client.status(node).await?;
        if self.only.is_none() && differs(&report) {
            let NodeId(node) = node;
            return Err(AdminError::TryAgain(format!(
                "the state of node {node} differs from others: to copy it, use --node {node}"
            )));
        }
        Ok(report)
    }

    /// Makes a node save a snapshot of every slot below `end`, and downloads it.
    async fn copy_from(
        &self,
        client: &Client,
        node: NodeId,
        end: Slot,
        mut spool: Spool,
    ) -> Result<Spool, AdminError> {
        self.status_if_usable(client, node).await?;
        save_snapshot(client, node, end, self.timeout, &*self.listener).await?;
        // The snapshot of a large state takes a while, and may itself show a difference.
        let report = self.status_if_usable(client, node).await?;
        if !report.differing.is_empty() {
            self.listener.warning(&open_difference(&report));
        }
        let chunk_at = async |end, offset| {
            let deadline = Instant::now() + self.timeout.max(client.timeout());
            loop {
                match client.snapshot_chunk(node, end, offset).await {
                    Err(ClientError::Busy) if Instant::now() < deadline => sleep(BUSY_PAUSE).await,
                    answer => return answer,
                }
            }
        };
        let (snapshot, mut chunk) = chunk_at(None, 0).await?;
        let step = format!("copying from node {}", node.0);
        let add_progress = self.listener.begin_step(step, Some(snapshot.bytes));
        let to = spool.rewound().map_err(cannot_store)?;
        let mut offset = 0;
        loop {
            to.write_all(&chunk).map_err(cannot_store)?;
            add_progress(chunk.len());
            offset += chunk.len() as u64;
            if offset >= snapshot.bytes || chunk.is_empty() {
                return Ok(spool);
            }
            (_, chunk) = chunk_at(Some(snapshot.end), offset).await?;
        }
    }
}

/// Whether the state of this node provably differs from others.
fn differs(report: &NodeStatus) -> bool {
    report.differing.contains(&report.node)
}

fn open_difference(report: &NodeStatus) -> String {
    let names = Vec::from_iter(report.differing.iter().map(|node| node.0.to_string()));
    format!(
        "the replicas differ, and these nodes have not prevailed: {}. This copy has the state of \
         node {}: see `status`",
        names.join(", "),
        report.node.0
    )
}

fn cannot_store(error: io::Error) -> AdminError {
    AdminError::Disk(format!("cannot store the copy: {error}"))
}

/// Whether the certificate, the local disk or this program would fail with every other node too.
fn is_local(error: &AdminError) -> bool {
    matches!(error, AdminError::Disk(_)) || error.exit_code() == 77
}

/// Adds advice for the operator if no quorum confirmed which slot the backup must cover.
fn unconfirmed(error: ClientError, advice: &AdminAdvice) -> AdminError {
    let advice = format!(
        "no quorum confirmed which commands were acknowledged, so nothing was copied: start more \
         nodes, or {}",
        advice.without_quorum
    );
    if matches!(error.exit_code(), 69 | 75) {
        AdminError::advised(advice, error)
    } else {
        error.into()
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
    advice: &AdminAdvice,
) -> Result<NodeId, AdminError> {
    let members = client.members_at(next).await?.membership;
    // An adaptive timeout now follows the pace of the nodes.
    let timeout = timeout.max(client.timeout());
    let began = Instant::now();
    let mut deadline = began + timeout;
    let mut waiting = JoinSet::new();
    for node in members.replicas().filter(|node| !failed.contains_key(node)) {
        let client = client.clone();
        waiting.spawn(async move {
            loop {
                match client.status(node).await {
                    Ok(report) if report.next >= next => {
                        return (
                            node,
                            report.status.leader.is_some_and(|ballot| ballot.node == node),
                        );
                    }
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        });
    }
    let mut leader = None;
    while let Ok(Some(reached)) = timeout_at(deadline, waiting.join_next()).await {
        let Ok((node, is_leader)) = reached else { continue };
        if !is_leader {
            return Ok(node);
        }
        leader = Some(node);
        deadline = deadline.min(Instant::now() + FOLLOWER_GRACE.max(began.elapsed()));
    }
    leader.ok_or_else(|| {
        let reasons = if failed.is_empty() {
            format!(" {}", advice.longer_timeout)
        } else {
            failed.values().flat_map(|why| ["\n", why.as_str()]).collect()
        };
        let text = format!("no node sent a snapshot of every slot below {}:{reasons}", next.0);
        AdminError::TryAgain(text)
    })
}

/// Returns the node that has applied the most slots, and the first slot after them. Considers only
/// nodes that answer, or only the node `only` if it is given.
async fn most_advanced(
    client: &Client,
    only: Option<NodeId>,
    failed: &BTreeMap<NodeId, String>,
) -> Result<(NodeId, Slot), AdminError> {
    let reports = client.statuses().await;
    let answered = reports.into_values().flatten();
    let replicas = answered
        .filter(|report| report.hosts.contains(&RoleKind::Learner))
        .filter(|report| !failed.contains_key(&report.node))
        .filter(|report| only.is_none_or(|only| only == report.node));
    let most = replicas.max_by_key(|report| (!differs(report), report.next));
    let none = || match only {
        Some(node) => format!("node {} does not answer or stores no state", node.0),
        None if !failed.is_empty() => Vec::from_iter(failed.values().cloned()).join("\n"),
        None => "no node that stores the state answers".to_owned(),
    };
    let most = most.ok_or_else(|| AdminError::NoQuorum(none()))?;
    if most.next == Slot::FIRST {
        let text = "no node that answers knows an acknowledged command: nothing to copy";
        return Err(AdminError::NoQuorum(text.to_owned()));
    }
    Ok((most.node, most.next))
}
