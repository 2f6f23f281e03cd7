//! How often a leader announces the date again, while its ballot stays the same.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    AppliedSlots, Batch, ClusterEntry, DateError, DivergenceCheck, MembershipStatus, Readings,
    Replica, ReplicaSummary, Upkeep, UpkeepEffect, UpkeepInput, UpkeepMessage, UpkeepOptions,
};
use paxos_core::{
    Ballot, Configurations, Effect, LeaderChange, LocalMessage, NodeId, Proposal, Slot, Time, Value,
};

use crate::sum::Sum;
use crate::support::voters;

const ME: NodeId = NodeId(1);
const BALLOT: Ballot = Ballot { round: 2, node: ME, incarnation: 1 };
const DATE: Duration = Duration::from_secs(1_800_000_000);
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// The upkeep and the replica of a leader. The test plays its proposer.
struct Leader {
    upkeep: Upkeep,
    replica: Replica<Sum>,
    now: Time,
    /// The clock of the host.
    date: Duration,
    /// By how much the stamps are ahead of `now`.
    stamps_ahead: Duration,
    /// The announcement that has not reached the proposer, and its ticket.
    sent: Option<(u64, Bytes)>,
    /// The batches that have a slot, and are not applied.
    in_flight: Vec<Batch>,
    announcements: u32,
}

impl Leader {
    /// The leader of two nodes, or of one. It has just sent its first announcement.
    fn of(nodes: u64) -> Self {
        let configurations = Configurations::genesis(voters(nodes));
        let replica = Replica::<Sum>::new(configurations.clone());
        let upkeep = Upkeep::new(
            UpkeepOptions::new(ME, 1, Replica::<Sum>::types(), Default::default()),
            MembershipStatus { configurations, settled: true },
            DivergenceCheck::new(ME, 1, 0),
            Some(ReplicaSummary::of(&replica)),
        );
        let mut leader = Leader {
            upkeep,
            replica,
            now: Time(0),
            date: DATE,
            stamps_ahead: Duration::ZERO,
            sent: None,
            in_flight: Vec::new(),
            announcements: 0,
        };
        if nodes > 1 {
            leader.receive_date(DATE);
        }
        let change = LeaderChange { leader: Some(BALLOT), why: String::new(), took: None };
        leader.handle(UpkeepInput::Leader(change));
        leader.report_stamps();
        assert_eq!(leader.announcements, 1);
        leader
    }

    fn handle(&mut self, input: UpkeepInput) {
        let mut effects = Vec::new();
        self.upkeep.handle(Readings::at(self.now, self.date), input, &mut effects);
        for effect in effects {
            if let UpkeepEffect::Local(LocalMessage::Propose { ticket, proposal }) = effect
                && let Proposal::Commands(bytes) = proposal
                && ClusterEntry::decode(&bytes).is_some_and(|entry| entry.announcement().is_some())
            {
                self.sent = Some((ticket, bytes));
                self.announcements += 1;
            }
        }
    }

    fn receive_date(&mut self, date: Duration) {
        self.handle(UpkeepInput::Message(NodeId(2), UpkeepMessage::Date(date)));
    }

    fn pass(&mut self, duration: Duration) {
        self.now = self.now.after(duration);
        self.date += duration;
    }

    fn stamp(&self) -> Time {
        self.now.after(self.stamps_ahead)
    }

    fn report_stamps(&mut self) {
        self.handle(UpkeepInput::Stamps { stamp: self.stamp(), at: self.now });
    }

    /// Gives slots to the announcement that was sent, if any, and to a batch.
    fn propose(&mut self) {
        if let Some((ticket, bytes)) = self.sent.take() {
            let slot = Slot(self.replica.next().0 + self.in_flight.len() as u64);
            self.in_flight.push(Batch { stamp: self.stamp(), by: BALLOT, bytes });
            self.handle(UpkeepInput::of_effect(Effect::Proposed { ticket, slot }).unwrap());
        }
        self.in_flight.push(Batch { stamp: self.stamp(), by: BALLOT, bytes: Bytes::new() });
    }

    fn apply_next(&mut self) {
        let slot = self.replica.next();
        let value = Value::Commands(self.in_flight.remove(0));
        self.replica.apply(slot, &value).unwrap();
        let mut slots = AppliedSlots::default();
        slots.add(slot, &value, self.replica.log_digest());
        self.handle(UpkeepInput::Applied(slots.report(ReplicaSummary::of(&self.replica))));
    }

    /// Commits a batch, and returns how far the date that it sees is from that of the host.
    fn commit(&mut self, takes: Duration) -> Duration {
        let date = self.date;
        self.propose();
        self.pass(takes);
        while !self.in_flight.is_empty() {
            self.apply_next();
        }
        self.replica.date().unwrap().abs_diff(date)
    }
}

#[test]
fn no_commit_time_repeats_the_announcement() {
    let mut leader = Leader::of(1);
    for millis in [900, 1, 600, 600, 5000, 10, 60_000, 700, 3_600_000].repeat(3) {
        assert_eq!(leader.commit(millis * MS), Duration::ZERO);
    }
    assert_eq!(leader.announcements, 1);
}

#[test]
fn a_late_announcement_is_corrected_once_although_slower_commits_hide_its_lag() {
    for (late, lag, announcements) in [(500 * MS, 500 * MS, 1), (501 * MS, Duration::ZERO, 2)] {
        let mut leader = Leader::of(1);
        leader.pass(late);
        // These batches still see the lag after the correction was proposed.
        (0..5).for_each(|_| leader.propose());
        assert_eq!(leader.commit(10 * SECOND), late);
        assert_eq!(leader.commit(10 * SECOND), lag);
        assert_eq!(leader.announcements, announcements);
    }
}

#[test]
fn an_announcement_that_waits_behind_another_one_is_not_repeated() {
    let mut leader = Leader::of(1);
    leader.commit(SECOND);
    // The clock jumps twice while the proposer has no free slot.
    let [first, second] = [HOUR; 2].map(|jump| {
        leader.date += jump;
        leader.handle(UpkeepInput::Timeout);
        leader.sent.take()
    });
    assert_eq!(leader.announcements, 3);

    leader.sent = first;
    assert_eq!(leader.commit(Duration::ZERO), HOUR);
    leader.sent = second;
    assert_eq!(leader.commit(Duration::ZERO), Duration::ZERO);
    assert_eq!(leader.announcements, 3);
}

#[test]
fn the_time_that_a_late_batch_skips_is_corrected() {
    let mut leader = Leader::of(1);
    leader.commit(SECOND);
    leader.pass(60 * SECOND);
    leader.stamps_ahead = HOUR;
    let by = Ballot { round: 1, node: NodeId(2), incarnation: 1 };
    leader.in_flight.push(Batch { stamp: leader.stamp(), by, bytes: Bytes::new() });
    leader.report_stamps();
    leader.apply_next();
    assert_eq!(leader.commit(SECOND), Duration::ZERO);
    assert_eq!(leader.announcements, 2);
}

#[test]
fn announcements_that_are_always_late_end_until_the_lag_is_another_one() {
    let mut leader = Leader::of(1);
    for _ in 0..20 {
        leader.pass(6 * SECOND);
        leader.commit(MS);
    }
    assert_eq!(leader.announcements, 5);

    // A jump is announced, and that announcement is much later.
    leader.date += HOUR;
    leader.handle(UpkeepInput::Timeout);
    leader.pass(13 * SECOND);
    assert_eq!(leader.commit(MS), 13 * SECOND);
    leader.pass(2 * SECOND);
    assert_eq!(leader.commit(MS), 2 * SECOND);
    assert_eq!(leader.commit(MS), Duration::ZERO);
}

#[test]
fn drift_is_corrected_once_per_day() {
    let per_hour = 720 * MS;
    for is_fast in [true, false] {
        let mut leader = Leader::of(1);
        leader.commit(Duration::ZERO);
        for _ in 0..30 * 24 {
            leader.pass(HOUR);
            leader.date = if is_fast { leader.date + per_hour } else { leader.date - per_hour };
            leader.handle(UpkeepInput::Timeout);
            assert!(leader.commit(Duration::ZERO) <= 24 * per_hour);
        }
        assert_eq!(leader.announcements, 1 + 4 + 29, "fast: {is_fast}");
    }
}

#[test]
fn reports_that_are_late_again_and_again_cause_only_a_few_announcements() {
    let mut leader = Leader::of(2);
    for second in 0..600 {
        let late = if second % 20 < 10 { Duration::ZERO } else { 3 * SECOND };
        leader.receive_date(leader.date - late);
        assert!(leader.commit(SECOND) <= 3 * SECOND);
    }
    assert_eq!(leader.announcements, 1 + 4);
}

#[test]
fn every_jump_of_the_clocks_is_announced_at_once() {
    let mut leader = Leader::of(1);
    for _ in 0..10 {
        leader.commit(SECOND);
        leader.date += 501 * MS;
        leader.handle(UpkeepInput::Timeout);
    }
    assert_eq!(leader.commit(SECOND), Duration::ZERO);
    leader.date -= 61 * SECOND;
    leader.handle(UpkeepInput::Timeout);
    leader.commit(61 * SECOND);
    assert_eq!(leader.commit(SECOND), Duration::ZERO, "the date has stood still");
}

#[test]
fn a_date_ahead_of_the_clocks_or_behind_them_is_reported_but_an_idle_one_is_not() {
    let error_after = |leader: &mut Leader, time| {
        leader.pass(time);
        leader.handle(UpkeepInput::Timeout);
        DateError::of(leader.upkeep.status())
    };
    let mut leader = Leader::of(1);
    leader.commit(MS);
    assert_eq!(error_after(&mut leader, HOUR), None);
    leader.date += HOUR;
    assert_eq!(error_after(&mut leader, SECOND), Some(DateError::Behind(HOUR)));
    leader.commit(Duration::ZERO);
    assert_eq!(error_after(&mut leader, SECOND), None);
    leader.date -= HOUR;
    assert_eq!(error_after(&mut leader, SECOND), Some(DateError::Ahead(HOUR - 2 * SECOND)));
    assert_eq!(error_after(&mut leader, HOUR), None);
}
