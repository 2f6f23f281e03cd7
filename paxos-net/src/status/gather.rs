//! Asks all nodes once for the status of their cluster.

use std::collections::BTreeMap;

use paxos_core::NodeId;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::health::{AnswersByNode, ClusterHealth, NodeAnswers, newest_members};
use crate::client::calls::{Boxed, ask_over};
use crate::client::cluster::{members_over, status_over};
use crate::client::error::ClientError;
use crate::client::wire::Wire;
use crate::client::{Client, unexpected};
use crate::wire::protocol::{Call, ChangeRecord, MembersReport, Response};

/// What the nodes have answered so far.
#[derive(Default)]
struct Gathered {
    answers: AnswersByNode,
    changes: BTreeMap<NodeId, Vec<ChangeRecord>>,
}

impl Client {
    /// The findings about the cluster, and the failures that it survives. This also asks members
    /// that the cluster file lacks. Each node has at most 2 s to answer.
    pub async fn health(&self) -> ClusterHealth {
        let mut addresses = self.nodes().addresses();
        let mut gathered = Gathered::default();
        gathered.ask(self, addresses.keys().copied().collect()).await;
        if let Some(MembersReport { from, membership, .. }) = newest_members(&gathered.answers) {
            let members =
                membership.members.iter().map(|(node, member)| (*node, member.address.clone()));
            let mut members: BTreeMap<_, _> = members.collect();
            if members.keys().any(|node| !addresses.contains_key(node)) {
                self.nodes().add_addresses(*from, &members);
                members.retain(|node, _| !addresses.contains_key(node));
                gathered.ask(self, members.keys().copied().collect()).await;
                addresses.extend(members);
            }
        }
        ClusterHealth::new(gathered.answers, gathered.changes, &addresses)
    }
}

impl Gathered {
    fn ask(&mut self, client: &Client, nodes: Vec<NodeId>) -> Boxed<'_, ()> {
        let deadline = client.all_nodes_deadline();
        let mut calls = JoinSet::new();
        for node in nodes {
            let client = client.clone();
            calls.spawn(async move {
                let wire = match client.dial(node, deadline).await {
                    Ok(wire) => wire,
                    Err(error) => return (node, Err(error), Vec::new()),
                };
                let deadline = client.answer_deadline(&wire, deadline);
                let (answers, changes) =
                    tokio::join!(answers_over(&wire, deadline), changes_over(&wire, deadline));
                // The records can be long. If only they are late, the node still counts as up.
                (node, answers, changes.unwrap_or_default())
            });
        }
        Box::pin(async move {
            for (node, answers, changes) in calls.join_all().await {
                self.answers.insert(node, answers);
                self.changes.insert(node, changes);
            }
        })
    }
}

pub(super) async fn answers_over(
    wire: &Wire,
    deadline: Instant,
) -> Result<NodeAnswers, ClientError> {
    let (status, members) = tokio::join!(status_over(wire, deadline), members_over(wire, deadline));
    Ok(NodeAnswers { report: status?, members: members? })
}

pub(super) async fn changes_over(
    wire: &Wire,
    deadline: Instant,
) -> Result<Vec<ChangeRecord>, ClientError> {
    match ask_over(wire, Call::Changes, deadline).await? {
        Response::Changes(changes) => Ok(changes),
        _ => Err(unexpected()),
    }
}
