//! Limits the calls in flight to as many as fit into the queue of a node with their results.
//!
//! The node would postpone further results, and the client would repeat their calls.

use std::pin::pin;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::delays::within_moving;
use super::{Client, ClientError};

/// The bytes of results in flight on one connection: half of its queue at the node.
const RESULT_BYTES_MAX: usize = 8 << 20;

/// From this size on, fewer than 1,024 results fit into those bytes.
const LARGE_RESULT_BYTES: usize = 8 << 10;

/// The number of calls before the first result.
const FIRST_CALLS: usize = 64;

/// This many calls are always allowed, so that a few slow ones do not stop all others.
const CALLS_MIN: usize = 16;

/// Each result moves the expected size by this fraction of their difference.
const SMOOTHING: usize = 8;

/// A call stops waiting when one of this many parts of its time is left. Otherwise all calls of a
/// long queue would start too late, and commands would end with an unknown outcome.
const TIME_PARTS: u32 = 8;

/// The limits of each kind of call, so that large answers do not delay small commands.
pub(super) struct ResultLimits {
    pub(super) in_sessions: ResultLimit,
    pub(super) with_keys: ResultLimit,
    pub(super) queries: ResultLimit,
    /// They need no quorum, so they must not wait behind queries that do.
    pub(super) stale_queries: ResultLimit,
}

/// The calls of one kind. They enter in the order of their arrival.
pub(super) struct ResultLimit {
    calls_max: usize,
    bytes_max: usize,
    permits: Semaphore,
    sizes: Mutex<Sizes>,
}

struct Sizes {
    /// The number of permits that exist, whether they are free or in use.
    permits: usize,
    expected_result: Option<usize>,
    /// When the last large result arrived.
    advanced: Option<Instant>,
}

/// Permission to have one call in flight.
pub(super) struct CallPermit<'a> {
    limit: &'a ResultLimit,
    permit: SemaphorePermit<'a>,
}

impl ResultLimits {
    pub(super) fn new(sessions_max: usize, connections: usize) -> Self {
        ResultLimits {
            in_sessions: ResultLimit::new(sessions_max, connections),
            with_keys: ResultLimit::new(usize::MAX, connections),
            queries: ResultLimit::new(usize::MAX, connections),
            stale_queries: ResultLimit::new(usize::MAX, connections),
        }
    }
}

impl ResultLimit {
    pub(super) fn new(calls_max: usize, connections: usize) -> Self {
        let calls_max = calls_max.clamp(1, Semaphore::MAX_PERMITS);
        let permits = calls_max.min(FIRST_CALLS);
        ResultLimit {
            calls_max,
            bytes_max: RESULT_BYTES_MAX.saturating_mul(connections.max(1)),
            permits: Semaphore::new(permits),
            sizes: Mutex::new(Sizes { permits, expected_result: None, advanced: None }),
        }
    }

    fn try_enter(&self) -> Option<CallPermit<'_>> {
        Some(CallPermit { limit: self, permit: self.permits.try_acquire().ok()? })
    }
}

impl Client {
    /// Waits until a call of this size may begin, and returns its deadline. Fails if too little
    /// time would be left for an answer.
    pub(super) async fn enter<'a>(
        &self,
        limit: &'a ResultLimit,
        bytes: usize,
    ) -> Result<(CallPermit<'a>, Instant), ClientError> {
        let first = self.deadline();
        if let Some(permit) = limit.try_enter() {
            return Ok((permit, first));
        }
        let answer_time = self.timeout() / TIME_PARTS;
        let last_start = move || self.extended(self.queued(limit, bytes, first)) - answer_time;
        let acquired = within_moving(&last_start, pin!(limit.permits.acquire())).await;
        let permit = acquired.and_then(Result::ok).ok_or(ClientError::Busy)?;
        Ok((CallPermit { limit, permit }, self.queued(limit, bytes, first)))
    }

    /// The deadline of a call that has waited for a permit. Behind large results, it has waited for
    /// the link, and not for a busy cluster.
    fn queued(&self, limit: &ResultLimit, bytes: usize, first: Instant) -> Instant {
        let deadline = self.postponed(self.inner.windows.of_size(bytes), first);
        match limit.sizes.lock().advanced {
            Some(at) if self.timeout_round_trips > 0 => deadline.max(at + self.timeout),
            _ => deadline,
        }
    }
}

impl CallPermit<'_> {
    /// Ends the call, and adapts the limit to the size of its result.
    pub(super) fn finish(self, result_bytes: usize) {
        let CallPermit { limit, permit } = self;
        let mut sizes = limit.sizes.lock();
        if result_bytes >= LARGE_RESULT_BYTES {
            sizes.advanced = Some(Instant::now());
        }
        let earlier = sizes.expected_result.unwrap_or(result_bytes);
        let expected = (earlier * (SMOOTHING - 1) + result_bytes) / SMOOTHING;
        sizes.expected_result = Some(expected);
        let fitting = (limit.bytes_max / expected.max(1)).max(CALLS_MIN);
        let wanted = fitting.min(limit.calls_max).min(sizes.permits.saturating_add(FIRST_CALLS));
        if wanted > sizes.permits {
            limit.permits.add_permits(wanted - sizes.permits);
            sizes.permits = wanted;
        } else if wanted < sizes.permits {
            // The permits that are in use end with their calls, as this one does.
            permit.forget();
            sizes.permits -= 1;
            sizes.permits -= limit.permits.forget_permits(sizes.permits - wanted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_calls_follows_the_size_of_their_results() {
        let limit = ResultLimit::new(1024, 1);
        let fill = || std::iter::from_fn(|| limit.try_enter()).collect::<Vec<_>>();
        let calls_after = |result_bytes| {
            for _ in 0..10 {
                for call in fill() {
                    call.finish(result_bytes);
                }
            }
            fill().len()
        };
        assert_eq!(fill().len(), FIRST_CALLS);
        assert_eq!(calls_after(16), 1024);
        assert_eq!(calls_after(50_000), 167);
        assert_eq!(calls_after(1_000_000), CALLS_MIN);
        assert_eq!(calls_after(0), 1024);
    }
}
