//! The statistics of round trips that QUIC does not report.

use std::time::{Duration, Instant};

/// The shortest round trip is taken from the current period of this length and the one before. So
/// it follows a new route, but not a queue that fills.
const PERIOD: Duration = Duration::from_secs(5);

/// The variation and the recent minimum of the round trips on one path.
#[derive(Clone, Debug)]
pub(crate) struct RoundTrips {
    last_ack: Option<Instant>,
    /// QUIC's estimate. Until the second acknowledgement, it is only a guess.
    smoothed: Option<Duration>,
    variation: Duration,
    period_began: Instant,
    /// The minimum of the previous period and of the current one.
    minima: [Duration; 2],
}

impl RoundTrips {
    pub(crate) fn new(now: Instant) -> Self {
        RoundTrips {
            last_ack: None,
            smoothed: None,
            variation: Duration::ZERO,
            period_began: now,
            minima: [Duration::MAX; 2],
        }
    }

    /// A packet is acknowledged. `smoothed` does not contain this acknowledgement yet.
    pub(crate) fn on_ack(&mut self, now: Instant, sent: Instant, smoothed: Duration) {
        if self.last_ack.replace(now).is_some_and(|last| last != now) {
            // Each sample moves the estimate by an eighth of its deviation (RFC 9002, section 5.3).
            // Unlike `now - sent`, the samples exclude the time for which the peer held the ack.
            let deviation = 8 * smoothed.abs_diff(self.smoothed.unwrap_or(smoothed));
            self.variation = (3 * self.variation + deviation) / 4;
            self.smoothed = Some(smoothed);
            if now.duration_since(self.period_began) >= PERIOD {
                self.period_began = now;
                self.minima = [self.minima[1], smoothed];
            }
            self.minima[1] = self.minima[1].min(smoothed);
        }
        self.minima[1] = self.minima[1].min(now.duration_since(sent));
    }

    pub(crate) fn last_ack(&self) -> Option<Instant> {
        self.last_ack
    }

    pub(crate) fn variation(&self) -> Duration {
        self.variation
    }

    /// The shortest recent round trip; `Duration::MAX` before the first one.
    pub(crate) fn base(&self) -> Duration {
        self.minima[0].min(self.minima[1])
    }

    /// Whether packets wait in a queue on the path. Timers alone cause 2 ms.
    pub(crate) fn shows_queue(&self) -> bool {
        let waiting = self.smoothed.unwrap_or_default().saturating_sub(self.base());
        waiting > self.base() / 4 + Duration::from_millis(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The statistics after these round trips in ms, one every 50 ms, with acks held for 25 ms.
    fn after(samples: &[u32]) -> RoundTrips {
        let start = Instant::now();
        let mut trips = RoundTrips::new(start);
        let mut smoothed = None;
        for (index, sample) in (20..).zip(samples) {
            let (now, sample) = (start + 50 * index * MS, *sample * MS);
            trips.on_ack(now, now - sample - 25 * MS, smoothed.unwrap_or(100 * MS));
            smoothed = Some((7 * smoothed.unwrap_or(sample) + sample) / 8);
        }
        trips
    }

    #[test]
    fn neither_the_first_guess_nor_held_acks_count() {
        let trips = after(&[300; 3]);
        assert_eq!((trips.base(), trips.variation()), (300 * MS, Duration::ZERO));
    }

    #[test]
    fn the_variation_is_the_mean_deviation() {
        assert_eq!(after(&[70, 90].repeat(50)).variation().as_millis(), 10);
    }

    #[test]
    fn a_longer_round_trip_is_a_queue_until_it_has_lasted_two_periods() {
        assert!(after(&[vec![2; 10], vec![200; 90]].concat()).shows_queue());
        assert!(!after(&[vec![2; 10], vec![200; 220]].concat()).shows_queue());
    }
}
