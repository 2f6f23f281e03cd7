//! Retention: which chosen values a learner stores, and which slots may be trimmed from the logs
//! because enough replicas have them in snapshots.

use crate::base::ids::{NodeId, Slot};
use crate::cluster::membership::Membership;
use crate::protocol::effect::{Effect, Persist};
use crate::protocol::local::LocalMessage;
use crate::protocol::logged_slots::LoggedSlots;
use crate::protocol::record::Record;
use crate::roles::invariants::assert_invariant;
use crate::roles::learner::Learner;

impl Learner {
    /// Snapshots of this node were synced.
    pub(super) fn on_snapshots_durable(&mut self, end: Slot, oldest: Slot, out: &mut Vec<Effect>) {
        let known = self.snapshot_ends.entry(self.me).or_default();
        *known = end.max(*known);
        self.oldest_snapshot = oldest.max(self.oldest_snapshot);
        self.trim(out);
    }

    /// Removes the values that all snapshots of this node cover.
    pub(super) fn trim(&mut self, out: &mut Vec<Effect>) {
        let below = self.oldest_snapshot.min(self.next);
        if below > self.chosen_from {
            self.chosen_from = below;
            self.chosen = self.chosen.split_off(&below);
        }
        if below > self.trimmed && !self.options.beside_acceptor {
            self.trimmed = below;
            let records = vec![Record::Trimmed(below)];
            out.push(Effect::Persist(Persist { records, then: Vec::new() }));
        }
        self.on_snapshots_changed(out);
    }

    /// Removes old values from memory.
    ///
    /// Invariant: each value from `chosen_from` on is in memory, or the log on disk has it. Checked
    /// by `values-are-kept`, and for the disk by the checker `snapshots`.
    pub(super) fn evict(&mut self, logged: &LoggedSlots) {
        let values = self.chosen.iter().map(|(slot, (_, value))| (slot, value));
        if let Some(surplus) = logged.surplus(values) {
            self.chosen.retain(|slot, _| !surplus.contains(*slot));
        }
    }

    /// The number of consecutive evicted slots from `first` on.
    pub(super) fn evicted_from(&self, first: Slot) -> u64 {
        if first < self.chosen_from {
            return 0;
        }
        let end = self.chosen.range(first..).next().map_or(self.next, |(slot, _)| *slot);
        end.0.saturating_sub(first.0)
    }

    /// A snapshot was added on some node, or the log has advanced.
    pub(super) fn on_snapshots_changed(&mut self, out: &mut Vec<Effect>) {
        self.allow_trim(out);
        self.settle(out);
    }

    /// Reports which slots may be trimmed because enough replicas have them in snapshots.
    ///
    /// Invariant: a slot that a witness may trim lies below `next`, and enough replicas of the
    /// membership that governs `next` have it in synced snapshots. Checked by `trim-below-next`
    /// and the checker `snapshots`.
    ///
    /// So the slot survives every loss of disks that the cluster tolerates, even if this learner
    /// lags:
    ///
    /// - Each membership that this learner does not know yet governs from a slot above `next`.
    /// - Until such a membership is settled, the previous members are needed, and their snapshots
    ///   count.
    /// - It is settled only when enough of its own replicas have snapshots of every slot below the
    ///   first one that it governs. The trimmed slots are among them.
    ///
    /// Snapshots that reach beyond `next` prove nothing about the slots above it. Another
    /// membership may govern those slots, and its replicas may lack them.
    fn allow_trim(&mut self, out: &mut Vec<Effect>) {
        let membership = self.configurations.at(self.next);
        let saved = membership.replicas().filter_map(|node| self.snapshot_ends.get(&node));
        let known = saved.map(|below| (*below).min(self.next));
        let below = known.filter(|below| self.has_snapshots(membership, *below)).max();
        if let Some(below) = below.filter(|below| *below > self.trim_allowed) {
            // Peers can report any snapshot, but each report was limited to `next` above.
            assert_invariant("trim-below-next", below <= self.next);
            self.trim_allowed = below;
            out.push(self.local(LocalMessage::TrimAllowed { below }));
        }
    }

    /// Reports when the newest membership is *settled*: it governs, and enough of its replicas have
    /// snapshots of all earlier slots. Removed members are needed until then.
    fn settle(&mut self, out: &mut Vec<Effect>) {
        let (from, newest) = self.configurations.newest();
        if *from > self.settled && *from <= self.next && self.has_snapshots(newest, *from) {
            self.settled = *from;
            let members = &newest.members;
            self.peers.retain(|node, _| members.contains_key(node));
            self.snapshot_ends.retain(|node, _| members.contains_key(node));
            out.push(self.local(LocalMessage::Settled { from: self.settled }));
            out.push(Effect::MembershipChanged(self.membership_status()));
        }
    }

    /// Whether enough replicas of a membership have snapshots of every slot below `below`.
    fn has_snapshots(&self, membership: &Membership, below: Slot) -> bool {
        let holds = |(_, saved): &(&NodeId, &Slot)| **saved >= below;
        let holders: Vec<_> =
            self.snapshot_ends.iter().filter(holds).map(|(node, _)| *node).collect();
        membership.has_enough_snapshots(&holders)
    }

    pub(super) fn update_peer(&mut self, peer: NodeId, next: Slot) {
        let known = self.peers.entry(peer).or_default();
        *known = next.max(*known);
    }
}
