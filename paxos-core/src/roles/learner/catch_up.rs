//! Catching up: a learner that misses chosen slots fetches them from its peers, one peer after the
//! other.

use std::time::Duration;

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::protocol::effect::{Effect, Role};
use crate::protocol::local::LocalMessage;
use crate::protocol::log_fetch::LogFetch;
use crate::protocol::message::LearnerMessage;
use crate::protocol::value::Value;
use crate::roles::learner::{Fetching, Learner, PendingSlot};

/// How long a learner keeps asking a peer that sends values, but no answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// An answer to a far peer has this many times the values, since each answer costs a round trip.
const FAR_FILL_FACTOR: usize = 8;

impl Learner {
    pub(super) fn fetch_timeout(&self, peer: NodeId) -> Duration {
        self.options.fetch_timeout.max(3 * self.arrivals.link(peer).timeout())
    }

    /// Asks the same peer again if its answer may be under way, and otherwise the next one. The
    /// link of that peer drops a second copy, but another peer would send one.
    fn on_fetch_due(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(Fetching { peer, sent, patient_until }) = self.fetching else {
            return self.fetch(now, out);
        };
        let is_reached = self.arrivals.link(peer).silence < self.fetch_timeout(peer);
        if now >= patient_until || !is_reached || !self.arrivals.has_received(peer, sent) {
            return self.fetch(now, out);
        }
        self.fetching = Some(Fetching { peer, sent: now, patient_until });
        out.push(self.send(peer, LearnerMessage::Fetch { first: self.next }));
    }

    /// Whether chosen slots are missing here.
    fn is_lagging(&self) -> bool {
        let known = self.peers.values().max().copied().unwrap_or_default();
        let announced = self.ahead.iter().any(|(_, pending)| pending.chosen.is_some());
        known > self.next || announced
    }

    fn fetch(&mut self, now: Time, out: &mut Vec<Effect>) {
        let ahead = || self.peers.iter().filter(|(_, next)| **next > self.next);
        let next_in_turn = ahead().find(|(peer, _)| **peer > self.last_asked);
        let peer = next_in_turn.or_else(|| ahead().next()).map(|(peer, _)| *peer);
        self.gap_since = Some(now);
        self.fetching = None;
        let Some(peer) = peer else { return };
        self.last_asked = peer;
        self.fetching = Some(Fetching { peer, sent: now, patient_until: now.after(PATIENCE) });
        out.push(self.send(peer, LearnerMessage::Fetch { first: self.next }));
    }

    pub(super) fn check_gap(&mut self, now: Time, out: &mut Vec<Effect>) {
        if !self.is_lagging() {
            self.gap_since = None;
            self.fetching = None;
        } else if self.gap_since.is_none() {
            self.gap_since = Some(now);
        } else if self.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.on_fetch_due(now, out);
        }
    }

    pub(super) fn answer_fetch(&mut self, to: NodeId, first: Slot, out: &mut Vec<Effect>) {
        let window = 2 * self.configurations.alpha();
        let mut values_max = self.options.fill_values.min(window as usize);
        if self.arrivals.link(to).is_far() {
            values_max *= FAR_FILL_FACTOR;
        }
        let mut bytes = 0;
        let mut chosen = Vec::new();
        // The offer of an empty snapshot makes the peer ask another node.
        let offer = |end: &Slot| if *end < self.oldest_offer { Slot(0) } else { *end };
        let saved = self.snapshot_ends.get(&self.me).map(offer);
        let snapshot = if first < self.chosen_from { saved } else { None };
        let evicted = self.evicted_from(first);
        if self.has_log_on_disk && (snapshot.is_some() || evicted > 0) {
            if evicted > 0 {
                // The log may lack the next slot, and a search for it would read all segments.
                values_max = evicted.min(values_max as u64) as usize;
            }
            let fetch = LogFetch {
                peer: to,
                first,
                values_max,
                bytes_max: self.options.fill_bytes,
                me: self.me,
                end: self.next,
                snapshot: saved.unwrap_or(Slot(0)),
            };
            self.log_fetches.insert(to, fetch);
            return;
        }
        if snapshot.is_some() {
            values_max = 0;
        }
        // `first` is the slot of the first value in the answer. It can be later than the requested
        // slot.
        let first = self.chosen.range(first..).next().map_or(first, |(slot, _)| *slot);
        for (ballot, value) in self.consecutive(first) {
            if bytes >= self.options.fill_bytes || chosen.len() >= values_max {
                break;
            }
            bytes += value.size();
            chosen.push((*ballot, value.clone()));
        }
        let fill = LearnerMessage::Fill { first, chosen, end: self.next, snapshot };
        out.push(self.send(to, fill));
    }

    /// A peer has trimmed the requested values and offers a snapshot of every slot below `saved`.
    /// While snapshot sync fetches it, the learner asks the next peer after `fetch_timeout`: that
    /// one may still have the values.
    pub(super) fn on_missing_slots(&mut self, from: NodeId, saved: Slot, out: &mut Vec<Effect>) {
        if let Some(fetching) = self.fetching.as_mut().filter(|fetching| fetching.peer == from) {
            fetching.patient_until = Time(0);
        }
        if saved > self.next {
            out.push(self.local(LocalMessage::MissingSlots { peer: from, end: saved }));
        }
    }

    /// A peer has sent the chosen values from slot `first` on. It knows every slot below `end`.
    pub(super) fn on_fill(
        &mut self,
        now: Time,
        from: NodeId,
        first: Slot,
        chosen: Vec<(Ballot, Value)>,
        end: Slot,
        out: &mut Vec<Effect>,
    ) {
        let before = self.next;
        let window = 2 * self.configurations.alpha();
        for (index, values) in (0..).zip(chosen.chunks(window.max(1) as usize)) {
            let is_consistent = self.store_chosen(first.plus(index * window), values);
            self.advance(now, out);
            if !is_consistent {
                break;
            }
        }
        // A peer can send far more values from its disk than a new leader has time to learn.
        let saved = self.snapshot_ends.get(&from).map_or(Slot(0), |saved| end.min(*saved));
        if self.has_log_on_disk && saved > self.next {
            out.push(self.local(LocalMessage::MissingSlots { peer: self.me, end: saved }));
        }
        if self.fetching.as_ref().is_some_and(|fetching| fetching.peer == from) {
            self.fetching = None;
            if self.next > before && end > self.next {
                // The same peer has more values: the next fetch asks it again.
                self.last_asked = NodeId(from.0.saturating_sub(1));
                self.fetch(now, out);
            }
        }
    }

    /// Stores chosen values from a peer. If one contradicts a known value, the rest is ignored:
    /// either the peer or this node is wrong. Returns false in that case.
    fn store_chosen(&mut self, first: Slot, chosen: &[(Ballot, Value)]) -> bool {
        for (slot, (ballot, value)) in
            (0..).map(|distance| first.plus(distance)).zip(chosen.iter().cloned())
        {
            let known = match self.ahead.get(&slot) {
                Some(pending) => pending.chosen_value(),
                None => self.chosen.get(&slot),
            };
            match known {
                Some((_, known)) if *known != value => {
                    self.alarms += 1;
                    return false;
                }
                Some(_) => {}
                None if self.storage_range().contains(&slot) && ballot.is_sound() => {
                    let held = Some((ballot, value));
                    let pending =
                        PendingSlot { held, learned: true, votes: None, chosen: Some(ballot) };
                    self.ahead.insert(slot, pending);
                }
                None => {}
            }
        }
        true
    }
}
