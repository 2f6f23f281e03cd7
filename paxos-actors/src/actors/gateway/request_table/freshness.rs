//! How old the state of this node is. Stale reads report this.

use std::collections::VecDeque;
use std::time::Duration;

use paxos_core::{Slot, Time};

/// Minimum time between two questions to the leader about its latest slot. They are asked while
/// stale reads arrive.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The answers to this many questions can be under way.
const QUESTIONS_MAX: usize = 32;

/// Maximum number of entries for slots that are not applied yet.
const KNOWN_MAX: usize = 64;

/// Determines when this node was up to date, from the slots that leaders named and the times when
/// they were asked.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    known: Vec<(Slot, Time)>,
    /// The tickets of the latest questions about the leader's progress, and when they were asked.
    questions: VecDeque<(u64, Time)>,
}

impl Freshness {
    /// Whether the leader was asked for its latest slot only a short time ago.
    pub(super) fn asked_recently(&self, now: Time) -> bool {
        self.questions.back().is_some_and(|(_, asked)| now < asked.after(PROGRESS_INTERVAL))
    }

    /// The leader is asked for its latest slot.
    pub(super) fn on_question(&mut self, now: Time, ticket: u64) {
        if self.questions.len() == QUESTIONS_MAX {
            self.questions.pop_front();
        }
        self.questions.push_back((ticket, now));
    }

    /// When the question with this ticket was asked.
    pub(super) fn asked_at(&self, ticket: u64) -> Option<Time> {
        self.questions.iter().find(|(own, _)| *own == ticket).map(|(_, asked)| *asked)
    }

    /// The slots below `slot` contain everything that was acknowledged before `asked`.
    pub(super) fn record(&mut self, slot: Slot, asked: Time) {
        let full = self.known.len() >= KNOWN_MAX;
        match self.known.last_mut() {
            Some((last, newest)) if *last == slot => *newest = asked.max(*newest),
            // The older entries stay: a lagging node reaches their slots first.
            Some(last) if full => *last = (slot, asked),
            _ => self.known.push((slot, asked)),
        }
    }

    /// Every slot below `next` is applied. Removes the entries of these slots, except the newest
    /// one.
    pub(super) fn applied(&mut self, next: Slot) {
        let newest = self.up_to_date_at(next);
        self.known.retain(|(needed, asked)| *needed > next || Some(*asked) == newest);
    }

    /// The age in ms of a state with every slot below `next` applied. It is rounded up, so that the
    /// state never appears newer than it is.
    pub(super) fn age_ms(&self, now: Time, next: Slot) -> Option<u64> {
        self.up_to_date_at(next).map(|asked| now.since(asked).as_micros().div_ceil(1000) as u64)
    }

    /// The latest time at which a state with every slot below `next` applied was certainly up to
    /// date.
    fn up_to_date_at(&self, next: Slot) -> Option<Time> {
        let reached = self.known.iter().filter(|(needed, _)| *needed <= next);
        reached.map(|(_, asked)| *asked).max()
    }
}
