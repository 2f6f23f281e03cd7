//! An index of stored events by topic, so that a search costs nothing for events of other topics.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::service::events::{Position, TopicFilter};

/// Where an event is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) position: Position,
    /// The offset in the encoded events of its slot.
    pub(super) offset: usize,
}

/// The places of events by topic, each list in the order of the log.
#[derive(Clone, Debug, Default)]
pub(super) struct EventIndex {
    topics: BTreeMap<Box<str>, Vec<Place>>,
}

impl EventIndex {
    /// Adds an event that follows all others.
    pub(super) fn push(&mut self, topic: &str, place: Place) {
        match self.topics.get_mut(topic) {
            Some(places) => places.push(place),
            None => drop(self.topics.insert(topic.into(), vec![place])),
        }
    }

    /// The first `max` events after a position that match one of the filters, in order.
    pub(super) fn find(&self, filters: &[TopicFilter], after: Position, max: usize) -> Vec<Place> {
        let mut found = Vec::new();
        for places in self.matching(filters) {
            let first = places.partition_point(|place| place.position <= after);
            found.extend(places[first..].iter().take(max));
        }
        if found.len() > max {
            found.select_nth_unstable(max);
            found.truncate(max);
        }
        found.sort_unstable();
        found
    }

    /// The list of each topic that matches, once even if filters overlap.
    fn matching(&self, filters: &[TopicFilter]) -> Vec<&[Place]> {
        // A filter matches a range of topics that begins at its text. In the order of these texts,
        // a filter can therefore continue after the last topic that was found.
        let mut filters: Vec<_> = filters.iter().collect();
        filters.sort_by_key(|filter| filter.text());
        let mut lists = Vec::new();
        let mut last: Option<&str> = None;
        for filter in filters {
            let from = match last {
                Some(last) if last >= filter.text() => Bound::Excluded(last),
                _ => Bound::Included(filter.text()),
            };
            let topics = self.topics.range::<str, _>((from, Bound::Unbounded));
            for (topic, places) in topics.take_while(|(topic, _)| filter.matches(topic)) {
                last = Some(topic);
                lists.push(places.as_slice());
            }
        }
        lists
    }
}
