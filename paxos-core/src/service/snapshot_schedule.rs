//! Decides when a replica makes a snapshot, and collects the values for it.
//!
//! A new snapshot is the previous one with the values applied that were chosen since. It needs
//! neither the state that serves clients nor a copy of it, so another thread can make it while the
//! replica continues to apply commands. This also proves that the previous snapshot is readable.
//!
//! But it applies every command a second time, and shows nothing about the live state. So a
//! follower [encodes its live state](SnapshotSchedule::encodes_live_state) in its turn, and
//! [skips](SnapshotSchedule::skip_round) the other rounds.

use crate::base::ids::Slot;
use crate::cluster::membership::Configurations;
use crate::protocol::logged_slots::{LoggedSlots, memory_of};
use crate::protocol::value::Value;

/// Counted for each slot in addition to the size of its value, in bytes.
const SLOT_BYTES: u64 = 16;

/// A state with at most this many bytes is usually encoded in less than 1 ms.
const SMALL_BYTES: u64 = 256 << 10;

/// No node skips a round with a multiple of this number. A replica that differs may have a shorter
/// interval than its peers, and its own turns would then never share a slot with theirs.
const COMMON_ROUNDS: u64 = 16;

/// A node skips rounds only if its disk has room for this many intervals of further log.
const SPARE_INTERVALS: u64 = 8;

/// After a follower has waited for its disk, it replays in its turns for this many rounds. It must
/// not do so for ever, because only its live state shows whether it differs from its peers.
const SLOW_ROUNDS: u64 = 8;

/// The rounds in which a follower encodes a large state. With two groups that alternate, the
/// followers do not all pause at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The rounds with an even number.
    Even,
    /// The other rounds.
    Odd,
}

impl Turn {
    pub(crate) fn of(number: u64) -> Self {
        if number.is_multiple_of(2) { Turn::Even } else { Turn::Odd }
    }
}

/// The bytes that a value counts towards the next snapshot.
pub(crate) fn bytes_of(value: &Value) -> u64 {
    value.size() as u64 + SLOT_BYTES
}

/// The applied values that no snapshot contains yet, and when to make the next snapshot.
#[derive(Debug)]
pub struct SnapshotSchedule {
    every_bytes: u64,
    /// The size of the newest snapshot. The next one waits for as many bytes of new values, so that
    /// a large snapshot is not rewritten for a few changes.
    newest_bytes: u64,
    values: Vec<(Slot, Value)>,
    bytes: u64,
    making: bool,
    /// The bytes of values in the snapshot that is being made.
    making_bytes: u64,
    /// The values of a snapshot that could not be stored because the disk was full.
    postponed: Option<Vec<(Slot, Value)>>,
    wanted: bool,
    /// Whether the log determines the slots of regular snapshots: see [`SnapshotSchedule::align`].
    is_aligned: bool,
    /// The number of `values` up to the last such slot; 0 if there is none.
    regular: usize,
    /// The part of `bytes` up to that slot.
    regular_bytes: u64,
    /// The multiple of the interval that the log has passed at that slot, in bytes. It stays until
    /// the next snapshot is irregular.
    passed: Option<u64>,
    /// No regular snapshot below this multiple is encoded from a large live state.
    replays_below: u64,
    /// Whether a snapshot of unknown size has replaced the state since the last own one.
    is_restored: bool,
    small_bytes: Option<u64>,
    /// The memory of the values that were added since the last eviction.
    new_memory: usize,
}

impl SnapshotSchedule {
    /// A schedule by which a snapshot is due after `every_bytes` of new values, or after as many
    /// bytes as the newest snapshot has, if that is more.
    pub fn new(every_bytes: u64, newest_bytes: u64) -> Self {
        SnapshotSchedule {
            every_bytes: every_bytes.max(1),
            newest_bytes,
            values: Vec::new(),
            bytes: 0,
            making: false,
            making_bytes: 0,
            postponed: None,
            wanted: false,
            is_aligned: false,
            regular: 0,
            regular_bytes: 0,
            passed: None,
            replays_below: 0,
            is_restored: false,
            small_bytes: Some(SMALL_BYTES),
            new_memory: 0,
        }
    }

    /// The same schedule, for which a state of up to `bytes` is small. `None`: no state is.
    /// Default: 256 KiB.
    #[must_use]
    pub fn with_small_state(mut self, bytes: Option<u64>) -> Self {
        self.small_bytes = bytes;
        self
    }

    /// Adds an applied value; `configurations` are the memberships after it. A snapshot becomes due
    /// at the last slot before a new membership takes effect: the old members are needed until the
    /// new ones have a snapshot of every slot before it.
    pub fn add(&mut self, slot: Slot, value: &Value, configurations: &Configurations) {
        self.bytes += bytes_of(value);
        self.new_memory = self.new_memory.saturating_add(memory_of(value));
        self.values.push((slot, value.clone()));
        self.wanted |= configurations.newest().0 == slot.next();
    }

    /// Lets the log determine the slots of regular snapshots, so that replicas can compare them.
    /// Call it after [`add`](Self::add), with `Replica::log_bytes`.
    ///
    /// A snapshot is then due when the log passes a multiple of the interval. The interval is
    /// `every_bytes`, doubled as often as it fits into the newest snapshot. So nodes with different
    /// intervals still share slots, and neither a backup nor a restart shifts them.
    pub fn align(&mut self, log_bytes: Option<u64>) {
        let (Some(after), Some((_, value))) = (log_bytes, self.values.last()) else { return };
        self.is_aligned = true;
        let interval = self.interval();
        if after / interval > after.saturating_sub(bytes_of(value)) / interval {
            self.regular = self.values.len();
            self.regular_bytes = self.bytes;
            self.passed = Some(after - after % interval);
        }
    }

    /// Gives up a regular snapshot of a large state that this node need not make. Call it before
    /// [`due`](Self::due), with the bytes by which the log may still grow. The values stay for the
    /// next snapshot, because the node may lead by then.
    ///
    /// A round of a large state has at least twice `every_bytes`. A follower makes a snapshot in
    /// every second round, and any other node in each.
    pub fn skip_round(&mut self, turn: Option<Turn>, spare_bytes: u64) {
        let Some(passed) = self.passed else { return };
        let round_bytes = self.round_bytes();
        let round = passed / round_bytes;
        let is_own_round = passed.is_multiple_of(round_bytes)
            && (round.is_multiple_of(COMMON_ROUNDS)
                || turn.is_none_or(|turn| turn == Turn::of(round)));
        if !is_own_round {
            self.skip_unless_overdue(spare_bytes);
        }
    }

    /// Gives up the due regular snapshot of a large state, unless it is requested or overdue, or
    /// space is short. A starting node calls it for each slot in its log: it has probably skipped
    /// those rounds before, and a snapshot of a past slot would need a second state in memory.
    pub fn skip_unless_overdue(&mut self, spare_bytes: u64) {
        if self.regular == 0 || self.wanted || self.has_small_state() {
            return;
        }
        let round_bytes = self.round_bytes();
        // Otherwise, each restart or change of the leader could make a node skip a further round.
        let is_overdue = self.regular_bytes + self.interval() / 2 >= round_bytes.saturating_mul(2);
        if !is_overdue && spare_bytes / SPARE_INTERVALS >= round_bytes {
            self.regular = 0;
        }
    }

    fn interval(&self) -> u64 {
        self.every_bytes << (self.newest_bytes / self.every_bytes).max(1).ilog2()
    }

    /// The length of a round of a large state.
    fn round_bytes(&self) -> u64 {
        self.interval().max(self.every_bytes.saturating_mul(2))
    }

    /// Requests a snapshot of all values so far, unless there are no new ones.
    pub fn request(&mut self) {
        self.wanted = !self.values.is_empty();
    }

    /// Requests a snapshot even without new values, because the newest one is damaged.
    pub fn request_again(&mut self) {
        self.wanted = true;
    }

    /// Whether [`due`](Self::due) would return values.
    pub fn is_due(&self) -> bool {
        let is_full = !self.is_aligned && self.bytes >= self.every_bytes.max(self.newest_bytes);
        !self.making && (self.wanted || is_full || self.regular > 0)
    }

    /// The values for the next snapshot, if one is due and none is being made.
    pub fn due(&mut self) -> Option<Vec<(Slot, Value)>> {
        if !self.is_due() {
            return None;
        }
        let later = match std::mem::take(&mut self.regular) {
            0 => {
                self.passed = None;
                Vec::new()
            }
            count => self.values.split_off(count),
        };
        self.making = true;
        self.wanted &= !later.is_empty();
        self.making_bytes = if later.is_empty() { self.bytes } else { self.regular_bytes };
        self.bytes -= self.making_bytes;
        Some(std::mem::replace(&mut self.values, later))
    }

    /// Extends the snapshot that [`due`](Self::due) has just returned to the last applied slot, so
    /// that it can be encoded from the live state. Returns the further values.
    pub fn take_later(&mut self) -> Vec<(Slot, Value)> {
        self.wanted = false;
        self.making_bytes += std::mem::take(&mut self.bytes);
        std::mem::take(&mut self.values)
    }

    /// Whether a snapshot is being made, or waits for disk space.
    pub fn is_making(&self) -> bool {
        self.making
    }

    /// Whether the snapshot that [`due`](Self::due) has just returned should be encoded from the
    /// live state. The replica applies nothing meanwhile. Later snapshots build on this one, so a
    /// difference from the peers stays visible.
    ///
    /// Every node does so with a small state, and for the first snapshot of a cluster. With a large
    /// state, the followers take turns, and all of them do it for an irregular snapshot. No command
    /// waits for a follower.
    pub fn encodes_live_state(&self, turn: Option<Turn>) -> bool {
        let round_bytes = self.round_bytes();
        let has_turn = |turn| {
            self.passed.is_none_or(|passed| {
                passed >= self.replays_below
                    && passed.is_multiple_of(round_bytes)
                    && turn == Turn::of(passed / round_bytes)
            })
        };
        self.has_small_state() || turn.is_some_and(has_turn)
    }

    /// The replica has waited long for the disk while it encoded its live state.
    pub fn on_slow_disk(&mut self) {
        if let Some(passed) = self.passed {
            self.replays_below =
                passed.saturating_add(self.round_bytes().saturating_mul(SLOW_ROUNDS));
        }
    }

    /// Whether the newest snapshot suggests that the state is encoded quickly.
    pub fn has_small_state(&self) -> bool {
        Some(self.newest_bytes) <= self.small_bytes && !self.is_restored
    }

    /// Keeps the values of a snapshot that could not be stored because the disk was full. No other
    /// snapshot is due until [`SnapshotSchedule::retry`] returns them and the snapshot is made.
    pub fn postpone(&mut self, values: Vec<(Slot, Value)>) {
        self.postponed = Some(values);
    }

    /// The values of the postponed snapshot, if there is one.
    pub fn retry(&mut self) -> Option<Vec<(Slot, Value)>> {
        self.postponed.take()
    }

    /// The bytes of values that no stored snapshot contains.
    pub fn unsaved(&self) -> u64 {
        self.bytes + self.making_bytes
    }

    /// The snapshot that was being made is stored; `bytes` is its size.
    pub fn on_stored(&mut self, bytes: u64) {
        self.making = false;
        self.making_bytes = 0;
        self.newest_bytes = bytes;
        self.is_restored = false;
    }

    /// Removes all values: the replica has loaded a snapshot, which contains them.
    pub fn restored(&mut self) {
        self.values.clear();
        self.is_restored = true;
        self.regular = 0;
        self.bytes = 0;
        self.wanted = false;
        if self.postponed.take().is_some() {
            self.making = false;
            self.making_bytes = 0;
        }
    }

    /// Removes old values that the log on disk has. [`SnapshotSchedule::due`] then returns values
    /// with gaps, but always the first and the last one. Call it after each slot.
    pub fn evict(&mut self, memory_bytes: usize, logged: impl FnOnce() -> LoggedSlots) {
        let SnapshotSchedule { values, regular, new_memory, .. } = self;
        if !LoggedSlots::is_eviction_due(*new_memory, memory_bytes) {
            return;
        }
        *new_memory = 0;
        let Some(surplus) = logged().surplus(values.iter().map(|(slot, value)| (slot, value)))
        else {
            return;
        };
        let (due, later) = values.split_at(*regular);
        let ends = [due.first(), due.last(), later.first(), later.last()];
        let ends @ [_, last_due, ..] = ends.map(|end| end.map(|(slot, _)| *slot));
        values.retain(|(slot, _)| ends.contains(&Some(*slot)) || !surplus.contains(*slot));
        *regular = values.partition_point(|(slot, _)| Some(*slot) <= last_due);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::NodeId;
    use crate::base::ids::Origin;
    use crate::cluster::membership::Membership;
    use crate::cluster::membership::Reconfigure;

    fn genesis() -> Configurations {
        let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
        Configurations::genesis(Membership::of_voters(voters).unwrap())
    }

    fn due(schedule: &mut SnapshotSchedule) -> Option<Vec<u64>> {
        schedule.due().map(|values| values.into_iter().map(|(slot, _)| slot.0).collect())
    }

    #[test]
    fn one_snapshot_at_a_time_is_made_and_each_value_is_in_one() {
        let mut schedule = SnapshotSchedule::new(2 * SLOT_BYTES, 0);
        let add = |schedule: &mut SnapshotSchedule, slot| {
            schedule.add(Slot(slot), &Value::Noop, &genesis())
        };
        add(&mut schedule, 1);
        assert_eq!(due(&mut schedule), None);
        add(&mut schedule, 2);
        assert_eq!(due(&mut schedule), Some(vec![1, 2]));
        for slot in 3..6 {
            add(&mut schedule, slot);
            assert_eq!(due(&mut schedule), None, "a snapshot is being made");
        }
        schedule.on_stored(3 * SLOT_BYTES + 1);
        assert_eq!(due(&mut schedule), None, "the last snapshot is larger than the new values");
        schedule.on_stored(3 * SLOT_BYTES);
        assert_eq!(due(&mut schedule), Some(vec![3, 4, 5]));
        schedule.request();
        schedule.on_stored(9 * SLOT_BYTES);
        assert_eq!(due(&mut schedule), None, "there are no new values");
        add(&mut schedule, 6);
        schedule.request();
        assert_eq!(due(&mut schedule), Some(vec![6]));
        schedule.on_stored(0);
        add(&mut schedule, 7);
        schedule.restored();
        add(&mut schedule, 9);
        assert_eq!(due(&mut schedule), None);
    }

    /// The slots of the snapshots of a large state among slots 1 to `last`, and which are live.
    /// Each slot fills `every_bytes`.
    fn snapshots(
        last: u64,
        spare_bytes: u64,
        turn_at: impl Fn(u64) -> Option<Turn>,
    ) -> Vec<(u64, bool)> {
        let mut schedule = SnapshotSchedule::new(SLOT_BYTES, 1).with_small_state(Some(0));
        let mut made = Vec::new();
        for slot in 1..=last {
            schedule.add(Slot(slot), &Value::Noop, &genesis());
            schedule.align(Some(slot * SLOT_BYTES));
            schedule.skip_round(turn_at(slot), spare_bytes);
            if let Some(values) = due(&mut schedule) {
                let first = made.last().map_or(1, |(earlier, _)| earlier + 1);
                assert_eq!(values, Vec::from_iter(first..=slot), "a skipped round loses no value");
                made.push((slot, schedule.encodes_live_state(turn_at(slot))));
                schedule.on_stored(1);
            }
        }
        made
    }

    #[test]
    fn followers_take_turns_and_the_leader_replays_in_every_round() {
        let of = |turn| snapshots(8, u64::MAX, |_| turn);
        assert_eq!(of(Some(Turn::Even)), [(4, true), (8, true)]);
        assert_eq!(of(Some(Turn::Odd)), [(2, true), (6, true)]);
        assert_eq!(of(None), [(2, false), (4, false), (6, false), (8, false)]);
    }

    #[test]
    fn a_follower_with_a_slow_disk_encodes_its_live_state_only_in_each_fourth_turn() {
        let mut schedule = SnapshotSchedule::new(SLOT_BYTES, 1).with_small_state(Some(0));
        let mut live = Vec::new();
        for slot in 1..=40 {
            schedule.add(Slot(slot), &Value::Noop, &genesis());
            schedule.align(Some(slot * SLOT_BYTES));
            if due(&mut schedule).is_some() && schedule.encodes_live_state(Some(Turn::Even)) {
                live.push(slot);
                schedule.on_slow_disk();
            }
            schedule.on_stored(1);
        }
        assert_eq!(live, [4, 20, 36]);
    }

    #[test]
    fn both_groups_share_some_rounds() {
        let odd = snapshots(2 * COMMON_ROUNDS, u64::MAX, |_| Some(Turn::Odd));
        assert_eq!(odd.last(), Some(&(2 * COMMON_ROUNDS, false)));
    }

    #[test]
    fn a_node_with_little_space_skips_nothing() {
        let made = snapshots(4, SPARE_INTERVALS * SLOT_BYTES, |_| Some(Turn::Even));
        assert_eq!(made, [(1, false), (2, false), (3, false), (4, true)]);
    }

    #[test]
    fn a_node_that_always_changes_to_the_skipping_group_still_makes_snapshots() {
        let made = snapshots(8, u64::MAX, |slot| Some(Turn::of(slot / 2 + 1)));
        assert_eq!(made, [(4, false), (8, false)]);
    }

    #[test]
    fn values_of_a_postponed_snapshot_are_kept_for_the_next_attempt() {
        let mut schedule = SnapshotSchedule::new(SLOT_BYTES, 0);
        let add = |schedule: &mut SnapshotSchedule, slot| {
            schedule.add(Slot(slot), &Value::Noop, &genesis())
        };
        add(&mut schedule, 1);
        let values = schedule.due().unwrap();
        schedule.postpone(values.clone());
        add(&mut schedule, 2);
        assert_eq!(due(&mut schedule), None, "the postponed snapshot comes first");
        assert_eq!(schedule.unsaved(), 2 * SLOT_BYTES);
        assert_eq!(schedule.retry(), Some(values.clone()));
        schedule.on_stored(0);
        assert_eq!(due(&mut schedule), Some(vec![2]));
        schedule.postpone(values);
        schedule.restored();
        assert_eq!(
            (schedule.retry(), schedule.unsaved()),
            (None, 0),
            "the fetched snapshot contains them"
        );
        add(&mut schedule, 3);
        assert_eq!(due(&mut schedule), Some(vec![3]));
    }

    #[test]
    fn a_snapshot_is_due_before_a_new_membership_takes_effect() {
        let mut schedule = SnapshotSchedule::new(1 << 20, 0);
        let membership = genesis().newest().1.without(NodeId(3)).unwrap();
        let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
        let by = "admin/ada".to_owned();
        let change = Reconfigure { base: Slot::FIRST, membership, origin, by };
        let changed = genesis().changed(Slot(2), &change).unwrap();
        let governs = changed.newest().0;
        for slot in 1..governs.0 - 1 {
            schedule.add(Slot(slot), &Value::Noop, &changed);
            assert_eq!(due(&mut schedule), None);
        }
        schedule.add(Slot(governs.0 - 1), &Value::Noop, &changed);
        assert_eq!(due(&mut schedule).unwrap().last(), Some(&(governs.0 - 1)));
    }
}
