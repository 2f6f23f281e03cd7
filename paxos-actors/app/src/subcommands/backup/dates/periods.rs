//! Decides which dates in a log can be believed.
//!
//! Three clocks give evidence: the wall clocks of the nodes, which the log announces; their
//! monotonic clocks, which give replicated time; and the clock of the backup. A *period* lasts from
//! one announcement to the next. Within it, the first two clocks have a fixed *offset*, so its
//! dates are all right or all wrong. Right offsets never fall, and rise only with a new leader.

use std::time::Duration;

use paxos_core::Ballot;
use paxos_core::internal::LogClocks;
use paxos_net::internal::CLOCK_TOLERANCE;

use crate::subcommands::backup::slot_file::SlotReceipt;

/// All times here are in microseconds.
const TOLERANCE: i128 = micros(CLOCK_TOLERANCE);

/// Two clocks drift apart by at most one part in this many: 200 ppm.
const DRIFT_ONE_IN: i128 = 5000;

/// The slots that are known to lie on either side of the wanted date.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SlotBounds {
    pub(super) last_before: Option<u64>,
    pub(super) first_after: Option<u64>,
}

/// The periods of a log, and what each says about one date.
pub(super) struct ClockPeriods {
    wanted: i128,
    /// The clock of this host.
    now: i128,
    periods: Vec<ClockPeriod>,
}

struct ClockPeriod {
    first: u64,
    offset: i128,
    /// The replicated time and the leader at its start.
    began: i128,
    leader: Ballot,
    /// Whether its offset and the previous one cannot both be right.
    has_jumped: bool,
    evidence: ClockEvidence,
    /// By the dates of the cluster, except for slots at which the backup disagrees.
    by_cluster: SlotBounds,
    /// Right if either of the two wall clocks is.
    by_both: SlotBounds,
}

/// What another clock says about a period.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClockEvidence {
    None,
    Contradicted,
    /// Two clocks do not agree by chance, so this outweighs a contradiction at another slot.
    Confirmed,
}

impl ClockPeriods {
    pub(super) fn new(wanted: i128, now: Duration) -> Self {
        ClockPeriods { wanted, now: micros(now), periods: Vec::new() }
    }

    /// Adds the next slot that has a date of its own.
    pub(super) fn add(&mut self, slot: u64, date: i128, clocks: LogClocks, receipt: SlotReceipt) {
        let wanted = self.wanted;
        let is_in_future = date > self.now + TOLERANCE;
        let period = self.period_of(slot, clocks);
        let latest = micros(receipt.clock);
        let earliest = receipt.age_max.map_or(0, |age| latest - micros(age));
        let possible = [if is_in_future { 0 } else { date.min(earliest) }, date.max(latest)];
        period.by_both.add(slot, possible, wanted);
        if !is_in_future && (earliest - TOLERANCE..=latest + TOLERANCE).contains(&date) {
            period.by_cluster.add(slot, [date, date], wanted);
            if latest - earliest <= TOLERANCE {
                period.evidence = ClockEvidence::Confirmed;
            }
        } else {
            period.by_cluster.add(slot, possible, wanted);
            period.evidence = period.evidence.max(ClockEvidence::Contradicted);
        }
    }

    /// Adds a slot without commands. It counts as a part of the slot before it.
    pub(super) fn add_empty(&mut self, slot: u64) {
        let Some(period) = self.periods.last_mut() else { return };
        for bounds in [&mut period.by_cluster, &mut period.by_both] {
            if bounds.last_before == Some(slot - 1) {
                bounds.last_before = Some(slot);
            }
        }
    }

    /// What the credible periods say.
    pub(super) fn judge(&mut self) -> SlotBounds {
        self.judge_excursions();
        let mut bounds = SlotBounds::default();
        self.add_confirmed(&mut bounds);
        self.add_unconfirmed(&mut bounds);
        bounds
    }

    /// After [`Self::judge`]: why the date of a slot could be wrong, although no clock says so.
    pub(super) fn caveat(&self, slot: u64) -> Option<String> {
        // A suspended host looks the same, and has right clocks.
        let shared_jump = self.periods.array_windows().find(|[before, after]| {
            after.has_jumped && before.is_confirmed() && after.is_confirmed()
        });
        if let Some([before, after]) = shared_jump {
            return Some(format!(
                "at slot {}, all clocks have jumped by {} s. Unless the leader was suspended, the \
                 dates before or after that slot are wrong",
                after.first,
                (after.offset - before.offset) / 1_000_000
            ));
        }
        let period = self.periods.iter().rfind(|period| period.first <= slot)?;
        (!period.is_confirmed())
            .then(|| format!("the date of slot {slot} relies on the clocks of the nodes alone"))
    }

    fn period_of(
        &mut self,
        first: u64,
        LogClocks { time, wall, leader }: LogClocks,
    ) -> &mut ClockPeriod {
        let began = i128::from(time.0);
        let offset = micros(wall.unwrap_or_default()) - began;
        let last = self.periods.last();
        if last.is_none_or(|last| last.offset != offset) {
            let has_jumped = last.is_some_and(|last| {
                !last.agrees_with(offset, began) && (offset < last.offset || leader == last.leader)
            });
            self.periods.push(ClockPeriod {
                first,
                offset,
                began,
                leader,
                has_jumped,
                evidence: ClockEvidence::None,
                by_cluster: SlotBounds::default(),
                by_both: SlotBounds::default(),
            });
        }
        self.periods.last_mut().expect("there is one now")
    }

    /// If the clocks jump and return, the two outer periods confirm each other.
    fn judge_excursions(&mut self) {
        for first in 0..self.periods.len() {
            if let [before, during, after, ..] = &mut self.periods[first..]
                && during.has_jumped
                && after.has_jumped
                && before.agrees_with(after.offset, after.began)
                && ![before.evidence, after.evidence].contains(&ClockEvidence::Contradicted)
                && (!during.is_confirmed() || before.is_confirmed() || after.is_confirmed())
            {
                before.evidence = ClockEvidence::Confirmed;
                during.evidence = ClockEvidence::Contradicted;
                after.evidence = ClockEvidence::Confirmed;
            }
        }
    }

    /// If the offset falls between two confirmed periods, all clocks were wrong in one of them.
    fn add_confirmed(&self, bounds: &mut SlotBounds) {
        let level = |period: &ClockPeriod| period.offset + period.began / DRIFT_ONE_IN;
        let mut highest = i128::MIN;
        let mut credible: Vec<&ClockPeriod> = Vec::new();
        for period in self.periods.iter().filter(|period| period.is_confirmed()) {
            let limit = level(period) + 2 * TOLERANCE;
            if highest > limit {
                credible.retain(|earlier| level(earlier) <= limit);
            } else {
                credible.push(period);
            }
            highest = highest.max(level(period));
        }
        for period in credible {
            bounds.merge(period.by_cluster);
        }
    }

    /// A wrong clock outlasts a leader, so a doubt extends to the next confirmed periods.
    fn add_unconfirmed(&self, bounds: &mut SlotBounds) {
        for stretch in self.periods.split_inclusive(ClockPeriod::is_confirmed) {
            if stretch.iter().any(|period| period.has_jumped) {
                continue;
            }
            let is_doubted =
                stretch.iter().any(|period| period.evidence == ClockEvidence::Contradicted);
            for period in stretch.iter().filter(|period| !period.is_confirmed()) {
                bounds.merge(if is_doubted { period.by_both } else { period.by_cluster });
            }
        }
    }
}

impl ClockPeriod {
    fn is_confirmed(&self) -> bool {
        self.evidence == ClockEvidence::Confirmed
    }

    /// Whether drift explains this offset at a later replicated time.
    fn agrees_with(&self, offset: i128, time: i128) -> bool {
        (offset - self.offset).abs() <= TOLERANCE + (time - self.began) / DRIFT_ONE_IN
    }
}

impl SlotBounds {
    fn add(&mut self, slot: u64, [earliest, latest]: [i128; 2], wanted: i128) {
        self.merge(SlotBounds {
            last_before: (latest <= wanted).then_some(slot),
            first_after: (earliest > wanted).then_some(slot),
        });
    }

    fn merge(&mut self, other: Self) {
        self.last_before = self.last_before.max(other.last_before);
        self.first_after = self.first_after.into_iter().chain(other.first_after).min();
    }
}

const fn micros(time: Duration) -> i128 {
    time.as_micros() as i128
}
