//! Medians, percentiles and rates, each with its 95 % confidence interval.

use std::fmt;
use std::time::Duration;

use paxos_core::Random;
use statrs::distribution::{ChiSquared, ContinuousCDF, StudentsT};

/// The number of resamples for a bootstrap interval.
const RESAMPLES: usize = 2000;

/// A value with its 95 % confidence interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    /// The value.
    pub value: f64,
    /// The lower bound.
    pub low: f64,
    /// The upper bound.
    pub high: f64,
}

impl Estimate {
    /// Whether the interval lies on one side of zero.
    pub fn excludes_zero(&self) -> bool {
        self.low > 0.0 || self.high < 0.0
    }

    /// The estimate of the absolute value, if the interval excludes zero.
    pub fn magnitude(self) -> Self {
        if self.value < 0.0 {
            Estimate { value: -self.value, low: -self.high, high: -self.low }
        } else {
            self
        }
    }

    /// A rate as text. Without any event, that is its upper bound.
    pub fn as_rate(&self) -> String {
        if self.value == 0.0 { format!("< {}", rounded(self.high)) } else { self.to_string() }
    }

    fn covering(self, other: Estimate) -> Self {
        Estimate { low: self.low.min(other.low), high: self.high.max(other.high), ..self }
    }
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [value, low, high] = [self.value, self.low, self.high].map(rounded);
        f.pad(&format!("{value} [{low}, {high}]"))
    }
}

/// A number with at least two significant digits.
pub fn rounded(value: f64) -> String {
    match value.abs() {
        ..1e-6 => "0".to_owned(),
        small @ ..9.95 => {
            format!("{value:.*}", 1 + (-(small / 0.995).log10()).ceil().max(0.0) as usize)
        }
        _ => format!("{value:.0}"),
    }
}

/// A duration in milliseconds.
pub fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// The quantile `q`, from 0 to 1, with linear interpolation between neighbours. NaN if there are no
/// values.
pub fn quantile(values: &[f64], q: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let Some(last) = sorted.len().checked_sub(1) else { return f64::NAN };
    let place = q * last as f64;
    let below = sorted[place.floor() as usize];
    let above = sorted[place.ceil() as usize];
    below + (above - below) * place.fract()
}

/// The arithmetic mean.
pub fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// The mean with Student's interval. A single value has no bounds.
pub fn mean_estimate(sample: &[f64]) -> Estimate {
    around(mean(sample), variance_of_mean(sample), sample.len())
}

/// The difference of the means of two independent samples. The interval has the degrees of freedom
/// of the smaller one, which errs on the wide side.
pub fn difference_of_means(one: &[f64], other: &[f64]) -> Estimate {
    let variance = variance_of_mean(one) + variance_of_mean(other);
    around(mean(one) - mean(other), variance, one.len().min(other.len()))
}

fn variance_of_mean(sample: &[f64]) -> f64 {
    let mean = mean(sample);
    let count = sample.len() as f64;
    sample.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (count - 1.0) / count
}

fn around(value: f64, variance: f64, count: usize) -> Estimate {
    let student = StudentsT::new(0.0, 1.0, count as f64 - 1.0);
    let half =
        student.map_or(f64::INFINITY, |student| student.inverse_cdf(0.975) * variance.sqrt());
    Estimate { value, low: value - half, high: value + half }
}

/// A statistic of a sample, with its percentile bootstrap interval (Efron 1979). The random seed is
/// fixed, so that the same sample always gives the same interval.
pub fn bootstrap(sample: &[f64], statistic: impl Fn(&[f64]) -> f64) -> Estimate {
    let mut random = Random::new(0x5eed);
    let mut draw = || {
        let place = |_| sample[random.below(sample.len() as u64) as usize];
        statistic(&sample.iter().enumerate().map(place).collect::<Vec<_>>())
    };
    let resampled: Vec<_> = (0..RESAMPLES).map(|_| draw()).collect();
    Estimate {
        value: statistic(sample),
        low: quantile(&resampled, 0.025),
        high: quantile(&resampled, 0.975),
    }
}

/// Events per hour, with the exact interval of a Poisson rate (Garwood 1936). Valid only if the
/// events are independent of each other.
pub fn rate(events: u64, hours: f64) -> Estimate {
    let bound = |degrees: u64, p: f64| {
        if degrees == 0 {
            return 0.0;
        }
        ChiSquared::new(degrees as f64).map_or(0.0, |chi| chi.inverse_cdf(p) / 2.0)
    };
    Estimate {
        value: events as f64 / hours,
        low: bound(2 * events, 0.025) / hours,
        high: bound(2 * events + 2, 0.975) / hours,
    }
}

/// Events per hour, for events that may occur in bursts. The interval is bootstrapped over the
/// event counts of runs of equal length. If there was no event at all, it is the interval of
/// [`rate`].
pub fn bursts(counts: &[u64], hours: f64) -> Estimate {
    let sum: u64 = counts.iter().sum();
    if sum == 0 {
        return rate(0, hours);
    }
    let runs_per_hour = counts.len() as f64 / hours;
    let rates: Vec<_> = counts.iter().map(|events| *events as f64 * runs_per_hour).collect();
    bootstrap(&rates, mean)
}

/// Like [`bursts`], but never narrower than [`rate`]. A bootstrap is too sure of a few events.
pub fn cautious_rate(counts: &[u64], hours: f64) -> Estimate {
    bursts(counts, hours).covering(rate(counts.iter().sum(), hours))
}

/// The difference of two rates, from their counts in the same periods. The interval is never
/// narrower than that of two independent Poisson counts.
pub fn difference_of_rates(one: &[u64], other: &[u64], hours: f64) -> Estimate {
    let periods_per_hour = one.len() as f64 / hours;
    let difference = |(one, other): (&u64, &u64)| (*one as f64 - *other as f64) * periods_per_hour;
    let paired = mean_estimate(&one.iter().zip(other).map(difference).collect::<Vec<_>>());
    let events = one.iter().chain(other).sum::<u64>() as f64;
    let value = paired.value;
    let half = (1.96 * events.sqrt() + 1.0) / hours;
    paired.covering(Estimate { value, low: value - half, high: value + half })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_of_a_mean_is_that_of_student() {
        // The standard error is 0.707, and t is 2.776 for 4 degrees of freedom.
        assert_eq!(mean_estimate(&[1.0, 2.0, 3.0, 4.0, 5.0]).to_string(), "3.0 [1.0, 5.0]");
        assert!(!mean_estimate(&[7.0]).excludes_zero());
    }

    #[test]
    fn a_few_events_decide_nothing_and_none_give_an_upper_bound() {
        let events = |count: usize| (0..60).map(|at| u64::from(at < count)).collect::<Vec<_>>();
        assert!(!difference_of_rates(&events(5), &events(0), 1.0).excludes_zero());
        assert!(difference_of_rates(&events(10), &events(0), 1.0).excludes_zero());
        assert_eq!(cautious_rate(&events(0), 10.0).as_rate(), "< 0.37");
        assert_eq!(cautious_rate(&events(0), 1000.0).as_rate(), "< 0.0037");
        assert!(cautious_rate(&events(1), 1.0).high > 5.5);
    }

    #[test]
    fn interval_of_bursts_reflects_differences_between_runs() {
        let even = bursts(&[5; 20], 2.0);
        assert_eq!(even, Estimate { value: 50.0, low: 50.0, high: 50.0 });
        let mut one = [0; 20];
        one[3] = 100;
        let burst = bursts(&one, 2.0);
        assert!(burst.value == 50.0 && burst.low < 1.0 && burst.high > 100.0, "{burst:?}");
        assert_eq!(bursts(&[0; 20], 2.0), rate(0, 2.0));
    }

    #[test]
    fn quantiles_are_interpolated() {
        let values = [4.0, 1.0, 3.0, 2.0];
        assert_eq!(quantile(&values, 0.5), 2.5);
        assert_eq!((quantile(&values, 0.0), quantile(&values, 1.0)), (1.0, 4.0));
        assert!((quantile(&values, 0.95) - 3.85).abs() < 1e-12);
        assert!(quantile(&[], 0.5).is_nan());
        assert_eq!(mean(&values), 2.5);
    }

    #[test]
    fn bootstrap_interval_is_plausible_and_repeatable() {
        let sample: Vec<_> = (0..100).map(f64::from).collect();
        let of = || bootstrap(&sample, |values| quantile(values, 0.5));
        let Estimate { value, low, high } = of();
        assert_eq!(of(), of());
        assert_eq!(value, 49.5);
        // The 95 % interval of the median of 100 values reaches from the 40th to the 61st value.
        assert!((36.0..44.0).contains(&low) && (55.0..63.0).contains(&high), "{low} {high}");
        assert_eq!(bootstrap(&[7.0; 9], mean), Estimate { value: 7.0, low: 7.0, high: 7.0 });
    }

    #[test]
    fn rate_intervals_match_published_values() {
        let near = |one: f64, other: f64| (one - other).abs() < 0.001;
        // Garwood's table: 0 to 3.689 for no events, 1.623 to 11.668 for five events.
        let Estimate { value, low, high } = rate(0, 1.0);
        assert!(value == 0.0 && low == 0.0 && near(high, 3.689), "{high}");
        let Estimate { value, low, high } = rate(5, 0.5);
        assert!(value == 10.0 && near(low / 2.0, 1.623) && near(high / 2.0, 11.668));
    }
}
