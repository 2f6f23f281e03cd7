//! One direction of a link between two hosts: its distance, its losses, its rate and its queue.

use std::time::Duration;

use paxos_core::Random;

const MILLION: u64 = 1_000_000;

/// The properties of a link. Unlike faults, they remain when the network heals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkProfile {
    /// The round trip with empty queues. Each direction takes half of it.
    ///
    /// The clock of the runtime advances in steps of 1 ms, so arrivals are rounded up or down at
    /// random: with a delay of 0.1 ms, one datagram in ten takes 1 ms and the others take no time.
    pub round_trip: Duration,
    /// The maximum additional delay in each direction. Datagrams keep their order.
    pub jitter: Duration,
    /// Lost datagrams per million.
    pub loss_ppm: u64,
    /// Losses come in periods of this length, in which every datagram is lost. Zero: one by one.
    pub burst: Duration,
    /// The limit of each direction, if there is one.
    pub bottleneck: Option<Bottleneck>,
    /// Periods in which the link stalls, if there are any.
    pub noise: Option<Noise>,
}

/// Noisy periods of one direction of a link. In them, it stalls once in each 100 ms, and holds back
/// all datagrams meanwhile. The stalls depend only on seed and time, not on the traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Noise {
    /// The length of a period.
    pub period: Duration,
    /// Noisy periods per million.
    pub share_ppm: u64,
    /// The mean of the exponential distribution of stalls. The longest stall is 10 times as long.
    pub stall: Duration,
}

/// A rate limit with a finite queue before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bottleneck {
    /// The rate of UDP payload.
    pub bits_per_second: u64,
    /// A datagram that would have to wait longer is dropped.
    pub queue: Duration,
}

/// What one host has sent to another, in bytes of UDP payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkBytes {
    /// All datagrams.
    pub sent: u64,
    /// Those that were neither lost nor dropped.
    pub carried: u64,
}

impl LinkProfile {
    /// A link with this round trip, and without jitter, loss or a limit.
    pub fn of(round_trip: Duration) -> Self {
        LinkProfile { round_trip, ..Self::default() }
    }

    /// The delay of each small datagram that is sent over one direction at these ascending times;
    /// `None` if it is lost.
    pub fn delays(
        self,
        seed: u64,
        times: impl Iterator<Item = Duration>,
    ) -> impl Iterator<Item = Option<Duration>> {
        let mut link = DirectedLink { profile: Some(self), ..DirectedLink::default() };
        let mut random = Random::new(seed);
        let seed = random.draw();
        times.map(move |now| link.carry(now, 0, seed, &mut random).ok()?)
    }

    /// The same link with a rate limit, and a queue of this length.
    #[must_use]
    pub fn limited(self, bits_per_second: u64, queue: Duration) -> Self {
        LinkProfile { bottleneck: Some(Bottleneck { bits_per_second, queue }), ..self }
    }
}

impl Bottleneck {
    /// The time in which this number of bytes passes.
    pub fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_nanos(bytes * 8_000_000_000 / self.bits_per_second.max(1))
    }
}

impl Noise {
    const SLICE: Duration = Duration::from_millis(100);

    /// When the link passes a datagram that reaches it at `now`.
    fn release(&self, now: Duration, seed: u64) -> Duration {
        let slice_at = |time: Duration| (time.as_micros() / Self::SLICE.as_micros()) as u32;
        let longest = 10 * self.stall;
        let ends = (slice_at(now.saturating_sub(longest))..=slice_at(now)).filter_map(|slice| {
            let begin = slice * Self::SLICE;
            let period = begin.as_micros().checked_div(self.period.as_micros())?;
            if random_at(!seed, period as u64).below(MILLION) >= self.share_ppm {
                return None;
            }
            let mut random = random_at(seed.rotate_left(32), slice.into());
            let begin = begin + random.duration_below(Self::SLICE);
            let uniform = (1 + random.below(MILLION)) as f64 / MILLION as f64;
            (begin <= now).then(|| begin + self.stall.mul_f64(uniform.ln().abs()).min(longest))
        });
        ends.fold(now, Duration::max)
    }
}

/// The random numbers of a link for one period of time.
fn random_at(seed: u64, period: u64) -> Random {
    Random::new(seed ^ Random::new(period).draw())
}

/// Why a link does not deliver a datagram.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Undelivered {
    Lost,
    QueueFull,
}

/// The state of one direction. Times count from the start of the run.
#[derive(Debug, Default)]
pub(crate) struct DirectedLink {
    pub(crate) profile: Option<LinkProfile>,
    pub(crate) bytes: LinkBytes,
    last_sent: Duration,
    /// The number of earlier datagrams at the time `last_sent`.
    simultaneous: u64,
    /// When the queue will be empty.
    idle_at: Duration,
    last_arrival: Duration,
}

impl DirectedLink {
    /// Counts a datagram. Returns the number of earlier ones at the same time.
    pub(crate) fn count(&mut self, now: Duration, bytes: u64) -> u64 {
        self.bytes.sent += bytes;
        self.simultaneous = if self.last_sent == now { self.simultaneous + 1 } else { 0 };
        self.last_sent = now;
        self.simultaneous
    }

    /// The delay of a datagram; `None` without a profile. `seed` belongs to the link, and `random`
    /// to the datagram.
    pub(crate) fn carry(
        &mut self,
        now: Duration,
        bytes: u64,
        seed: u64,
        random: &mut Random,
    ) -> Result<Option<Duration>, Undelivered> {
        let Some(profile) = self.profile else { return Ok(None) };
        let mut leaves = now;
        if let Some(bottleneck) = profile.bottleneck {
            if self.idle_at > now + bottleneck.queue {
                return Err(Undelivered::QueueFull);
            }
            self.idle_at = self.idle_at.max(now) + bottleneck.time_for(bytes);
            leaves = self.idle_at;
        }
        let draw = match now.as_micros().checked_div(profile.burst.as_micros()) {
            Some(period) => random_at(seed, period as u64).below(MILLION),
            None => random.below(MILLION),
        };
        if draw < profile.loss_ppm {
            return Err(Undelivered::Lost);
        }
        let leaves = profile.noise.map_or(leaves, |noise| noise.release(leaves, seed));
        let jitter = random.below(profile.jitter.as_micros() as u64 + 1);
        let micros = (leaves + profile.round_trip / 2).as_micros() as u64 + jitter;
        let rounded = Duration::from_millis((micros + random.below(1000)) / 1000);
        self.last_arrival = self.last_arrival.max(rounded);
        Ok(Some(self.last_arrival.saturating_sub(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The delays of datagrams of 1,000 bytes that are sent at this interval.
    fn delays(profile: LinkProfile, count: u32, interval: Duration) -> Vec<Option<Duration>> {
        let mut link = DirectedLink { profile: Some(profile), ..DirectedLink::default() };
        let mut random = Random::new(1);
        (0..count).map(|index| link.carry(index * interval, 1000, 7, &mut random).ok()?).collect()
    }

    #[test]
    fn a_delay_below_the_step_of_the_clock_is_right_on_average() {
        let total: Duration = delays(LinkProfile::of(MS / 5), 10_000, MS).iter().flatten().sum();
        assert!((900..1100).contains(&total.as_millis()), "{total:?}");
    }

    #[test]
    fn a_bottleneck_spaces_datagrams_and_drops_those_beyond_its_queue() {
        let profile = LinkProfile::of(20 * MS).limited(8_000_000, 2 * MS);
        let expected = [Some(11 * MS), Some(12 * MS), Some(13 * MS), None];
        assert_eq!(delays(profile, 4, Duration::ZERO), expected);
    }

    #[test]
    fn jitter_keeps_the_order() {
        let profile = LinkProfile { jitter: 10 * MS, ..LinkProfile::of(20 * MS) };
        let delays: Vec<_> = delays(profile, 100, MS).into_iter().flatten().collect();
        assert!(delays.windows(2).all(|pair| pair[0] <= pair[1] + MS));
        assert!(delays.iter().any(|delay| *delay != delays[0]));
    }

    #[test]
    fn stalls_occur_only_in_noisy_periods_and_do_not_depend_on_the_traffic() {
        let noise = Noise { period: 10_000 * MS, share_ppm: 100_000, stall: 40 * MS };
        let profile = LinkProfile { noise: Some(noise), ..LinkProfile::of(2 * MS) };
        let sparse: Vec<_> = delays(profile, 40_000, 50 * MS).into_iter().flatten().collect();
        let is_noisy = |period: &&[Duration]| period[10..].iter().any(|delay| *delay > MS);
        let noisy = sparse.chunks(200).filter(is_noisy).count();
        assert!((10..30).contains(&noisy), "{noisy} of 200 periods");
        let dense = delays(profile, 200_000, 10 * MS).into_iter().flatten().step_by(5);
        assert!(dense.zip(sparse).all(|(one, other)| one.abs_diff(other) <= MS));
    }

    #[test]
    fn bursts_lose_whole_periods_at_the_given_rate() {
        let profile = LinkProfile { loss_ppm: 100_000, burst: 10 * MS, ..LinkProfile::of(2 * MS) };
        let delays = delays(profile, 20_000, MS);
        assert!(delays.chunks(10).all(|period| period.iter().all(|delay| *delay == period[0])));
        let lost = delays.iter().filter(|delay| delay.is_none()).count();
        assert!((1600..2400).contains(&lost), "{lost}");
    }
}
