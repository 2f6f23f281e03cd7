//! The addresses of the nodes, as they are sent to clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use paxos_core::{NodeId, Slot};

/// The addresses in the membership, and those at which the nodes are reached now.
pub(crate) struct NodeAddresses {
    /// The first slot governed by the membership with these addresses.
    from: Slot,
    members: BTreeMap<NodeId, String>,
    reached: BTreeMap<NodeId, String>,
}

impl NodeAddresses {
    /// The addresses in the cluster file of the node `me`. The one of `me` is certainly correct.
    pub(crate) fn new(me: NodeId, members: BTreeMap<NodeId, String>) -> Self {
        let mut reached = members.clone();
        reached.retain(|node, _| *node == me);
        NodeAddresses { from: Slot(0), members, reached }
    }

    pub(crate) fn set_members(&mut self, from: Slot, members: BTreeMap<NodeId, String>) {
        self.reached.retain(|node, _| members.contains_key(node));
        self.from = from;
        self.members = members;
    }

    /// A link reaches the node at this address.
    pub(crate) fn set_reached(&mut self, node: NodeId, address: SocketAddr) {
        // A socket for both families shows IPv4 addresses as IPv6 ones.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        self.reached.insert(node, address.to_string());
    }

    /// The address of each node, and the slot from which they apply. If a node has moved, its IP
    /// address in the membership is outdated until `members move`, so the one that works replaces
    /// it. A host name stays, because clients resolve it themselves.
    pub(crate) fn current(&self) -> (Slot, BTreeMap<NodeId, String>) {
        let mut addresses = self.members.clone();
        for (node, reached) in &self.reached {
            if let Some(address) = addresses.get_mut(node)
                && address.parse::<SocketAddr>().is_ok()
            {
                address.clone_from(reached);
            }
        }
        (self.from, addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_have_moved_get_the_address_at_which_they_are_reached() {
        let map = |nodes: [(u64, &str); 3]| -> BTreeMap<_, _> {
            nodes.map(|(node, address)| (NodeId(node), address.to_owned())).into()
        };
        let file = map([(1, "10.0.0.1:7400"), (2, "10.0.0.2:7400"), (3, "10.0.9.3:7400")]);
        let mut addresses = NodeAddresses::new(NodeId(3), file);
        let members = map([(1, "one.example:7400"), (2, "10.0.0.2:7400"), (3, "10.0.0.3:7400")]);
        addresses.set_members(Slot(5), members);
        for node in [1, 2] {
            let address = format!("[::ffff:10.0.9.{node}]:7400").parse().unwrap();
            addresses.set_reached(NodeId(node), address);
        }
        let current = map([(1, "one.example:7400"), (2, "10.0.9.2:7400"), (3, "10.0.9.3:7400")]);
        assert_eq!(addresses.current(), (Slot(5), current));
    }
}
