//! Compares the history of a node with fetched snapshots and with the histories of its peers.
//!
//! One side of a fork must stop, because a witness or flexible quorums could let both sides serve.
//! A node also stops if it would have to install a snapshot of the other side. Its process keeps
//! running: its alarm and its backup need the process, and a supervisor would restart it for ever.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::ids::{NodeId, Slot};
use crate::cluster::membership::Membership;
use crate::protocol::fork::{Fork, ForkEvidence};
use crate::protocol::lineage::{Descent, Lineage};
use crate::protocol::upkeep_message::HistoryReport;
use crate::protocol::value::Value;

/// A witness takes at most this many forks from a report. A replica has one for each member.
const MIRRORED_MAX: usize = 256;

/// The part of a node that finds forks, and knows which nodes they have stopped.
///
/// The driver asks it before it applies a slot, stores a fetched snapshot or passes on a message.
/// It sends [`report`](Self::report) to its peers: when a link comes up, before each `Fetch`, and
/// every second. It stores [`forks`](Self::forks) whenever they change.
///
/// Invariant: every state of the replica, and every snapshot that allows a trim, continues all
/// slots that the node has applied, or is a prefix of them.
#[derive(Clone, Debug)]
pub struct ForkCheck {
    me: NodeId,
    /// The slots that the replica has applied, or is applying. `None` on a witness.
    applied: Option<Lineage>,
    /// The date of the replica.
    date: Option<Duration>,
    /// The newest admitted snapshot, while it is ahead of the replica.
    fetched: Option<Lineage>,
    forks: BTreeMap<NodeId, Fork>,
    has_changed: bool,
}

impl ForkCheck {
    /// The check of a node that has stored these forks.
    pub fn new(me: NodeId, stored: &[Fork]) -> Self {
        let forks = stored.iter().map(|fork| (fork.node, *fork)).collect();
        ForkCheck { me, applied: None, date: None, fetched: None, forks, has_changed: false }
    }

    /// Whether a starting node applies this slot of its log. After a stop, its learner may have
    /// recorded slots of the other side.
    pub fn replays(&self, slot: Slot) -> bool {
        self.forks.get(&self.me).is_none_or(|fork| slot < fork.next)
    }

    /// The replica was recovered at a start, or replaced by an admitted snapshot.
    pub fn on_restored(&mut self, lineage: &Lineage, date: Option<Duration>) {
        self.applied = Some(lineage.clone());
        self.on_applied(lineage, date);
    }

    /// Whether the replica may apply this value to its next slot. If so, it must.
    pub fn admit_value(&mut self, value: &Value) -> bool {
        if self.has_stopped(self.me) {
            return false;
        }
        let Some(applied) = &mut self.applied else { return false };
        // Only the replica knows whether this slot is the switch. Until it has said so, a tip after
        // the slot would look like one of another history.
        if !applied.has_begun() {
            return true;
        }
        // That snapshot is stored, so it would replace the slot at the next start at the latest.
        if let Some(fetched) = &self.fetched
            && fetched.descent_from(applied.tip_after(value)) == Some(Descent::Forks)
        {
            self.stop(ForkEvidence::Snapshot(fetched.next()));
            return false;
        }
        applied.push(value);
        true
    }

    /// The replica has applied an admitted value.
    pub fn on_applied(&mut self, lineage: &Lineage, date: Option<Duration>) {
        if let Some(applied) = self.applied.as_mut().filter(|applied| !applied.has_begun()) {
            applied.clone_from(lineage);
        }
        self.date = date;
        self.fetched.take_if(|fetched| fetched.next() <= lineage.next());
    }

    /// Whether the node may store a fetched snapshot with this lineage. If not, the node stops.
    pub fn admit_snapshot(&mut self, lineage: &Lineage) -> bool {
        let end = lineage.next();
        let known = || self.applied.iter().chain(&self.fetched);
        let is_newest = known().all(|known| known.next() < end);
        let evidence = known().find_map(|known| match known.compare(lineage) {
            Descent::Continues => None,
            Descent::Forks => Some(ForkEvidence::Snapshot(end)),
            Descent::Unknown => Some(ForkEvidence::TooFarBehind(end)),
        });
        match evidence {
            Some(evidence) => self.stop(evidence),
            None if is_newest => self.fetched = Some(lineage.clone()),
            None => {}
        }
        !self.has_stopped(self.me)
    }

    /// Whether the roles of this node may exchange a message with those of `node`, which can be
    /// this node too. Local messages always pass, so that a stopped node can take a snapshot.
    pub fn admit_messages(&self, node: NodeId) -> bool {
        !self.has_stopped(self.me) && !self.has_stopped(node)
    }

    /// The report for the peers; `None` on a witness.
    pub fn report(&self) -> Option<HistoryReport> {
        let tip = self.applied.as_ref()?.tip();
        Some(HistoryReport { tip, date: self.date, forks: self.forks().copied().collect() })
    }

    /// Handles the report of a peer. `newest` is the newest membership that this node knows.
    ///
    /// The node with the longer log finds a fork. The side with the earlier date stops, because the
    /// cluster has continued on the other one.
    pub fn on_report(&mut self, peer: NodeId, theirs: &HistoryReport, newest: &Membership) {
        let Some(applied) = &self.applied else { return self.mirror(peer, &theirs.forks) };
        let has_forked = applied.descent_from(theirs.tip) == Some(Descent::Forks);
        for fork in &theirs.forks {
            if fork.node == self.me {
                self.stop(fork.evidence);
            } else if newest.members.contains_key(&fork.node) {
                self.add(*fork);
            }
        }
        let is_peer_stopped = theirs.forks.iter().any(|fork| fork.node == peer);
        if !has_forked || is_peer_stopped || !self.admit_messages(peer) {
            return;
        }
        if (self.date, peer) < (theirs.date, self.me) {
            self.stop(ForkEvidence::Peer(peer));
        } else {
            let evidence = ForkEvidence::Peer(self.me);
            self.add(Fork { node: peer, next: theirs.tip.next, evidence });
        }
    }

    /// Ends the alarms about other nodes that this membership has removed.
    pub fn forget_removed(&mut self, newest: &Membership) {
        let before = self.forks.len();
        self.forks.retain(|node, _| *node == self.me || !newest.has_removed(*node));
        self.has_changed |= self.forks.len() != before;
    }

    /// Whether a node has stopped serving, as far as this one knows.
    pub fn has_stopped(&self, node: NodeId) -> bool {
        self.forks.contains_key(&node)
    }

    /// The known forks, one for each stopped node.
    pub fn forks(&self) -> impl Iterator<Item = &Fork> {
        self.forks.values()
    }

    /// Whether the forks have changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    pub(crate) fn applied(&self) -> Option<&Lineage> {
        self.applied.as_ref()
    }

    fn stop(&mut self, evidence: ForkEvidence) {
        let next = self.applied.as_ref().map_or(Slot::FIRST, Lineage::next);
        self.add(Fork { node: self.me, next, evidence });
    }

    fn add(&mut self, fork: Fork) {
        self.has_changed |= !self.has_stopped(fork.node);
        self.forks.entry(fork.node).or_insert(fork);
    }

    /// A witness learns of no removal, so it shows what a replica that still serves has reported.
    fn mirror(&mut self, peer: NodeId, forks: &[Fork]) {
        let others = forks.iter().filter(|fork| fork.node != self.me).take(MIRRORED_MAX);
        let forks: BTreeMap<_, _> = others.map(|fork| (fork.node, *fork)).collect();
        if !forks.contains_key(&peer) && !forks.keys().eq(self.forks.keys()) {
            self.forks = forks;
            self.has_changed = true;
        }
    }
}
