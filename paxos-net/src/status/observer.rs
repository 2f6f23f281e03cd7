//! Observes a cluster, for live displays.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{Ballot, NodeId};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::cluster_status::{CHANGES_SHOWN, ClusterStatus};
use super::gather::{answers_over, changes_over};
use super::health::{ClusterHealth, NodeAnswers};
use crate::client::Client;
use crate::client::calls::{ALL_NODES_TIMEOUT, unreachable};
use crate::client::error::ClientError;
use crate::client::wire::Wire;
use crate::wire::protocol::ChangeRecord;

/// Time limit for the answer of a node, or four round trips if that is longer. An observation also
/// waits this long for a node that was down.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks all nodes of a cluster for their status again and again. The connections stay open.
pub struct ClusterObserver {
    client: Client,
    nodes: BTreeMap<NodeId, ObservedNode>,
    /// How long the first observation of a node waits for its connection.
    first_wait: Duration,
}

#[derive(Default)]
struct ObservedNode {
    wire: Option<Wire>,
    /// The dial in progress. It continues between observations, since the node may be distant.
    dial: JoinSet<Result<Wire, ClientError>>,
    /// The leader that the node reported when it was asked for its leader changes.
    leader: Option<Ballot>,
    changes: Vec<ChangeRecord>,
}

impl ClusterObserver {
    /// An observer that uses this client.
    pub fn new(client: Client) -> Self {
        ClusterObserver { client, nodes: BTreeMap::new(), first_wait: ALL_NODES_TIMEOUT }
    }

    /// Sets the slowest round trip to a node, if it is known. The first observation then waits for
    /// connections for 500 ms or four round trips, instead of 2 s.
    #[must_use]
    pub fn with_round_trip(self, round_trip: Duration) -> Self {
        ClusterObserver { first_wait: NODE_TIMEOUT.max(round_trip.saturating_mul(4)), ..self }
    }

    /// Asks every node for its status. A node is shown as down if it has no connection, or if it
    /// does not answer within 500 ms or four round trips.
    pub async fn observe(&mut self) -> ClusterStatus {
        // A client that is pinned to a node would learn of new members only in a call.
        self.client.nodes().apply_addresses();
        let addresses = self.client.nodes().addresses();
        let mut asked = JoinSet::new();
        for number in addresses.keys().copied() {
            let client = self.client.clone();
            let node = self.nodes.remove(&number);
            let wait = if node.is_none() { self.first_wait } else { NODE_TIMEOUT };
            asked.spawn(async move {
                let mut node = node.unwrap_or_default();
                let report = node.ask(&client, number, wait).await;
                (number, node, report)
            });
        }
        let mut reports = BTreeMap::new();
        for (number, node, report) in asked.join_all().await {
            self.nodes.insert(number, node);
            reports.insert(number, report);
        }
        // The records of a node that is down stay in the history.
        let changes = self.nodes.iter().map(|(number, node)| (*number, node.changes.clone()));
        ClusterHealth::new(reports, changes.collect(), &addresses).status
    }
}

impl ObservedNode {
    async fn ask(
        &mut self,
        client: &Client,
        number: NodeId,
        wait: Duration,
    ) -> Result<NodeAnswers, ClientError> {
        let wire = match self.wire.take().filter(Wire::is_open) {
            Some(wire) => wire,
            None => self.connect(client, number, wait).await?,
        };
        let deadline = || Instant::now() + NODE_TIMEOUT.max(4 * wire.round_trip());
        let answers = answers_over(&wire, deadline()).await?;
        let report = &answers.report;
        if report.status.leader != self.leader || self.changes.is_empty() {
            let changes = changes_over(&wire, deadline()).await?;
            self.leader = report.status.leader;
            self.add(changes);
        }
        self.wire = Some(wire);
        Ok(answers)
    }

    async fn connect(
        &mut self,
        client: &Client,
        number: NodeId,
        wait: Duration,
    ) -> Result<Wire, ClientError> {
        // A failure since the last observation may be out of date.
        if let Some(Ok(Ok(wire))) = self.dial.try_join_next() {
            return Ok(wire);
        }
        if self.dial.is_empty() {
            let client = client.clone();
            let deadline = Instant::now() + wait.max(ALL_NODES_TIMEOUT);
            self.dial.spawn(async move { client.dial(number, deadline).await });
        }
        match timeout(wait, self.dial.join_next()).await {
            Ok(Some(Ok(dialed))) => dialed,
            _ => Err(unreachable(number, client.nodes().silence_of(number).to_string())),
        }
    }

    /// Adds new records. The records from before a restart of the node stay.
    fn add(&mut self, changes: Vec<ChangeRecord>) {
        let last = self.changes.last().map_or(0, |change| change.at_ms);
        self.changes.extend(changes.into_iter().filter(|change| change.at_ms > last));
        self.changes.drain(..self.changes.len().saturating_sub(CHANGES_SHOWN));
    }
}
