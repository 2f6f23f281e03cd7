//! The calls of backups, which read snapshots and the log. They need an admin's certificate.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Descent, HistoryMark, Manifest, ResultRecord};
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{NodeId, Slot, Value};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::calls::{ALL_NODES_TIMEOUT, ask_over};
use crate::client::error::ClientError;
use crate::client::wire::Wire;
use crate::client::{Client, unexpected};
use crate::wire::backup::{BackupProgress, LogPageRequest};
use crate::wire::protocol::{Call, Response};

/// No value has this many bytes.
const VALUE_MAX: usize = 16 * COMMAND_MAX;

/// Reads chosen values from one run of one node.
pub struct LogConnection {
    wire: Wire,
    backup: u64,
}

impl Client {
    /// Starts a snapshot on a node, and returns the first slot that it will not cover. The node's
    /// status shows when it is complete. Needs an admin's certificate.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn take_snapshot(&self, node: NodeId) -> Result<Slot, ClientError> {
        match self.ask_node(node, Call::TakeSnapshot, self.deadline()).await? {
            Response::TakingSnapshot { end } => Ok(end),
            _ => Err(unexpected()),
        }
    }

    /// Returns a chunk of a node's snapshot, and the manifest of that snapshot; `end` is `None`
    /// for the newest one. An empty chunk marks the end. Needs an admin's certificate.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn snapshot_chunk(
        &self,
        node: NodeId,
        end: Option<Slot>,
        offset: u64,
    ) -> Result<(Manifest, Bytes), ClientError> {
        match self.ask_chunk(node, end, offset).await? {
            Response::SnapshotChunk { snapshot, bytes } => Ok((snapshot, bytes)),
            _ => Err(unexpected()),
        }
    }

    /// The nodes that this client knows, with the leader last: it is busy with other clients.
    #[doc(hidden)]
    pub fn log_sources(&self) -> Vec<NodeId> {
        let mut nodes = self.callable_nodes();
        let leader = self.last_leader();
        nodes.sort_by_key(|node| Some(*node) == leader);
        nodes
    }

    /// Connects to a node, for the backup with this [number](LogPageRequest::backup).
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn connect_to_log(
        &self,
        node: NodeId,
        backup: u64,
        timeout: Duration,
    ) -> Result<LogConnection, ClientError> {
        Ok(LogConnection { wire: self.dial(node, Instant::now() + timeout).await?, backup })
    }

    /// Sends the progress of a backup to all nodes that answer within 2 s. They keep their log for
    /// 60 s, if they have the space.
    #[doc(hidden)]
    pub async fn report_backup(&self, progress: BackupProgress) {
        let deadline = Instant::now() + ALL_NODES_TIMEOUT;
        let mut calls = JoinSet::new();
        for node in self.callable_nodes() {
            let client = self.clone();
            let call = Call::ReportBackup(progress);
            calls.spawn(async move {
                let wire = client.dial(node, deadline).await?;
                ask_over(&wire, call, client.answer_deadline(&wire, deadline)).await
            });
        }
        calls.join_all().await;
    }
}

impl LogConnection {
    /// Some values from slot `first` on, and the first slot that the node does not know to be
    /// chosen. It does not wait for new values. `None` if the node no longer has `first`.
    ///
    /// # Errors
    /// See [`ClientError`]. Witnesses do not support the call.
    pub async fn read(
        &self,
        first: Slot,
        timeout: Duration,
    ) -> Result<Option<(Vec<Value>, Slot)>, ClientError> {
        let deadline = Instant::now() + timeout;
        let mut bytes = Vec::new();
        while bytes.len() < VALUE_MAX {
            let request = LogPageRequest { backup: self.backup, first, offset: bytes.len() };
            let page = match ask_over(&self.wire, Call::ReadLog(request), deadline).await? {
                Response::Log(Some(page)) => page,
                Response::Log(None) => return Ok(None),
                _ => break,
            };
            bytes.extend_from_slice(&page.bytes);
            let mut values = Vec::new();
            let mut rest = &*bytes;
            while let Ok((value, later)) = postcard::take_from_bytes(rest) {
                values.push(value);
                rest = later;
            }
            if !values.is_empty() || bytes.is_empty() {
                return Ok(Some((values, page.end)));
            }
            if page.bytes.is_empty() {
                break;
            }
        }
        Err(unexpected())
    }

    /// Hashes of the results of some of these slots. A node has only the newest ones.
    ///
    /// # Errors
    /// See [`ClientError`]. Nodes of release 0.5.0 do not support the call.
    pub async fn read_results(
        &self,
        slots: Range<Slot>,
        timeout: Duration,
    ) -> Result<Vec<ResultRecord>, ClientError> {
        match ask_over(&self.wire, Call::ReadResults(slots), Instant::now() + timeout).await? {
            Response::Results(records) => Ok(records),
            _ => Err(unexpected()),
        }
    }

    /// How the applied slots of a node relate to a log; `None` if the node has fewer.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn compare_history(
        &self,
        log: &HistoryMark,
        timeout: Duration,
    ) -> Result<Option<Descent>, ClientError> {
        let call = Call::CompareHistory(log.clone());
        match ask_over(&self.wire, call, Instant::now() + timeout).await? {
            Response::History(descent) => Ok(descent),
            _ => Err(unexpected()),
        }
    }
}

/// Makes a node forget the backups that no longer report to it. Returns their numbers.
///
/// # Errors
/// See [`ClientError`].
pub async fn forget_backups(client: &Client, node: NodeId) -> Result<Vec<u64>, ClientError> {
    let wire = client.dial(node, client.deadline()).await?;
    match ask_over(&wire, Call::ForgetBackups, client.deadline()).await? {
        Response::Forgotten(backups) => Ok(backups),
        _ => Err(unexpected()),
    }
}
