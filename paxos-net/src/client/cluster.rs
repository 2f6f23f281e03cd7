//! Calls about the cluster itself: its leader, its members, and the status of its nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::LinkMeasurement;
use paxos_core::{NodeId, Slot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::calls::{ALL_NODES_TIMEOUT, Boxed, ask_over, no_answer_in_time};
use super::error::ClientError;
use super::nodes::Nodes;
use super::wire::Wire;
use super::{Client, unexpected};
use crate::wire::protocol::status::{HeartbeatPage, NodeStatus};
use crate::wire::protocol::{Call, ChangeRecord, MembersReport, Response};

/// [`Client::members`] waits at least this long for further answers after the first one.
const FURTHER_ANSWERS: Duration = Duration::from_millis(300);

/// The number of round trips that a node gets for a handshake and one answer.
const ANSWER_ROUND_TRIPS: u32 = 5;

/// Delay before [`Client::members_at`] asks again.
const MEMBERS_RETRY_DELAY: Duration = Duration::from_millis(20);

impl Client {
    /// The current leader. A quorum confirms it, so a node that was disconnected cannot return a
    /// former leader.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn leader(&self) -> Result<NodeId, ClientError> {
        // The answer comes from the leader, or from a node that has just asked the leader.
        self.read_index().await?;
        self.inner.nodes.leader().ok_or_else(unexpected)
    }

    /// The membership, as reported by the most up-to-date node that answers soon. All of these
    /// nodes may know only an old membership, for instance if they have just started.
    /// [`Client::members_at`] excludes that.
    ///
    /// # Errors
    /// See [`ClientError`]: the error of one of the nodes, if none answers.
    pub async fn members(&self) -> Result<MembersReport, ClientError> {
        let began = Instant::now();
        let mut deadline = began + self.timeout();
        let mut calls = JoinSet::new();
        let mut reasons = BTreeMap::new();
        for node in self.inner.nodes.callable() {
            reasons.insert(node, no_answer_in_time(node));
            let client = self.clone();
            calls.spawn(async move { client.members_of(node, deadline).await });
        }
        let mut newest = None::<MembersReport>;
        let mut refusal = None;
        while let Ok(Some(answered)) = timeout_at(deadline, calls.join_next()).await {
            match answered {
                Ok(Ok((report, round_trip))) => {
                    let farthest = began + ANSWER_ROUND_TRIPS * round_trip;
                    deadline = deadline.min(farthest.max(Instant::now() + FURTHER_ANSWERS));
                    let rank = |report: &MembersReport| (report.from, report.settled, report.next);
                    if newest.as_ref().is_none_or(|newest| rank(newest) < rank(&report)) {
                        newest = Some(report);
                    }
                }
                Ok(Err(ClientError::Unreachable { reasons: own, .. })) => reasons.extend(own),
                Ok(Err(why)) => refusal = Some(why),
                Err(_) => {}
            }
        }
        newest.ok_or(refusal.unwrap_or(ClientError::Unreachable { total: reasons.len(), reasons }))
    }

    /// The membership, as reported by a node that knows every slot below `next`. With the result of
    /// [`Client::read_index`], the answer contains every change acknowledged before.
    ///
    /// # Errors
    /// See [`ClientError`]; [`ClientError::Behind`] if no node knows these slots in time.
    pub async fn members_at(&self, next: Slot) -> Result<MembersReport, ClientError> {
        let deadline = self.deadline();
        loop {
            let report = self.members().await?;
            if report.next >= next {
                return Ok(report);
            }
            if Instant::now() >= deadline {
                return Err(ClientError::Behind { next });
            }
            sleep(MEMBERS_RETRY_DELAY).await;
        }
    }

    /// The first slot of the newest membership that this client has heard of, and the address of
    /// each member. This sends no request: a node sends the addresses when the client connects, and
    /// after each change. There are none before the first connection.
    pub fn member_addresses(&self) -> (Slot, BTreeMap<NodeId, String>) {
        self.inner.nodes.received_addresses()
    }

    /// Measures the longest round trip between the first node that answers and this client or a
    /// peer, up to 2 s. `None` if no node answers.
    #[doc(hidden)]
    pub async fn measure_round_trip(&self) -> Option<Duration> {
        let deadline = self.deadline();
        let mut calls = JoinSet::new();
        for node in self.inner.nodes.callable() {
            let client = self.clone();
            calls.spawn(async move {
                let wire = client.dial(node, deadline).await?;
                longest_round_trip_over(&wire, deadline).await
            });
        }
        loop {
            if let Ok(Ok(round_trip)) = calls.join_next().await? {
                return Some(round_trip);
            }
        }
    }

    /// The status of a node.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn status(&self, node: NodeId) -> Result<NodeStatus, ClientError> {
        self.status_of(node, self.deadline()).await
    }

    /// The leader changes that each node remembers. Each node has at most 2 s to answer.
    pub async fn changes(&self) -> BTreeMap<NodeId, Result<Vec<ChangeRecord>, ClientError>> {
        let changes = |response| match response {
            Response::Changes(changes) => Ok(changes),
            _ => Err(unexpected()),
        };
        self.ask_all_nodes(&Call::Changes, changes).await
    }

    /// The status of all nodes. Each node has at most 2 s to answer.
    pub async fn statuses(&self) -> BTreeMap<NodeId, Result<NodeStatus, ClientError>> {
        let deadline = self.all_nodes_deadline();
        let mut calls = JoinSet::new();
        for node in self.inner.nodes.addresses().into_keys() {
            let client = self.clone();
            calls.spawn(async move { (node, client.status_of(node, deadline).await) });
        }
        calls.join_all().await.into_iter().collect()
    }

    /// Like [`Client::statuses`], without the fields that need the gateway. So a node answers even
    /// if it is overloaded.
    #[doc(hidden)]
    pub async fn diagnoses(&self) -> BTreeMap<NodeId, Result<NodeStatus, ClientError>> {
        let answers = self.ask_all_nodes(&Call::Details, details_in).await;
        for (node, status) in &answers {
            if let Ok(status) = status {
                self.inner.nodes.dialer().delays.record_pace(*node, status.pace);
            }
        }
        answers
    }

    /// The heartbeats that a node has received, from the one with the number `first` on. The first
    /// call starts the recording.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn heartbeats(&self, node: NodeId, first: u64) -> Result<HeartbeatPage, ClientError> {
        let deadline = self.deadline();
        let wire = self.dial(node, deadline).await?;
        match ask_over(&wire, Call::Heartbeats(first), deadline).await? {
            Response::Heartbeats(page) => Ok(page),
            _ => Err(unexpected()),
        }
    }

    /// The nodes that this client knows, with their addresses.
    pub(crate) fn nodes(&self) -> &Nodes {
        &self.inner.nodes
    }

    /// The deadline for a call that goes to all nodes at once.
    pub(crate) fn all_nodes_deadline(&self) -> Instant {
        Instant::now() + self.timeout.min(ALL_NODES_TIMEOUT)
    }

    /// The membership that a node knows, and its longest round trip.
    fn members_of(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Boxed<'_, Result<(MembersReport, Duration), ClientError>> {
        Box::pin(async move {
            let wire = self.dial(node, deadline).await?;
            let deadline = self.answer_deadline(&wire, deadline);
            let (report, round_trip, details) = tokio::join!(
                members_over(&wire, deadline),
                longest_round_trip_over(&wire, deadline),
                details_over(&wire, deadline)
            );
            if let Ok(details) = details {
                self.inner.nodes.dialer().delays.record_pace(node, details.pace);
            }
            Ok((report?, round_trip.unwrap_or_default()))
        })
    }

    fn status_of(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Boxed<'_, Result<NodeStatus, ClientError>> {
        Box::pin(async move {
            let wire = self.dial(node, deadline).await?;
            let status = status_over(&wire, self.answer_deadline(&wire, deadline)).await?;
            self.inner.nodes.dialer().delays.record_pace(node, status.pace);
            Ok(status)
        })
    }
}

pub(crate) async fn status_over(wire: &Wire, deadline: Instant) -> Result<NodeStatus, ClientError> {
    let (frozen, details) =
        tokio::join!(ask_over(wire, Call::Status, deadline), details_over(wire, deadline));
    let frozen = frozen_part(frozen?)?;
    Ok(details?.with_frozen_part(frozen))
}

/// The status without its frozen part. A node answers this even if its gateway is overloaded.
pub(super) async fn details_over(
    wire: &Wire,
    deadline: Instant,
) -> Result<NodeStatus, ClientError> {
    details_in(ask_over(wire, Call::Details, deadline).await?)
}

fn details_in(response: Response) -> Result<NodeStatus, ClientError> {
    match response {
        Response::Details(details) => Ok(*details),
        _ => Err(unexpected()),
    }
}

pub(crate) async fn members_over(
    wire: &Wire,
    deadline: Instant,
) -> Result<MembersReport, ClientError> {
    match ask_over(wire, Call::Members, deadline).await? {
        Response::Members(report) => Ok(*report),
        _ => Err(unexpected()),
    }
}

/// Gives a client the [`Client::member_addresses`] of another one. It tries them in addition to
/// those of its configuration.
pub fn add_member_addresses(client: &Client, from: Slot, addresses: &BTreeMap<NodeId, String>) {
    client.inner.nodes.add_addresses(from, addresses);
}

/// The longest round trip between a node and this client or one of its peers.
async fn longest_round_trip_over(wire: &Wire, deadline: Instant) -> Result<Duration, ClientError> {
    let began = Instant::now();
    let report = frozen_part(ask_over(wire, Call::Status, deadline).await?)?;
    let peers = report.links.values().filter_map(|link| link.rtt_us).map(Duration::from_micros);
    Ok(peers.fold(began.elapsed(), Duration::max).min(LinkMeasurement::TIMEOUT_MAX))
}

fn frozen_part(response: Response) -> Result<NodeStatus, ClientError> {
    match response {
        Response::Status(report) => Ok(*report),
        _ => Err(unexpected()),
    }
}
