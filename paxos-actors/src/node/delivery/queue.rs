//! Decides which effect the leader attempts next, and when it gives one up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use paxos_core::Random;
use paxos_core::internal::{PendingDue, PendingEntry, PendingOrder, PendingPage, PendingQuery};
use tokio::time::Instant;

use super::LOG_TARGET;

/// The pause after a failed attempt doubles from the first of these to the second.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(10);

/// An effect is dead if an attempt fails after it has waited for this long.
const GIVE_UP_AFTER: Duration = Duration::from_hours(24);

/// No attempt begins from an older page. So a discarded effect is soon left out, and new effects
/// overtake slow repeats.
const PAGE_LIFETIME: Duration = Duration::from_secs(1);

const REPEATS_PER_QUERY: usize = 1024;

/// One order settles at most this many effects, so that it fits into a command. While as many
/// results wait, no attempt begins: a new leader would have to repeat them all.
const DELIVERED_MAX: usize = 16_384;
const DEAD_MAX: usize = 128;

/// A receiver that is down fails every attempt, so the log gets one warning in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What one leadership knows about the effects of one outbox. It keeps only one page of them.
pub(super) struct DeliveryQueue {
    outbox: &'static str,
    random: Random,
    /// An attempt has begun for every effect up to this position.
    position: u64,
    /// The end of the outboxes at the last query, if that has found no further effect.
    exhausted_at: Option<u64>,
    page: VecDeque<(u64, PendingEntry)>,
    /// When the page arrived, and its date in microseconds.
    page_time: Option<(Instant, u64)>,
    /// The effects whose last attempt has failed, by their ids.
    failed: BTreeMap<u64, FailedEffect>,
    /// The same effects in the order of their next attempts.
    repeats: BTreeSet<(Instant, u64)>,
    delivered: Vec<u64>,
    dead: Vec<(u64, String)>,
    warned_at: Option<Instant>,
}

struct FailedEffect {
    failures: u32,
    repeat_at: Instant,
}

/// An attempt that has begun.
pub(super) struct StartedAttempt {
    pub(super) id: u64,
    earlier_failures: u32,
    gives_up_at: Instant,
}

pub(super) struct AttemptFailure {
    pub(super) reason: String,
    /// Whether no further attempt can succeed.
    pub(super) is_final: bool,
}

impl DeliveryQueue {
    pub(super) fn new(outbox: &'static str, seed: u64) -> Self {
        DeliveryQueue {
            outbox,
            random: Random::new(seed),
            position: 0,
            exhausted_at: None,
            page: VecDeque::new(),
            page_time: None,
            failed: BTreeMap::new(),
            repeats: BTreeSet::new(),
            delivered: Vec::new(),
            dead: Vec::new(),
            warned_at: None,
        }
    }

    /// Takes the next effect of the page, with its content.
    pub(super) fn start(&mut self, now: Instant) -> Option<(StartedAttempt, Bytes)> {
        let (arrived, date) = self.page_time?;
        if now >= arrived + PAGE_LIFETIME {
            self.page.clear();
        }
        if self.has_too_many_results() {
            return None;
        }
        let (id, entry) = self.page.pop_front()?;
        let PendingDue::Delivery { position, since } = entry.due else {
            unreachable!("only effects are deliverable")
        };
        self.position = self.position.max(position);
        let age = Duration::from_micros(date.saturating_sub(since));
        let gives_up_at = arrived + GIVE_UP_AFTER.saturating_sub(age);
        let earlier_failures = self.forget(id);
        Some((StartedAttempt { id, earlier_failures, gives_up_at }, entry.content))
    }

    /// The query for the next page, if one is needed while the outboxes have this end.
    pub(super) fn query(&self, now: Instant, outbox_end: u64) -> Option<PendingQuery> {
        if !self.page.is_empty() || self.has_too_many_results() {
            return None;
        }
        let due = self.repeats.range(..=(now, u64::MAX)).take(REPEATS_PER_QUERY);
        let repeats: Vec<_> = due.map(|(_, id)| *id).collect();
        let is_needed = !repeats.is_empty() || self.exhausted_at != Some(outbox_end);
        is_needed.then(|| PendingQuery::Deliverable {
            outbox: self.outbox.to_owned(),
            after: self.position,
            repeats,
        })
    }

    /// `outbox_end` is the argument of its query.
    pub(super) fn on_page(&mut self, now: Instant, page: PendingPage, outbox_end: u64) {
        for id in page.gone {
            self.forget(id);
        }
        self.exhausted_at = page.entries.is_empty().then_some(outbox_end);
        self.page = page.entries.into();
        self.page_time = Some((now, page.date));
    }

    pub(super) fn on_result(
        &mut self,
        now: Instant,
        attempt: StartedAttempt,
        result: Result<(), AttemptFailure>,
    ) {
        let StartedAttempt { id, earlier_failures, gives_up_at } = attempt;
        let Err(AttemptFailure { reason, is_final }) = result else {
            return self.delivered.push(id);
        };
        let is_dead = is_final || now >= gives_up_at;
        if self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            self.warned_at = Some(now);
            tracing::warn!(
                target: LOG_TARGET,
                outbox = self.outbox, id, is_dead, other_failed_effects = self.failed.len(),
                "an effect was not delivered: {reason}"
            );
        }
        if is_dead {
            return self.dead.push((id, reason));
        }
        let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(earlier_failures));
        let pause = pause.min(PAUSE_MAX);
        // Otherwise the effects that have failed together would all return together.
        let repeat_at = now + pause - self.random.duration_below(pause / 4);
        self.forget(id);
        self.failed.insert(id, FailedEffect { failures: earlier_failures + 1, repeat_at });
        self.repeats.insert((repeat_at, id));
    }

    /// When the next failed effect is due again.
    pub(super) fn next_repeat(&self) -> Option<Instant> {
        self.repeats.first().map(|(at, _)| *at)
    }

    /// The order that records the results so far, if there are any.
    pub(super) fn take_results(&mut self) -> Option<PendingOrder> {
        if self.delivered.is_empty() && self.dead.is_empty() {
            return None;
        }
        Some(PendingOrder::Settle {
            delivered: self.delivered.drain(..self.delivered.len().min(DELIVERED_MAX)).collect(),
            dead: self.dead.drain(..self.dead.len().min(DEAD_MAX)).collect(),
        })
    }

    fn has_too_many_results(&self) -> bool {
        self.delivered.len() >= DELIVERED_MAX || self.dead.len() >= DEAD_MAX
    }

    /// Cancels the repeat of an effect. Returns the number of its failures.
    fn forget(&mut self, id: u64) -> u32 {
        let Some(FailedEffect { failures, repeat_at }) = self.failed.remove(&id) else { return 0 };
        self.repeats.remove(&(repeat_at, id));
        failures
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::PendingState;

    use super::*;

    fn page(ids: impl IntoIterator<Item = u64>, age: Duration) -> PendingPage {
        let entry = |position| PendingEntry {
            name: "mails".into(),
            identity: "".into(),
            content: Bytes::new(),
            due: PendingDue::Delivery { position, since: 0 },
            state: PendingState::Waiting,
        };
        let entries = ids.into_iter().map(|id| (id, entry(id))).collect();
        PendingPage { entries, date: age.as_micros() as u64, ..PendingPage::default() }
    }

    fn failure() -> Result<(), AttemptFailure> {
        Err(AttemptFailure { reason: "down".to_owned(), is_final: false })
    }

    fn query(after: u64, repeats: &[u64]) -> Option<PendingQuery> {
        Some(PendingQuery::Deliverable { outbox: "mails".into(), after, repeats: repeats.into() })
    }

    #[test]
    fn pauses_double_up_to_ten_minutes_and_a_failure_after_a_day_is_final() {
        let start = Instant::now();
        let mut queue = DeliveryQueue::new("mails", 1);
        let mut now = start;
        let mut longest = FIRST_PAUSE;
        loop {
            queue.on_page(now, page([7], now - start), 7);
            let (attempt, _) = queue.start(now).unwrap();
            queue.on_result(now, attempt, failure());
            let Some(repeat_at) = queue.next_repeat() else { break };
            assert!((longest * 3 / 4..=longest).contains(&(repeat_at - now)));
            assert_eq!(queue.query(repeat_at, 7), query(7, &[7]));
            longest = PAUSE_MAX.min(2 * longest);
            now = repeat_at;
        }
        assert!((GIVE_UP_AFTER..=GIVE_UP_AFTER + PAUSE_MAX).contains(&(now - start)));
        let dead = vec![(7, "down".to_owned())];
        assert_eq!(queue.take_results(), Some(PendingOrder::Settle { delivered: vec![], dead }));
    }

    #[test]
    fn an_empty_outbox_is_read_again_only_after_a_change() {
        let now = Instant::now();
        let mut queue = DeliveryQueue::new("mails", 1);
        assert_eq!(queue.query(now, 0), query(0, &[]));
        queue.on_page(now, page([], Duration::ZERO), 0);
        assert_eq!((queue.query(now, 0), queue.next_repeat()), (None, None));
        assert_eq!(queue.query(now, 5), query(0, &[]));
    }

    #[test]
    fn an_old_page_is_read_again_and_a_discarded_effect_is_not_repeated() {
        let now = Instant::now();
        let mut queue = DeliveryQueue::new("mails", 1);
        queue.on_page(now, page([1, 2], Duration::ZERO), 2);
        let (attempt, _) = queue.start(now).unwrap();
        queue.on_result(now, attempt, failure());
        let later = now + PAGE_LIFETIME;
        assert!(queue.start(later).is_none());
        assert_eq!(queue.query(later, 2), query(1, &[1]));
        queue.on_page(later, PendingPage { gone: vec![1], ..page([2], Duration::ZERO) }, 2);
        assert_eq!((queue.next_repeat(), queue.start(later).unwrap().0.id), (None, 2));
    }

    #[test]
    fn no_attempt_begins_while_many_results_wait_for_the_log() {
        let now = Instant::now();
        let mut queue = DeliveryQueue::new("mails", 1);
        queue.on_page(now, page(1..=DELIVERED_MAX as u64 + 1, Duration::ZERO), 0);
        while let Some((attempt, _)) = queue.start(now) {
            queue.on_result(now, attempt, Ok(()));
        }
        assert_eq!(queue.page.len(), 1);
        assert!(queue.take_results().is_some() && queue.start(now).is_some());
    }
}
