//! Observes a cluster, for live displays.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{Ballot, NodeId};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::calls::{ALL_NODES_TIMEOUT, ask_over, unreachable};
use super::cluster::answers_over;
use super::cluster_status::{Observation, ObservedChange};
use super::error::ClientError;
use super::failover::Failover;
use super::health::{ClusterHealth, NodeAnswers};
use super::overview::Overview;
use super::wire::Wire;
use super::{Client, unexpected};
use crate::wire::protocol::{Call, ChangeRecord, Response};

/// Time limit for the answer of a node, or four round trips if that is longer. An observation also
/// waits this long for a node that was down.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of leader changes in an [`Observation`].
const CHANGES_SHOWN: usize = 40;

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
    pub async fn observe(&mut self) -> Observation {
        let health = self.ask_nodes().await;
        self.observation(&health)
    }

    /// Like [`ClusterObserver::observe`], with a headline, the findings, and one entry for each
    /// failover.
    pub async fn overview(&mut self) -> Overview {
        let health = self.ask_nodes().await;
        let details = health.answered().map(|report| (report.node.0, report)).collect();
        let records = self.nodes.iter().map(|(id, node)| (*id, node.changes.as_slice()));
        let overview = Overview::new(self.observation(&health), &details, Failover::all(records));
        Overview {
            survives: health.survivable_failures(),
            findings: health.findings,
            drops: health.drops,
            ..overview
        }
    }

    async fn ask_nodes(&mut self) -> ClusterHealth {
        // A client that is pinned to a node would learn of new members only in a call.
        self.client.inner.nodes.apply_addresses();
        let addresses = self.client.inner.nodes.addresses();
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
        ClusterHealth::new(reports, &addresses)
    }

    fn observation(&self, health: &ClusterHealth) -> Observation {
        let status = health.status.clone();
        let changes = self.changes();
        let own = || changes.iter().filter(|change| Some(change.node) == status.leader);
        let lost = own().rfind(|change| change.leader.is_none());
        let reason = lost.or_else(|| own().rfind(|change| change.elect_ms.is_some()));
        Observation { reason: reason.map(|change| change.why.clone()), status, changes }
    }

    fn changes(&self) -> Vec<ObservedChange> {
        let records = |(number, node): (&NodeId, &ObservedNode)| {
            let number = *number;
            node.changes.clone().into_iter().map(move |change| ObservedChange::new(number, change))
        };
        let mut changes: Vec<_> = self.nodes.iter().flat_map(records).collect();
        changes.sort_by_key(|change| change.at_ms);
        changes.split_off(changes.len().saturating_sub(CHANGES_SHOWN))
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
            let response = ask_over(&wire, Call::Changes, deadline()).await?;
            let Response::Changes(changes) = response else { return Err(unexpected()) };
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
            _ => Err(unreachable(number, client.inner.nodes.silence_of(number).to_string())),
        }
    }

    /// Adds new records. The records from before a restart of the node stay.
    fn add(&mut self, changes: Vec<ChangeRecord>) {
        let last = self.changes.last().map_or(0, |change| change.at_ms);
        self.changes.extend(changes.into_iter().filter(|change| change.at_ms > last));
        self.changes.drain(..self.changes.len().saturating_sub(CHANGES_SHOWN));
    }
}
