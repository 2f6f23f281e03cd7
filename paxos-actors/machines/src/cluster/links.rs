//! The links of a cluster, and their faults.

use paxos_core::NodeId;

use super::VirtualCluster;
use crate::link::{LinkBytes, LinkProfile};
use crate::switch::{address_of, address_of_client};

impl VirtualCluster {
    /// Sets the link between two nodes from now on.
    pub fn set_link(&self, one: NodeId, other: NodeId, profile: LinkProfile) {
        self.switch.set_link(address_of(one), address_of(other), profile);
    }

    /// Sets all links between nodes from now on.
    pub fn set_links(&self, profile: LinkProfile) {
        for one in self.nodes.keys() {
            self.nodes.range(..one).for_each(|(other, _)| self.set_link(*one, *other, profile));
        }
    }

    /// Sets the link between a node and a client from now on.
    pub fn set_client_link(&self, node: NodeId, client: u64, profile: LinkProfile) {
        self.switch.set_link(address_of(node), address_of_client(client), profile);
    }

    /// The bytes that all other nodes have sent to a node so far.
    pub fn bytes_to(&self, node: NodeId) -> LinkBytes {
        let mut total = LinkBytes::default();
        for peer in self.nodes.keys() {
            let bytes = self.switch.bytes(address_of(*peer), address_of(node));
            total.sent += bytes.sent;
            total.carried += bytes.carried;
        }
        total
    }

    /// Drops all datagrams from one node to another from now on.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        let text = || format!("loses all datagrams to {to}");
        self.trace.action(&from.to_string(), &("cut", to), text);
        self.switch.cut(address_of(from), address_of(to));
    }

    /// Drops all datagrams from a node to a client: requests arrive, but replies are lost.
    pub fn lose_replies(&self, node: NodeId, client: u64) {
        let text = || format!("loses all datagrams to client {client}");
        self.trace.action(&node.to_string(), &("cut client", client), text);
        self.switch.cut(address_of(node), address_of_client(client));
    }

    /// Drops all datagrams between a node and a client, in both directions.
    pub fn cut_client(&self, node: NodeId, client: u64) {
        self.lose_replies(node, client);
        self.switch.cut(address_of_client(client), address_of(node));
    }

    /// Delivers datagrams between a node and a client again.
    pub fn reconnect_client(&self, node: NodeId, client: u64) {
        let text = || format!("reaches client {client} again");
        self.trace.action(&node.to_string(), &("reconnect client", client), text);
        self.switch.reconnect(address_of(node), address_of_client(client));
        self.switch.reconnect(address_of_client(client), address_of(node));
    }

    /// Delivers datagrams from one node to another again.
    pub fn reconnect(&self, from: NodeId, to: NodeId) {
        self.trace.action(&from.to_string(), &("reconnect", to), || format!("reaches {to} again"));
        self.switch.reconnect(address_of(from), address_of(to));
    }
}
