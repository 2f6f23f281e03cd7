//! Watchers receive every event of their topic exactly once and in order, or a notice that events
//! are missing.

use std::collections::BTreeMap;

use paxos_core::internal::Page;
use paxos_core::{Event, Position, Slot};

/// Checks every answer to a watcher.
#[derive(Debug, Default)]
pub struct Watches {
    /// The events of each slot, which must be equal on all nodes.
    events: BTreeMap<Slot, Vec<Event>>,
    /// The position up to which each watcher has received all events.
    places: BTreeMap<usize, Position>,
}

impl Watches {
    /// A node has applied a slot.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(&mut self, slot: Slot, events: &[Event]) -> Result<(), String> {
        let known = self.events.entry(slot).or_insert_with(|| events.to_vec());
        if known == events {
            Ok(())
        } else {
            Err(format!(
                "watches: {slot} has the events {events:?} on one node, {known:?} on another"
            ))
        }
    }

    /// A watcher starts after a position.
    pub fn begins(&mut self, watcher: usize, after: Position) {
        self.places.insert(watcher, after);
    }

    /// A watcher of a topic receives an answer.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn answered(&mut self, watcher: usize, topic: &str, page: &Page) -> Result<(), String> {
        // Excluded: whether a report of missing events is true. A node may drop events at any time,
        // and the checker does not model its buffer.
        let Page::Events { events, end } = page else { return Ok(()) };
        let after = self.places.get(&watcher).copied().unwrap_or_default();
        if *end < after {
            return Err(format!("watches: watcher {watcher} goes back from {after} to {end}"));
        }
        let due = self.events.range(after.slot..=end.slot).flat_map(|(_, events)| events);
        let due = due
            .filter(|event| event.position > after && event.position <= *end)
            .filter(|event| event.topic == topic);
        if !due.clone().eq(events) {
            let due = positions(due);
            let received = positions(events);
            return Err(format!(
                "watches: watcher {watcher} receives {received:?} after {after} up to {end}, \
                 expected {due:?}"
            ));
        }
        self.places.insert(watcher, *end);
        Ok(())
    }
}

fn positions<'a>(events: impl IntoIterator<Item = &'a Event>) -> Vec<String> {
    events.into_iter().map(|event| event.position.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(slot: u64, index: u32, topic: &str) -> Event {
        let position = Position { slot: Slot(slot), index };
        Event { position, topic: topic.to_owned(), bytes: vec![slot as u8].into() }
    }

    /// Two slots with events of two topics, and a watcher that starts at the beginning.
    fn watches() -> Watches {
        let mut watches = Watches::default();
        watches.applied(Slot(1), &[event(1, 1, "a"), event(1, 2, "b")]).unwrap();
        watches.applied(Slot(2), &[event(2, 1, "a"), event(2, 2, "a")]).unwrap();
        watches.begins(0, Position::default());
        watches
    }

    fn page(events: &[(u64, u32)], end: Position) -> Page {
        Page::Events { events: events.iter().map(|(s, i)| event(*s, *i, "a")).collect(), end }
    }

    #[test]
    fn every_event_of_the_topic_once_is_accepted() {
        // The answers can end in the middle of a slot, and watchers can start there.
        let mut watches = watches();
        let halfway = Position { slot: Slot(2), index: 1 };
        watches.answered(0, "a", &page(&[(1, 1), (2, 1)], halfway)).unwrap();
        watches.answered(0, "a", &page(&[(2, 2)], Position::start_of(Slot(3)))).unwrap();
        watches.answered(0, "a", &page(&[], Position::start_of(Slot(10)))).unwrap();
        watches.answered(0, "a", &Page::Lagged { next: Slot(12) }).unwrap();
        watches.begins(0, Position::start_of(Slot(2)));
        watches.answered(0, "a", &page(&[(2, 1), (2, 2)], Position::start_of(Slot(3)))).unwrap();
    }

    #[test]
    fn gaps_repeats_and_differences_are_detected() {
        let end = Position::start_of(Slot(3));
        let all = [(1, 1), (2, 1), (2, 2)];
        assert!(watches().answered(0, "a", &page(&all[1..], end)).is_err(), "a gap");
        assert!(watches().answered(0, "a", &page(&all[..2], end)).is_err(), "a gap at the end");
        assert!(watches().answered(0, "b", &page(&all, end)).is_err(), "another topic");
        let mut again = watches();
        again.answered(0, "a", &page(&all, end)).unwrap();
        assert!(again.answered(0, "a", &page(&all[2..], end)).is_err(), "a repeat");
        assert!(
            again.answered(0, "a", &page(&[], Position::start_of(Slot(2)))).is_err(),
            "the position goes back"
        );
        assert!(
            again.applied(Slot(2), &[event(2, 1, "a")]).is_err(),
            "another node has fewer events"
        );
    }
}
