//! The membership that this node knows, and the links to the other nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use parking_lot::Mutex;
use paxos_core::internal::{
    Heartbeat, HostedRoles, Life, MembershipStatus, PeerRun, UpkeepMessage, is_forming,
    refuses_clients, successors,
};
use paxos_core::{Membership, NodeId, Slot};
use paxos_net::internal::{AddressSource, Hello, Links, PeerRefusal};

use crate::runtime::failure::Failure;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::peers";

/// The memberships of the cluster, and the links to the other nodes.
pub struct Peers {
    me: NodeId,
    life: Life,
    /// The highest version of the service that this program supports.
    service_version: u32,
    hosted: HostedRoles,
    /// The links to the other nodes.
    pub links: Links,
    /// The heartbeat of each peer that has arrived last.
    heartbeats: Mutex<BTreeMap<NodeId, Heartbeat>>,
    memberships: Mutex<Memberships>,
    /// Whether a formation has founded the cluster. Only then does its mark in a membership count,
    /// because programs of earlier releases could set that value.
    is_of_formation: bool,
}

/// What a node knows about the members. A witness and a replica that lags depend on their peers.
struct Memberships {
    /// From the learner. On a witness, it stays the first membership.
    learned: MembershipStatus,
    /// The newest report of a peer, with its sender. Reports are never passed on.
    reported: Option<(NodeId, MembershipStatus)>,
}

impl Memberships {
    fn newest(&self) -> &MembershipStatus {
        match &self.reported {
            Some((_, reported)) if is_newer(reported, &self.learned) => reported,
            _ => &self.learned,
        }
    }
}

impl Peers {
    /// The peers of a node that hosts these roles and starts with these memberships. It also links
    /// to the other nodes of its cluster file, which may know a newer membership. `runs` contains
    /// the addresses from which the peers connected before this node was restarted.
    pub fn new(
        (me, life): (NodeId, Life),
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
        links.end_former_lives(&membership_status.configurations);
        Peers {
            me,
            life,
            service_version,
            hosted,
            links,
            heartbeats: Mutex::default(),
            memberships: Mutex::new(Memberships { learned: membership_status, reported: None }),
            is_of_formation: false,
        }
    }

    /// The cluster has begun with this membership.
    pub(crate) fn with_genesis(self, genesis: &Membership) -> Self {
        Peers { is_of_formation: is_forming(genesis), ..self }
    }

    /// The ingress has received a heartbeat.
    pub(crate) fn on_heartbeat(&self, from: NodeId, heartbeat: &Heartbeat) {
        self.heartbeats.lock().insert(from, heartbeat.clone());
    }

    pub(crate) fn last_heartbeats(&self) -> BTreeMap<NodeId, Heartbeat> {
        self.heartbeats.lock().clone()
    }

    /// The highest version of the service that this program supports.
    pub fn service_version(&self) -> u32 {
        self.service_version
    }

    /// Whether the program of a peer supports the same highest version, by its last heartbeat.
    pub(crate) fn has_same_service(&self, peer: NodeId) -> bool {
        let heartbeats = self.heartbeats.lock();
        heartbeats.get(&peer).is_some_and(|last| last.service_version == self.service_version)
    }

    /// Whether this node needs an acceptor that its process does not host.
    pub(crate) fn is_promoted(&self) -> bool {
        !self.hosted.suits(self.me, &self.memberships.lock().learned.configurations)
    }

    /// The memberships that fit the log of this node. On a witness, the newest ones.
    pub fn known(&self) -> MembershipStatus {
        let memberships = self.memberships.lock();
        if self.hosted.learns { memberships.learned.clone() } else { memberships.newest().clone() }
    }

    /// Whether the cluster is still forming, for a node that has applied the slots below `next`.
    pub(crate) fn refuses_clients(&self, next: Slot) -> bool {
        self.is_of_formation
            && refuses_clients(&self.memberships.lock().newest().configurations, next)
    }

    /// The lives of the members that have rejoined, in the newest membership.
    pub(crate) fn lives(&self) -> BTreeMap<NodeId, Life> {
        let known = self.memberships.lock().newest().configurations.clone();
        let lives = known.newest().1.members.keys().map(|node| (*node, known.newest_life(*node)));
        lives.filter(|(_, life)| *life > Life::FIRST).collect()
    }

    /// Whether a node is an acceptor of a membership that an election may need.
    pub(crate) fn needs_votes_of(&self, node: NodeId) -> bool {
        let memberships = self.memberships.lock();
        let MembershipStatus { configurations, settled } = memberships.newest();
        let from = if *settled { configurations.newest().0 } else { Slot(0) };
        configurations.from(from).any(|membership| membership.quorums.contains(node))
    }

    /// Handles a change of the memberships of the learner, or that the newest one has settled.
    ///
    /// # Errors
    /// [`Failure::Removed`] if this node is no longer a member, and [`Failure::FormerLife`] if
    /// another life is. [`Failure::Promoted`] if it needs a role that its process does not host.
    /// [`Failure::OldProgram`] if the cluster has changed to a version of the service that this
    /// program does not support.
    pub fn update_membership(&self, learned: MembershipStatus) -> Result<(), Failure> {
        self.log_membership(&learned);
        let (from, newest) = learned.configurations.newest().clone();
        let suits = self.hosted.suits(self.me, &learned.configurations);
        self.memberships.lock().learned = learned;
        self.report_members(self.links.peers());
        self.follow_newest()?;
        if newest.service_version > self.service_version {
            let runs = newest.service_version;
            return Err(Failure::OldProgram { runs, from, supports: self.service_version });
        }
        if !suits {
            return Err(Failure::Promoted { node: self.me, from });
        }
        Ok(())
    }

    /// Handles the memberships that a peer has reported, and returns whether they are news. Only a
    /// peer that `is_admitted` counts: another one may be on the other side of a fork.
    ///
    /// # Errors
    /// [`Failure::Removed`] and [`Failure::FormerLife`].
    pub(crate) fn on_report(
        &self,
        from: NodeId,
        report: &MembershipStatus,
        is_admitted: impl Fn(NodeId) -> bool,
    ) -> Result<bool, Failure> {
        let last = self.memberships.lock().reported.clone();
        let replaces_last =
            last.is_none_or(|(sender, last)| is_newer(report, &last) || !is_admitted(sender));
        if !replaces_last || !is_admitted(from) {
            return Ok(false);
        }
        self.memberships.lock().reported = Some((from, report.clone()));
        if !self.hosted.learns {
            self.log_membership(report);
        }
        self.follow_newest().map(|()| true)
    }

    /// This peer is on the other side of a fork, so its report no longer counts.
    pub(crate) fn forget_report(&self, of: NodeId) {
        self.memberships.lock().reported.take_if(|(sender, _)| *sender == of);
    }

    /// Sends the memberships of the learner to these peers. All nodes know the first one.
    pub(crate) fn report_members(&self, peers: impl IntoIterator<Item = NodeId>) {
        let MembershipStatus { configurations, settled } = self.memberships.lock().learned.clone();
        if configurations.newest().0 > Slot::FIRST {
            let message = UpkeepMessage::Members { configurations, settled }.into();
            for peer in peers {
                self.links.send(peer, &message);
            }
        }
    }

    /// Adapts the links to the newest membership, and checks that this life is still a member.
    fn follow_newest(&self) -> Result<(), Failure> {
        let known = self.memberships.lock().newest().clone();
        let (from, newest) = known.configurations.newest();
        if known.configurations.newest_life(self.me) > self.life {
            return Err(Failure::FormerLife(self.me));
        }
        self.links.set_members(*from, &addresses(&known));
        self.links.end_former_lives(&known.configurations);
        if known.settled {
            for peer in self.links.peers().into_iter().filter(|peer| newest.has_removed(*peer)) {
                self.links.remove(peer);
            }
            if newest.has_removed(self.me) {
                return Err(Failure::Removed { node: self.me, from: *from });
            }
        }
        Ok(())
    }

    fn log_membership(&self, status: &MembershipStatus) {
        let (from, newest) = status.configurations.newest();
        let members: Vec<_> = newest.members.keys().map(ToString::to_string).collect();
        tracing::info!(
            target: LOG_TARGET,
            node = %self.me, %from, settled = status.settled, members = members.join(" "),
            "membership"
        );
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
        let node = hello.node;
        let supports = hello.service_version;
        let membership_status = self.memberships.lock().newest().clone();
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

fn is_newer(one: &MembershipStatus, other: &MembershipStatus) -> bool {
    let age = |status: &MembershipStatus| (status.configurations.newest().0, status.settled);
    age(one) > age(other)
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
