//! The statistics of round trips that QUIC does not report.

use std::time::{Duration, Instant};

/// The shortest round trip is taken from the current period of this length and the one before. So
/// it follows a new route, but not a queue that fills.
const PERIOD: Duration = Duration::from_secs(5);

/// The longest time for which a peer holds an acknowledgement.
const ACK_DELAY_MAX: Duration = Duration::from_millis(25);

/// A sudden rise of the round trip by more than this is a stall: a pause of either process, or a
/// new route. Only later packets show which. A link that fails before them keeps its timeout, so a
/// stall must not raise the timeout by its whole length.
const STALL: Duration = Duration::from_millis(200);

/// The number of samples that can stem from the handshake and the hello.
const FIRST_SAMPLES: u32 = 4;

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
    samples: u32,
    /// When the last stall ended.
    stall_ended: Option<Instant>,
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
            samples: 0,
            stall_ended: None,
            period_began: now,
            minima: [Duration::MAX; 2],
        }
    }

    /// A packet is acknowledged.
    pub(crate) fn on_ack(&mut self, now: Instant, sent: Instant, quic: QuicEstimate) {
        let last_ack = self.last_ack.replace(now).unwrap_or(now);
        if last_ack != now || self.smoothed.is_some_and(|before| before != quic.smoothed) {
            self.add(self.last_sample(quic), last_ack);
            self.smoothed = Some(quic.smoothed);
            if now.duration_since(self.period_began) >= PERIOD {
                self.period_began = now;
                self.minima = [self.minima[1], quic.smoothed];
            }
            self.minima[1] = self.minima[1].min(quic.smoothed);
        }
        self.last_wait = now.duration_since(sent);
        // A far shorter round trip on a new connection means that the handshake had stalled. On an
        // older one, a single fast packet must not erase the estimate.
        if (1..=FIRST_SAMPLES).contains(&self.samples) && self.last_wait + STALL < self.base() {
            self.mean = Some(self.last_wait);
            self.variation = Duration::ZERO;
        }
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

    /// Counts the round trip of the previous acknowledgement, which arrived at `acked`. A stall
    /// counts once, and only as [`STALL`] beyond the timeout.
    fn add(&mut self, sample: Duration, acked: Instant) {
        // The packets that have waited for a pause are acknowledged together. Those in the queue of
        // a slow link are not.
        let since_stall = self.stall_ended.map(|end| acked.duration_since(end));
        if since_stall.is_some_and(|since| since < self.last_wait.min(STALL)) {
            return;
        }
        self.samples = self.samples.saturating_add(1);
        let mean = self.mean.unwrap_or(sample);
        let limit = mean + 4 * self.variation + STALL;
        if sample > limit {
            self.stall_ended = Some(acked);
        }
        let sample = sample.min(limit);
        self.variation = (3 * self.variation + mean.abs_diff(sample)) / 4;
        self.mean = Some((7 * mean + sample) / 8);
    }

    /// The round trip of the previous acknowledgement. It has moved QUIC's estimate by an eighth
    /// of its deviation (RFC 9002, section 5.3).
    ///
    /// QUIC subtracts the time for which the peer held the acknowledgement, unless the rest is
    /// below its minimum. So the fastest round trips of a calm link seem to be the slowest ones.
    /// Such a sample counts as the minimum. One that was not held for even 8 µs looks the same.
    ///
    /// An acknowledgement of reordered packets does not move the estimate, and so looks like a
    /// sample equal to it. That is far too long after a stall, so the packet's wait limits it.
    fn last_sample(&self, quic: QuicEstimate) -> Duration {
        let before = self.smoothed.unwrap_or(quic.smoothed);
        let sample = (8 * quic.smoothed).saturating_sub(7 * before);
        let is_whole = |wait: Duration| wait.abs_diff(sample) < ROUNDING;
        let is_whole = is_whole(self.last_wait) || (sample > before && is_whole(quic.latest));
        let is_minimum = is_whole && sample < quic.min + ACK_DELAY_MAX;
        if is_minimum { quic.min } else { sample.min(self.last_wait) }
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
            let now = start + 50 * index * MS;
            let sample = *sample * MS;
            let wait = sample + ACK_DELAY_MAX;
            trips.on_ack(now, now - wait, quic);
            quic.min = quic.min.min(wait);
            quic.smoothed = (7 * quic.smoothed + if sample < quic.min { wait } else { sample }) / 8;
            quic.latest = wait.max(quic.smoothed);
        }
        trips
    }

    /// The timeout after each acknowledgement. Each is given as the times in ms at which its packet
    /// was sent and at which it arrives. QUIC takes no sample from a packet that was overtaken.
    fn timeouts(acks: impl IntoIterator<Item = (u32, u32)>) -> Vec<Duration> {
        let start = Instant::now();
        let mut trips = RoundTrips::new(start);
        let mut quic = None::<QuicEstimate>;
        let mut newest = 0;
        let on_ack = |(sent, arrives): (u32, u32)| {
            let wait = (arrives - sent) * MS;
            let quic = quic.get_or_insert(QuicEstimate { smoothed: wait, min: wait, latest: wait });
            trips.on_ack(start + arrives * MS, start + sent * MS, *quic);
            if sent >= newest {
                newest = sent;
                quic.min = quic.min.min(wait);
                quic.smoothed = (7 * quic.smoothed + wait) / 8;
                quic.latest = wait.max(quic.smoothed);
            }
            trips.mean().unwrap_or(wait) + 4 * trips.variation()
        };
        acks.into_iter().map(on_ack).collect()
    }

    /// A packet every 50 ms in this range, each with the same round trip.
    fn steady(sent: std::ops::Range<u32>, round_trip: u32) -> impl Iterator<Item = (u32, u32)> {
        sent.step_by(50).map(move |sent| (sent, sent + round_trip))
    }

    #[test]
    fn a_long_pause_raises_the_timeout_by_little_more_than_a_stall() {
        for end in [1300, 2000, 5000] {
            let waiting = (1000..end).step_by(50).map(|sent| (sent, end));
            let acks = steady(0..1000, 2).chain(waiting).chain(steady(end + 1..end + 2000, 2));
            let timeouts = timeouts(acks);
            assert_eq!(timeouts.iter().max(), Some(&(227 * MS)), "until {end}");
            assert!(timeouts[timeouts.len() - 1] < 5 * MS);
        }
    }

    #[test]
    fn an_overtaken_packet_does_not_bring_a_pause_back() {
        let after_the_pause = [(1000, 5000), (5002, 5004), (5001, 5005), (5010, 5012)];
        let timeouts = timeouts(steady(0..1000, 2).chain(after_the_pause));
        assert_eq!(timeouts.iter().max(), Some(&(227 * MS)));
    }

    #[test]
    fn a_stalled_handshake_is_forgotten_with_the_first_short_round_trip() {
        let timeouts = timeouts([(0, 900), (900, 1500)].into_iter().chain(steady(1500..2000, 2)));
        assert!(timeouts[2..].iter().all(|timeout| *timeout == 2 * MS), "{timeouts:?}");
    }

    #[test]
    fn the_timeout_soon_covers_a_much_longer_route() {
        let busy = timeouts(steady(0..1000, 2).chain(steady(1000..9000, 600)));
        // One round trip has 12 packets.
        assert!(busy[20 + 12..].iter().all(|timeout| *timeout >= 600 * MS), "{busy:?}");
        let one_at_a_time = (1000..9000).step_by(600).map(|sent| (sent, sent + 600));
        let idle = timeouts(steady(0..1000, 2).chain(one_at_a_time));
        assert!(idle[20 + 3..].iter().all(|timeout| *timeout >= 600 * MS), "{idle:?}");
    }

    #[test]
    fn one_fast_packet_does_not_erase_a_standing_queue() {
        let acks = steady(0..13_000, 800).chain([(14_000, 14_020)]);
        let timeouts = timeouts(acks.chain(steady(14_050..15_000, 800)));
        assert!(timeouts.iter().all(|timeout| *timeout >= 800 * MS), "{timeouts:?}");
    }

    #[test]
    fn a_burst_on_a_slow_link_is_no_pause() {
        let burst = (1..=6).map(|packet| (1000, 1020 + 300 * packet));
        let timeouts = timeouts(steady(0..1000, 20).chain(burst).chain([(3000, 3020)]));
        assert!(timeouts[timeouts.len() - 1] > 1820 * MS, "{timeouts:?}");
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
