//! The statistics of round trips that QUIC does not report.

use std::time::{Duration, Instant};

/// The shortest round trip is taken from the current period of this length and the one before. So
/// it follows a new route, but not a queue that fills.
const PERIOD: Duration = Duration::from_secs(5);

/// The longest time for which a peer holds an acknowledgement.
const ACK_DELAY_MAX: Duration = Duration::from_millis(25);

/// A sample is computed from two rounded estimates.
const ROUNDING: Duration = Duration::from_nanos(100);

/// What QUIC knows of the round trips when an acknowledgement arrives, without that one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuicEstimate {
    pub(crate) smoothed: Duration,
    /// The shortest time until an acknowledgement, including the time for which the peer held it.
    pub(crate) min: Duration,
    /// The last such time, but at least `smoothed`.
    pub(crate) latest: Duration,
}

/// The mean, the variation and the recent minimum of the round trips on one path.
#[derive(Clone, Debug)]
pub(crate) struct RoundTrips {
    last_ack: Option<Instant>,
    /// How long the last acknowledged packet has waited for that.
    last_wait: Duration,
    /// QUIC's estimate. Until the second acknowledgement, it is only a guess.
    smoothed: Option<Duration>,
    /// The same without the time for which the peer held its acknowledgements.
    mean: Option<Duration>,
    variation: Duration,
    period_began: Instant,
    /// The minimum of the previous period and of the current one.
    minima: [Duration; 2],
}

impl RoundTrips {
    pub(crate) fn new(now: Instant) -> Self {
        RoundTrips {
            last_ack: None,
            last_wait: Duration::ZERO,
            smoothed: None,
            mean: None,
            variation: Duration::ZERO,
            period_began: now,
            minima: [Duration::MAX; 2],
        }
    }

    /// A packet is acknowledged.
    pub(crate) fn on_ack(&mut self, now: Instant, sent: Instant, quic: QuicEstimate) {
        let is_later = self.last_ack.replace(now).is_some_and(|last| last != now);
        if is_later || self.smoothed.is_some_and(|before| before != quic.smoothed) {
            let sample = self.last_sample(quic);
            let mean = self.mean.unwrap_or(sample);
            self.variation = (3 * self.variation + mean.abs_diff(sample)) / 4;
            self.mean = Some((7 * mean + sample) / 8);
            self.smoothed = Some(quic.smoothed);
            if now.duration_since(self.period_began) >= PERIOD {
                self.period_began = now;
                self.minima = [self.minima[1], quic.smoothed];
            }
            self.minima[1] = self.minima[1].min(quic.smoothed);
        }
        self.last_wait = now.duration_since(sent);
        self.minima[1] = self.minima[1].min(self.last_wait);
    }

    pub(crate) fn mean(&self) -> Option<Duration> {
        self.mean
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

    /// The round trip of the previous acknowledgement. It has moved QUIC's estimate by an eighth
    /// of its deviation (RFC 9002, section 5.3).
    ///
    /// QUIC subtracts the time for which the peer held the acknowledgement, unless the rest is
    /// below its minimum. So the fastest round trips of a calm link seem to be the slowest ones.
    /// Such a sample counts as the minimum. One that was not held for even 8 µs looks the same.
    fn last_sample(&self, quic: QuicEstimate) -> Duration {
        let before = self.smoothed.unwrap_or(quic.smoothed);
        let sample = (8 * quic.smoothed).saturating_sub(7 * before);
        let is_whole = |wait: Duration| wait.abs_diff(sample) < ROUNDING;
        let is_whole = is_whole(self.last_wait) || (sample > before && is_whole(quic.latest));
        if is_whole && sample < quic.min + ACK_DELAY_MAX { quic.min } else { sample }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The statistics after these round trips in ms, one every 50 ms. The peer holds all acks
    /// except the first one.
    fn after(samples: &[u32]) -> RoundTrips {
        let start = Instant::now();
        let mut trips = RoundTrips::new(start);
        let exactly = |time| QuicEstimate { smoothed: time, min: time, latest: time };
        let mut quic = exactly(samples[0] * MS);
        trips.on_ack(start + quic.min, start, exactly(100 * MS));
        for (index, sample) in (20..).zip(&samples[1..]) {
            let (now, sample) = (start + 50 * index * MS, *sample * MS);
            let wait = sample + ACK_DELAY_MAX;
            trips.on_ack(now, now - wait, quic);
            quic.min = quic.min.min(wait);
            quic.smoothed = (7 * quic.smoothed + if sample < quic.min { wait } else { sample }) / 8;
            quic.latest = wait.max(quic.smoothed);
        }
        trips
    }

    #[test]
    fn a_held_ack_does_not_count_after_a_round_trip_below_the_first_one() {
        let trips = after(&[80, 79].repeat(50));
        assert!(trips.smoothed.unwrap() > 90 * MS);
        assert!(trips.mean().unwrap().abs_diff(80 * MS) < MS && trips.variation() < MS);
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
