//! Limits the bytes that a client has in flight to what the cluster answers in about a second.
//!
//! More would not raise the throughput. The calls would expire in queues, after they have used the
//! link.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::Instant;

use crate::client::delays::within_moving;
use crate::wire::protocol::Call;

/// Calls below this size in bytes are limited only by their number.
const MEDIUM: usize = 4 << 10;
/// From this size in bytes on, a node lets a command wait for smaller ones.
const LARGE: usize = 64 << 10;
/// The size of a window in bytes before the first answer.
const INITIAL_BYTES: usize = 2 << 20;
/// The maximum for medium calls in bytes.
const MEDIUM_BYTES_MAX: usize = 8 << 20;
/// The maximum for large calls in bytes. A node would refuse many more as busy.
const LARGE_BYTES_MAX: usize = 2 << 20;
/// From this round trip on, the maxima are twice as large.
const FAR: Duration = Duration::from_millis(100);
/// A full window is answered within this time, or within four round trips if that is longer.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// One window for each class of calls, so that smaller ones do not wait for larger ones.
pub(super) struct Windows {
    medium: Window,
    large: Window,
}

/// The calls of one class.
pub(super) struct Window {
    bytes_max: usize,
    usage: Mutex<Usage>,
    /// Calls enter in the order of their arrival.
    turn: AsyncMutex<()>,
    freed: Notify,
}

struct Usage {
    limit: usize,
    in_flight: usize,
    /// The calls in flight, numbered in the order of their entry.
    calls: BTreeSet<u64>,
    entered: u64,
    /// When the oldest call in flight last got its answer. All other calls are queued later.
    advanced: Instant,
    /// The time that the last answer took.
    answer_time: Duration,
}

/// The bytes of one call in a window, until it is dropped.
pub(super) struct Share<'a> {
    window: &'a Window,
    number: u64,
    bytes: usize,
    /// The bytes in flight when the call entered, including its own.
    queued: usize,
}

impl Windows {
    pub(super) fn new(connections: usize) -> Self {
        let window = |bytes_max: usize| Window::new(bytes_max.saturating_mul(connections.max(1)));
        Windows { medium: window(MEDIUM_BYTES_MAX), large: window(LARGE_BYTES_MAX) }
    }

    /// The window in which a call counts.
    pub(super) fn of(&self, call: &Call) -> Option<&Window> {
        // A watch waits for events, and must not delay other requests meanwhile.
        if matches!(call, Call::Watch { .. }) { None } else { self.of_size(call.payload_size()) }
    }

    /// The window for a command or query of this size.
    pub(super) fn of_size(&self, bytes: usize) -> Option<&Window> {
        match bytes {
            ..MEDIUM => None,
            MEDIUM..LARGE => Some(&self.medium),
            LARGE.. => Some(&self.large),
        }
    }
}

/// Whether a second copy of the call would be expensive.
pub(super) fn is_large(call: &Call) -> bool {
    call.payload_size() >= LARGE
}

impl Window {
    fn new(bytes_max: usize) -> Self {
        let usage = Usage {
            limit: INITIAL_BYTES,
            in_flight: 0,
            calls: BTreeSet::new(),
            entered: 0,
            advanced: Instant::now(),
            answer_time: Duration::ZERO,
        };
        Window { bytes_max, usage: usage.into(), turn: AsyncMutex::new(()), freed: Notify::new() }
    }

    /// Waits for room. Returns `None` if too little time is then left for an answer. The `deadline`
    /// can move meanwhile.
    pub(super) async fn enter(
        &self,
        bytes: usize,
        deadline: impl Fn() -> Instant,
    ) -> Option<Share<'_>> {
        let allowed = deadline().saturating_duration_since(Instant::now());
        let share = within_moving(&deadline, self.wait_for_room(bytes)).await?;
        let left = deadline().saturating_duration_since(Instant::now());
        (!left.is_zero() && left >= (3 * self.answer_time()).min(allowed / 2)).then_some(share)
    }

    /// The last moment at which a call got its answer before all others that are waiting now.
    pub(super) fn advanced(&self) -> Instant {
        self.usage.lock().advanced
    }

    /// The time that the last answer took.
    pub(super) fn answer_time(&self) -> Duration {
        self.usage.lock().answer_time
    }

    async fn wait_for_room(&self, bytes: usize) -> Share<'_> {
        let _turn = self.turn.lock().await;
        loop {
            if let Some(share) = self.try_enter(bytes) {
                return share;
            }
            self.freed.notified().await;
        }
    }

    fn try_enter(&self, bytes: usize) -> Option<Share<'_>> {
        let mut usage = self.usage.lock();
        if usage.in_flight > 0 && usage.in_flight + bytes > usage.limit {
            return None;
        }
        usage.in_flight += bytes;
        usage.entered += 1;
        let number = usage.entered;
        usage.calls.insert(number);
        Some(Share { window: self, number, bytes, queued: usage.in_flight })
    }
}

impl Share<'_> {
    /// Adapts the window to the rate that the answer shows.
    pub(super) fn answered(self, took: Duration, round_trip: Duration) {
        let target = ANSWER_TIME.max(4 * round_trip);
        let fitting = (self.queued as f64 * target.div_duration_f64(took)) as usize;
        let factor = if round_trip >= FAR { 2 } else { 1 };
        let mut usage = self.window.usage.lock();
        // A fast answer to a few bytes does not show that more would be slow.
        let limit = if took > target { fitting } else { fitting.max(usage.limit) };
        usage.limit = limit.min(self.window.bytes_max.saturating_mul(factor));
        usage.answer_time = took;
        if usage.calls.first() == Some(&self.number) {
            usage.advanced = Instant::now();
        }
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        let mut usage = self.window.usage.lock();
        usage.in_flight -= self.bytes;
        usage.calls.remove(&self.number);
        drop(usage);
        self.window.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_follows_the_rate_of_answers() {
        let window = Window::new(LARGE_BYTES_MAX);
        let fill = || std::iter::from_fn(|| window.try_enter(500_000)).collect::<Vec<_>>();
        let calls_after = |took_ms, round_trip_ms| {
            let last = fill().pop().unwrap();
            last.answered(Duration::from_millis(took_ms), Duration::from_millis(round_trip_ms));
            fill().len()
        };
        assert_eq!(calls_after(2000, 1), 2);
        assert_eq!(calls_after(9000, 1), 1, "one call always fits");
        assert_eq!(calls_after(10, 1), 4);
        assert_eq!(calls_after(1200, 600), 8, "distance is no queue");
    }

    #[test]
    fn only_the_answer_to_the_oldest_call_advances_a_window() {
        let window = Window::new(LARGE_BYTES_MAX);
        let [first, second, _third] = [(); 3].map(|()| window.try_enter(LARGE).unwrap());
        window.usage.lock().advanced -= ANSWER_TIME;
        let began = window.advanced();
        second.answered(ANSWER_TIME, Duration::ZERO);
        assert_eq!(window.advanced(), began, "later calls must not keep the first one waiting");
        first.answered(ANSWER_TIME, Duration::ZERO);
        assert!(window.advanced() > began);
    }
}
