//! Compares the results of slots that run again with their first results.
//!
//! A state outranks the replies before it: a reworded error changes replies without harm, and
//! `Reply = ()` hides every change.

use std::collections::BTreeMap;
use std::fmt;

use crate::base::ids::Slot;
use crate::protocol::results::{
    ResultPoint, ResultRecord, ResultTypes, SlotEvidence, SlotResult, StateHash,
};

/// Refuses a replay that reaches other results, at the start of a node and in a restore.
///
/// States decide, and replies do not: a reworded error changes the replies without harm, and
/// `Reply = ()` hides every change. So replies count only after the last recorded state. A ready
/// store records no state, but its writes, which count in every slot.
///
/// Equal hashes always agree. Other hashes prove a difference only if the types have the same
/// fields, because a new field can change a hash too.
#[derive(Clone, Debug)]
pub struct ReplayCheck {
    own: ResultTypes,
    /// For the points that are added next.
    comparable: Comparable,
    /// The points that the replay has not passed, by their end.
    points: BTreeMap<Slot, ExpectedPoint>,
    /// The states that it has not passed, by the first slot after each.
    states: BTreeMap<Slot, ExpectedState>,
    /// The first slot that no agreeing state covers.
    unconfirmed: Slot,
    /// The first of those slots in which the replies or writes differ.
    suspect: Option<Slot>,
    /// Whether the replay has reached an agreeing state.
    has_agreed: bool,
}

/// The evidence that a replay has reached other results. It prints as the text of the refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedResults {
    subject: &'static str,
    first: Slot,
    last: Slot,
}

#[derive(Clone, Copy, Debug, Default)]
struct Comparable {
    slots: bool,
    state: bool,
    has_same_version: bool,
}

#[derive(Clone, Debug)]
struct ExpectedPoint {
    first: Slot,
    slots: Vec<SlotResult>,
    is_comparable: bool,
}

#[derive(Clone, Copy, Debug)]
struct ExpectedState {
    hash: StateHash,
    comparable: Comparable,
}

impl ExpectedState {
    /// Whether this is the same state; `None` if the hashes prove neither.
    fn agrees_with(self, found: StateHash) -> Option<bool> {
        let ExpectedState { hash, comparable } = self;
        let has_own_form = hash.has_own_form || found.has_own_form;
        if hash.bytes == found.bytes {
            Some(true)
        } else if hash.content.has_same_elements(found.content) {
            (!has_own_form).then_some(true)
        } else {
            (comparable.state && (comparable.has_same_version || !has_own_form)).then_some(false)
        }
    }
}

impl ReplayCheck {
    /// The check for a program with these types, whose replay begins with slot `next`.
    pub fn new(own: ResultTypes, next: Slot) -> Self {
        ReplayCheck {
            own,
            comparable: Comparable::default(),
            points: BTreeMap::new(),
            states: BTreeMap::new(),
            unconfirmed: next,
            suspect: None,
            has_agreed: false,
        }
    }

    /// Adds first results. The replay has applied all slots below `next`.
    pub fn expect(&mut self, record: ResultRecord, next: Slot) {
        match record {
            ResultRecord::Types(types) => {
                let slots = match (&types.slots, &self.own.slots) {
                    (SlotEvidence::Replies(old), SlotEvidence::Replies(own)) => {
                        old.has_same_fields(own)
                    }
                    (old, own) => old == own,
                };
                let state = types.state.has_same_fields(&self.own.state);
                let has_same_version = types.version == self.own.version;
                self.comparable = Comparable { slots, state, has_same_version };
            }
            ResultRecord::Point(point) if point.end() > next => {
                let end = point.end();
                if let Some(hash) = point.state {
                    self.states.insert(end, ExpectedState { hash, comparable: self.comparable });
                }
                if !point.slots.is_empty() {
                    let is_comparable = self.comparable.slots;
                    let ResultPoint { first, slots, .. } = point;
                    self.points.insert(end, ExpectedPoint { first, slots, is_comparable });
                }
            }
            ResultRecord::Point(_) => {}
        }
    }

    /// The replay will apply at least all slots below `end`. The newest state within them decides
    /// for all earlier slots, so no earlier state needs a hash.
    pub fn will_reach(&mut self, end: Slot) {
        if let Some((&newest, _)) = self.states.range(..=end).next_back() {
            self.states = self.states.split_off(&newest);
        }
    }

    /// Whether the replay has passed all first results.
    pub fn is_done(&self) -> bool {
        self.points.is_empty() && self.states.is_empty()
    }

    /// Forgets all first results.
    pub fn end(&mut self) {
        self.points.clear();
        self.states.clear();
        self.suspect = None;
    }

    /// Compares a slot that has just run. `hash_state` returns the hash of the present state, and
    /// is only called where one is recorded.
    ///
    /// # Errors
    /// If the results have changed. The driver must neither reveal nor store the present state.
    pub fn on_slot(
        &mut self,
        slot: Slot,
        result: SlotResult,
        hash_state: impl FnOnce() -> Option<StateHash>,
    ) -> Result<(), ChangedResults> {
        let next = slot.next();
        if let Some(point) = self.points.first_entry() {
            let ExpectedPoint { first, slots, is_comparable } = point.get();
            let index = slot.0.checked_sub(first.0);
            if let Some(expected) = index.and_then(|index| slots.get(index as usize)) {
                // After a fork, the fork check and the digests of the peers name the real cause.
                if expected.values != result.values {
                    self.end();
                    return Ok(());
                }
                if *is_comparable && expected.hash != result.hash {
                    self.suspect.get_or_insert(slot);
                }
            }
            if *point.key() <= next {
                point.remove();
            }
        }
        if let Some(expected) = self.states.remove(&next) {
            match hash_state().and_then(|hash| expected.agrees_with(hash)) {
                Some(true) => {
                    self.has_agreed = true;
                    self.unconfirmed = next;
                    self.suspect = None;
                }
                Some(false) => {
                    let first = self.unconfirmed;
                    return Err(ChangedResults { subject: "state", first, last: slot });
                }
                None => {}
            }
        }
        if self.states.is_empty() { self.judge_slots() } else { Ok(()) }
    }

    /// The replay has ended, perhaps before a recorded state. After an agreeing state, only the
    /// slots of one second can be open, and other replies there are probably reworded.
    ///
    /// # Errors
    /// If the results have changed.
    pub fn finish(&self) -> Result<(), ChangedResults> {
        if self.has_agreed { Ok(()) } else { self.judge_slots() }
    }

    fn judge_slots(&self) -> Result<(), ChangedResults> {
        let subject = match self.own.slots {
            SlotEvidence::Replies(_) => "replies",
            SlotEvidence::Writes(_) => "writes",
        };
        self.suspect.map_or(Ok(()), |first| Err(ChangedResults { subject, first, last: first }))
    }
}

impl ChangedResults {
    /// What has changed, without the remedy.
    pub fn finding(&self) -> String {
        let ChangedResults { subject, first: Slot(first), last: Slot(last) } = *self;
        let slots = if first == last {
            format!("slot {first}")
        } else {
            format!("slots {first} to {last}")
        };
        format!("this program changes the {subject} of {slots}, which the cluster has already run")
    }
}

impl fmt::Display for ChangedResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}. No data has changed: use the earlier program. To give a command another effect, \
             raise `VERSION`, and keep the old effect while `context.version` is lower. If the \
             program is the same, look for clocks, random numbers and iteration over a `HashMap` \
             in `apply`. To accept the new results, run once with --allow-differences",
            self.finding()
        )
    }
}

impl std::error::Error for ChangedResults {}
