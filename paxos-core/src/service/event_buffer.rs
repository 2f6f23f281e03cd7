//! A bounded buffer with the newest events of a replica, from which watchers are served.
//!
//! A replica stores events even if no one watches: a watcher that changes its node, or begins at an
//! earlier position, must find them there.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::ids::Slot;
use crate::base::payload;
use crate::encoding::marks;
use crate::service::event_index::{EventIndex, Place};
use crate::service::events::{Event, FILTER_BYTES_MAX, Position, TopicFilter};
use crate::service::large_events::LargeEvents;
use crate::service::limits::{RESULT_MAX, TOPIC_MAX, check_event_size};

/// A search may always skip this many events of other topics before it uses the index.
const SKIPS_PER_SEARCH: usize = 1024;

/// Each event pays for this many further skips: once when it is stored, and for each search that
/// finds it. A skip is cheaper than the index, so a few watchers or a wide filter only scan.
const SKIPS_PER_EVENT: usize = 8;

/// A content of more bytes is stored in [`LargeEvents`].
const SMALL_MAX: usize = 64 << 10;

/// Whether a watcher may not see a topic.
type IsHidden<'a> = &'a dyn Fn(&str) -> bool;

/// Limits of an event buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventBufferOptions {
    /// The maximum number of events. Default: 65,536.
    pub events_max: usize,
    /// The maximum size of all events with their topics, in bytes. Default: 16 MiB. The index of
    /// [`EventBuffer::search`] does not count; it holds the topics of up to twice as many events.
    ///
    /// Contents of more than 64 KiB have a second limit: this size or twice `event_bytes_max`,
    /// whichever is more. If one is dropped, only the watchers of its topic lag.
    pub bytes_max: usize,
    /// The maximum size of an event with its topic, in bytes. The watchers of a larger event
    /// receive a [`marks::failure`] in its place. Default: [`RESULT_MAX`].
    pub event_bytes_max: usize,
    /// The maximum size of a page in bytes; a page with a single event may be larger. Default:
    /// 256 KiB.
    pub page_bytes: usize,
}

impl Default for EventBufferOptions {
    fn default() -> Self {
        EventBufferOptions {
            events_max: 65_536,
            bytes_max: 16 << 20,
            event_bytes_max: RESULT_MAX,
            page_bytes: 256 << 10,
        }
    }
}

/// The newest events of a replica.
///
/// Invariant: it contains every event of the slots from `begin` on, up to the one before `next`.
/// Only the contents of large events can be missing.
#[derive(Clone, Debug)]
pub struct EventBuffer {
    options: EventBufferOptions,
    begin: Slot,
    next: Slot,
    slots: VecDeque<SlotEvents>,
    large: LargeEvents,
    /// The number and the size of all events.
    count: usize,
    bytes: usize,
    /// The skips that stored events have paid for, and that no search has used.
    skips_left: usize,
    index: Option<Indexed>,
}

/// The index, and the slots that it covers.
#[derive(Clone, Debug)]
struct Indexed {
    events: EventIndex,
    /// The first slot that is not indexed.
    next: Slot,
    /// The first value of `next`. The index is dropped when all earlier slots have left the buffer,
    /// so it covers at most twice as many events as the buffer can hold.
    expires: Slot,
}

/// The events of one slot. They are stored encoded, because many small, long-lived allocations slow
/// down a replica.
#[derive(Clone, Debug)]
struct SlotEvents {
    slot: Slot,
    count: usize,
    bytes: usize,
    encoded: Box<[u8]>,
}

/// An event that borrows from the encoded form. It has the same encoding as [`Event`].
#[derive(Deserialize)]
struct StoredEvent<'a> {
    position: Position,
    topic: &'a str,
    #[serde(with = "payload")]
    bytes: &'a [u8],
}

impl<'a> StoredEvent<'a> {
    /// The first event of these bytes, and the bytes after it.
    fn take(encoded: &'a [u8]) -> (Self, &'a [u8]) {
        postcard::take_from_bytes(encoded).expect("the buffer encoded it")
    }
}

impl SlotEvents {
    fn new(slot: Slot, events: &[Event]) -> Self {
        let encoded = events.iter().fold(Vec::new(), |encoded, event| {
            postcard::to_extend(event, encoded).expect("an event is plain data and always encodes")
        });
        let bytes = events.iter().map(size).sum();
        SlotEvents { slot, count: events.len(), bytes, encoded: encoded.into() }
    }

    fn iter(&self) -> impl Iterator<Item = (Place, StoredEvent<'_>)> {
        let mut rest = &*self.encoded;
        (0..self.count).map(move |_| {
            let offset = self.encoded.len() - rest.len();
            let (event, others) = StoredEvent::take(rest);
            rest = others;
            (Place { position: event.position, offset }, event)
        })
    }
}

/// The answer to a watcher that asks for events after a position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Page {
    /// The next events, in order.
    Events {
        /// The events; empty if there are none yet.
        events: Vec<Event>,
        /// No other matching event exists up to here. The next request asks for events after this
        /// position.
        end: Position,
    },
    /// Some requested events are not in the buffer. The watcher can read the current state
    /// instead, and continue after the slot that it has read.
    Lagged {
        /// The first slot after the gap.
        next: Slot,
    },
}

/// The part of a buffer that precedes `next`, for a replica that starts again from that slot.
/// `None` if the buffer does not reach it.
pub fn rewind_events(mut buffer: EventBuffer, next: Slot) -> Option<EventBuffer> {
    if !(buffer.begin..=buffer.next).contains(&next) {
        return None;
    }
    while let Some(newest) = buffer.slots.pop_back_if(|events| events.slot >= next) {
        buffer.count -= newest.count;
        buffer.bytes -= newest.bytes;
    }
    buffer.large.truncate(next);
    Some(EventBuffer { next, index: None, skips_left: 0, ..buffer })
}

impl EventBuffer {
    /// An empty buffer, for a replica that has applied every slot below `next`.
    pub fn new(options: EventBufferOptions, next: Slot) -> Self {
        EventBuffer {
            options,
            begin: next,
            next,
            slots: VecDeque::new(),
            large: LargeEvents::default(),
            count: 0,
            bytes: 0,
            skips_left: 0,
            index: None,
        }
    }

    /// Removes all events: the replica has loaded a snapshot, which does not contain the events
    /// before it.
    pub fn restored(&mut self, next: Slot) {
        *self = EventBuffer::new(self.options, next);
    }

    /// Adds the events of the next slot.
    pub fn add(&mut self, slot: Slot, events: &[Event]) {
        self.next = slot.next();
        if events.is_empty() {
            return;
        }
        let small_max = SMALL_MAX.min(self.options.event_bytes_max);
        let events = if events.iter().all(|event| size(event) <= small_max) {
            SlotEvents::new(slot, events)
        } else {
            let events: Vec<_> =
                events.iter().map(|event| self.without_large_content(event)).collect();
            SlotEvents::new(slot, &events)
        };
        self.count += events.count;
        self.bytes += events.bytes;
        self.skips_left += events.count * SKIPS_PER_EVENT;
        self.slots.push_back(events);
        while self.count > self.options.events_max || self.bytes > self.options.bytes_max {
            let Some(oldest) = self.slots.pop_front() else { break };
            self.count -= oldest.count;
            self.bytes -= oldest.bytes;
            self.begin = oldest.slot.next();
            self.large.trim(self.begin);
        }
        self.skips_left = self.skips_left.min(self.count * SKIPS_PER_EVENT);
        self.index.take_if(|index| index.expires <= self.begin);
    }

    /// The first slot from which on the buffer has all events.
    pub fn begin(&self) -> Slot {
        self.begin
    }

    /// The first slot that is not applied.
    pub fn next(&self) -> Slot {
        self.next
    }

    /// The next events after a position that match one of the filters, at most `max`. This reads
    /// the events of other topics too; use [`EventBuffer::search`] to serve many watchers.
    pub fn page(&self, filters: &[TopicFilter], after: Position, max: usize) -> Page {
        self.scan(filters, after, max, &|_| false, |_| true)
    }

    /// The same result as [`EventBuffer::page`]. If searches skip many events of other topics, the
    /// buffer builds an index, so that thousands of new watchers do not each read all events.
    pub fn search(&mut self, filters: &[TopicFilter], after: Position, max: usize) -> Page {
        self.search_hiding_large(filters, after, max, &|_| false)
    }

    /// Like [`EventBuffer::search`], without the large events of hidden topics. They neither fill
    /// the page nor cause a gap, but count towards `max`. The caller removes the small ones.
    pub fn search_hiding_large(
        &mut self,
        filters: &[TopicFilter],
        after: Position,
        max: usize,
        is_hidden: &dyn Fn(&str) -> bool,
    ) -> Page {
        let mut skips_left = self.skips_left + SKIPS_PER_SEARCH;
        let page = self.scan(filters, after, max, is_hidden, |matches| {
            skips_left = if matches { skips_left + SKIPS_PER_EVENT } else { skips_left - 1 };
            skips_left > 0
        });
        // A search uses its own skips first.
        self.skips_left = self.skips_left.min(skips_left);
        if skips_left > 0 { page } else { self.look_up(filters, after, max, is_hidden) }
    }

    /// Stores a large content apart, and replaces one that is too large by the reason.
    fn without_large_content(&mut self, event: &Event) -> Event {
        let EventBufferOptions { bytes_max, event_bytes_max, .. } = self.options;
        let Event { position, ref topic, ref bytes } = *event;
        if let Err(reason) = check_event_size(event, event_bytes_max) {
            // The same filters match this part of an oversized topic.
            let kept = if topic.len() > TOPIC_MAX { FILTER_BYTES_MAX + 1 } else { topic.len() };
            let topic = topic[..topic.ceil_char_boundary(kept)].to_owned();
            return Event { position, topic, bytes: marks::failure(reason).into() };
        }
        if bytes.len() <= SMALL_MAX {
            return event.clone();
        }
        self.large.push(position, bytes.clone(), bytes_max.max(event_bytes_max.saturating_mul(2)));
        Event { position, topic: topic.clone(), bytes: Bytes::new() }
    }

    /// Reads the events in order, and calls `continues` with whether each one matches. If that
    /// returns false, the page is incomplete.
    fn scan(
        &self,
        filters: &[TopicFilter],
        after: Position,
        max: usize,
        is_hidden: IsHidden<'_>,
        mut continues: impl FnMut(bool) -> bool,
    ) -> Page {
        let matching = self
            .events_from(after.slot)
            .skip_while(|(place, _)| place.position <= after)
            .map(|(_, event)| {
                filters.iter().any(|filter| filter.matches(event.topic)).then_some(event)
            })
            .take_while(|event| continues(event.is_some()))
            .flatten();
        self.page_of(matching, after, max, is_hidden)
    }

    /// Updates the index, and reads only the events that match.
    fn look_up(
        &mut self,
        filters: &[TopicFilter],
        after: Position,
        max: usize,
        is_hidden: IsHidden<'_>,
    ) -> Page {
        let empty = Indexed { events: EventIndex::default(), next: self.begin, expires: self.next };
        let mut index = self.index.take().unwrap_or(empty);
        for (place, event) in self.events_from(index.next) {
            index.events.push(event.topic, place);
        }
        index.next = self.next;
        // The event after a full page determines its end.
        let places = index.events.find(filters, after, max.max(1).saturating_add(1));
        self.index = Some(index);
        self.page_of(places.into_iter().map(|place| self.event_at(place)), after, max, is_hidden)
    }

    fn events_from(&self, slot: Slot) -> impl Iterator<Item = (Place, StoredEvent<'_>)> {
        self.slots.range(self.slots_below(slot)..).flat_map(SlotEvents::iter)
    }

    fn event_at(&self, place: Place) -> StoredEvent<'_> {
        let events = &self.slots[self.slots_below(place.position.slot)];
        StoredEvent::take(&events.encoded[place.offset..]).0
    }

    fn slots_below(&self, slot: Slot) -> usize {
        self.slots.partition_point(|events| events.slot < slot)
    }

    /// The first page of the matching events after a position.
    fn page_of<'a>(
        &self,
        matching: impl Iterator<Item = StoredEvent<'a>>,
        after: Position,
        max: usize,
        is_hidden: IsHidden<'_>,
    ) -> Page {
        if self.begin > Slot::FIRST && after < Position::start_of(self.begin) {
            return Page::Lagged { next: self.begin };
        }
        let mut found = Vec::new();
        let mut bytes = 0;
        for (count, event) in matching.enumerate() {
            let StoredEvent { position, topic, bytes: content } = event;
            // No other matching event comes before this one.
            let end = Position { index: position.index.saturating_sub(1), ..position };
            if count >= max.max(1) {
                return Page::Events { events: found, end };
            }
            let large = match self.large.content(position) {
                Ok(Some(_)) | Err(_) if is_hidden(topic) => continue,
                Ok(large) => large,
                Err(next) if found.is_empty() => return Page::Lagged { next },
                Err(_) => return Page::Events { events: found, end },
            };
            bytes += size_of_event(topic, content) + large.map_or(0, Bytes::len);
            if !found.is_empty() && bytes > self.options.page_bytes {
                return Page::Events { events: found, end };
            }
            let bytes = large.cloned().unwrap_or_else(|| Bytes::copy_from_slice(content));
            found.push(Event { position, topic: topic.to_owned(), bytes });
        }
        Page::Events { events: found, end: after.max(Position::start_of(self.next)) }
    }
}

fn size(event: &Event) -> usize {
    size_of_event(&event.topic, &event.bytes)
}

fn size_of_event(topic: &str, content: &[u8]) -> usize {
    topic.len() + content.len() + std::mem::size_of::<Event>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// One event of the slot for each topic.
    fn events_of(slot: u64, topics: &[&str]) -> Vec<Event> {
        let event = |(index, topic): (usize, &&str)| Event {
            position: Position { slot: Slot(slot), index: index as u32 + 1 },
            topic: (*topic).to_owned(),
            bytes: vec![slot as u8; 10].into(),
        };
        topics.iter().enumerate().map(event).collect()
    }

    fn buffer_of(events_max: usize) -> EventBuffer {
        EventBuffer::new(
            EventBufferOptions { events_max, ..EventBufferOptions::default() },
            Slot(1),
        )
    }

    fn all() -> [TopicFilter; 1] {
        [TopicFilter::Prefix(String::new())]
    }

    fn found(page: Page) -> (Vec<(u64, u32)>, Position) {
        let Page::Events { events, end } = page else { panic!("{page:?}") };
        let place = |event: &Event| (event.position.slot.0, event.position.index);
        (events.iter().map(place).collect(), end)
    }

    #[test]
    fn a_rewound_buffer_takes_the_later_slots_again() {
        let mut buffer = buffer_of(100);
        for slot in 1..=3 {
            buffer.add(Slot(slot), &events_of(slot, &["a"]));
        }
        assert!(rewind_events(buffer.clone(), Slot(5)).is_none());
        let mut rewound = rewind_events(buffer, Slot(2)).unwrap();
        rewound.add(Slot(2), &events_of(2, &["a", "b"]));
        let page = rewound.page(&all(), Position::default(), 9);
        assert_eq!(found(page), (vec![(1, 1), (2, 1), (2, 2)], Position::start_of(Slot(3))));
    }

    #[test]
    fn a_page_has_the_matching_events_and_the_next_position() {
        let mut buffer = buffer_of(100);
        buffer.add(Slot(1), &events_of(1, &["a", "ab", "b"]));
        buffer.add(Slot(2), &[]);
        buffer.add(Slot(3), &events_of(3, &["b", "a"]));
        let exact = [TopicFilter::Exact("a".to_owned())];
        let page = buffer.page(&exact, Position::default(), 9);
        assert_eq!(found(page), (vec![(1, 1), (3, 2)], Position::start_of(Slot(4))));
        let prefix = [TopicFilter::Prefix("a".to_owned())];
        let (two, end) = found(buffer.page(&prefix, Position::default(), 2));
        assert_eq!(two, [(1, 1), (1, 2)]);
        assert_eq!(end, Position { slot: Slot(3), index: 1 }, "no matching event before it");
        assert_eq!(found(buffer.page(&prefix, end, 2)).0, [(3, 2)]);
        let none = buffer.page(&[], Position::default(), 9);
        assert_eq!(found(none), (vec![], Position::start_of(Slot(4))));
        let ahead = Position::start_of(Slot(9));
        assert_eq!(found(buffer.page(&all(), ahead, 9)), (vec![], ahead), "no event yet");
    }

    #[test]
    fn d15_a_watcher_that_lags_receives_the_first_complete_slot() {
        let mut buffer = buffer_of(3);
        buffer.add(Slot(1), &events_of(1, &["a", "b"]));
        let Page::Events { .. } = buffer.page(&all(), Position::default(), 9) else { panic!() };
        buffer.add(Slot(2), &events_of(2, &["a", "b"]));
        let lagged = Page::Lagged { next: Slot(2) };
        assert_eq!(buffer.page(&all(), Position::default(), 9), lagged);
        let halfway = Position { slot: Slot(1), index: 1 };
        assert_eq!(buffer.page(&all(), halfway, 9), lagged, "an event of slot 1 is missing");
        assert_eq!(found(buffer.page(&all(), Position::start_of(Slot(2)), 9)).0, [(2, 1), (2, 2)]);
        buffer.restored(Slot(10));
        let lagged = Page::Lagged { next: Slot(10) };
        assert_eq!(buffer.page(&all(), Position::start_of(Slot(3)), 9), lagged);
    }

    /// Adds a slot with a small event of the topic "a", and then this one.
    fn add_after_small(buffer: &mut EventBuffer, topic: &str, content: &Bytes) {
        let mut events = events_of(buffer.next().0, &["a", topic]);
        events[1].bytes = content.clone();
        buffer.add(buffer.next(), &events);
    }

    fn page_from(buffer: &EventBuffer, prefix: &str, slot: u64) -> Page {
        buffer.page(&[TopicFilter::Prefix(prefix.to_owned())], Position::start_of(Slot(slot)), 9)
    }

    #[test]
    fn an_event_that_is_too_large_is_replaced_by_the_reason() {
        let mut buffer = buffer_of(100);
        add_after_small(&mut buffer, "b", &vec![0; RESULT_MAX].into());
        add_after_small(&mut buffer, &"b".repeat(20_000_000), &Bytes::new());
        assert_eq!(found(page_from(&buffer, "a", 1)).0, [(1, 1), (2, 1)]);
        let Page::Events { events, .. } = page_from(&buffer, "b", 1) else { panic!() };
        let reasons: Vec<_> =
            events.iter().filter_map(|event| marks::failure_in(&event.bytes)).collect();
        let size = "its size of 33554433 bytes exceeds the limit of 33554432 bytes";
        let topic = "its topic of 20000000 bytes exceeds the limit of 524288 bytes";
        assert_eq!(reasons, [size, topic]);
    }

    #[test]
    fn large_events_displace_only_each_other() {
        let mut buffer = buffer_of(8);
        let largest = Bytes::from(vec![0; RESULT_MAX - 1]);
        (0..4).for_each(|_| add_after_small(&mut buffer, "b", &largest));
        assert_eq!(found(page_from(&buffer, "a", 1)).0, [(1, 1), (2, 1), (3, 1), (4, 1)]);
        let (before_gap, end) = found(page_from(&buffer, "", 1));
        assert_eq!(before_gap, [(1, 1)]);
        assert!(buffer.page(&all(), end, 9) == Page::Lagged { next: Slot(2) });
        assert_eq!(found(page_from(&buffer, "", 2)).0, [(2, 1)], "it lies between two gaps");
        let Page::Events { events, .. } = page_from(&buffer, "b", 3) else { panic!() };
        assert!(events.len() == 1 && events[0].bytes == largest);

        drop(events);
        (0..4).for_each(|_| add_after_small(&mut buffer, "b", &Bytes::new()));
        assert!(largest.is_unique(), "a content leaves the buffer with its slot");
    }

    /// Adds slots with 64 events of the topic "busy" each.
    fn add_busy_slots(buffer: &mut EventBuffer, slots: u64) {
        for _ in 0..slots {
            buffer.add(buffer.next(), &events_of(buffer.next().0, &["busy"; 64]));
        }
    }

    #[test]
    fn many_watchers_of_a_quiet_topic_do_not_each_read_all_events() {
        let mut buffer = buffer_of(4096);
        add_busy_slots(&mut buffer, 60);
        buffer.add(Slot(61), &events_of(61, &["busy", "quiet"]));
        let quiet = [TopicFilter::Exact("quiet".to_owned())];
        let expected = buffer.page(&quiet, Position::default(), 9);
        assert_eq!(found(expected.clone()).0, [(61, 2)]);
        for _ in 0..SKIPS_PER_EVENT {
            assert_eq!(buffer.search(&quiet, Position::default(), 9), expected);
        }
        assert!(buffer.index.is_none(), "a few watchers need no index");
        for _ in 0..SKIPS_PER_EVENT {
            assert_eq!(buffer.search(&quiet, Position::default(), 9), expected);
        }
        // A search that reads this slot panics.
        buffer.slots[30].encoded = Box::default();
        assert_eq!(buffer.search(&quiet, Position::default(), 9), expected);
    }

    #[test]
    fn a_search_that_changes_to_the_index_finds_each_event_once() {
        let mut buffer = buffer_of(8192);
        for _ in 0..4 {
            buffer.add(buffer.next(), &events_of(buffer.next().0, &["quiet"]));
            add_busy_slots(&mut buffer, 20);
        }
        buffer.skips_left = 0;
        let quiet = [TopicFilter::Exact("quiet".to_owned())];
        let (first, end) = found(buffer.search(&quiet, Position::default(), 3));
        assert!(buffer.index.is_some());
        assert_eq!(first, [(1, 1), (22, 1), (43, 1)]);
        let rest = (vec![(64, 1)], Position::start_of(Slot(85)));
        assert_eq!(found(buffer.search(&quiet, end, 3)), rest);

        buffer.restored(Slot(100));
        add_busy_slots(&mut buffer, 20);
        buffer.skips_left = 0;
        assert_eq!(buffer.search(&quiet, end, 3), Page::Lagged { next: Slot(100) });
        assert_eq!(found(buffer.search(&quiet, Position::start_of(Slot(100)), 3)).0, []);
    }

    #[test]
    fn a_filter_that_matches_many_events_needs_no_index() {
        let mut buffer = buffer_of(8192);
        for slot in 1..=1000 {
            buffer.add(Slot(slot), &events_of(slot, &["a", "b", "c", "d"]));
        }
        buffer.skips_left = 0;
        let page = buffer.search(&[TopicFilter::Prefix("a".to_owned())], Position::default(), 1024);
        assert_eq!(found(page).0.len(), 1000);
        assert!(buffer.index.is_none());
    }

    #[test]
    fn the_index_is_dropped_with_the_last_of_its_first_events() {
        let mut buffer = buffer_of(4 * 64);
        add_busy_slots(&mut buffer, 4);
        buffer.look_up(&all(), Position::default(), 1, &|_| false);
        add_busy_slots(&mut buffer, 3);
        buffer.look_up(&all(), Position::start_of(buffer.begin()), 1, &|_| false);
        assert!(buffer.index.is_some());
        add_busy_slots(&mut buffer, 1);
        assert!(buffer.index.is_none());
        assert_eq!(buffer.skips_left, 4 * 64 * SKIPS_PER_EVENT, "removed events pay for nothing");
    }

    const TOPIC: &str = "[ab\u{e9}]{0,2}";

    fn filter() -> impl Strategy<Value = TopicFilter> {
        prop_oneof![TOPIC.prop_map(TopicFilter::Exact), TOPIC.prop_map(TopicFilter::Prefix)]
    }

    proptest! {
        #[test]
        fn the_index_gives_the_same_pages_as_a_scan(
            slots in vec((vec(TOPIC, 0..6), vec(filter(), 0..4), 0u64..6, 0u32..4), 1..20),
            events_max in 1usize..30, max in 0usize..6, page_bytes in 100usize..800,
        ) {
            let options = EventBufferOptions { events_max, page_bytes, ..Default::default() };
            let mut buffer = EventBuffer::new(options, Slot(1));
            for (slot, (topics, filters, behind, index)) in (1u64..).zip(slots) {
                let topics: Vec<_> = topics.iter().map(String::as_str).collect();
                buffer.add(Slot(slot), &events_of(slot, &topics));
                // Without a search, the index falls behind.
                if filters.is_empty() {
                    continue;
                }
                let after = Position { slot: Slot((slot + 1).saturating_sub(behind)), index };
                let scanned = buffer.page(&filters, after, max);
                prop_assert_eq!(buffer.look_up(&filters, after, max, &|_| false), scanned);
            }
        }

        #[test]
        fn d15_pages_contain_every_event_once_unless_they_report_a_gap(
            slots in vec(0usize..4, 1..40),
            events_max in 1usize..20, max in 1usize..5, every in 1usize..6,
        ) {
            let mut buffer = buffer_of(events_max);
            let mut seen = Vec::new();
            let mut expected = Vec::new();
            let mut after = Position::default();
            for (slot, count) in (1u64..).zip(slots) {
                buffer.add(Slot(slot), &events_of(slot, &["a", "b", "a", "b"][..count]));
                expected.extend((0..count as u32).step_by(2).map(|index| (slot, index + 1)));
                if !(slot as usize).is_multiple_of(every) {
                    continue;
                }
                match buffer.page(&[TopicFilter::Exact("a".to_owned())], after, max) {
                    Page::Lagged { next } => {
                        prop_assert!(Position::start_of(next) > after);
                        after = Position::start_of(next);
                        expected.retain(|(slot, _)| *slot >= next.0);
                        seen.clear();
                    }
                    page => {
                        let (events, end) = found(page);
                        prop_assert!(end >= after && events.len() <= max);
                        seen.extend(events);
                        after = end;
                        let reached = |place: &&(u64, u32)| {
                            Position { slot: Slot(place.0), index: place.1 } <= after
                        };
                        let due: Vec<_> = expected.iter().take_while(reached).copied().collect();
                        prop_assert_eq!(&seen, &due);
                    }
                }
                prop_assert!(buffer.count <= events_max);
            }
        }
    }
}
