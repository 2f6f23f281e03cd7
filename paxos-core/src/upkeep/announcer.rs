//! Decides when a leader announces the date and its types.
//!
//! It announces both in one log entry before its commands. So batches stay as they are, and the
//! types also reach new members and backups.
//!
//! A new leader first waits for the dates of a quorum, so that one wrong clock has no effect.
//! Later, it corrects a date that lags the clocks.

use std::collections::BTreeMap;
use std::time::Duration;

use super::allowance::Allowance;
use super::replica_report::ReplicaSummary;
use super::status::DateError;
use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::base::seed::{RandomStream, Seed};
use crate::protocol::announcement::{Announcement, ServiceTypes};
use crate::protocol::entry::ClusterEntry;
use crate::protocol::local::LocalMessage;
use crate::protocol::value::Proposal;

/// The date is announced again if it is off by more than this.
const TOLERANCE: Duration = Duration::from_millis(500);

/// A larger error of the date is reported.
const NOTABLE_ERROR: Duration = Duration::from_secs(10);

/// The clock of a peer counts as set back if its dates stay earlier for this long.
const SET_BACK_AFTER: Duration = Duration::from_secs(5);

/// The date of a peer counts for this long. The clock of a silent peer may have been corrected
/// since, so it must not help the next wrong clock to move the date.
const READING_AGE_MAX: Duration = Duration::from_secs(5);

/// Two clocks drift apart by at most one part in this many: 200 ppm.
const DRIFT_ONE_IN: u32 = 5000;

/// Late reports can make the date of the peers look earlier by up to this.
const LATENESS_MAX: Duration = Duration::from_secs(60);

/// This many corrections of drift or of late reports can follow each other at once.
const CORRECTIONS_AT_ONCE: u32 = 4;

/// After a refusal, the next proposal waits this long.
pub(super) const RETRY: Duration = Duration::from_millis(10);

/// The part of a node that proposes [`ClusterEntry::Announce`]. The driver calls
/// [`propose`](Self::propose) when the node is elected, before any command, and then periodically.
///
/// The date is the median of the clocks that have reported within 5 s, so wrong clocks have no
/// effect while they are a minority of those, even if the leader has one. Of two middle clocks the
/// earlier one counts: the date can catch up later, but never go back.
///
/// Invariant: time alone causes at most one announcement per day, after the first few. Only a jump
/// of the clocks or a new lag of the applied date is corrected beyond that.
#[derive(Clone, Debug)]
pub struct Announcer {
    types: ServiceTypes,
    peers: BTreeMap<NodeId, Reading>,
    /// Since when the dates of a peer are ignored, because they may just be late.
    doubted: BTreeMap<NodeId, Time>,
    /// The ballot and the version of the service at the last proposal, and its date.
    proposed: Option<((Ballot, u32), Reading)>,
    retry_at: Time,
    /// The number of proposals that the proposer has neither refused nor given a slot.
    unanswered: u32,
    /// The slot of the last proposal, once it has one.
    slot: Option<Slot>,
    /// A stamp of the proposer, and the local time at which it was current.
    stamps: Option<(Time, Time)>,
    /// The lag of the applied date that was corrected last. `None` once it is gone.
    corrected_lag: Option<Duration>,
    must_correct: bool,
    allowance: Allowance,
    /// The source of a new seed for each announcement; `None` before version 5 of the framework.
    seeds: Option<RandomStream>,
}

/// A date, and the local time at which it was current.
#[derive(Clone, Copy, Debug)]
struct Reading {
    date: Duration,
    at: Time,
}

impl Reading {
    fn date_at(&self, now: Time) -> Duration {
        self.date.saturating_add(now.since(self.at))
    }

    fn is_fresh(&self, now: Time) -> bool {
        now.since(self.at) <= READING_AGE_MAX
    }
}

impl Announcer {
    /// The announcer of a program with these types.
    pub fn new(types: ServiceTypes) -> Self {
        Announcer {
            types,
            peers: BTreeMap::new(),
            doubted: BTreeMap::new(),
            proposed: None,
            retry_at: Time(0),
            unanswered: 0,
            slot: None,
            stamps: None,
            corrected_lag: None,
            must_correct: false,
            // The overdraft counts the correction that undoes one for late reports.
            allowance: Allowance::new(CORRECTIONS_AT_ONCE, 1),
            seeds: None,
        }
    }

    /// From now on, each announcement has a seed that follows from this secret. The first call
    /// makes one due, so that a cluster has a seed soon after its switch.
    pub fn announce_seeds(&mut self, secret: Seed) {
        if self.seeds.is_none() {
            self.seeds = Some(RandomStream::new(secret));
            self.must_correct = true;
        }
    }

    /// A peer has sent `UpkeepMessage::Date`.
    pub fn on_date(&mut self, now: Time, peer: NodeId, date: Duration) {
        self.peers.insert(peer, Reading { date, at: now });
        self.doubted.remove(&peer);
    }

    /// Like [`on_date`](Self::on_date), but a date that has waited behind a stalled link does not
    /// replace a timely one. It looks like a clock that was set back, so it counts only if such
    /// dates keep coming. The own clock shows `own`.
    ///
    /// Invariant: a reading that is ahead of the own clock is replaced at once. A corrected clock
    /// must not help the next wrong one to move the date, which never goes back.
    pub(super) fn on_report(&mut self, now: Time, own: Duration, peer: NodeId, date: Duration) {
        if let Some(known) = self.peers.get_mut(&peer) {
            let expected = known.date_at(now);
            let lateness = expected.saturating_sub(date);
            // A peer that returns with a much earlier date has had its clock corrected.
            let may_be_late = lateness > TOLERANCE
                && expected.saturating_sub(own) <= TOLERANCE
                && (known.is_fresh(now) || lateness <= LATENESS_MAX);
            if may_be_late && now.since(*self.doubted.entry(peer).or_insert(now)) < SET_BACK_AFTER {
                *known = Reading { date: expected, at: now };
                return;
            }
        }
        self.on_date(now, peer, date);
    }

    /// Forgets the nodes that are no longer peers.
    pub fn retain(&mut self, peers: &[NodeId]) {
        self.peers.retain(|peer, _| peers.contains(peer));
        self.doubted.retain(|peer, _| peers.contains(peer));
    }

    /// The peers whose dates count now.
    pub(super) fn peers(&self, now: Time) -> impl Iterator<Item = &NodeId> {
        self.peers.iter().filter(move |(_, reading)| reading.is_fresh(now)).map(|(peer, _)| peer)
    }

    /// Whether commands need an announcement, even if the clocks have not moved.
    pub(super) fn is_needed(&self, ballot: Ballot, version: u32) -> bool {
        self.must_correct || self.proposed.is_none_or(|(under, _)| under != (ballot, version))
    }

    /// The corrections of an earlier leadership say nothing about the next one.
    pub(super) fn on_leader_change(&mut self) {
        self.corrected_lag = None;
    }

    /// The proposer has given a slot to the oldest waiting announcement. Only the slot of the last
    /// one counts: until it is applied, a lag of the date needs no further correction.
    pub(super) fn on_slot(&mut self, slot: Slot) {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.slot = (self.unanswered == 0).then_some(slot);
    }

    /// The stamps of the proposer continue from `stamp` at the local time `at`.
    pub(super) fn on_stamps(&mut self, stamp: Time, at: Time) {
        self.stamps = Some((stamp, at));
    }

    /// The replica of a leader has applied a batch. The own clock shows `date`.
    ///
    /// The time to choose and apply that batch is no lag: the stamp of the next batch contains it.
    pub(super) fn on_replica(&mut self, now: Time, date: Duration, replica: &ReplicaSummary) {
        let has_announcement = self.slot.is_some_and(|slot| slot < replica.next);
        if has_announcement && let Some(applied) = self.next_date(now, replica) {
            self.on_applied(now, date, applied);
        }
    }

    /// Compares the date of a leader with the clocks. The own clock shows `own`.
    pub(super) fn error(
        &self,
        now: Time,
        own: Duration,
        replica: &ReplicaSummary,
    ) -> Option<DateError> {
        let clocks = self.median(now, own);
        let ahead = replica.date?.saturating_sub(clocks);
        if ahead > NOTABLE_ERROR {
            return Some(DateError::Ahead(ahead));
        }
        let behind = clocks.saturating_sub(self.next_date(now, replica)?);
        (behind > NOTABLE_ERROR).then_some(DateError::Behind(behind))
    }

    /// The replica of a leader has applied the last announcement. A batch that is stamped now would
    /// see the date `applied`, and the own clock shows `date`. The applied date falls behind if a
    /// late batch of an old leader is chosen, or if an announcement reaches the proposer late.
    ///
    /// A similar lag after a correction is corrected only a few times, because the next correction
    /// may be just as late.
    pub fn on_applied(&mut self, now: Time, date: Duration, applied: Duration) {
        let Some((_, last)) = self.proposed else { return };
        // Clocks that are ahead of the announcement are a matter for `is_outdated`.
        let lag = self.median(now, date).min(last.date_at(now)).saturating_sub(applied);
        let is_new = |corrected: Duration| lag < corrected / 2 || lag > corrected.saturating_mul(2);
        if lag <= TOLERANCE {
            self.corrected_lag = None;
        } else if self.corrected_lag.is_none_or(is_new) || self.allowance.has_room(now) {
            self.corrected_lag = Some(lag);
            self.must_correct = true;
        }
    }

    /// The proposer has refused the last announcement.
    pub fn on_refusal(&mut self, now: Time) {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.proposed = None;
        self.retry_at = now.after(RETRY);
    }

    /// The message for the proposer of this node, if an announcement is due. The node leads under
    /// `ballot`, its own clock shows `date`, and the cluster runs `version` of the service.
    pub fn propose(
        &mut self,
        now: Time,
        ballot: Ballot,
        date: Duration,
        version: u32,
    ) -> Option<LocalMessage> {
        let date = self.median(now, date);
        let last = self.proposed.filter(|(under, _)| *under == (ballot, version));
        let is_due = last.is_none_or(|(_, last)| self.is_outdated(now, last, date));
        if !(is_due || self.must_correct) || now < self.retry_at {
            return None;
        }
        if last.is_some() {
            self.allowance.spend(now);
        }
        self.must_correct = false;
        self.unanswered = self.unanswered.saturating_add(1);
        self.slot = None;
        self.proposed = Some(((ballot, version), Reading { date, at: now }));
        let types = (last.is_none() && version == self.types.version).then(|| self.types.clone());
        let announcement = Announcement { date, types };
        let entry = match &mut self.seeds {
            Some(seeds) => ClusterEntry::AnnounceWithSeed(announcement, seeds.next_seed()),
            None => ClusterEntry::Announce(announcement),
        };
        Some(LocalMessage::Propose { ticket: 0, proposal: Proposal::Commands(entry.encode()) })
    }

    /// Whether `date`, the median of the clocks, has moved away from the `last` announcement.
    fn is_outdated(&self, now: Time, last: Reading, date: Duration) -> bool {
        let announced = last.date_at(now);
        let error = announced.abs_diff(date);
        let drift = now.since(last.at) / DRIFT_ONE_IN;
        let has_jumped = error > drift + if date > announced { TOLERANCE } else { LATENESS_MAX };
        has_jumped || (error > TOLERANCE && self.allowance.has_room(now))
    }

    /// The latest date that a batch would see if this leader stamped it now.
    fn next_date(&self, now: Time, replica: &ReplicaSummary) -> Option<Duration> {
        let stamp = self.stamps.map_or(replica.stamp, |(stamp, at)| stamp.after(now.since(at)));
        Some(replica.date?.saturating_add(stamp.since(replica.stamp)))
    }

    fn median(&self, now: Time, own: Duration) -> Duration {
        let fresh = self.peers.values().filter(|peer| peer.is_fresh(now));
        let mut dates: Vec<_> = fresh.map(|peer| peer.date_at(now)).chain([own]).collect();
        dates.sort();
        dates[(dates.len() - 1) / 2]
    }
}
