//! Finds replicas that differ, by comparing hashes of their values, replies and states.
//!
//! The order of a map or a hash set in a state or a reply raises no alarm. Events are not compared.
//! Replies and states of self-describing programs are compared only if their types and versions are
//! equal.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;

use crate::base::ids::{NodeId, Slot};
use crate::encoding::survey::ContentHash;
use crate::protocol::digests::{Digests, LogDigest, StateDigest};

/// A node remembers the hashes of this many slots. It cannot check a peer that lags by more.
const HISTORY_MAX: usize = 1 << 16;

/// A report repeats this many slots of earlier reports, so that a lost one does not matter.
const REPORTED_MAX: usize = 8;

/// A report has the hashes of this many snapshots.
const STATES_MAX: usize = 8;

/// A difference between this node and a peer. It prints as the text of an alarm.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Divergence {
    /// This node.
    pub node: NodeId,
    /// The other node.
    pub peer: NodeId,
    /// What differs.
    pub subject: DivergedPart,
    /// The difference began in one of these slots.
    pub slots: Range<Slot>,
    evidence: Evidence,
}

impl Divergence {
    /// Whether a comparison of the live states could prove a difference.
    pub(super) fn may_change_state(&self) -> bool {
        self.subject != DivergedPart::Values && self.evidence != Evidence::Order
    }
}

/// What differs between two replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DivergedPart {
    /// The chosen values.
    Values,
    /// The replies to equal commands.
    Replies,
    /// The states after equal commands.
    States,
}

/// From the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Bytes,
    Order,
    Content,
}

/// The part of a node that compares its replica with those of its peers. The driver sends
/// [`report`](Self::report) to all peers every second.
///
/// Of two nodes, the one that is ahead finds the difference, since it has the slots of the other
/// one in its history. So no report has to wait.
#[derive(Clone, Debug)]
pub struct DivergenceCheck {
    me: NodeId,
    own: Digests,
    /// The digests after consecutive slots.
    history: VecDeque<LogDigest>,
    /// Each difference, with the incarnation of the peer.
    found: BTreeMap<(NodeId, DivergedPart), (u64, Divergence)>,
}

impl DivergenceCheck {
    /// The check of one run of a node. `family` is `Replica::family`.
    pub fn new(me: NodeId, incarnation: u64, family: u64) -> Self {
        let own = Digests { incarnation, family, log: VecDeque::new(), states: VecDeque::new() };
        DivergenceCheck { me, own, history: VecDeque::new(), found: BTreeMap::new() }
    }

    /// The replica was created, or restored from a snapshot.
    pub fn on_restored(&mut self, digest: LogDigest) {
        self.history = [digest].into();
        self.own.log = [digest].into();
    }

    /// A fetched state has replaced the replica, so the differences of the old one have ended.
    pub(super) fn on_replaced(&mut self) {
        self.own.states.clear();
        self.found.clear();
    }

    /// A peer has replaced its state, so the differences from its old one have ended.
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.found.retain(|(node, _), _| *node != peer);
    }

    /// The replica has applied one slot.
    pub fn on_applied(&mut self, digest: LogDigest) {
        push_bounded(&mut self.history, digest, HISTORY_MAX);
    }

    /// The node has stored a snapshot, or has read the same state again.
    pub fn on_snapshot(&mut self, digest: StateDigest) {
        self.own.states.retain(|earlier| earlier.next != digest.next);
        push_bounded(&mut self.own.states, digest, STATES_MAX);
    }

    /// The report for the peers; `None` on a node without a replica.
    pub fn report(&mut self) -> Option<Digests> {
        let newest = *self.history.back()?;
        if self.own.log.back() != Some(&newest) {
            push_bounded(&mut self.own.log, newest, REPORTED_MAX);
        }
        Some(self.own.clone())
    }

    /// Compares the report of a peer. Returns the differences that are new.
    pub fn on_report(&mut self, peer: NodeId, theirs: &Digests) -> Vec<Divergence> {
        // The peer may have returned with a corrected program.
        self.found.retain(|(node, _), (run, _)| *node != peer || *run >= theirs.incarnation);
        let log: Vec<_> =
            theirs.log.iter().filter_map(|point| Some((self.at(point.next)?, *point))).collect();
        let mut differences = vec![(DivergedPart::Values, values_differ(&log))];
        // Other values explain all other differences.
        if differences[0].1.is_none() && theirs.family == self.own.family {
            differences.push((DivergedPart::Replies, replies_differ(&log)));
            differences.push((DivergedPart::States, self.compare_states(peer, theirs)));
        }
        let mut new = Vec::new();
        for (subject, difference) in differences {
            let Some((slots, evidence)) = difference else { continue };
            if self.found.get(&(peer, subject)).is_none_or(|(_, known)| known.evidence < evidence) {
                let divergence = Divergence { node: self.me, peer, subject, slots, evidence };
                self.found.insert((peer, subject), (theirs.incarnation, divergence.clone()));
                new.push(divergence);
            }
        }
        new
    }

    /// The known differences.
    pub fn found(&self) -> impl Iterator<Item = &Divergence> {
        self.found.values().map(|(_, divergence)| divergence)
    }

    /// Forgets the nodes that are no longer peers.
    pub fn retain(&mut self, peers: &[NodeId]) {
        self.found.retain(|(peer, _), _| peers.contains(peer));
    }

    fn at(&self, next: Slot) -> Option<LogDigest> {
        let index = next.0.checked_sub(self.history.front()?.next.0)?;
        self.history.get(usize::try_from(index).ok()?).copied()
    }

    /// The newest common snapshot decides, so an alarm ends when the states are equal again.
    fn compare_states(&mut self, peer: NodeId, theirs: &Digests) -> Difference {
        let common = self.own.states.iter().filter_map(|own| {
            let other = theirs.states.iter().find(|other| other.next == own.next)?;
            let evidence = match own.content.zip(other.content) {
                _ if own.bytes == other.bytes => None,
                Some((own, other)) => contents_differ(own, other),
                None => Some(Evidence::Bytes),
            };
            Some((own.next, evidence))
        });
        let (end, evidence) = common.clone().next_back()?;
        if evidence.is_none() {
            self.found.remove(&(peer, DivergedPart::States));
        }
        let equal = common.rev().find(|(_, evidence)| evidence.is_none());
        Some((equal.map_or(Slot::FIRST, |(next, _)| next)..end, evidence?))
    }
}

type Difference = Option<(Range<Slot>, Evidence)>;

fn values_differ(log: &[(LogDigest, LogDigest)]) -> Difference {
    let first = log.iter().position(|(own, other)| own.values != other.values)?;
    let equal_below = log[..first].last().map_or(Slot::FIRST, |(own, _)| own.next);
    Some((equal_below..log[first].0.next, Evidence::Content))
}

fn replies_differ(log: &[(LogDigest, LogDigest)]) -> Difference {
    let differences = log.iter().zip(log.iter().skip(1)).filter_map(|(from, to)| {
        let own = to.0.replies.minus(from.0.replies);
        let other = to.1.replies.minus(from.1.replies);
        Some((from.0.next..to.0.next, contents_differ(own, other)?))
    });
    // The earliest of the strongest.
    differences.rev().max_by_key(|(_, evidence)| *evidence)
}

fn contents_differ(own: ContentHash, other: ContentHash) -> Option<Evidence> {
    let evidence =
        if own.unordered == other.unordered { Evidence::Order } else { Evidence::Content };
    (own.exact != other.exact).then_some(evidence)
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self.subject {
            DivergedPart::Values => "chosen values",
            DivergedPart::Replies => "replies",
            DivergedPart::States => "states",
        };
        let advice = match (self.subject, self.evidence) {
            (DivergedPart::Values, _) => {
                "A node has lost votes, for example with an older copy of its disk. Back up both \
                 nodes with `backup --node N --without-quorum`, and restore the right backup"
            }
            (_, Evidence::Content) => {
                "The service is not deterministic, or the nodes run different programs. Look for \
                 clocks, random numbers and iteration over a `HashMap` in `apply`, or for a \
                 damaged database"
            }
            (_, Evidence::Order) => {
                "Only the order within a sequence differs, and order cannot be told from content \
                 there. If it comes from a `HashMap`, sort it or use a `BTreeMap`"
            }
            (_, Evidence::Bytes) => {
                "The service encodes its own snapshots, so order cannot be told from content. A \
                 `HashMap` alone causes this without harm; a `BTreeMap` rules that out. If the \
                 service has a database, one of the two may be damaged"
            }
        };
        let NodeId(node) = self.node;
        let NodeId(peer) = self.peer;
        let first = self.slots.start.0;
        let last = self.slots.end.0.saturating_sub(1);
        write!(
            f,
            "the {subject} of node {node} and node {peer} differ within slots {first} to {last}. "
        )?;
        f.write_str(advice)
    }
}
