//! The membership that this node knows, and the links to the other nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use parking_lot::{Mutex, MutexGuard};
use paxos_core::roles::election::successor::successors;
use paxos_core::{Heartbeat, HostedRoles, Life, MembershipStatus, NodeId, PeerRun, Slot};
use paxos_net::protocol::{Hello, PeerRefusal};
use paxos_net::{AddressSource, Links};

use crate::runtime::failure::Failure;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::peers";

/// The memberships of the cluster, and the links to the other nodes.
pub struct Peers {
    me: NodeId,
    /// The highest version of the service that this program supports.
    service_version: u32,
    hosted: HostedRoles,
    /// The links to the other nodes.
    pub links: Links,
    /// The heartbeat of each peer that has arrived last.
    pub(crate) heartbeats: Mutex<BTreeMap<NodeId, Heartbeat>>,
    membership_status: Mutex<MembershipStatus>,
}

impl Peers {
    /// The peers of a node that hosts these roles and starts with these memberships. It also links
    /// to the other nodes of its cluster file, which may know a newer membership. `runs` contains
    /// the addresses from which the peers connected before this node was restarted.
    pub fn new(
        me: NodeId,
        service_version: u32,
        hosted: HostedRoles,
        links: Links,
        file: &BTreeMap<NodeId, String>,
        runs: &BTreeMap<NodeId, PeerRun>,
        membership_status: MembershipStatus,
    ) -> Self {
        let known = addresses(&membership_status);
        let is_needed =
            |node: &NodeId| !membership_status.configurations.newest().1.has_removed(*node);
        let mut others: BTreeMap<_, _> = file.clone();
        others.retain(|node, _| is_needed(node));
        for (node, address) in &others {
            links.add_address(*node, AddressSource::ClusterFile, address.clone());
        }
        others.extend(known);
        links.set_members(membership_status.configurations.newest().0, &others);
        for peer in links.peers() {
            if let Some(run) = runs.get(&peer).filter(|run| !run.address.is_empty()) {
                links.add_address(peer, AddressSource::Connection, run.address.clone());
            }
        }
        Peers {
            me,
            service_version,
            hosted,
            links,
            heartbeats: Mutex::default(),
            membership_status: Mutex::new(membership_status),
        }
    }

    /// The highest version of the service that this program supports.
    pub fn service_version(&self) -> u32 {
        self.service_version
    }

    fn membership_status(&self) -> MutexGuard<'_, MembershipStatus> {
        self.membership_status.lock()
    }

    /// Whether this node needs an acceptor that its process does not host.
    pub(crate) fn is_promoted(&self) -> bool {
        !self.hosted.suits(self.me, &self.membership_status().configurations)
    }

    /// The memberships that this node knows.
    pub fn known(&self) -> MembershipStatus {
        self.membership_status().clone()
    }

    /// Handles a change of the memberships, or that the newest one has settled.
    ///
    /// # Errors
    /// [`Failure::Removed`] if this node is no longer a member. [`Failure::Promoted`] if it needs a
    /// role that its process does not host. [`Failure::OldProgram`] if the cluster has changed to a
    /// version of the service that this program does not support.
    pub fn update_membership(&self, membership_status: MembershipStatus) -> Result<(), Failure> {
        let (from, newest) = membership_status.configurations.newest().clone();
        let members: Vec<_> = newest.members.keys().map(ToString::to_string).collect();
        let settled = membership_status.settled;
        tracing::info!(
            target: LOG_TARGET,
            node = %self.me, %from, settled, members = members.join(" "), "membership"
        );
        let suits = self.hosted.suits(self.me, &membership_status.configurations);
        self.links.set_members(from, &addresses(&membership_status));
        *self.membership_status() = membership_status;
        if newest.service_version > self.service_version {
            let (runs, supports) = (newest.service_version, self.service_version);
            return Err(Failure::OldProgram { runs, from, supports });
        }
        if !suits {
            return Err(Failure::Promoted { node: self.me, from });
        }
        if settled {
            let gone = |peer: &NodeId| newest.has_removed(*peer);
            self.links.peers().into_iter().filter(gone).for_each(|peer| self.links.remove(peer));
            if newest.has_removed(self.me) {
                return Err(Failure::Removed { node: self.me, from });
            }
        }
        Ok(())
    }

    /// Whether this node reaches another one that could lead instead.
    pub fn has_successor(&self) -> bool {
        let known = self.known();
        let successors = successors(&known.configurations.newest().1, self.me);
        self.links.report().iter().any(|(peer, link)| successors.contains(peer) && link.up)
    }

    /// Checks whether a peer may take part.
    ///
    /// # Errors
    /// [`PeerRefusal::Removed`], [`PeerRefusal::FormerLife`] and [`PeerRefusal::OldProgram`].
    pub fn check_peer(&self, hello: &Hello) -> Result<(), PeerRefusal> {
        let (node, supports) = (hello.node, hello.service_version);
        let membership_status = self.membership_status();
        let newest = &membership_status.configurations.newest().1;
        if membership_status.settled && newest.has_removed(node) {
            return Err(PeerRefusal::Removed { node });
        }
        if Life::of(hello.incarnation) < membership_status.configurations.newest_life(node) {
            return Err(PeerRefusal::FormerLife { node });
        }
        let runs = newest.service_version;
        if runs > supports {
            return Err(PeerRefusal::OldProgram { node, runs, supports });
        }
        Ok(())
    }

    /// A peer that may take part has connected from this address.
    pub fn peer_connected(&self, peer: NodeId, from: SocketAddr) {
        self.links.add_address(peer, AddressSource::Connection, from.to_string());
    }
}

/// The addresses of all nodes that are still needed.
fn addresses(membership_status: &MembershipStatus) -> BTreeMap<NodeId, String> {
    let mut addresses = BTreeMap::new();
    for membership in membership_status.configurations.from(Slot(0)) {
        for (node, member) in &membership.members {
            addresses.insert(*node, member.address.clone());
        }
    }
    let (_, newest) = membership_status.configurations.newest();
    if membership_status.settled {
        addresses.retain(|node, _| newest.members.contains_key(node));
    }
    addresses
}
