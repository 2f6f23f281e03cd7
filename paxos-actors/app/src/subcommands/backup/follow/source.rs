//! Selects the node from which a continuous backup reads the log.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant};

use paxos_core::internal::{Descent, ResultRecord, is_stored_as};
use paxos_core::{NodeId, Slot, Value};
use paxos_net::internal::LogConnection;
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError};

use super::writer::FolderWriter;
use crate::cli::exit::{Exit, Fault};

/// The time for one answer. It is short, because a dead node adds it to the lag, and it grows on a
/// slow link.
const PATIENCE: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(60);

/// A node that is down delays the next one by at most this time.
const CONNECT_MAX: Duration = Duration::from_secs(4);

/// A node is left after this many answers in a row that end before a confirmed slot.
const STALE_ANSWERS_MAX: u32 = 3;

/// A slot counts as lost after this many rounds over all nodes without it.
const MISSING_ROUNDS_MAX: u32 = 3;

pub(super) struct LogSource<'a> {
    client: &'a Client,
    backup: u64,
    /// The present node, and those that follow in this round.
    nodes: VecDeque<NodeId>,
    connection: Option<LogConnection>,
    patience: Duration,
    stale_answers: u32,
    /// A slot, and in how many rounds a node has not had it.
    missing: (Slot, u32),
}

enum Miss {
    Trimmed,
    Behind,
    OtherHistory,
    Failed(ClientError),
}

impl<'a> LogSource<'a> {
    pub(super) fn new(client: &'a Client, backup: u64) -> Self {
        LogSource {
            client,
            backup,
            nodes: VecDeque::new(),
            connection: None,
            patience: *PATIENCE.start(),
            stale_answers: 0,
            missing: (Slot::FIRST, 0),
        }
    }

    /// Whether no node that answers has this slot any more.
    pub(super) fn has_lost(&self, slot: Slot) -> bool {
        self.missing.0 == slot && self.missing.1 >= MISSING_ROUNDS_MAX
    }

    /// The values after the stored ones, and whether more are waiting. All slots below `confirmed`
    /// are chosen. It fails only if a repetition cannot help.
    pub(super) async fn read(
        &mut self,
        stored: &FolderWriter,
        confirmed: Slot,
    ) -> anyhow::Result<(Vec<Value>, bool)> {
        let next = stored.next;
        let is_whole_round = self.nodes.is_empty();
        if is_whole_round {
            self.nodes = self.client.log_sources().into();
        }
        let mut misses = Vec::new();
        while let Some(&node) = self.nodes.front() {
            let began = Instant::now();
            let read = self.read_from(node, stored).await;
            self.adapt_patience(began.elapsed(), read.is_ok());
            match read {
                Ok((values, end)) => {
                    self.stale_answers = if end < confirmed { self.stale_answers + 1 } else { 0 };
                    if self.stale_answers >= STALE_ANSWERS_MAX {
                        self.leave_node();
                    }
                    let has_more = !values.is_empty() && next.plus(values.len() as u64) < end;
                    if !values.is_empty() || end >= confirmed {
                        self.missing.1 = 0;
                    } else if !misses.is_empty() {
                        // A node that is stuck must not hide what the others have answered.
                        self.judge(next, misses, false)?;
                    }
                    return Ok((values, has_more));
                }
                Err(miss) => misses.push(miss),
            }
            self.leave_node();
        }
        self.judge(next, misses, is_whole_round).map(|()| (Vec::new(), false))
    }

    /// The results of some of these slots, from the present node. Slots without results stay
    /// unchecked in a restore, so an error here must not end the backup.
    pub(super) async fn read_results(&self, slots: Range<Slot>) -> Vec<ResultRecord> {
        let Some(connection) = &self.connection else { return Vec::new() };
        connection.read_results(slots, self.patience).await.unwrap_or_default()
    }

    async fn read_from(
        &mut self,
        node: NodeId,
        stored: &FolderWriter,
    ) -> Result<(Vec<Value>, Slot), Miss> {
        let connection = match &self.connection {
            Some(connection) => connection,
            None => {
                let timeout = self.patience.min(CONNECT_MAX);
                let new = self.client.connect_to_log(node, self.backup, timeout).await?;
                self.check_history(&new, stored).await?;
                self.connection.insert(new)
            }
        };
        connection.read(stored.next, self.patience).await?.ok_or(Miss::Trimmed)
    }

    /// Invariant: a connection gives no value before this check. After old disks have returned, a
    /// cluster can have other values in the same slots.
    async fn check_history(&self, node: &LogConnection, stored: &FolderWriter) -> Result<(), Miss> {
        let descent = match &stored.history {
            Some(log) => node.compare_history(log, self.patience).await?,
            None => Some(Descent::Unknown),
        };
        match descent {
            Some(Descent::Continues) => return Ok(()),
            Some(Descent::Forks) => return Err(Miss::OtherHistory),
            Some(Descent::Unknown) | None => {}
        }
        // The node has not applied all these slots, or its log has no lineage yet.
        if let Some((slot, last)) = &stored.last
            && let Some((values, _)) = node.read(*slot, self.patience).await?
        {
            let is_equal = is_stored_as(values.first().ok_or(Miss::Behind)?, last);
            return if is_equal { Ok(()) } else { Err(Miss::OtherHistory) };
        }
        if descent.is_some() { Ok(()) } else { Err(Miss::Behind) }
    }

    /// The next read checks the history again.
    pub(super) fn leave_node(&mut self) {
        self.nodes.pop_front();
        self.connection = None;
        self.stale_answers = 0;
    }

    fn adapt_patience(&mut self, took: Duration, has_answer: bool) {
        let patience = if has_answer {
            (self.patience * 7 / 8).max(took * 4)
        } else {
            self.patience.max(took * 2)
        };
        self.patience = patience.clamp(*PATIENCE.start(), *PATIENCE.end());
    }

    /// Draws the conclusions from attempts that have brought no value.
    fn judge(&mut self, next: Slot, misses: Vec<Miss>, is_whole_round: bool) -> anyhow::Result<()> {
        if misses.iter().any(|miss| matches!(miss, Miss::Trimmed)) {
            let rounds = if self.missing.0 == next { self.missing.1 } else { 0 };
            self.missing = (next, rounds.saturating_add(1));
        }
        if is_whole_round && misses.iter().any(|miss| matches!(miss, Miss::OtherHistory)) {
            return Err(other_history(next));
        }
        let is_lasting = |miss: &Miss| {
            let Miss::Failed(error) = miss else { return false };
            matches!(Exit::of_code(error.exit_code()), Exit::Certificate | Exit::Configuration)
        };
        let is_hopeless = is_whole_round && misses.iter().all(is_lasting);
        if !is_hopeless {
            return Ok(());
        }
        match misses.into_iter().next() {
            Some(Miss::Failed(ClientError::Refused(Refused::Unsupported))) => {
                let text = "no node sends its log: a witness has none";
                Err(Fault::new(Exit::Configuration, text).into())
            }
            Some(Miss::Failed(error)) => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// The error for a cluster that differs from the backup before the slot `end`.
pub(super) fn other_history(end: Slot) -> anyhow::Error {
    let slot = end.0.saturating_sub(1);
    let text = format!(
        "the cluster has another value in slot {slot} or before it than the backup, as after a \
         start on old disks: keep this folder, and follow into a new one"
    );
    Fault::new(Exit::Configuration, text).into()
}

impl From<ClientError> for Miss {
    fn from(error: ClientError) -> Self {
        Miss::Failed(error)
    }
}
