//! The learner: counts the votes for the ballots of its own node, reports which values are chosen,
//! and fetches missing values from other learners.

mod arrivals;
mod catch_up;
mod retention;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::base::life::Life;
use crate::cluster::membership::Configurations;
use crate::cluster::status::Status;
use crate::protocol::effect::{ChosenValues, Effect, Input, MembershipStatus, Persist, Role};
use crate::protocol::local::{LocalMessage, Restored};
use crate::protocol::log_fetch::LogFetch;
use crate::protocol::message::{AcceptorMessage, ElectionMessage, LearnerMessage};
use crate::protocol::record::{Record, Recovered};
use crate::protocol::routing::{Envelope, Message};
use crate::protocol::value::Value;
use crate::roles::invariants::{assert_invariant, check_invariant};
use crate::roles::learner::arrivals::ValueArrivals;

/// Limits and timeouts of a learner. On slow links, `Measurements` raise the timeouts and
/// `fill_values`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LearnerOptions {
    /// Whether an acceptor on the same node stores the values too. If so, the record of a chosen
    /// slot repeats the value only if it came from another learner. Default: true.
    pub beside_acceptor: bool,
    /// How long slots may be missing before the learner fetches them. Default: 20 ms.
    pub fetch_after: Duration,
    /// How long the learner waits for an answer before it asks another peer. Default: 200 ms.
    pub fetch_timeout: Duration,
    /// An answer to a fetch ends with the value that reaches this many bytes. Default: 1 MiB.
    pub fill_bytes: usize,
    /// An answer to a fetch contains at most this many values. Default: 1024.
    pub fill_values: usize,
}

impl Default for LearnerOptions {
    fn default() -> Self {
        LearnerOptions {
            beside_acceptor: true,
            fetch_after: Duration::from_millis(20),
            fetch_timeout: Duration::from_millis(200),
            fill_bytes: 1 << 20,
            fill_values: 1024,
        }
    }
}

/// A learner.
///
/// Invariant: `next` never decreases, so no slot is applied twice. Checked by `next-only-rises`.
///
/// Invariant: `ahead` has only slots from `next` on, and at most two windows of them. Checked by
/// `pending-within-range`.
///
/// Invariant: it reports a slot as chosen only in one of the following cases. Checked by the
/// checker `agreement`.
///
/// - A phase 2 quorum of the slot's membership has voted for a ballot of this node, and the learner
///   has the value. Only the [`Life`] that is the member in that slot counts.
/// - The learner on the ballot's node has announced the slot with `Chosen`, and this learner has a
///   value with that ballot or a higher one.
/// - A peer has sent the value in a `Fill`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Learner {
    me: NodeId,
    options: LearnerOptions,
    configurations: Configurations,
    next: Slot,
    clock: Time,
    chosen: BTreeMap<Slot, (Ballot, Value)>,
    /// `chosen` contains the values from this slot on, except those that were evicted.
    chosen_from: Slot,
    /// On a node without an acceptor, the learner trims the log: all slots before this one are
    /// removed.
    trimmed: Slot,
    ahead: BTreeMap<Slot, PendingSlot>,
    /// For each peer: the first slot that it does not know to be chosen.
    peers: BTreeMap<NodeId, Slot>,
    /// For each node, including this one: the first slot that its newest snapshot does not cover.
    snapshot_ends: BTreeMap<NodeId, Slot>,
    /// The first slot that the oldest snapshot of this node does not cover.
    #[serde(default)]
    oldest_snapshot: Slot,
    /// Enough replicas have a synced snapshot of every slot below this one.
    trim_allowed: Slot,
    /// The first slot that the newest settled membership governs; see [`Self::settle`].
    settled: Slot,
    gap_since: Option<Time>,
    fetching: Option<Fetching>,
    /// The next fetch asks the first peer after this id that has more slots.
    last_asked: NodeId,
    #[serde(default)]
    arrivals: ValueArrivals,
    #[serde(default)]
    has_log_on_disk: bool,
    /// The fetches for the driver, at most one of each peer.
    #[serde(default)]
    log_fetches: BTreeMap<NodeId, LogFetch>,
    /// See [`Input::OldestOffer`].
    #[serde(default)]
    oldest_offer: Slot,
    dropped: u64,
    alarms: u64,
}

/// A request for missing slots.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Fetching {
    peer: NodeId,
    sent: Time,
    /// Up to this time, the peer is asked again while values arrive from it.
    #[serde(default)]
    patient_until: Time,
}

/// What is known about a slot that has not been applied yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct PendingSlot {
    /// The value with the highest ballot seen.
    held: Option<(Ballot, Value)>,
    /// The value came from another learner, so the local acceptor may not have it.
    learned: bool,
    /// The votes for the highest ballot of this node.
    votes: Option<(Ballot, BTreeSet<NodeId>)>,
    /// The lowest ballot under which the slot is known to be chosen.
    chosen: Option<Ballot>,
}

impl PendingSlot {
    /// The chosen value, once both the value and the choice are known.
    fn chosen_value(&self) -> Option<&(Ballot, Value)> {
        let chosen = self.chosen?;
        self.held.as_ref().filter(|(ballot, _)| *ballot >= chosen)
    }
}

impl Learner {
    /// Restores a learner from the newest snapshot and the log.
    #[doc(hidden)]
    pub fn recover(
        me: NodeId,
        options: LearnerOptions,
        restored: Restored,
        recovered: &Recovered,
    ) -> Self {
        let mut chosen_from = recovered.trimmed.max(Slot::FIRST);
        let mut chosen = recovered.chosen(chosen_from);
        let end = |chosen: &BTreeMap<Slot, (Ballot, Value)>, first| {
            chosen.last_key_value().map_or(first, |(slot, _): (&Slot, _)| slot.next())
        };
        if end(&chosen, chosen_from) < restored.next {
            // The log has a gap that the snapshot covers.
            chosen_from = restored.next;
            chosen = recovered.chosen(chosen_from);
        }
        let next = end(&chosen, chosen_from);
        let mut configurations = restored.configurations;
        for (slot, (_, value)) in chosen.range(restored.next..) {
            configurations = after_value(&configurations, *slot, value).unwrap_or(configurations);
        }
        let clock = chosen.values().filter_map(|(_, value)| value.stamp()).max();
        Learner {
            me,
            options,
            configurations,
            next,
            clock: clock.unwrap_or_default().max(restored.clock),
            chosen,
            chosen_from,
            trimmed: recovered.trimmed,
            ahead: BTreeMap::new(),
            peers: BTreeMap::new(),
            snapshot_ends: BTreeMap::new(),
            oldest_snapshot: Slot(0),
            trim_allowed: Slot(0),
            settled: Slot::FIRST,
            gap_since: None,
            fetching: None,
            last_asked: NodeId(0),
            arrivals: ValueArrivals::default(),
            has_log_on_disk: false,
            log_fetches: BTreeMap::new(),
            oldest_offer: Slot(0),
            dropped: 0,
            alarms: 0,
        }
    }

    /// The same learner, with or without an acceptor on the same node.
    #[doc(hidden)]
    pub fn beside_acceptor(mut self, beside_acceptor: bool) -> Self {
        self.options.beside_acceptor = beside_acceptor;
        self
    }

    /// The same learner, for a driver that performs [`Effect::ReadLog`] or not. If not, a
    /// peer that lacks trimmed slots always needs a snapshot.
    #[must_use]
    #[doc(hidden)]
    pub fn with_log_on_disk(self, has_log_on_disk: bool) -> Self {
        Learner { has_log_on_disk, ..self }
    }

    /// A learner with an empty log.
    pub fn new(me: NodeId, genesis: Configurations) -> Self {
        let restored = Restored::nothing(genesis);
        Self::recover(me, LearnerOptions::default(), restored, &Recovered::default())
    }

    /// The first slot not known to be chosen.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// The chosen values from slot `first` on, in order. After a restart the driver applies them.
    #[doc(hidden)]
    pub fn chosen(&self, first: Slot) -> impl Iterator<Item = (Slot, &Value)> {
        self.chosen.range(first..).map(|(slot, (_, value))| (*slot, value))
    }

    /// The memberships from the one that governs `next` to the newest.
    #[doc(hidden)]
    pub fn configurations(&self) -> &Configurations {
        &self.configurations
    }

    /// The progress of this learner, which the other roles need at the start.
    #[doc(hidden)]
    pub fn advanced(&self) -> LocalMessage {
        LocalMessage::Advanced {
            next: self.next,
            configurations: self.configurations.clone(),
            clock: self.clock,
        }
    }

    /// The known memberships, and whether the newest is settled.
    #[doc(hidden)]
    pub fn membership_status(&self) -> MembershipStatus {
        let configurations = self.configurations.clone();
        let settled = configurations.newest().0 <= self.settled;
        MembershipStatus { configurations, settled }
    }

    /// Lets a learner that was recovered without values pass its next slot. The value stays on
    /// disk.
    #[doc(hidden)]
    pub fn pass_logged(&mut self, value: &Value) {
        if let Some(changed) = after_value(&self.configurations, self.next, value) {
            self.configurations = changed;
        }
        self.clock = self.clock.max(value.stamp().unwrap_or_default());
        self.next = self.next.next();
    }

    /// The number of chosen values that a learner has not trimmed, including the evicted ones.
    #[doc(hidden)]
    pub fn untrimmed_slots(&self) -> u64 {
        self.next.0 - self.chosen_from.0
    }

    /// The chosen values from slot `first` on, up to the first one that memory lacks.
    fn consecutive(&self, first: Slot) -> impl Iterator<Item = &(Ballot, Value)> {
        let values = self.chosen.range(first..).zip(0..);
        values.map_while(move |((slot, chosen), index)| {
            (*slot == first.plus(index)).then_some(chosen)
        })
    }

    /// The number of missing slots below the last one that is known to be chosen.
    fn gaps(&self) -> u64 {
        let chosen = self.ahead.iter().filter(|(_, pending)| pending.chosen_value().is_some());
        let (count, last) =
            chosen.fold((0, None), |(count, _), (slot, _)| (count + 1, Some(*slot)));
        last.map_or(0, |last| last.next().0 - self.next.0 - count)
    }

    /// The slots for which the learner stores values and votes before they are applied.
    fn storage_range(&self) -> Range<Slot> {
        self.next..self.next.plus(2 * self.configurations.alpha())
    }

    fn local(&self, message: LocalMessage) -> Effect {
        Effect::local(self.me, message)
    }

    fn send(&self, to: NodeId, message: LearnerMessage) -> Effect {
        Effect::Send(Envelope { from: self.me, to, message: Message::Learner(message) })
    }

    /// Stores a proposed or chosen value for a slot.
    fn store_value(&mut self, slot: Slot, ballot: Ballot, value: Value, learned: bool) {
        if !self.storage_range().contains(&slot) || !ballot.is_sound() {
            return;
        }
        let pending = self.ahead.entry(slot).or_default();
        match &pending.held {
            Some((held, known)) if *held == ballot => {
                self.alarms += u64::from(*known != value);
            }
            Some((held, _)) if *held > ballot => {}
            _ => {
                pending.held = Some((ballot, value));
                pending.learned = learned;
            }
        }
    }

    fn on_vote(&mut self, from: NodeId, ballot: Ballot, slot: Slot) {
        let ballot = self.configurations.life_at(from, slot).unmark(ballot);
        let open = self.next..self.next.plus(self.configurations.alpha());
        if ballot.node != self.me || !open.contains(&slot) {
            return;
        }
        let pending = self.ahead.entry(slot).or_default();
        let (counted, voters) = pending.votes.get_or_insert_with(|| (ballot, BTreeSet::new()));
        if *counted < ballot {
            *counted = ballot;
            *voters = BTreeSet::new();
        }
        if *counted == ballot {
            voters.insert(from);
        }
    }

    /// If a phase 2 quorum has voted and the value is known, marks the slot as chosen and announces
    /// it to the other learners.
    fn mark_if_chosen(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let Some(pending) = self.ahead.get_mut(&slot) else { return };
        let Some((ballot, voters)) = &pending.votes else { return };
        let value = pending.held.as_ref().filter(|(held, _)| held >= ballot);
        let membership = self.configurations.at(slot);
        if pending.chosen.is_some() || value.is_none() || !membership.quorums.is_phase2(voters) {
            return;
        }
        let ballot = *ballot;
        pending.chosen = Some(ballot);
        let value = value.map(|(_, value)| value.clone());
        for node in membership.replicas().filter(|node| *node != self.me) {
            let value = if membership.quorums.contains(node) { None } else { value.clone() };
            out.push(self.send(node, LearnerMessage::Chosen { ballot, slot, value }));
        }
    }

    fn on_chosen(&mut self, ballot: Ballot, slot: Slot, value: Option<Value>) {
        if !self.storage_range().contains(&slot) || !ballot.is_sound() {
            return;
        }
        if let Some(value) = value {
            self.store_value(slot, ballot, value, true);
        }
        let pending = self.ahead.entry(slot).or_default();
        pending.chosen = Some(pending.chosen.map_or(ballot, |known| known.min(ballot)));
    }

    /// Applies every slot that is chosen and has its value, in order.
    fn advance(&mut self, now: Time, out: &mut Vec<Effect>) {
        let before = self.next;
        let mut records = Vec::new();
        let mut changes = false;
        while let Some(pending) = self.ahead.get(&self.next) {
            let Some((ballot, value)) = pending.chosen_value().cloned() else { break };
            let kept = self.options.beside_acceptor && !pending.learned;
            let slot = self.next;
            let repeated = (!kept).then(|| value.clone());
            records.push(Record::Chosen { slot, ballot, value: repeated });
            self.clock = self.clock.max(value.stamp().unwrap_or_default());
            self.ahead.remove(&slot);
            self.chosen.insert(slot, (ballot, value.clone()));
            self.next = slot.next();
            if let Some(changed) = after_value(&self.configurations, slot, &value) {
                self.set_configurations(changed);
                changes = true;
            }
            out.push(Effect::Apply { slot, value });
        }
        if self.next > before {
            self.gap_since = self.gap_since.map(|_| now);
            out.push(Effect::Persist(Persist { records, then: Vec::new() }));
            out.push(self.local(self.advanced()));
        }
        if changes {
            out.push(Effect::MembershipChanged(self.membership_status()));
        }
    }

    /// A peer that has rejoined no longer has the values and snapshots that it has reported.
    fn set_configurations(&mut self, configurations: Configurations) {
        let rejoined = configurations.lives_after(self.configurations.newest().0);
        for (peer, _) in rejoined.filter(|(node, _)| *node != self.me) {
            self.peers.remove(&peer);
            self.snapshot_ends.remove(&peer);
        }
        self.configurations = configurations;
    }

    fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: LearnerMessage,
        out: &mut Vec<Effect>,
    ) {
        match message {
            LearnerMessage::Accepted { ballot, slot } => {
                self.on_vote(from, ballot, slot);
                self.mark_if_chosen(slot, out);
            }
            LearnerMessage::Chosen { ballot, slot, value } if ballot.node == from => {
                if value.is_some() {
                    self.arrivals.on_value(from, slot);
                }
                self.on_chosen(ballot, slot, value);
            }
            LearnerMessage::Chosen { .. } => self.dropped += 1,
            LearnerMessage::Fetch { first } => self.answer_fetch(from, first, out),
            LearnerMessage::Fill { first, chosen, end, snapshot } => {
                self.update_peer(from, end);
                match snapshot {
                    Some(saved) => self.on_missing_slots(from, saved, out),
                    None => self.on_fill(now, from, first, chosen, end, out),
                }
            }
        }
    }

    /// A snapshot was fetched and synced. The learner continues after it, unless the log already
    /// reaches further.
    fn on_restored(&mut self, now: Time, restored: Restored, out: &mut Vec<Effect>) {
        let Restored { next, clock, configurations } = restored;
        if next <= self.next {
            return;
        }
        self.next = next;
        self.clock = self.clock.max(clock);
        let changes = self.configurations != configurations;
        self.set_configurations(configurations);
        self.ahead = self.ahead.split_off(&next);
        self.chosen.clear();
        self.chosen_from = next;
        self.gap_since = self.gap_since.map(|_| now);
        self.fetching = None;
        out.push(Effect::Restore { next });
        out.push(self.local(self.advanced()));
        if changes {
            out.push(Effect::MembershipChanged(self.membership_status()));
        }
    }
}

/// The memberships after the value of this slot; `None` if the value does not change them.
fn after_value(known: &Configurations, slot: Slot, value: &Value) -> Option<Configurations> {
    let Value::Reconfigure(change) = value else { return None };
    known.changed(slot, change).ok()
}

/// Whether all slots of a map lie in a range.
fn is_within<T>(map: &BTreeMap<Slot, T>, range: Range<Slot>) -> bool {
    map.first_key_value().is_none_or(|(first, _)| *first >= range.start)
        && map.last_key_value().is_none_or(|(last, _)| *last < range.end)
}

impl Role for Learner {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        let next_at_input = self.next;
        match input {
            Input::Message(from, Message::Learner(message)) => {
                self.on_message(now, from, message, out)
            }
            Input::Message(from, Message::Acceptor(message)) => {
                if let AcceptorMessage::Accept { ballot, slot, value } = message
                    && ballot.node == from
                {
                    self.arrivals.on_value(from, slot);
                    self.store_value(slot, ballot, value, false);
                    self.mark_if_chosen(slot, out);
                }
            }
            Input::Message(from, Message::Election(ElectionMessage::Heartbeat(heartbeat)))
                if Life::of(heartbeat.incarnation) >= self.configurations.newest_life(from) =>
            {
                self.update_peer(from, heartbeat.next);
                let known = self.snapshot_ends.entry(from).or_default();
                if heartbeat.snapshot_end > *known {
                    *known = heartbeat.snapshot_end;
                    self.on_snapshots_changed(out);
                }
            }
            Input::Message(_, Message::Local(LocalMessage::Read { ticket, level })) => {
                out.push(self.local(LocalMessage::ConfirmRead { ticket, next: self.next, level }));
            }
            Input::Message(_, Message::Local(LocalMessage::Restored(restored))) => {
                self.on_restored(now, restored, out);
                // `SnapshotsDurable` may have come first, when the log did not reach the snapshot.
                self.trim(out);
            }
            Input::Message(
                _,
                Message::Local(LocalMessage::SnapshotsDurable { end, oldest, .. }),
            ) => {
                self.on_snapshots_durable(end, oldest, out);
            }
            Input::Message(..) | Input::Timeout => {}
            Input::Measured(measured) => return self.arrivals.on_measured(now, &measured),
            Input::Logged(logged) if self.has_log_on_disk => return self.evict(&logged),
            Input::OldestOffer(end) => return self.oldest_offer = end,
            _ => return,
        }
        let before = self.next;
        self.advance(now, out);
        if self.next > before && self.configurations.newest().0 > self.settled {
            self.on_snapshots_changed(out);
        }
        // `advance` only counts up, and `on_restored` ignores a snapshot that the log has passed.
        assert_invariant("next-only-rises", self.next >= next_at_input);
        self.check_gap(now, out);
        while let Some((_, fetch)) = self.log_fetches.pop_first() {
            out.push(Effect::ReadLog(fetch));
        }
    }

    fn chosen_in_memory(&self, first: Slot) -> Option<(ChosenValues<'_>, Slot)> {
        let values = self.consecutive(first).map(|(_, value)| value);
        Some((Box::new(values), self.next))
    }

    fn next_deadline(&self) -> Option<Time> {
        if let Some(fetching) = &self.fetching {
            return Some(fetching.sent.after(self.fetch_timeout(fetching.peer)));
        }
        let since = self.gap_since?;
        Some(since.after(self.options.fetch_after).max(self.arrivals.overdue(self.next, since)))
    }

    fn describe(&self, status: &mut Status) {
        status.next = self.next;
        status.gaps = self.gaps();
        status.dropped += self.dropped;
        status.alarms += self.alarms;
    }

    fn check_invariants(&self, _: Time) -> Result<(), &'static str> {
        check_invariant("pending-within-range", is_within(&self.ahead, self.storage_range()))?;
        let is_untrimmed = is_within(&self.chosen, self.chosen_from..self.next);
        let is_complete = self.chosen.len() as u64 == self.untrimmed_slots();
        check_invariant("values-are-kept", is_untrimmed && (is_complete || self.has_log_on_disk))
    }
}
