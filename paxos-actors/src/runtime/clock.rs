//! The clock of a node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use paxos_core::Time;
use tokio::time::Instant;

use crate::runtime::system;

/// The source of a node's time.
#[derive(Clone, Debug)]
pub enum Clock {
    /// Microseconds since the machine started, including time in suspension. An `Instant` does not
    /// advance while a machine is suspended, but leases must expire.
    Machine,
    /// A clock that follows the runtime's clock, which can be virtual.
    Runtime(RuntimeClock),
}

impl Clock {
    /// The current time. It never decreases.
    pub fn now(&self) -> Time {
        match self {
            Clock::Machine => system::uptime(),
            Clock::Runtime(clock) => clock.now(),
        }
    }

    /// The time since 1970. A clock of the runtime begins in 2001, so that runs repeat.
    pub(crate) fn date(&self) -> Duration {
        match self {
            Clock::Machine => SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
            Clock::Runtime(clock) => {
                Duration::from_secs(1_000_000_000) + clock.now().since(Time(0))
            }
        }
    }

    /// How long a timer of the runtime has to run until this clock reaches the deadline. If this
    /// clock jumps ahead in the meantime, as after a suspension, the timer fires late.
    pub fn until(&self, deadline: Time) -> Duration {
        let missing = deadline.since(self.now());
        match self {
            Clock::Machine => missing,
            Clock::Runtime(clock) => clock.runtime_duration(missing).max(clock.remaining_pause()),
        }
    }

    /// Whether the node is paused, so that no timer of its roles may fire. Only a node in virtual
    /// time can observe this: a real process that is stopped does not run at all.
    pub fn is_paused(&self) -> bool {
        matches!(self, Clock::Runtime(clock) if clock.is_paused())
    }

    /// The virtual time that the encoding of a large live state takes.
    pub(crate) fn encoding_time(&self) -> Duration {
        match self {
            Clock::Machine => Duration::ZERO,
            Clock::Runtime(clock) => clock.encoding_time,
        }
    }

    /// The virtual time that a call into the service takes if it begins now.
    pub(crate) fn call_time(&self) -> Option<Duration> {
        let Clock::Runtime(clock) = self else { return None };
        let SlowCalls { call_time, until } = (*clock.slow_calls.lock().ok()?)?;
        (Instant::now() < until).then_some(call_time)
    }
}

/// A clock that follows the runtime's clock at its own rate, and can jump ahead. Clones share the
/// same state.
#[derive(Clone, Debug)]
pub struct RuntimeClock {
    since: Instant,
    rate: u64,
    /// The sum of all jumps, in microseconds.
    ahead: Arc<AtomicU64>,
    /// The end of the node's pause, in microseconds of the runtime since `since`.
    paused_until: Arc<AtomicU64>,
    /// Computations take no virtual time. A node that starts with this clock needs this long to
    /// encode a large live state.
    pub encoding_time: Duration,
    slow_calls: Arc<Mutex<Option<SlowCalls>>>,
}

/// Each call into the service that begins before `until` takes `call_time`.
#[derive(Clone, Copy, Debug)]
struct SlowCalls {
    call_time: Duration,
    until: Instant,
}

impl RuntimeClock {
    /// A clock that starts at zero at `since`. It advances by `rate` seconds per 1,000 seconds of
    /// the runtime. The minimum rate is 1.
    pub fn new(since: Instant, rate: u64) -> Self {
        let (ahead, paused_until) = Default::default();
        RuntimeClock {
            since,
            rate: rate.max(1),
            ahead,
            paused_until,
            encoding_time: Duration::ZERO,
            slow_calls: Arc::default(),
        }
    }

    /// Pauses the node: no timer of its roles fires for this time. The clock itself continues.
    pub fn pause(&self, lasts: Duration) {
        let until = self.since.elapsed() + lasts;
        self.paused_until.fetch_max(until.as_micros() as u64, Ordering::Relaxed);
    }

    /// For the time `lasts`, a node with this clock needs `call_time` for each group of slots or
    /// queries.
    pub fn slow_down(&self, call_time: Duration, lasts: Duration) {
        if let Ok(mut slow_calls) = self.slow_calls.lock() {
            *slow_calls = Some(SlowCalls { call_time, until: Instant::now() + lasts });
        }
    }

    /// Ends the pause of the node.
    pub fn resume(&self) {
        self.paused_until.store(0, Ordering::Relaxed);
    }

    /// Whether the node is paused.
    pub fn is_paused(&self) -> bool {
        !self.remaining_pause().is_zero()
    }

    /// The remaining time of the node's pause.
    fn remaining_pause(&self) -> Duration {
        let until = Duration::from_micros(self.paused_until.load(Ordering::Relaxed));
        until.saturating_sub(self.since.elapsed())
    }

    /// Moves the clock ahead.
    pub fn jump(&self, by: Duration) {
        self.ahead.fetch_add(by.as_micros() as u64, Ordering::Relaxed);
    }

    fn now(&self) -> Time {
        let passed = self.since.elapsed().as_micros() as u64 * self.rate / 1000;
        Time(passed + self.ahead.load(Ordering::Relaxed))
    }

    /// Converts a duration of this clock into one of the runtime.
    fn runtime_duration(&self, duration: Duration) -> Duration {
        Duration::from_micros((duration.as_micros() as u64 * 1000).div_ceil(self.rate))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail")]
mod tests {
    use super::*;

    #[test]
    fn time_never_decreases() {
        let runtime = RuntimeClock::new(Instant::now(), 1000);
        for clock in [Clock::Machine, Clock::Runtime(runtime)] {
            let times: Vec<_> = (0..1000).map(|_| clock.now()).collect();
            assert!(times.is_sorted());
        }
    }

    #[test]
    fn a_clock_with_another_rate_converts_durations() {
        let since = Instant::now().checked_sub(Duration::from_secs(10)).unwrap();
        for (rate, takes) in [(500, 600), (1000, 300), (1500, 200)] {
            let runtime = RuntimeClock::new(since, rate);
            let before = runtime.now();
            let passed = before.since(Time(0));
            assert!(passed >= Duration::from_millis(10 * rate) && passed.as_secs() < 60);
            assert_eq!(
                runtime.runtime_duration(Duration::from_millis(300)),
                Duration::from_millis(takes)
            );
            runtime.pause(Duration::from_secs(50));
            runtime.jump(Duration::from_secs(100));
            let clock = Clock::Runtime(runtime.clone());
            assert!(clock.now().since(before) >= Duration::from_secs(100));
            let rest = clock.until(before);
            assert!(clock.is_paused() && rest > Duration::from_secs(40), "{rest:?}");
            runtime.resume();
            assert_eq!((clock.until(before), clock.is_paused()), (Duration::ZERO, false));
        }
    }
}
