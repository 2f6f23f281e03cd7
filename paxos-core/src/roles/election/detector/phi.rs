//! The detector `phi`: suspects a peer if the time without heartbeats is unlikely, given the
//! earlier intervals.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Detector, normal};
use crate::base::duration;
use crate::base::ids::{NodeId, Time};

/// Longer intervals between heartbeats count as this one, so that sums of squares stay exact.
const SAMPLE_MAX: Duration = Duration::from_secs(60);

/// Parameters of [`Phi`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PhiOptions {
    /// A peer is suspected from this phi on, in thousandths. At 8000, a healthy peer is suspected
    /// by mistake once in a hundred million heartbeats, if the delays are normally distributed. In
    /// a cluster file it is a number such as 8 or 8.5, from 0.5 to 64. Default: 8000.
    #[serde(rename = "threshold", with = "thousandths")]
    pub threshold_milli: u32,
    /// The number of recent intervals between heartbeats that the model uses, from 2 to 1000.
    /// Default: 100.
    pub window: u32,
    /// Lower bound of the standard deviation. Without it, one late heartbeat after a long regular
    /// period would look like a failure. Default: half of the heartbeat interval.
    #[serde(with = "duration::optional")]
    pub min_deviation: Option<Duration>,
}

impl Default for PhiOptions {
    fn default() -> Self {
        PhiOptions { threshold_milli: 8000, window: 100, min_deviation: None }
    }
}

impl PhiOptions {
    /// When a peer is suspected, as text for people.
    pub(crate) fn describe(&self, heartbeat_interval: Duration) -> String {
        let threshold = f64::from(self.threshold_milli) / 1000.0;
        let deviation = self.min_deviation.unwrap_or(heartbeat_interval / 2);
        let window = self.window;
        let deviation = duration::format_duration(deviation);
        format!(
            "suspects from {threshold} on, over {window} heartbeats, deviation at least {deviation}"
        )
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if !(500..=64_000).contains(&self.threshold_milli) {
            return Err("the threshold of phi must be from 0.5 to 64: 8 is usual");
        }
        if !(2..=1000).contains(&self.window) {
            return Err("the window of phi must be from 2 to 1000");
        }
        if self.min_deviation == Some(Duration::ZERO) {
            return Err("min_deviation of phi must exceed 0: otherwise the first late heartbeat \
                        after a regular period looks like a failure");
        }
        Ok(())
    }
}

mod thousandths {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(value: &u32, to: S) -> Result<S::Ok, S::Error> {
        (f64::from(*value) / 1000.0).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        // Out-of-range values saturate, and the check of the options rejects them.
        Ok((f64::deserialize(from)? * 1000.0).round() as u32)
    }
}

/// The phi accrual failure detector (Hayashibara, Defago, Yared & Katayama, *The phi Accrual
/// Failure Detector*, SRDS 2004). It assumes that the intervals between heartbeats are normally
/// distributed and estimates mean and deviation from recent intervals. Phi is the negative decimal
/// logarithm of the probability that a heartbeat arrives even later than now.
///
/// The paper leaves some cases open. This implementation handles them as follows:
///
/// - After the first heartbeat, the window contains the configured interval minus 25% and plus 25%.
/// - If heartbeats were lost, the time is divided by the number of intervals.
/// - A heartbeat that a peer sends early, outside its regular interval, is not a sample.
/// - If a peer was suspected, the sample ends at the moment of suspicion.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Phi {
    options: PhiOptions,
    interval: Duration,
    /// How many standard deviations above the mean the threshold lies, in millionths.
    sigmas: u64,
    peers: BTreeMap<NodeId, Arrivals>,
}

/// When heartbeats of one peer arrived.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Arrivals {
    last: Time,
    sequence: u64,
    sent: Time,
    /// In microseconds.
    samples: VecDeque<u64>,
    sum: u64,
    squares: u64,
}

impl Phi {
    /// The detector for peers that send a heartbeat every `interval`.
    pub fn new(options: PhiOptions, interval: Duration) -> Self {
        let sigmas = normal::quantile(f64::from(options.threshold_milli) / 1000.0);
        Phi { options, interval, sigmas, peers: BTreeMap::new() }
    }

    fn min_deviation(&self) -> Duration {
        self.options.min_deviation.unwrap_or(self.interval / 2)
    }

    fn time_limit(&self, arrivals: &Arrivals) -> Duration {
        let mean = arrivals.mean();
        let sigma = arrivals.sigma(self.min_deviation());
        let sigmas = u128::from(self.sigmas) * u128::from(sigma);
        Duration::from_micros(mean + sigmas.div_ceil(1_000_000) as u64)
    }
}

impl Arrivals {
    /// The state after the first heartbeat of a peer, with two samples around the expected
    /// interval.
    fn begin(interval: Duration, sequence: u64, sent: Time, now: Time) -> Self {
        let mut arrivals =
            Arrivals { last: now, sequence, sent, samples: VecDeque::new(), sum: 0, squares: 0 };
        let interval = interval.min(SAMPLE_MAX).as_micros() as u64;
        arrivals.add(interval - interval / 4, u32::MAX);
        arrivals.add(interval + interval / 4, u32::MAX);
        arrivals
    }

    fn add(&mut self, sample: u64, window: u32) {
        let sample = sample.min(SAMPLE_MAX.as_micros() as u64);
        self.samples.push_back(sample);
        self.sum += sample;
        self.squares += sample * sample;
        if self.samples.len() as u64 > u64::from(window.clamp(2, 1000)) {
            let oldest = self.samples.pop_front().unwrap_or_default();
            self.sum -= oldest;
            self.squares -= oldest * oldest;
        }
    }

    fn mean(&self) -> u64 {
        self.sum / self.samples.len() as u64
    }

    fn sigma(&self, floor: Duration) -> u64 {
        let count = self.samples.len() as u128;
        let sum = u128::from(self.sum);
        let variance = (count * u128::from(self.squares) - sum * sum) / (count * count);
        (variance.isqrt() as u64).max(floor.as_micros() as u64).max(1)
    }
}

impl Detector for Phi {
    fn heartbeat(&mut self, peer: NodeId, sequence: u64, sent: Time, now: Time) {
        let time_limit = self.peers.get(&peer).map(|arrivals| self.time_limit(arrivals));
        let (Some(arrivals), Some(time_limit)) = (self.peers.get_mut(&peer), time_limit) else {
            let arrivals = Arrivals::begin(self.interval, sequence, sent, now);
            self.peers.insert(peer, arrivals);
            return;
        };
        // The sequence of a restarted peer begins at 1 again.
        let missed = sequence.saturating_sub(arrivals.sequence);
        let silence = now.since(arrivals.last).min(time_limit).as_micros() as u64;
        let is_regular = sent.since(arrivals.sent) >= self.interval / 2;
        if missed > 0 && is_regular {
            arrivals.add(silence / missed, self.options.window);
        }
        arrivals.last = now;
        arrivals.sequence = sequence;
        arrivals.sent = sent;
    }

    /// The value of phi.
    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        let Some(arrivals) = self.peers.get(&peer) else { return 0.0 };
        let silence = now.since(arrivals.last).as_micros() as f64;
        let sigma = arrivals.sigma(self.min_deviation()) as f64;
        normal::tail((silence - arrivals.mean() as f64) / sigma)
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        let arrivals = self.peers.get(&peer)?;
        Some(arrivals.last.after(self.time_limit(arrivals)))
    }

    fn evidence(&self, peer: NodeId, now: Time) -> String {
        let Some(arrivals) = self.peers.get(&peer) else {
            return format!("no heartbeat of {peer} was received");
        };
        let millis = |micros: u64| micros as f64 / 1000.0;
        format!(
            "{peer} was silent for {} ms: phi {:.1}, suspected from {} on; mean {:.1} ms, sigma \
             {:.1} ms",
            now.since(arrivals.last).as_millis(),
            self.suspicion(peer, now),
            f64::from(self.options.threshold_milli) / 1000.0,
            millis(arrivals.mean()),
            millis(arrivals.sigma(self.min_deviation())),
        )
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        for arrivals in self.peers.values_mut() {
            arrivals.last = arrivals.last.after(late).min(now);
        }
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.peers.retain(|peer, _| peers.contains(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::f64::consts::LOG10_2;

    const PEER: NodeId = NodeId(2);
    const SECOND: u64 = 1_000_000;

    /// A detector with this window. Peers send a heartbeat every 50 ms.
    fn phi(window: u32) -> Phi {
        Phi::new(PhiOptions { window, ..PhiOptions::default() }, Duration::from_millis(50))
    }

    fn near(one: f64, other: f64) -> bool {
        (one - other).abs() < 1e-9
    }

    #[test]
    fn the_lower_bound_of_the_deviation_follows_the_heartbeat_interval() {
        for millis in [50, 500] {
            let phi = Phi::new(PhiOptions::default(), Duration::from_millis(millis));
            assert_eq!(phi.min_deviation(), Duration::from_millis(millis / 2));
        }
    }

    #[test]
    fn phi_is_defined_from_the_first_heartbeat() {
        let mut phi = phi(100);
        assert!(phi.suspects(PEER, Time(0)), "no heartbeat yet");
        assert_eq!((phi.deadline(PEER), phi.suspicion(PEER, Time(0))), (None, 0.0));
        phi.heartbeat(PEER, 1, Time(0), Time(SECOND));
        // Samples 37.5 and 62.5 ms: mean 50, deviation 12.5, so the minimum of 25 applies. (50 -
        // 50) / 25 = 0 sigma: 1 in 2.
        assert!(near(phi.suspicion(PEER, Time(SECOND + 50_000)), LOG10_2));
        // (150 - 50) / 25 = 4 sigma: Q(4) = 3.167124183311992e-5.
        assert!(near(phi.suspicion(PEER, Time(SECOND + 150_000)), 4.499_334_907_556_478));
        // phi 8 is 5.612002 sigma: 50 + 5.612002 * 25 = 190.30005 ms, in whole microseconds.
        assert_eq!(phi.deadline(PEER), Some(Time(SECOND + 190_301)));
        assert!(!phi.suspects(PEER, Time(SECOND + 190_300)));
        assert!(phi.suspicion(PEER, Time(SECOND + 190_300)) < 8.0);
        assert!(phi.suspects(PEER, Time(SECOND + 190_301)));
        assert!(phi.suspicion(PEER, Time(SECOND + 190_301)) >= 8.0);
        assert_eq!(
            phi.evidence(PEER, Time(SECOND + 190_301)),
            "n2 was silent for 190 ms: phi 8.0, suspected from 8 on; mean 50.0 ms, sigma 25.0 ms"
        );
        assert!(phi.suspicion(PEER, Time(u64::MAX)).is_finite());
    }

    #[test]
    fn mean_and_deviation_follow_the_samples() {
        let mut phi = phi(100);
        phi.heartbeat(PEER, 1, Time(0), Time(SECOND));
        phi.heartbeat(PEER, 2, Time(50_000), Time(SECOND + 110_000));
        // 37.5, 62.5, 110: mean 70; variance (32.5^2 + 7.5^2 + 40^2) / 3 = 904.1666; sigma 30.069.
        // 70 + 5.612002 * 30.069 = 238.7472...
        assert_eq!(phi.deadline(PEER), Some(Time(SECOND + 110_000 + 238_748)));
        // (130.138 - 70) / 30.069 = 2 sigma.
        let two = phi.suspicion(PEER, Time(SECOND + 110_000 + 130_138));
        assert!(near(two, 1.643_016_080_140_936_8), "{two}");
    }

    #[test]
    fn lost_heartbeats_divide_the_time_and_early_ones_are_no_samples() {
        let samples = |phi: &Phi| Vec::from(phi.peers[&PEER].samples.clone());
        let mut phi = phi(4);
        phi.heartbeat(PEER, 1, Time(0), Time(SECOND));
        // Two heartbeats were lost: 150 ms for 3 intervals.
        phi.heartbeat(PEER, 4, Time(150_000), Time(SECOND + 150_000));
        assert_eq!(samples(&phi), [37_500, 62_500, 50_000]);
        // Sent 10 ms after the last one: not a sample, but the time without heartbeats starts
        // again.
        phi.heartbeat(PEER, 5, Time(160_000), Time(SECOND + 161_000));
        assert_eq!(samples(&phi).len(), 3);
        assert!(phi.deadline(PEER) > Some(Time(SECOND + 161_000 + 190_000)));
        // After the next regular samples the window of 4 is full, and the oldest sample is removed.
        phi.heartbeat(PEER, 6, Time(210_000), Time(SECOND + 213_000));
        phi.heartbeat(PEER, 7, Time(260_000), Time(SECOND + 261_000));
        assert_eq!(samples(&phi), [62_500, 50_000, 52_000, 48_000]);
        let arrivals = &phi.peers[&PEER];
        assert_eq!(arrivals.sum, 212_500);
        // 3906.25 + 2500 + 2704 + 2304 square milliseconds.
        assert_eq!(arrivals.squares, 11_414_250_000);
        // The peer restarted: its sequence begins at 1, and the samples are kept.
        phi.heartbeat(PEER, 1, Time(0), Time(SECOND + 900_000));
        assert_eq!(samples(&phi).len(), 4);
        assert_eq!(phi.peers[&PEER].last, Time(SECOND + 900_000));
    }

    #[test]
    fn a_sample_ends_at_the_moment_of_suspicion() {
        let mut phi = phi(100);
        phi.heartbeat(PEER, 1, Time(0), Time(SECOND));
        phi.heartbeat(PEER, 2, Time(50_000), Time(SECOND + 5_000_000));
        assert_eq!(phi.peers[&PEER].samples.back(), Some(&190_301), "not 5 s");
        // If such long intervals repeat, they become the norm, and the time limit grows.
        let before = phi.deadline(PEER).map(|at| at.since(Time(SECOND + 5_000_000)));
        for beat in 1..20 {
            let now = Time(SECOND + 5_000_000 + beat * 400_000);
            phi.heartbeat(PEER, 2 + beat, Time(50_000 + beat * 50_000), now);
        }
        let now = Time(SECOND + 5_000_000 + 19 * 400_000);
        assert!(phi.deadline(PEER).map(|at| at.since(now)) > before);
        assert!(!phi.suspects(PEER, now.after(Duration::from_millis(400))));
    }

    #[test]
    fn time_in_which_this_node_was_stopped_does_not_count() {
        let mut phi = phi(100);
        phi.heartbeat(PEER, 1, Time(0), Time(SECOND));
        phi.discount_pause(Duration::from_secs(5), Time(SECOND + 5_100_000));
        assert_eq!(phi.deadline(PEER), Some(Time(SECOND + 5_190_301)));
        phi.retain(&BTreeSet::new());
        assert_eq!(phi.deadline(PEER), None);
    }
}
