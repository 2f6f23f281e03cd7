//! The watchers of this node's state machine, and the newest events for them. Pure: events and
//! requests in, responses out, and time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use paxos_core::internal::{EventBuffer, EventBufferOptions, Page};
use paxos_core::{Event, Position, Slot, Time, TopicFilter};
use paxos_net::internal::{Caller, ClientResponse, Response, Unavailable, check_topics};
use paxos_net::protocol::Refused;

use super::topic_index::TopicIndex;
use crate::runtime::messages::WatchRequest;
use crate::runtime::supervision::KeptEvents;

/// Limits for the watchers of a node, in addition to those of [`EventBufferOptions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchOptions {
    /// Maximum size of all waiting watch requests in bytes. One identity may use a quarter of it.
    /// Further requests are answered "busy". Default: 64 MiB, which is enough for 100,000 requests
    /// with one short topic each.
    pub waiting_bytes: usize,
    /// Maximum number of events in one response. Default: 1,024.
    pub page_events: usize,
}

impl Default for WatchOptions {
    fn default() -> Self {
        WatchOptions { waiting_bytes: 64 << 20, page_events: 1024 }
    }
}

/// Approximate memory for a waiting request, in addition to its topics.
const REQUEST_BYTES: usize = 400;

/// How many filters one call of [`Watches::revoked`] checks. Commands wait meanwhile.
const CHECKS_MAX: usize = 2048;

/// Whether an identity may watch some topics in the present state.
pub type WatchRule<'a> = &'a dyn Fn(&str, &TopicFilter) -> bool;

/// A response and its receiver.
pub type WatchReply = (Arc<Caller>, ClientResponse);

/// The waiting watch requests, and the events that they wait for.
///
/// Events are stored once for all watchers, so a slow watcher costs nothing. The work for an event
/// grows with the watchers of its topic, not with all watchers.
///
/// Invariant: there is no event yet for a waiting request that is not in `ready`.
#[derive(Debug)]
pub struct Watches {
    options: WatchOptions,
    recent: EventBuffer,
    waiting: BTreeMap<u64, WatchRequest>,
    topics: TopicIndex,
    deadlines: BTreeSet<(Time, u64)>,
    /// The requests for which there are events, and the slot of the first one.
    ready: BTreeMap<u64, Slot>,
    /// The requests with a position that this node has not reached. It may lack their grants.
    ahead: BTreeSet<(Slot, u64)>,
    /// The number of the request at which [`Watches::revoked`] continues.
    next_check: u64,
    /// The number of the last waiting request.
    last: u64,
    bytes: usize,
    bytes_by_identity: BTreeMap<Arc<str>, usize>,
    /// Gets the newest events at the end of this run.
    kept: Option<KeptEvents>,
}

impl Drop for Watches {
    fn drop(&mut self) {
        if let Some(kept) = &self.kept {
            let empty = EventBuffer::new(EventBufferOptions::default(), Slot::FIRST);
            kept.store(std::mem::replace(&mut self.recent, empty));
        }
    }
}

impl Watches {
    /// The watchers of a replica that has applied every slot below `next`.
    pub fn new(options: WatchOptions, recent: EventBufferOptions, next: Slot) -> Self {
        Watches {
            options,
            recent: EventBuffer::new(recent, next),
            waiting: BTreeMap::new(),
            topics: TopicIndex::default(),
            deadlines: BTreeSet::new(),
            ready: BTreeMap::new(),
            ahead: BTreeSet::new(),
            next_check: 0,
            last: 0,
            bytes: 0,
            bytes_by_identity: BTreeMap::new(),
            kept: None,
        }
    }

    /// Takes the events of the last run that precede the next slot, and leaves its own in `kept`.
    pub(super) fn keep_events_in(&mut self, kept: KeptEvents) {
        if let Some(earlier) = kept.take_before(self.recent.next()) {
            self.recent = earlier;
        }
        self.kept = Some(kept);
    }

    /// The newest events.
    pub fn recent(&self) -> &EventBuffer {
        &self.recent
    }

    /// Adds the events of the next applied slot.
    pub fn add(&mut self, slot: Slot, events: &[Event]) {
        for event in events {
            for number in self.topics.watchers_of(&event.topic) {
                let is_new = |request: &WatchRequest| request.after < event.position;
                if self.waiting.get(&number).is_some_and(is_new) {
                    self.ready.entry(number).or_insert(slot);
                }
            }
        }
        self.recent.add(slot, events);
        if self.recent.begin() > slot {
            // The buffer does not contain the events of this slot.
            self.lag();
        }
    }

    /// The state was replaced by a snapshot.
    pub fn restored(&mut self, next: Slot) {
        self.recent.restored(next);
        self.lag();
    }

    /// The watchers may have missed events.
    fn lag(&mut self) {
        let begin = Position::start_of(self.recent.begin());
        let lagging = self.waiting.iter().filter(|(_, request)| request.after < begin);
        self.ready.extend(lagging.map(|(number, _)| (*number, Slot(0))));
    }

    /// Handles a request. Returns the response, or `None` if the request waits for events.
    pub fn watch(&mut self, mut request: WatchRequest, rule: WatchRule<'_>) -> Option<WatchReply> {
        if let Err(refused) = check_topics(&request.topics) {
            return Some(refuse(request, refused));
        }
        if self.denies(&request, rule) {
            return Some(refuse(request, Refused::Denied));
        }
        if let Some(page) = self.page(&mut request, rule) {
            return Some(answer(request, page));
        }
        let bytes = size_of(&request);
        let identity = &request.caller.identity;
        let share = self.bytes_by_identity.get(identity).copied().unwrap_or_default();
        if self.bytes + bytes > self.options.waiting_bytes
            || share + bytes > self.options.waiting_bytes / 4
        {
            return Some(refuse(request, Refused::Busy));
        }
        self.bytes_by_identity.insert(identity.clone(), share + bytes);
        self.bytes += bytes;
        self.last += 1;
        self.topics.insert(self.last, &request.topics);
        self.deadlines.insert((request.until, self.last));
        if self.is_ahead(&request) {
            self.ahead.insert((request.after.slot, self.last));
        }
        self.waiting.insert(self.last, request);
        None
    }

    /// The responses to requests for which there are events now.
    pub fn ready(&mut self, rule: WatchRule<'_>) -> Vec<WatchReply> {
        let next = self.recent.next();
        for (_, number) in self.ahead.iter().take_while(|(slot, _)| *slot <= next) {
            self.ready.entry(*number).or_insert(next);
        }
        let ready = std::mem::take(&mut self.ready).into_iter();
        let answered = ready.filter_map(|(number, slot)| {
            let mut request = self.remove(number)?;
            request.after = request.after.max(Position::start_of(slot));
            self.watch(request, rule)
        });
        answered.collect()
    }

    /// Refuses waiting requests that have lost their right. Each call checks the next ones.
    pub fn revoked(&mut self, rule: WatchRule<'_>) -> Vec<WatchReply> {
        let mut denied = Vec::new();
        let mut checks = 0;
        for (number, request) in self.waiting.range(std::mem::take(&mut self.next_check)..) {
            if checks >= CHECKS_MAX {
                self.next_check = *number;
                break;
            }
            checks += request.topics.len();
            denied.extend(self.denies(request, rule).then_some(*number));
        }
        let denied = denied.into_iter().filter_map(|number| self.remove(number));
        denied.map(|request| refuse(request, Refused::Denied)).collect()
    }

    /// The responses to requests that have expired. Also removes the requests of clients that have
    /// disconnected.
    pub fn expired(&mut self, now: Time) -> Vec<WatchReply> {
        let is_closed = |request: &WatchRequest| request.caller.replies.is_closed();
        let closed = self.waiting.iter().filter(|(_, request)| is_closed(request));
        for number in closed.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.remove(number);
        }
        let expired = self.deadlines.iter().take_while(|(until, _)| *until <= now);
        let expired: Vec<_> = expired.map(|(_, number)| *number).collect();
        let end = Position::start_of(self.recent.next());
        let answered = expired.into_iter().filter_map(|number| {
            let request = self.remove(number)?;
            if request.max == 0 {
                // An empty page would mean that the watch is allowed.
                return Some(refuse(request, Refused::Busy));
            }
            let end = request.after.max(end);
            Some(answer(request, Page::Events { events: Vec::new(), end }))
        });
        answered.collect()
    }

    /// Refuses all waiting requests.
    pub fn reject_watchers(&mut self, why: Unavailable) -> Vec<WatchReply> {
        let numbers: Vec<_> = self.waiting.keys().copied().collect();
        let rejected = numbers.into_iter().filter_map(|number| self.remove(number));
        rejected.map(|request| refuse(request, Refused::Unavailable(why))).collect()
    }

    fn remove(&mut self, number: u64) -> Option<WatchRequest> {
        let request = self.waiting.remove(&number)?;
        self.topics.remove(number, &request.topics);
        self.deadlines.remove(&(request.until, number));
        self.ready.remove(&number);
        self.ahead.remove(&(request.after.slot, number));
        let bytes = size_of(&request);
        self.bytes -= bytes;
        if let Some(share) = self.bytes_by_identity.get_mut(&request.caller.identity) {
            *share -= bytes;
            if *share == 0 {
                self.bytes_by_identity.remove(&request.caller.identity);
            }
        }
        Some(request)
    }

    fn is_ahead(&self, request: &WatchRequest) -> bool {
        request.after.slot > self.recent.next()
    }

    fn denies(&self, request: &WatchRequest, rule: WatchRule<'_>) -> bool {
        !self.is_ahead(request)
            && !request.topics.iter().all(|topics| rule(&request.caller.identity, topics))
    }

    /// The page for an allowed request, or `None` if it has to wait. Skips the denied events.
    fn page(&mut self, request: &mut WatchRequest, rule: WatchRule<'_>) -> Option<Page> {
        if request.max == 0 {
            let empty = Page::Events { events: Vec::new(), end: request.after };
            return (!self.is_ahead(request)).then_some(empty);
        }
        let max = usize::try_from(request.max).unwrap_or(usize::MAX).min(self.options.page_events);
        let has_prefix =
            request.topics.iter().any(|filter| matches!(filter, TopicFilter::Prefix(_)));
        let is_hidden =
            |topic: &str| has_prefix && !allows_topic(&request.caller, &mut topic.to_owned(), rule);
        let mut page =
            self.recent.search_hiding_large(&request.topics, request.after, max, &is_hidden);
        if let Page::Events { events, end } = &mut page {
            if has_prefix {
                events.retain_mut(|event| allows_topic(&request.caller, &mut event.topic, rule));
            }
            // After a full page of denied events, the client asks again. That limits one step.
            if events.is_empty() && end.slot >= self.recent.next() {
                request.after = *end;
                return None;
            }
        }
        Some(page)
    }
}

/// Moves the topic into a filter and back, which saves a copy for each event.
fn allows_topic(caller: &Caller, topic: &mut String, rule: WatchRule<'_>) -> bool {
    let exact = TopicFilter::Exact(std::mem::take(topic));
    let is_allowed = rule(&caller.identity, &exact);
    let (TopicFilter::Exact(text) | TopicFilter::Prefix(text)) = exact;
    *topic = text;
    is_allowed
}

/// The approximate memory for a waiting request. The index contains its topics again.
fn size_of(request: &WatchRequest) -> usize {
    2 * request.size() + REQUEST_BYTES
}

fn answer(request: WatchRequest, page: Page) -> WatchReply {
    let response = Response::Watched(page);
    (request.caller, ClientResponse { id: request.id, leader: None, response })
}

/// Sends responses to their callers.
pub fn send_replies(replies: impl IntoIterator<Item = WatchReply>) {
    for (caller, response) in replies {
        caller.replies.send(vec![response]);
    }
}

/// The response to a watcher that is refused.
pub fn refuse(request: WatchRequest, refused: Refused) -> WatchReply {
    let response = Response::Refused(refused);
    (request.caller, ClientResponse { id: request.id, leader: None, response })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use paxos_core::internal::{FILTER_BYTES_MAX, FILTERS_MAX};
    use paxos_net::internal::Replies;

    const ALL: WatchRule<'_> = &|_, _| true;
    const NOTHING: WatchRule<'_> = &|_, _| false;

    /// Watchers that may wait with this number of small requests.
    fn watches(waiting: usize) -> Watches {
        let size = size_of(&request(0, Position::default()));
        let options = WatchOptions { waiting_bytes: waiting * size, ..WatchOptions::default() };
        let recent = EventBufferOptions { events_max: 2, ..EventBufferOptions::default() };
        Watches::new(options, recent, Slot(1))
    }

    fn request(id: u64, after: Position) -> WatchRequest {
        let replies = Replies::to(|_| {});
        let identity = format!("client/{}", id % 3).into();
        let caller = Arc::new(Caller {
            identity,
            connection: 1,
            peer: false,
            framework: paxos_core::FrameworkVersion::LATEST,
            replies,
        });
        let topics = vec![TopicFilter::Exact("a".to_owned())];
        WatchRequest { caller, id, topics, after, max: 10, until: Time(100) }
    }

    fn event(slot: u64, topic: &str) -> Event {
        let position = Position { slot: Slot(slot), index: 1 };
        Event { position, topic: topic.to_owned(), bytes: Bytes::new() }
    }

    fn pages(replies: Vec<WatchReply>) -> Vec<(u64, Page)> {
        let page = |(_, reply): WatchReply| match reply.response {
            Response::Watched(page) => (reply.id, page),
            other => panic!("{other:?}"),
        };
        replies.into_iter().map(page).collect()
    }

    #[test]
    fn a_watcher_waits_until_there_are_events_or_its_request_expires() {
        let mut watches = watches(100);
        assert!(watches.watch(request(1, Position::default()), ALL).is_none());
        watches.add(Slot(1), &[event(1, "b")]);
        assert!(watches.ready(ALL).is_empty(), "another topic");
        assert!(watches.expired(Time(99)).is_empty());
        let end = Position::start_of(Slot(2));
        let nothing = Page::Events { events: vec![], end };
        assert_eq!(
            pages(watches.expired(Time(100))),
            [(1, nothing)],
            "the response contains the position reached"
        );
        assert!(watches.watch(request(2, end), ALL).is_none());
        watches.add(Slot(2), &[event(2, "a")]);
        let events = vec![event(2, "a")];
        let something = Page::Events { events, end: Position::start_of(Slot(3)) };
        assert_eq!(pages(watches.ready(ALL)), [(2, something)]);
        assert!(watches.waiting.is_empty());
    }

    #[test]
    fn waiting_watchers_are_rejected_if_the_node_has_no_leader() {
        let mut watches = watches(100);
        assert!(watches.watch(request(1, Position::default()), ALL).is_none());
        let why = Unavailable { reached: 1, total: 3, needed: 2 };
        let [(_, reply)] = &watches.reject_watchers(why)[..] else { panic!("one waited") };
        assert_eq!((reply.id, &reply.response), (1, &Response::Refused(Refused::Unavailable(why))));
        assert!(watches.waiting.is_empty() && watches.reject_watchers(why).is_empty());
    }

    fn denials(replies: impl IntoIterator<Item = WatchReply>) -> usize {
        let responses: Vec<_> = replies.into_iter().map(|(_, reply)| reply.response).collect();
        assert!(responses.iter().all(|response| *response == Response::Refused(Refused::Denied)));
        responses.len()
    }

    #[test]
    fn the_state_at_the_delivery_decides_about_events() {
        let mut watches = watches(100);
        assert!(watches.watch(request(1, Position::default()), ALL).is_none());
        watches.add(Slot(1), &[event(1, "a")]);
        assert_eq!(denials(watches.ready(NOTHING)), 1);
        assert_eq!(denials(watches.watch(request(2, Position::default()), NOTHING)), 1);
    }

    #[test]
    fn waiting_watchers_are_checked_in_turns() {
        let mut watches = watches(4 * CHECKS_MAX);
        for id in 0..CHECKS_MAX as u64 + 5 {
            assert!(watches.watch(request(id, Position::default()), ALL).is_none());
        }
        let rounds = [ALL, NOTHING, NOTHING].map(|rule| denials(watches.revoked(rule)));
        assert_eq!((rounds, watches.bytes), ([0, 5, CHECKS_MAX], 0));
    }

    #[test]
    fn a_node_decides_once_it_has_reached_the_position_of_a_watcher() {
        let mut watches = watches(100);
        let ahead = |max| WatchRequest { max, ..request(1, Position::start_of(Slot(3))) };
        assert!(watches.watch(ahead(0), NOTHING).is_none());
        assert_eq!(watches.expired(Time(100))[0].1.response, Response::Refused(Refused::Busy));
        assert!(watches.watch(ahead(10), NOTHING).is_none());
        watches.add(Slot(1), &[]);
        assert!(watches.ready(NOTHING).is_empty() && watches.revoked(NOTHING).is_empty());
        watches.add(Slot(2), &[]);
        assert_eq!((denials(watches.ready(NOTHING)), watches.ahead.len()), (1, 0));
    }

    #[test]
    fn a_denied_event_under_an_allowed_prefix_wakes_no_watcher() {
        let mut watches = watches(100);
        let rule: WatchRule<'_> = &|_, topics| topics.text() != "secret";
        let topics = vec![TopicFilter::Prefix(String::new())];
        let request = WatchRequest { topics, ..request(1, Position::default()) };
        assert!(watches.watch(request, rule).is_none());
        watches.add(Slot(1), &[event(1, "secret")]);
        assert!(watches.ready(rule).is_empty());
        watches.add(Slot(2), &[event(2, "a")]);
        watches.add(Slot(3), &[event(3, "secret")]);
        let page = Page::Events { events: vec![event(2, "a")], end: Position::start_of(Slot(4)) };
        assert_eq!(pages(watches.ready(rule)), [(1, page)]);
    }

    #[test]
    fn large_events_of_a_denied_topic_cause_no_gap() {
        let mut watches =
            Watches::new(WatchOptions::default(), EventBufferOptions::default(), Slot(1));
        let large = Bytes::from(vec![0; 30_000_000]);
        for slot in 1..=3 {
            watches.add(Slot(slot), &[Event { bytes: large.clone(), ..event(slot, "secret") }]);
        }
        watches.add(Slot(4), &[event(4, "a")]);
        let mut first_page = |rule: WatchRule<'_>| {
            let topics = vec![TopicFilter::Prefix(String::new())];
            let request = WatchRequest { topics, ..request(1, Position::default()) };
            pages(Vec::from_iter(watches.watch(request, rule)))
        };
        let page = Page::Events { events: vec![event(4, "a")], end: Position::start_of(Slot(5)) };
        assert!(first_page(&|_, topics| topics.text() != "secret") == [(1, page)]);
        assert!(first_page(ALL) == [(1, Page::Lagged { next: Slot(2) })]);
    }

    #[test]
    fn requests_of_a_closed_connection_are_removed() {
        let mut watches = watches(100);
        let closed = request(1, Position::default());
        let open = request(2, Position::default());
        let replies = closed.caller.replies.clone();
        assert!(watches.watch(closed, ALL).is_none() && watches.watch(open, ALL).is_none());
        replies.close();
        assert!(watches.expired(Time(0)).is_empty());
        assert_eq!(watches.waiting.len(), 1);
        assert_eq!(watches.bytes, size_of(&request(2, Position::default())));
    }

    #[test]
    fn a_quiet_watcher_misses_nothing_however_many_events_others_receive() {
        let mut watches = watches(100);
        assert!(watches.watch(request(1, Position::default()), ALL).is_none());
        for slot in 1..=50 {
            watches.add(Slot(slot), &[event(slot, "b")]);
            assert!(watches.ready(ALL).is_empty());
        }
        watches.add(Slot(51), &[event(51, "a")]);
        let events = vec![event(51, "a")];
        let something = Page::Events { events, end: Position::start_of(Slot(52)) };
        assert_eq!(pages(watches.ready(ALL)), [(1, something)]);
        // A slot with more events than the buffer holds.
        assert!(watches.watch(request(2, Position::start_of(Slot(52))), ALL).is_none());
        watches.add(Slot(52), &vec![event(52, "b"); 3]);
        assert_eq!(pages(watches.ready(ALL)), [(2, Page::Lagged { next: Slot(53) })]);
    }

    #[test]
    fn cli7_a_slow_watcher_is_told_which_events_it_missed() {
        let mut watches = watches(100);
        assert!(
            watches.watch(request(1, Position::start_of(Slot(10))), ALL).is_none(),
            "the watcher is ahead of the node"
        );
        for slot in 1..=5 {
            watches.add(Slot(slot), &[event(slot, "a")]);
        }
        assert!(watches.ready(ALL).is_empty());
        let late = watches.watch(request(2, Position::start_of(Slot(3))), ALL).unwrap();
        assert_eq!(pages(vec![late]), [(2, Page::Lagged { next: Slot(4) })]);
        watches.restored(Slot(21));
        assert_eq!(pages(watches.ready(ALL)), [(1, Page::Lagged { next: Slot(21) })]);
    }

    #[test]
    fn requests_beyond_the_limits_are_refused() {
        let mut watches = watches(8);
        let refused = |reply: Option<WatchReply>| match reply.map(|(_, reply)| reply.response) {
            Some(Response::Refused(refused)) => Some(refused),
            Some(other) => panic!("{other:?}"),
            None => None,
        };
        let end = Position::start_of(Slot(1));
        let asked: Vec<_> =
            (0..9).map(|id| refused(watches.watch(request(id, end), ALL))).collect();
        assert_eq!(
            asked.iter().filter(|refused| refused.is_none()).count(),
            6,
            "two of each identity"
        );
        assert_eq!(asked[6..], [Some(Refused::Busy), Some(Refused::Busy), Some(Refused::Busy)]);
        let many = vec![TopicFilter::Prefix(String::new()); FILTERS_MAX + 1];
        let long = vec![TopicFilter::Exact("x".repeat(FILTER_BYTES_MAX + 1))];
        for topics in [many, long] {
            let request = WatchRequest { topics, ..request(1, end) };
            assert_eq!(refused(watches.watch(request, ALL)), Some(Refused::TooManyTopics));
        }
    }
}
