//! Stops a replica if its live state provably differs from those of its peers.
//!
//! A small state is hashed every second, at slots that the replicas share. A large state or a
//! database is hashed where the log has a [`ClusterEntry::Compare`], which the leader proposes
//! after an alarm. Each replica ranks the hashes by itself (`ranking`). If it does not prevail, it
//! refuses clients, but still votes, applies and compares.
//!
//! No replica heals itself. The majority can be wrong, as when two nodes have an edited program,
//! and an odd leader has the state that callers were told. So an operator chooses (`keep`).
//!
//! A replica asks the leader for a comparison after a new alarm, unless only the order in a
//! sequence differs. It asks only once for each alarm, because a large state pauses each time.
//! While some replica differs, each one also asks after its start, and after it has fetched a
//! state. The replay at a start skips the entry.
//!
//! A replica that has been outvoted saves its live state, unless a silent replica may need the log
//! to break a tie. It stores its stop in the file `difference`, and serves again when a replica
//! that counts agrees with it and their state prevails. While it is stopped, it offers no snapshot
//! to its peers, and no results to a continuous backup.

mod keep;
mod ranking;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use self::keep::KeptStateCopy;
use self::ranking::{Rank, Tally};
use super::routing::{ComparisonInput, UpkeepEffect};
use crate::base::ids::{NodeId, Slot, Time};
use crate::cluster::membership::Membership;
use crate::protocol::comparison::{KeepProgress, LiveDigest, OpenDifference, StateReport};
use crate::protocol::effect::Input;
use crate::protocol::entry::ClusterEntry;

/// A replica remembers this many digests of itself and of each peer: at least 16 s under load.
const DIGESTS_MAX: usize = 32;

/// A report has this many of them, so that a lost one does not matter.
const REPORTED_MAX: usize = 4;

/// A replica waits this long for the digests that could change its standing. After this time
/// without a report, a peer is silent.
const PATIENCE: Duration = Duration::from_secs(3);

/// A leader repeats a proposal after this time, unless it has applied it.
const PROPOSAL_INTERVAL: Duration = Duration::from_secs(2);

/// What the comparison knows, for the other parts of a node and for its operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComparisonStatus {
    /// The difference of this replica.
    pub difference: Option<OpenDifference>,
    /// Whether this replica refuses clients because of it.
    pub has_stopped: bool,
    /// The node from which this replica fetches a kept state.
    pub copies_from: Option<NodeId>,
    /// Whether this replica has the kept state, and has yet to save it.
    pub saves_kept_state: bool,
    /// All replicas with an open difference, as far as this node knows.
    pub differing: Vec<NodeId>,
    /// While an operator keeps the state of this node: the slot of that order, and how far each
    /// replica is with it.
    pub keep: Option<(Slot, BTreeMap<NodeId, KeepProgress>)>,
}

impl ComparisonStatus {
    /// Whether this replica differs from others, or an operator keeps its state.
    pub fn is_disputed(&self) -> bool {
        self.difference.is_some() || self.keep.is_some() || self.saves_kept_state
    }
}

/// The part of a replica that compares its live state with those of its peers.
#[derive(Clone, Debug)]
pub(super) struct StateComparison {
    me: NodeId,
    /// The first slot that the replica has not applied.
    next: Slot,
    own: StateReport,
    peers: BTreeMap<NodeId, PeerReport>,
    /// The replicas of the newest membership.
    ranks: BTreeMap<NodeId, Rank>,
    /// How long each own digest waits for those of the peers.
    waits: BTreeMap<Slot, DigestWait>,
    /// Digests of earlier slots no longer change the standing.
    judged: Slot,
    /// The slot of the last comparison in the log at which this run has hashed its state.
    compared: Option<Slot>,
    propose_at: Time,
    /// When the own order began, and when it ends unless it is repeated.
    order_times: (Time, Time),
    copy: Option<KeptStateCopy>,
    /// While this replica saves a kept state: when it repeats that request.
    save_at: Option<Time>,
    /// The last [`Input::OldestOffer`].
    oldest_offer: Slot,
}

/// The last report of a peer, with the digests of its earlier ones.
#[derive(Clone, Debug)]
struct PeerReport {
    report: StateReport,
    arrived: Time,
}

#[derive(Clone, Copy, Debug)]
struct DigestWait {
    length: Duration,
    /// When the first digest of a peer was there to compare.
    began: Option<Time>,
}

impl StateComparison {
    /// The comparison of a starting replica. `difference` is the one that its last run has stored.
    pub(super) fn new(
        me: NodeId,
        incarnation: u64,
        program: u64,
        next: Slot,
        difference: Option<OpenDifference>,
    ) -> Self {
        let own = StateReport {
            program,
            origin: (incarnation, next),
            digests: VecDeque::new(),
            difference,
            wanted_from: None,
            order: None,
            paused_at: None,
            obeyed: None,
            saved: next,
        };
        StateComparison {
            me,
            next,
            own,
            peers: BTreeMap::new(),
            ranks: BTreeMap::new(),
            waits: BTreeMap::new(),
            judged: difference.map_or(Slot::FIRST, |difference| difference.next),
            compared: None,
            propose_at: Time(0),
            order_times: (Time(0), Time(0)),
            copy: None,
            save_at: None,
            oldest_offer: Slot(0),
        }
    }

    pub(super) fn set_members(&mut self, membership: &Membership) {
        let rank = |node| (node, Rank::of_replica(membership.quorums.contains(node)));
        self.ranks = membership.replicas().map(rank).collect();
        self.peers.retain(|node, _| self.ranks.contains_key(node));
    }

    /// The other replicas.
    pub(super) fn receivers(&self) -> impl Iterator<Item = NodeId> {
        self.ranks.keys().copied().filter(|node| *node != self.me)
    }

    /// The replica has reached slot `next`. If a state that was fetched with the slots below
    /// `restored` has replaced it, its digests are void.
    pub(super) fn on_applied(
        &mut self,
        restored: Option<Slot>,
        next: Slot,
        out: &mut Vec<UpkeepEffect>,
    ) {
        self.next = next;
        if let Some(restored) = restored {
            self.own.origin.1 = restored;
            self.own.saved = self.own.saved.max(restored);
            self.own.digests.clear();
            self.waits.clear();
            self.finish_copy(out);
        }
    }

    pub(super) fn on_input(&mut self, now: Time, input: ComparisonInput) {
        match input {
            ComparisonInput::Began(slot) => {
                self.next = self.next.max(slot.next());
                self.compared = Some(slot);
                self.own.wanted_from.take_if(|wanted| *wanted <= slot);
            }
            ComparisonInput::Digest(digest, took) => {
                add_digest(&mut self.own.digests, digest);
                // A slower peer may need twice as long for a large state.
                self.waits.insert(digest.next, DigestWait { length: PATIENCE + took, began: None });
                self.waits.retain(|next, _| self.own.at(*next).is_some());
            }
            ComparisonInput::Missed => self.ask_for_comparison(self.next),
            ComparisonInput::Saved(end) => self.own.saved = self.own.saved.max(end),
            ComparisonInput::Paused(next) => self.on_paused(next),
            ComparisonInput::Keep(from) => self.on_keep(now, from),
        }
    }

    /// Takes the report of a peer. Returns whether that peer has another state than before.
    pub(super) fn on_report(&mut self, now: Time, peer: NodeId, mut report: StateReport) -> bool {
        let earlier = self.peers.remove(&peer).map(|earlier| earlier.report);
        let is_replaced = earlier.as_ref().is_some_and(|earlier| earlier.origin != report.origin);
        let known = earlier.filter(|_| !is_replaced).map(|earlier| earlier.digests);
        let new = std::mem::replace(&mut report.digests, known.unwrap_or_default());
        for digest in new {
            add_digest(&mut report.digests, digest);
        }
        if self.ranks.contains_key(&peer) {
            self.peers.insert(peer, PeerReport { report, arrived: now });
        }
        is_replaced
    }

    /// The replies or snapshots of a peer differ before slot `end`. Only live states can prove that
    /// this matters.
    pub(super) fn on_alarm(&mut self, peer: NodeId, end: Slot) {
        if !self.has_other_program(peer) {
            self.ask_for_comparison(end);
        }
    }

    /// Draws the conclusions from all that is known.
    pub(super) fn update(&mut self, now: Time, out: &mut Vec<UpkeepEffect>) {
        let before = self.own.difference;
        if !self.follow_orders(now, out) {
            self.judge_by_rank(now);
        }
        if self.own.difference != before {
            out.push(UpkeepEffect::Difference(self.own.difference));
            // A replay may not reproduce this state, and the operator may want to keep it. But a
            // snapshot trims the log, which a silent replica needs if it is to break a tie.
            let are_all_heard = self.reports(now).count() >= self.ranks.len();
            if self.own.difference.is_some_and(|own| own.is_outvoted || are_all_heard) {
                out.push(UpkeepEffect::TakeSnapshot);
            }
        }
        // A state that has just been recovered or fetched may settle an open difference.
        if self.reports(now).any(|(_, report)| report.difference.is_some()) {
            self.ask_for_comparison(self.own.origin.1);
        }
    }

    /// Tells the roles which snapshots peers may fetch, if that has changed.
    pub(super) fn limit_offers(&mut self, has_stopped: bool, out: &mut Vec<UpkeepEffect>) {
        let oldest = match self.own.order {
            // A lagging replica needs a snapshot before it can take part in the order.
            Some(order) => order.snapshot_end.unwrap_or(Slot(0)),
            None if has_stopped => Slot(u64::MAX),
            None => Slot(0),
        };
        if std::mem::replace(&mut self.oldest_offer, oldest) != oldest {
            out.push(UpkeepEffect::Roles(Input::OldestOffer(oldest)));
        }
    }

    /// The report for the other replicas.
    pub(super) fn report(&self) -> StateReport {
        let mut report = self.own.clone();
        report.digests.drain(..report.digests.len().saturating_sub(REPORTED_MAX));
        report
    }

    /// The entry that this node proposes if it leads. One entry serves all replicas that ask.
    pub(super) fn propose(&mut self, now: Time) -> Option<ClusterEntry> {
        let wanted = self.reports(now).filter_map(|(_, report)| report.wanted_from).max();
        if wanted <= self.compared || now < self.propose_at {
            return None;
        }
        self.propose_at = now.after(PROPOSAL_INTERVAL);
        Some(ClusterEntry::Compare)
    }

    /// `may_stop` says whether a difference stops this replica.
    pub(super) fn status(&self, now: Time, may_stop: bool) -> ComparisonStatus {
        let peers = self.peers.iter().map(|(node, peer)| (*node, &peer.report));
        let all = peers.chain([(self.me, &self.own)]);
        let differing = all.filter_map(|(node, report)| report.difference.map(|_| node));
        let mut differing = Vec::from_iter(differing);
        differing.sort();
        ComparisonStatus {
            difference: self.own.difference,
            has_stopped: (may_stop && self.own.difference.is_some()) || self.copy.is_some(),
            copies_from: self.copy.map(|copy| copy.source()),
            saves_kept_state: self.save_at.is_some(),
            differing,
            keep: self.keep_progress(now),
        }
    }

    /// The newest slot with a conclusive tally decides.
    fn judge_by_rank(&mut self, now: Time) {
        for digest in self.own.digests.iter().rev().filter(|digest| digest.next >= self.judged) {
            let Some(tally) = self.tally(digest) else { continue };
            let wait = self.waits.get_mut(&digest.next).expect("each own digest has a wait");
            let has_waited = wait.began.get_or_insert(now).after(wait.length) <= now;
            if tally.is_certain() || has_waited {
                return self.conclude(digest.next, tally.standing());
            }
        }
    }

    fn tally(&self, digest: &LiveDigest) -> Option<Tally> {
        let is_outvoted =
            |report: &StateReport| report.difference.is_some_and(|own| own.is_outvoted);
        let peers = self.receivers().filter_map(|node| {
            let report = self.peers.get(&node).map(|peer| &peer.report);
            let counts = !self.has_other_program(node) && !report.is_some_and(is_outvoted);
            let digest = report.and_then(|report| report.at(digest.next)).copied();
            counts.then_some((self.ranks[&node], digest))
        });
        let own_rank = self.ranks.get(&self.me).filter(|_| !is_outvoted(&self.own));
        Tally::of(digest, own_rank.copied().unwrap_or_default(), peers)
    }

    /// Sets the standing of the state before slot `next` against its highest rival.
    fn conclude(&mut self, next: Slot, standing: Ordering) {
        self.judged = next;
        let is_outvoted = standing == Ordering::Less;
        self.own.difference = match self.own.difference {
            _ if standing == Ordering::Greater => None,
            // The first proof stays, so that the node stores it only once.
            Some(known) if known.is_outvoted || !is_outvoted => Some(known),
            _ => Some(OpenDifference { next, is_outvoted }),
        };
    }

    fn ask_for_comparison(&mut self, from: Slot) {
        if self.compared < Some(from) {
            self.own.wanted_from = self.own.wanted_from.max(Some(from));
        }
    }

    fn has_other_program(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.report.program != self.own.program)
    }

    /// The reports of this replica and of the peers that are not silent.
    fn reports(&self, now: Time) -> impl Iterator<Item = (NodeId, &StateReport)> {
        let peers = self.peers.iter().filter(move |(_, peer)| now < peer.arrived.after(PATIENCE));
        peers.map(|(node, peer)| (*node, &peer.report)).chain([(self.me, &self.own)])
    }
}

/// A second digest of the same slot replaces the first: a database can be damaged in between.
fn add_digest(digests: &mut VecDeque<LiveDigest>, digest: LiveDigest) {
    match digests.binary_search_by_key(&digest.next, |known| known.next) {
        Ok(index) => digests[index] = digest,
        Err(index) => digests.insert(index, digest),
    }
    if digests.len() > DIGESTS_MAX {
        digests.pop_front();
    }
}
