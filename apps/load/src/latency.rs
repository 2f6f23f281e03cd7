//! Latency of operations.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// A latency histogram with a precision of three digits.
#[derive(Clone, Debug)]
pub struct Latency {
    micros: Histogram<u64>,
    succeeded: u64,
}

/// Latency quantiles in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Quantiles {
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The 99.9th percentile.
    pub p999_us: u64,
    /// The maximum.
    pub max_us: u64,
}

/// The number of operations and their latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct LatencySummary {
    /// The number of operations that succeeded.
    pub count: u64,
    /// The latency of all operations, including the other ones.
    #[serde(flatten)]
    pub quantiles: Quantiles,
}

impl Default for Latency {
    fn default() -> Self {
        Latency {
            micros: Histogram::new(3).expect("three digits are within its range"),
            succeeded: 0,
        }
    }
}

impl Latency {
    /// Records the latency of an operation that succeeded.
    pub fn record(&mut self, duration: Duration) {
        self.record_uncounted(duration, 1);
        self.succeeded += 1;
    }

    /// Adds operations to the quantiles only, as for those that did not succeed.
    pub(crate) fn record_uncounted(&mut self, duration: Duration, count: u64) {
        // The histogram resizes itself. Recording fails only for durations above 500,000 years.
        self.micros.record_n(duration.as_micros() as u64, count).ok();
    }

    /// The number and the quantiles of all recorded latencies.
    pub fn summary(&self) -> LatencySummary {
        let quantiles = Quantiles {
            p50_us: self.micros.value_at_quantile(0.5),
            p99_us: self.micros.value_at_quantile(0.99),
            p999_us: self.micros.value_at_quantile(0.999),
            max_us: self.micros.max(),
        };
        LatencySummary { count: self.succeeded, quantiles }
    }
}

/// A table in milliseconds with one row for each kind of operation.
pub fn table(rows: &[(&str, LatencySummary)]) -> String {
    let mut text = format!(
        "{:10} {:>10} {:>10} {:>10} {:>10} {:>10}",
        "ms", "count", "p50", "p99", "p99.9", "max"
    );
    for (name, LatencySummary { count, quantiles }) in rows {
        let Quantiles { p50_us, p99_us, p999_us, max_us } = quantiles;
        text.push_str(&format!("\n{name:10} {count:>10}"));
        for micros in [p50_us, p99_us, p999_us, max_us] {
            text.push_str(&format!(" {:>10.2}", *micros as f64 / 1000.0));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_match_the_recorded_latencies() {
        let mut latency = Latency::default();
        for millis in 1..=100 {
            latency.record(Duration::from_millis(millis));
        }
        let LatencySummary { count, quantiles } = latency.summary();
        assert_eq!(count, 100);
        assert!((49_000..51_000).contains(&quantiles.p50_us));
        assert!((99_900..100_200).contains(&quantiles.max_us));
        latency.record(Duration::from_secs(3600));
        assert!(latency.summary().quantiles.max_us > 3_590_000_000);
    }

    #[test]
    fn the_table_is_aligned_even_with_an_empty_row() {
        let mut some = Latency::default();
        let none = Latency::default();
        some.record(Duration::from_micros(1234));
        let table = table(&[("incr", some.summary()), ("get", none.summary())]);
        let lines: Vec<_> = table.lines().collect();
        assert!(lines[1].contains("1.23"), "{table}");
        assert!(lines.iter().all(|line| line.len() == lines[0].len()), "{table}");
    }
}
