//! Compares a room on several nodes by the hashes of its messages.

use std::collections::{BTreeMap, BTreeSet};

use paxos_actors::client::{ClientConfig, ClientError, Member, ReadLevel};
use paxos_actors::service::Slot;
use paxos_actors::{Client, NodeId};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::client::{digest, history};
use crate::machine::message::ChatMessage;
use crate::machine::room::{Digest, Span};

/// Nodes that store a room, for comparison.
pub struct Comparison {
    room: String,
    clients: BTreeMap<NodeId, Client>,
    silent: BTreeMap<NodeId, ClientError>,
}

/// The first message at which nodes differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Its id. If it is below the oldest stored message, the nodes differ in deleted messages.
    pub seq: u64,
    /// The message of each node with this id.
    pub have: BTreeMap<u64, Option<ChatMessage>>,
}

impl Comparison {
    /// Connects to every member that stores the state and waits until it has applied every slot
    /// below `next`. Members that do not answer in time are excluded and listed in
    /// [`Comparison::silent`].
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub async fn of(
        config: &ClientConfig,
        members: &BTreeMap<NodeId, Member>,
        (room, next): (&str, Slot),
    ) -> Result<Self, ClientError> {
        let mut clients = BTreeMap::new();
        let mut silent = BTreeMap::new();
        let mut asked = JoinSet::new();
        for (node, member) in members.iter().filter(|(_, member)| member.role.learns()) {
            // The cluster file may not list this member.
            let mut config = ClientConfig { via: Some(member.address.clone()), ..config.clone() };
            config.nodes.insert(*node, member.address.clone());
            let client = Client::new(config)?;
            client.read_from(next);
            clients.insert(*node, client.clone());
            let node = *node;
            let room = room.to_owned();
            asked.spawn(
                async move { (node, digest(&client, &room, 0, ReadLevel::Stale).await.err()) },
            );
        }
        for (node, error) in asked.join_all().await {
            if let Some(error) = error {
                clients.remove(&node);
                silent.insert(node, error);
            }
        }
        Ok(Comparison { room: room.to_owned(), clients, silent })
    }

    /// The nodes that are compared.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.clients.keys().copied()
    }

    /// The members that did not answer, with the error.
    pub fn silent(&self) -> &BTreeMap<NodeId, ClientError> {
        &self.silent
    }

    /// Finds the first message between `first` and `last` that differs between nodes.
    ///
    /// # Errors
    /// Client errors.
    pub async fn first_difference(
        &self,
        first: u64,
        last: u64,
    ) -> Result<Option<Difference>, ClientError> {
        let first = first.saturating_sub(1);
        let Some(seq) = search(first, last, async |id| self.agree_upto(id).await).await? else {
            return Ok(None);
        };
        let mut have = BTreeMap::new();
        for (node, client) in &self.clients {
            let span = (Span::After(seq.saturating_sub(1)), 1);
            let page = history(client, &self.room, span, ReadLevel::Stale).await?.answer;
            let message = page.messages.into_iter().find(|message| message.id == seq);
            have.insert(node.0, message);
        }
        Ok(Some(Difference { seq, have }))
    }

    /// Closes the connections.
    pub async fn close(self) {
        for client in self.clients.into_values() {
            client.close().await;
        }
    }

    async fn agree_upto(&self, id: u64) -> Result<bool, ClientError> {
        let mut asked = JoinSet::new();
        for client in self.clients.values() {
            let client = client.clone();
            let room = self.room.clone();
            asked.spawn(async move { digest(&client, &room, id, ReadLevel::Stale).await });
        }
        let mut digests = Vec::new();
        for asked in asked.join_all().await {
            digests.push(asked?.answer);
        }
        Ok(agree(&digests))
    }
}

/// Whether all known hashes are equal. A node that has deleted the message is compared by its later
/// messages.
fn agree(digests: &[Digest]) -> bool {
    digests.iter().filter_map(|digest| digest.chain).collect::<BTreeSet<_>>().len() <= 1
}

/// A binary search for the first id at which `agree_upto` returns false. The hashes after that id
/// differ too: see [`crate::machine::message::chained`].
async fn search<E>(
    first: u64,
    last: u64,
    mut agree_upto: impl AsyncFnMut(u64) -> Result<bool, E>,
) -> Result<Option<u64>, E> {
    // Usually nothing differs.
    if agree_upto(last).await? {
        return Ok(None);
    }
    if first == last || !agree_upto(first).await? {
        return Ok(Some(first));
    }
    let mut same = first;
    let mut differs = last;
    while differs - same > 1 {
        let middle = same + (differs - same) / 2;
        if agree_upto(middle).await? {
            same = middle;
        } else {
            differs = middle;
        }
    }
    Ok(Some(differs))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn search_from(first: u64, last: u64, begins: Option<u64>) -> (Option<u64>, u32) {
        let mut asked = 0;
        let agree_upto = async |id| {
            assert!((first..=last).contains(&id));
            asked += 1;
            Ok::<_, ()>(begins.is_none_or(|begins| id < begins))
        };
        (search(first, last, agree_upto).await.unwrap(), asked)
    }

    #[tokio::test]
    async fn the_first_difference_is_found_with_few_probes() {
        assert_eq!(search_from(0, 88_210, None).await, (None, 1));
        for begins in [1, 2, 3, 44_105, 88_209, 88_210] {
            let (found, asked) = search_from(0, 88_210, Some(begins)).await;
            assert_eq!(found, Some(begins));
            assert!(asked <= 19, "{asked}");
        }
        let deleted = search_from(100, 200, Some(100)).await;
        assert_eq!(deleted.0, Some(100), "deleted messages differ already");
        assert_eq!(search_from(7, 7, Some(7)).await, (Some(7), 1));
    }

    #[test]
    fn a_node_without_the_hash_does_not_count_as_different() {
        let digest = |chain| Digest { first: 1, last: 9, chain };
        assert!(agree(&[digest(Some(1)), digest(Some(1)), digest(None)]));
        assert!(!agree(&[digest(Some(1)), digest(Some(2)), digest(None)]));
    }
}
