//! The addresses that a follower tries in turn.

use std::collections::{BTreeMap, BTreeSet};

use paxos_actors::NodeId;
use paxos_actors::client::{ClientConfig, ClientError};
use paxos_actors::service::Slot;

/// The members of a cluster, and the current one. A member has two places in the ring if the
/// configuration has another address for it than the cluster: it may have moved, or this host may
/// reach it only at the configured one.
pub(crate) struct NodeRing {
    configured: BTreeMap<NodeId, String>,
    /// The newest membership that a node has sent, and its first slot.
    members: BTreeMap<NodeId, String>,
    first_slot: Slot,
    current: (NodeId, String),
}

impl NodeRing {
    /// Starts at the address `via`, or else at a random node, which spreads followers.
    pub(crate) fn new(
        configured: &BTreeMap<NodeId, String>,
        via: Option<&str>,
    ) -> Result<Self, ClientError> {
        let mut nodes = configured.iter();
        let first = match via {
            Some(via) => nodes.find(|(_, address)| *address == via).ok_or_else(|| {
                format!("{via} is not an address in the cluster file: add it there first")
            }),
            None => {
                let index = getrandom::u32().unwrap_or(0) as usize % configured.len().max(1);
                nodes.nth(index).ok_or_else(|| "the configuration has no node".to_owned())
            }
        };
        let (node, address) = first.map_err(ClientError::Configuration)?;
        Ok(NodeRing {
            configured: configured.clone(),
            members: BTreeMap::new(),
            first_slot: Slot(0),
            current: (*node, address.clone()),
        })
    }

    /// The address of the current node.
    pub(crate) fn address(&self) -> &str {
        &self.current.1
    }

    /// The number of places, which is at least 1.
    pub(crate) fn len(&self) -> usize {
        self.places().len()
    }

    /// The configuration of a client that uses only the current node.
    pub(crate) fn pin(&self, config: &ClientConfig) -> ClientConfig {
        let nodes = BTreeMap::from([self.current.clone()]);
        ClientConfig { nodes, via: Some(self.address().to_owned()), ..config.clone() }
    }

    /// Ignores the older membership of a lagging node.
    pub(crate) fn set_members(&mut self, first_slot: Slot, members: BTreeMap<NodeId, String>) {
        if first_slot >= self.first_slot && !members.is_empty() {
            self.first_slot = first_slot;
            self.members = members;
        }
    }

    /// Moves to the next place.
    pub(crate) fn advance(&mut self) {
        let places = self.places();
        if let Some(next) = places.iter().find(|place| **place > self.current).or(places.first()) {
            self.current = next.clone();
        }
    }

    fn places(&self) -> BTreeSet<(NodeId, String)> {
        // New nodes get higher ids, so the configuration can have some that the membership lacks.
        let highest = self.members.keys().next_back();
        let is_removed = |node| !self.members.contains_key(node) && Some(node) < highest;
        let configured = self.configured.iter().filter(|(node, _)| !is_removed(*node));
        configured.chain(&self.members).map(|(node, address)| (*node, address.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(nodes: &[(u64, &str)]) -> BTreeMap<NodeId, String> {
        nodes.iter().map(|(node, address)| (NodeId(*node), (*address).to_owned())).collect()
    }

    fn round(ring: &mut NodeRing) -> String {
        let next = |_| {
            ring.advance();
            ring.address().to_owned()
        };
        (0..5).map(next).collect()
    }

    #[test]
    fn the_ring_has_the_newest_members_at_all_their_addresses() {
        let mut ring = NodeRing::new(&nodes(&[(1, "a"), (2, "b"), (4, "d")]), Some("b")).unwrap();
        assert_eq!(round(&mut ring), "dabda");
        ring.set_members(Slot(3), nodes(&[(1, "a"), (2, "b"), (3, "c")]));
        assert_eq!(round(&mut ring), "bcdab", "the configuration is newer");
        ring.set_members(Slot(9), nodes(&[(4, "x"), (5, "e")]));
        assert_eq!(round(&mut ring), "dxedx", "node 4 has moved");
        ring.set_members(Slot(3), nodes(&[(1, "a"), (2, "b"), (3, "c")]));
        assert_eq!(round(&mut ring), "edxed", "a lagging node changes nothing");
    }
}
