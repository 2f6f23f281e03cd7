//! Decides how much of the trimmed log stays on disk, for nodes that catch up and for backups.
//!
//! That log consists of trimmed segments under another name. It costs no second write and no
//! memory, and a full disk can take it back, because no start needs it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{NodeId, Slot};

use super::segment::{self, Extent};
use super::slot_index::SlotIndex;

/// A hold ends after this time without a request or progress of its reader.
const HOLD_TIME: Duration = Duration::from_secs(60);

/// On a disk without spare space, a peer that catches up still gets this many bytes, or an eighth
/// of the free space. Otherwise a full store could not replace a node under load.
const TRANSFER_BYTES_MIN: u64 = 128 << 20;

/// A peer that needs a snapshot holds at most this many times the size of the state, plus
/// [`TRANSFER_EXTRA_BYTES`]. Its requests do not show whether it will ever finish.
const TRANSFER_STATES_MAX: u64 = 8;
const TRANSFER_EXTRA_BYTES: u64 = 4 << 30;

/// Further clients get no hold. The membership limits the peers.
const CLIENTS_MAX: usize = 16;

/// A reader of chosen values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum LogReaderId {
    /// A node that catches up.
    Peer(NodeId),
    /// A client, by a number of its own.
    Client(u64),
    /// The readers of the previous run, until they have had time to ask again.
    BeforeStart,
}

/// The segments of a log, and the *holds* of their readers. Clones share them, and no call waits
/// for the disk. [`Log::release`](super::Log::release) acts on the changes.
///
/// Without a hold, half the size of the state is retained: beyond that, a snapshot is the shorter
/// way. Retained segments take at most half of the space that the state does not need, or up to
/// 128 MiB for a peer.
///
/// Invariant: no start and no promise depends on a retained segment.
#[derive(Clone, Debug, Default)]
pub struct RetainedLog(Arc<Mutex<Index>>);

#[derive(Debug, Default)]
struct Index {
    /// The retained segments and those of the log, without gaps.
    segments: BTreeMap<u32, IndexedSegment>,
    /// No lower slot is read. It never decreases.
    first: Slot,
    /// The trim point and the first segment of the log, at the last review.
    trimmed: Slot,
    first_of_log: u32,
    is_review_due: bool,
    holds: BTreeMap<LogReaderId, Hold>,
    fixed_bytes: Option<u64>,
    state_bytes: u64,
    needed_bytes: u64,
    /// The space that the state did not need when it was last measured; 0 before that.
    spare_bytes: u64,
    /// `None` if memory has the whole untrimmed log.
    slots: Option<SlotIndex>,
}

#[derive(Debug)]
struct IndexedSegment {
    /// All records up to this segment belong to lower slots.
    end: Slot,
    bytes: u64,
    /// Its file, once it is retained.
    renamed: Option<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Hold {
    first: Slot,
    age: Duration,
    /// The end of the log at the last heartbeat of a peer.
    goal: Option<Slot>,
    /// The retained bytes that a peer lacked when it began to read values.
    initial_backlog: Option<u64>,
}

/// Where a segment is, for its reader.
pub(super) struct SegmentFile {
    pub(super) name: String,
    pub(super) end: Slot,
    /// Whether the log has continued in the next segment.
    pub(super) is_complete: bool,
}

impl RetainedLog {
    /// The first slot that can be read.
    pub fn first(&self) -> Slot {
        self.0.lock().first
    }

    /// Keeps the slots from `first` on for 60 s, as far as they exist. It replaces the previous
    /// hold of this reader.
    pub fn hold(&self, reader: LogReaderId, first: Slot) {
        let holds = &mut self.0.lock().holds;
        let is_client = |reader: &&LogReaderId| matches!(reader, LogReaderId::Client(_));
        let others = holds.keys().filter(is_client).filter(|other| **other != reader);
        if !is_client(&&reader) || others.count() < CLIENTS_MAX {
            let hold = holds.entry(reader).or_default();
            if first < hold.first {
                // The reader has lost data, so its former backlog says nothing about its speed.
                *hold = Hold::default();
            }
            hold.first = first;
            hold.age = Duration::ZERO;
        }
    }

    /// A peer knows every slot below `next`. Its hold follows it until it has caught up, also while
    /// it reads from another node.
    pub fn on_heartbeat(&self, peer: NodeId, next: Slot) {
        let mut index = self.0.lock();
        let reader = LogReaderId::Peer(peer);
        let end = index.end_before(u32::MAX);
        let Some(hold) = index.holds.get_mut(&reader) else { return };
        if next >= hold.goal.replace(end).unwrap_or(end).max(hold.first.next()) {
            index.holds.remove(&reader);
        } else if next > hold.first {
            hold.first = next;
            hold.age = Duration::ZERO;
        }
    }

    /// Call it about once a second. Returns whether a release could have work without an append.
    pub fn pass_time(&self, elapsed: Duration) -> bool {
        let mut index = self.0.lock();
        for hold in index.holds.values_mut() {
            hold.age += elapsed;
        }
        index.holds.retain(|_, hold| hold.age < HOLD_TIME);
        index.is_review_due = index.first < index.trimmed || index.released().next().is_some();
        index.is_review_due
    }

    /// Sets the size of the state, and how many bytes of the disk must stay free for it.
    pub fn set_state(&self, bytes: u64, needed_bytes: u64) {
        let mut index = self.0.lock();
        index.state_bytes = bytes;
        index.needed_bytes = needed_bytes;
    }

    /// Retains this many bytes if the disk allows it, regardless of the state and of holds.
    pub fn fix_size(&self, bytes: u64) {
        self.0.lock().fixed_bytes = Some(bytes);
    }

    /// By how many bytes the log could grow after its last trim or its last new segment.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.0.lock().spare_bytes
    }

    pub(crate) fn has_hold(&self, reader: LogReaderId) -> bool {
        self.0.lock().holds.contains_key(&reader)
    }

    /// The index at a start. Takes the segments that directly precede the log out of `spares`, and
    /// adds them to `extents`.
    pub(super) fn recover(
        extents: &mut BTreeMap<u32, Extent>,
        spares: &mut Vec<String>,
        first_of_log: u32,
        trimmed: Slot,
        slots: Option<SlotIndex>,
    ) -> Self {
        let mut index = Index { first: trimmed, trimmed, first_of_log, slots, ..Index::default() };
        let mut oldest = first_of_log;
        for name in std::mem::take(spares).into_iter().rev() {
            match segment::parse_retained(&name) {
                Some((number, slots, bytes))
                    if oldest.checked_sub(1) == Some(number) && slots.end <= trimmed =>
                {
                    oldest = number;
                    index.first = slots.start.min(trimmed);
                    let found = IndexedSegment { end: slots.end, bytes, renamed: Some(name) };
                    index.segments.insert(number, found);
                    index.holds.insert(LogReaderId::BeforeStart, Hold::default());
                    index.is_review_due = true;
                    extents.insert(number, Extent { bytes, ..Extent::default() });
                }
                _ => spares.insert(0, name),
            }
        }
        index.first = index.first.max(Slot::FIRST);
        let log = RetainedLog(Arc::new(Mutex::new(index)));
        for (number, extent) in extents.range(first_of_log..) {
            log.on_written(*number, *extent);
        }
        log
    }

    pub(super) fn on_written(&self, number: u32, Extent { highest, bytes }: Extent) {
        let mut index = self.0.lock();
        let end = index.end_before(number).max(highest.next());
        index.segments.insert(number, IndexedSegment { end, bytes, renamed: None });
    }

    pub(super) fn with_slots<T>(&self, access: impl FnOnce(&mut SlotIndex) -> T) -> Option<T> {
        self.0.lock().slots.as_mut().map(access)
    }

    pub(super) fn is_review_due(&self, trimmed: Slot, first_of_log: u32) -> bool {
        let index = self.0.lock();
        index.is_review_due || (index.trimmed, index.first_of_log) != (trimmed, first_of_log)
    }

    /// Gives up the slots that are not needed, or that do not fit. `None`: the disk is full.
    pub(super) fn review(&self, trimmed: Slot, first_of_log: u32, free_bytes: Option<u64>) {
        let mut index = self.0.lock();
        index.trimmed = trimmed;
        index.first_of_log = first_of_log;
        index.is_review_due = false;
        index.end_losing_holds();
        let held = index.holds.values().map(|hold| hold.first);
        let wanted = match index.fixed_bytes {
            Some(bytes) => index.first_within(bytes),
            None => held.fold(index.first_within(index.state_bytes / 2), Slot::min),
        };
        let space = index.on_free_space(free_bytes);
        let mut room = index.spare_bytes / 2;
        if index.holds.keys().any(|reader| matches!(reader, LogReaderId::Peer(_))) {
            room = room.max(TRANSFER_BYTES_MIN.min(space / 8));
        }
        let fitting = index.first_within(room);
        index.first = index.first.max(wanted.max(fitting).min(trimmed));
    }

    /// Other programs can fill the disk between two reviews. `None`: the disk is full.
    pub(super) fn on_free_space(&self, free_bytes: Option<u64>) {
        self.0.lock().on_free_space(free_bytes);
    }

    /// No reader can pass a slot below this one.
    pub(super) fn give_up_below(&self, first: Slot) {
        let mut index = self.0.lock();
        index.first = index.first.max(first.min(index.trimmed));
    }

    pub(super) fn has_trimmed(&self, slot: Slot) -> bool {
        slot < self.0.lock().trimmed
    }

    pub(super) fn keeps(&self, number: u32) -> bool {
        let index = self.0.lock();
        index.segments.get(&number).is_some_and(|segment| segment.end > index.first)
    }

    pub(super) fn has_files(&self) -> bool {
        self.0.lock().released().any(|segment| segment.renamed.is_some())
    }

    /// The name that a released segment must get, if it is retained and still has its old one.
    pub(super) fn due_name(&self, number: u32) -> Option<String> {
        let index = self.0.lock();
        let due = index.segments.get(&number);
        let due = due.filter(|segment| segment.renamed.is_none() && segment.end > index.first)?;
        let first = index.end_before(number).max(index.first);
        Some(segment::retained(number, first..due.end, due.bytes))
    }

    pub(super) fn set_name(&self, number: u32, name: Option<String>) {
        self.0.lock().segments.entry(number).and_modify(|segment| segment.renamed = name);
    }

    pub(super) fn on_removed(&self, number: u32) {
        self.0.lock().segments.remove(&number);
    }

    /// The first segment that can have a record of this slot, if the slot can be read.
    pub(super) fn find(&self, slot: Slot) -> Option<u32> {
        let index = self.0.lock();
        let (number, _) = index.segments.iter().find(|(_, segment)| segment.end > slot)?;
        (slot >= index.first).then_some(*number)
    }

    pub(super) fn file(&self, number: u32) -> Option<SegmentFile> {
        let index = self.0.lock();
        let found = index.segments.get(&number)?;
        Some(SegmentFile {
            name: found.renamed.clone().unwrap_or_else(|| segment::name(number)),
            end: found.end,
            is_complete: index.segments.range(number..).nth(1).is_some(),
        })
    }
}

impl Index {
    /// Returns the space that would be free without the retained log.
    fn on_free_space(&mut self, free_bytes: Option<u64>) -> u64 {
        let space = free_bytes.map_or(0, |free| free.saturating_add(self.backlog(Slot(0))));
        self.spare_bytes = space.saturating_sub(self.needed_bytes);
        space
    }

    fn released(&self) -> impl DoubleEndedIterator<Item = &IndexedSegment> {
        self.segments.range(..self.first_of_log).map(|(_, segment)| segment)
    }

    fn end_before(&self, number: u32) -> Slot {
        self.segments.range(..number).next_back().map_or(Slot(0), |(_, segment)| segment.end)
    }

    /// The size of the released segments that a reader of this slot needs.
    fn backlog(&self, first: Slot) -> u64 {
        self.released().filter(|segment| segment.end > first).map(|segment| segment.bytes).sum()
    }

    /// The trimmed slots in the first segment of the log count as that whole segment.
    fn first_segment_bytes(&self) -> u64 {
        self.segments.get(&self.first_of_log).map_or(0, |segment| segment.bytes)
    }

    /// The first slot that remains if this many bytes are retained.
    fn first_within(&self, bytes: u64) -> Slot {
        let Some(mut left) = bytes.checked_sub(self.first_segment_bytes()) else {
            return self.trimmed;
        };
        for segment in self.released().rev() {
            let Some(rest) = left.checked_sub(segment.bytes) else { return segment.end };
            left = rest;
        }
        Slot(0)
    }

    /// A peer that is slower than the cluster would fall behind for ever. With snapshots, its state
    /// stays recent.
    fn end_losing_holds(&mut self) {
        let mut holds = std::mem::take(&mut self.holds);
        holds.retain(|reader, hold| {
            if !matches!(reader, LogReaderId::Peer(_)) {
                return true;
            }
            let backlog = self.backlog(hold.first.max(self.first));
            if hold.first < self.first {
                hold.initial_backlog = None;
                let allowed = self.state_bytes.saturating_mul(TRANSFER_STATES_MAX);
                return backlog <= allowed.saturating_add(TRANSFER_EXTRA_BYTES);
            }
            let initial = *hold.initial_backlog.get_or_insert(backlog);
            // A trim releases many segments at once.
            let log: u64 =
                self.segments.range(self.first_of_log..).map(|(_, segment)| segment.bytes).sum();
            backlog <= (2 * (initial + log)).saturating_add(self.state_bytes)
        });
        self.holds = holds;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: LogReaderId = LogReaderId::Peer(NodeId(2));

    fn eleven_segments() -> RetainedLog {
        let log = RetainedLog::default();
        for number in 1..=11 {
            log.on_written(number, Extent { highest: Slot(number.into()), bytes: 100 });
        }
        log
    }

    #[test]
    fn without_spare_space_a_peer_gets_an_eighth_of_the_free_space() {
        let log = eleven_segments();
        log.hold(PEER, Slot::FIRST);
        log.set_state(0, 5000);
        log.review(Slot(11), 11, Some(3000));
        assert_eq!(log.first(), Slot(7));
    }

    #[test]
    fn a_peer_that_has_lost_its_disk_does_not_count_as_slow() {
        let log = eleven_segments();
        log.hold(LogReaderId::Client(1), Slot::FIRST);
        for first in [11, 1] {
            log.hold(PEER, Slot(first));
            log.review(Slot(11), 11, Some(u64::MAX));
        }
        assert!(log.0.lock().holds.contains_key(&PEER));
    }

    #[test]
    fn a_hold_gets_half_of_the_space_that_the_state_does_not_need() {
        let log = eleven_segments();
        log.hold(LogReaderId::Client(1), Slot::FIRST);
        log.set_state(0, 5000);
        let firsts = [6200, 5000, 4000].map(|free| {
            log.review(Slot(11), 11, Some(free));
            log.first().0
        });
        assert_eq!(firsts, [1, 7, 11]);
    }

    #[test]
    fn a_transfer_that_never_ends_holds_a_limited_log() {
        let log = RetainedLog::default();
        let mut most = 0;
        log.set_state(1 << 30, 0);
        for number in 2..50_u32 {
            let highest = Slot(number.into());
            log.on_written(number, Extent { highest, bytes: 1 << 30 });
            log.review(highest, number, Some(u64::MAX));
            log.hold(PEER, Slot::FIRST);
            most = most.max(highest.0 - log.first().0);
        }
        assert_eq!(most, 12);
        assert_eq!(log.first(), Slot(41));
    }

    #[test]
    fn clients_cannot_take_the_hold_of_a_peer() {
        let log = RetainedLog::default();
        (0..100).for_each(|client| log.hold(LogReaderId::Client(client), Slot::FIRST));
        log.hold(PEER, Slot::FIRST);
        assert_eq!(log.0.lock().holds.len(), CLIENTS_MAX + 1);
    }
}
