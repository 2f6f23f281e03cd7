//! The table of command starts, so that a command runs at most once per period on all hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use paxos_actors::Time;
use serde::{Deserialize, Serialize};

use crate::machine::error::LockServiceError;
use crate::machine::ids::Token;

pub use crate::machine::last_start::{LastStart, StartState};
pub use crate::machine::limits::{PERIOD_MAX, PERIOD_MIN, STARTS_MAX};

/// The largest tolerance of a period. It is below a minute, so that a cron job that calls every
/// minute does not start its command a minute early.
const TOLERANCE_MAX: Duration = Duration::from_secs(55);

/// The last start of each command, by the name of its lock.
///
/// Invariant: a start stays in the table until its period is over in replicated time, unless its
/// own session withdraws it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartTable {
    starts: BTreeMap<String, Start>,
    /// The end of the period of each start, in replicated time.
    ends: BTreeSet<(Time, String)>,
    /// The last change of leader, in replicated time.
    leader_since: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Start {
    at_ms: u64,
    /// The token under which the command runs, or ran last.
    token: Token,
    has_ended: bool,
    /// In replicated time.
    since: Time,
    period_end: Time,
}

/// The present grant of the lock of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CurrentGrant {
    pub(crate) token: Token,
    /// Whether the session that wants to start the command holds it.
    pub(crate) is_own: bool,
}

/// How often a command may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// Minimum time between two starts.
    pub length: Duration,
    /// Whether the command may start again within the period if it has not ended by itself.
    pub repeats_killed: bool,
}

/// A request to start a command as soon as its lock is granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRequest {
    /// The current time on the clock of the host, in milliseconds since 1970.
    pub at_ms: u64,
    /// How often the command may start.
    pub period: Period,
}

impl Period {
    /// The period to request for a scheduler that calls once in this period. It is shorter by a
    /// tenth, but by at most 55 s, and not shorter than [`PERIOD_MIN`].
    ///
    /// With the full length, a call that is a moment faster than the last one would be refused. If
    /// it waited instead, each start would be later than the last, until a call is too early again.
    pub fn with_tolerance(self) -> Period {
        if !(PERIOD_MIN..=PERIOD_MAX).contains(&self.length) {
            return self;
        }
        let tolerance = TOLERANCE_MAX.min(self.length / 10);
        Period { length: PERIOD_MIN.max(self.length - tolerance), ..self }
    }
}

impl StartRequest {
    /// A request of this host.
    pub fn now(period: Period) -> Self {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        StartRequest { at_ms: now.as_millis() as u64, period }
    }
}

impl LastStart {
    /// Time left until the period is over.
    ///
    /// Replicated time measures it, which no wrong clock of a host can change. After a change of
    /// leader, the clocks of the hosts count too.
    pub fn left(&self, request: &StartRequest) -> Duration {
        let by_hosts = request.at_ms.saturating_sub(self.at_ms);
        let passed = if self.leader_changed { by_hosts } else { 0 }.max(self.passed_ms);
        request.period.length.saturating_sub(Duration::from_millis(passed))
    }
}

impl StartTable {
    /// The last start of a command, if it is known. `held` is the token of its lock if it is held.
    pub(crate) fn last(&self, now: Time, name: &str, held: Option<Token>) -> Option<LastStart> {
        let Start { at_ms, token, has_ended, since, .. } = *self.starts.get(name)?;
        let state = if has_ended {
            StartState::Ended
        } else if held == Some(token) {
            StartState::Running
        } else {
            StartState::Killed
        };
        let passed_ms = now.since(since).as_millis() as u64;
        Some(LastStart { at_ms, passed_ms, leader_changed: since < self.leader_since, state })
    }

    /// Fails unless a command may start.
    pub(crate) fn check(
        &self,
        now: Time,
        name: &str,
        grant: Option<CurrentGrant>,
        request: &StartRequest,
    ) -> Result<(), LockServiceError> {
        if !(PERIOD_MIN..=PERIOD_MAX).contains(&request.period.length) {
            return Err(LockServiceError::BadPeriod);
        }
        let Some(last) = self.last(now, name, grant.map(|grant| grant.token)) else {
            let has_room = self.starts.len() < STARTS_MAX || self.first_end() <= now;
            return if has_room { Ok(()) } else { Err(LockServiceError::TooManyStarts) };
        };
        let may_start = match last.state {
            // This request is repeated, or it may have to repeat the command.
            StartState::Running => {
                grant.is_some_and(|grant| grant.is_own) || request.period.repeats_killed
            }
            StartState::Killed if request.period.repeats_killed => true,
            StartState::Killed | StartState::Ended => last.left(request).is_zero(),
        };
        if may_start {
            Ok(())
        } else {
            Err(LockServiceError::AlreadyStarted { name: name.to_owned(), last })
        }
    }

    /// Records the start of a command that passed [`StartTable::check`] and holds its lock with
    /// this token.
    pub(crate) fn record(&mut self, now: Time, name: &str, token: Token, request: &StartRequest) {
        let last = self.last(now, name, None);
        let is_in_period = last.is_some_and(|last| !last.left(request).is_zero());
        if let Some(start) = self.starts.get_mut(name) {
            if start.token == token || is_in_period {
                // A command that replaces a killed one does not begin a new period.
                start.token = token;
                start.has_ended = false;
                return;
            }
            self.ends.remove(&(start.period_end, name.to_owned()));
        } else if self.starts.len() >= STARTS_MAX
            && let Some((_, first)) = self.ends.pop_first()
        {
            self.starts.remove(&first);
        }
        let at_ms = request.at_ms;
        let period_end = now.after(request.period.length);
        let start = Start { at_ms, token, has_ended: false, since: now, period_end };
        self.starts.insert(name.to_owned(), start);
        self.ends.insert((period_end, name.to_owned()));
    }

    /// Records that the command under the lock with this token has ended by itself.
    pub(crate) fn end(&mut self, name: &str, token: Token) {
        if let Some(start) = self.starts.get_mut(name).filter(|start| start.token == token) {
            start.has_ended = true;
        }
    }

    /// Forgets the start under the lock with this token, because its command has not run.
    pub(crate) fn withdraw(&mut self, name: &str, token: Token) {
        if let Some(start) = self.starts.get(name).filter(|start| start.token == token) {
            self.ends.remove(&(start.period_end, name.to_owned()));
            self.starts.remove(name);
        }
    }

    /// Records a change of leader.
    pub(crate) fn on_leader_change(&mut self, now: Time) {
        self.leader_since = now;
    }

    /// The last change of leader, in replicated time. The deadlines of sessions depend on it too.
    pub(crate) fn leader_since(&self) -> Time {
        self.leader_since
    }

    fn first_end(&self) -> Time {
        self.ends.first().map_or(Time::default(), |(end, _)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const HOUR_MS: u64 = 3_600_000;

    fn request(at_ms: u64) -> StartRequest {
        StartRequest { at_ms, period: Period { length: HOUR, repeats_killed: false } }
    }

    /// Starts a command if it may start. Returns whether it did.
    fn start(
        starts: &mut StartTable,
        now: Duration,
        (name, token): (&str, u64),
        request: StartRequest,
    ) -> bool {
        let now = Time(1).after(now);
        let allowed = starts.check(now, name, None, &request).is_ok();
        if allowed {
            starts.record(now, name, Token(token), &request);
        }
        allowed
    }

    #[test]
    fn a_command_starts_once_per_period() {
        let mut starts = StartTable::default();
        let mut run = |now, at_ms| start(&mut starts, now, ("x", 1), request(at_ms));
        assert!(run(Duration::ZERO, HOUR_MS));
        assert!(!run(Duration::ZERO, 0), "the clock of the host is late");
        assert!(!run(HOUR - Duration::from_millis(1), 3 * HOUR_MS), "the clock is ahead");
        assert!(run(HOUR, 0));
    }

    /// The calls that start a command with this period and its tolerance.
    fn started(length: Duration, calls: impl Iterator<Item = Duration>) -> Vec<Duration> {
        let period = Period { length, repeats_killed: false }.with_tolerance();
        let request = StartRequest { at_ms: 0, period };
        let mut starts = StartTable::default();
        let calls = (1..).zip(calls);
        let runs = calls.filter(|(token, now)| start(&mut starts, *now, ("x", *token), request));
        runs.map(|(_, now)| now).collect()
    }

    #[test]
    fn a_scheduler_with_delays_and_a_fast_clock_gets_a_run_in_each_period() {
        for length in [2 * PERIOD_MIN, HOUR / 60, HOUR, 24 * HOUR] {
            let tick = length - length / 10_000;
            let delay = |call: u32| TOLERANCE_MAX.min(length / 10) * (call * 7 % 9) / 10;
            let calls = (0..10_000).map(|call| tick * call + delay(call));
            assert_eq!(started(length, calls).len(), 10_000, "{length:?}");
        }
    }

    #[test]
    fn frequent_calls_do_not_start_a_command_more_often() {
        let minutes = (0..24 * 60).map(|minute| HOUR / 60 * minute);
        assert_eq!(started(HOUR / 6, minutes).len(), 24 * 6);
        // Each night, hosts call from 2:00 to 3:00.
        let night = |day: u32| (120..=180).map(move |minute| 24 * HOUR * day + HOUR / 60 * minute);
        let nightly: Vec<_> = (0..400).map(|day| 24 * HOUR * day + 2 * HOUR).collect();
        assert_eq!(started(22 * HOUR, (0..400).flat_map(night)), nightly);
    }

    #[test]
    fn after_a_change_of_leader_the_clocks_of_the_hosts_count() {
        let mut starts = StartTable::default();
        assert!(start(&mut starts, Duration::ZERO, ("x", 1), request(5_000)));
        starts.on_leader_change(Time(2));
        assert!(!start(&mut starts, Duration::ZERO, ("x", 2), request(5_000 + HOUR_MS - 1)));
        assert!(start(&mut starts, Duration::ZERO, ("x", 2), request(5_000 + HOUR_MS)));
        starts.on_leader_change(Time(2));
        // The clock of the last host was far ahead.
        assert!(start(&mut starts, HOUR, ("x", 3), request(0)));
    }

    #[test]
    fn a_killed_command_starts_again_on_request_without_a_new_period() {
        let mut starts = StartTable::default();
        let again =
            |at_ms| StartRequest { at_ms, period: Period { length: HOUR, repeats_killed: true } };
        assert!(start(&mut starts, Duration::ZERO, ("x", 1), again(0)));
        assert!(!start(&mut starts, HOUR / 2, ("x", 2), request(0)));
        assert!(start(&mut starts, HOUR / 2, ("x", 2), again(HOUR_MS / 2)));
        starts.end("x", Token(1));
        assert!(start(&mut starts, HOUR / 2, ("x", 3), again(0)), "an earlier command has ended");
        starts.end("x", Token(3));
        assert!(!start(&mut starts, HOUR / 2, ("x", 4), again(0)));
        assert!(start(&mut starts, HOUR, ("x", 4), again(HOUR_MS)));
    }

    #[test]
    fn a_repeated_request_of_the_holder_is_accepted() {
        let mut starts = StartTable::default();
        assert!(start(&mut starts, Duration::ZERO, ("x", 7), request(0)));
        let check = |token, is_own, now| {
            let grant = Some(CurrentGrant { token: Token(token), is_own });
            starts.check(now, "x", grant, &request(0)).is_ok()
        };
        assert!(check(7, true, Time(1)) && !check(8, true, Time(1)));
        // Other hosts do not wait for a command that runs longer than its period.
        assert!(!check(7, false, Time(1).after(HOUR)) && check(8, false, Time(1).after(HOUR)));
    }

    #[test]
    fn a_start_is_forgotten_only_after_its_period() {
        let mut starts = StartTable::default();
        for number in 0..STARTS_MAX {
            let name = number.to_string();
            assert!(start(&mut starts, Duration::ZERO, (&name, 1), request(0)));
        }
        let full = starts.check(Time(1), "more", None, &request(0));
        assert_eq!(full, Err(LockServiceError::TooManyStarts));
        assert!(start(&mut starts, HOUR, ("more", 1), request(0)));
        assert_eq!((starts.starts.len(), starts.ends.len()), (STARTS_MAX, STARTS_MAX));
    }

    #[test]
    fn the_period_has_limits() {
        for length in [Duration::ZERO, PERIOD_MAX + PERIOD_MIN, Duration::MAX] {
            let request =
                StartRequest { at_ms: 0, period: Period { length, repeats_killed: false } };
            assert_eq!(request.period.with_tolerance(), request.period);
            let checked = StartTable::default().check(Time(0), "x", None, &request);
            assert_eq!(checked, Err(LockServiceError::BadPeriod));
        }
    }
}
