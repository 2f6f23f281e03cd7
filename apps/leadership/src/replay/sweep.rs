//! The quality of each detector over the whole range of its parameter.

use std::time::Duration;

use leadership_traces::PackedTrace;
use paxos_core::ElectionOptions;

use super::quality::Quality;
use crate::files::{self, CsvLine};
use crate::parallel::Jobs;
use crate::setup::detector::{Family, Tuned};
use crate::statistics::{millis, rate};

/// The number of values in a sweep. The limits of built-in detectors rise by 5 % each time.
const VALUES: u32 = 72;

/// The most steps of a search for a detection time.
const BISECTIONS: u32 = 16;

/// See [`Curve::neighbours`].
pub const TOLERANCE: f64 = 0.01;

/// The sweeps of several detectors on one trace.
pub struct Sweep {
    /// The detection time that the default detector has with its default limit.
    pub detection_ms: f64,
    pub curves: Vec<Curve>,
}

/// The sweep of one detector.
pub struct Curve {
    /// By rising parameter.
    pub points: Vec<Quality>,
    /// With the parameter that comes nearest to [`Sweep::detection_ms`].
    pub matched: Quality,
    /// A little faster, and a little slower. Under independent loss the curve has steps, and on a
    /// step a few microseconds would decide a comparison.
    pub neighbours: [Quality; 2],
}

impl Sweep {
    /// Leaves out the oracle, and the adaptive detector if the trace has no round trips.
    pub fn of(families: &[Family], trace: &PackedTrace, jobs: Jobs, noun: &str) -> Self {
        let default = if trace.round_trip.is_some() { Family::Adaptive } else { Family::Fixed };
        let limit = millis(default_limit(trace.interval));
        let default = Quality::of(default.tuned(limit, trace.interval), trace);
        let is_replayed = |family: &&Family| match family {
            Family::Oracle => false,
            Family::Adaptive => trace.round_trip.is_some(),
            _ => true,
        };
        let families: Vec<_> = families.iter().filter(is_replayed).collect();
        let tasks: Vec<_> = families.iter().flat_map(|family| values(family, trace)).collect();
        let points = jobs.map(noun, &tasks, |tuned| Quality::of(tuned.clone(), trace));
        let curves = jobs.map(noun, &families, |family| {
            let points: Vec<_> =
                points.iter().filter(|point| point.detector.family == **family).cloned().collect();
            let matched = if default.detector.family == **family {
                default.clone()
            } else {
                nearest(&points, default.detection_ms, trace)
            };
            let neighbours = [1.0 - TOLERANCE, 1.0 + TOLERANCE]
                .map(|share| nearest(&points, share * default.detection_ms, trace));
            Curve { points, matched, neighbours }
        });
        Sweep { detection_ms: default.detection_ms, curves }
    }

    /// Whether a detector has reached the common detection time, within 2 % or 1 ms.
    pub fn is_matched(&self, curve: &Curve) -> bool {
        (curve.matched.detection_ms - self.detection_ms).abs()
            <= (0.02 * self.detection_ms).max(1.0)
    }

    /// The lines of a CSV file: each point, and each matched one.
    pub fn lines(&self) -> Vec<CsvLine> {
        let line = |point: &Quality, is_matched: bool| {
            let rate = point.rate();
            files::line([
                ("detector", point.detector.family.to_string()),
                ("parameter", point.detector.value.to_string()),
                ("matched", is_matched.to_string()),
                ("detection_ms", format!("{:.3}", point.detection_ms)),
                ("mistakes", point.count().to_string()),
                ("mistakes_per_hour", format!("{:.4}", rate.value)),
                ("mistakes_per_hour_low", format!("{:.4}", rate.low)),
                ("mistakes_per_hour_high", format!("{:.4}", rate.high)),
                ("mistake_ms", point.mistake_ms().map(|ms| format!("{ms:.3}")).unwrap_or_default()),
                ("query_accuracy", format!("{:.9}", point.accuracy())),
            ])
        };
        let lines = self.curves.iter().flat_map(|curve| {
            curve.points.iter().map(|point| line(point, false)).chain([line(&curve.matched, true)])
        });
        lines.collect()
    }
}

impl Curve {
    pub fn family(&self) -> &Family {
        &self.matched.detector.family
    }

    /// The fastest point from which on all have at most this many mistakes per hour, with 95 %
    /// confidence. If the trace is too short to show that, the points must have no mistake.
    pub fn fastest_within(&self, per_hour: f64) -> Option<&Quality> {
        let is_good = |point: &&Quality| point.count() == 0 || point.rate().high <= per_hour;
        self.points.iter().rev().take_while(is_good).last()
    }

    /// The rate below which a trace of this length shows nothing.
    pub fn resolution(&self) -> f64 {
        rate(0, self.matched.hours()).high
    }
}

/// The default `suspect_after`, or as many intervals as it has by default if they are longer.
pub fn default_limit(interval: Duration) -> Duration {
    let ElectionOptions { heartbeat_interval, suspect_after, .. } = ElectionOptions::default();
    interval.mul_f64(suspect_after.div_duration_f64(heartbeat_interval)).max(suspect_after)
}

/// Values with equal ratios if all are positive, and otherwise with equal steps.
fn values(family: &Family, trace: &PackedTrace) -> Vec<Tuned> {
    let round_trip = trace.round_trip.unwrap_or_default();
    let (low, high) = family.values(trace.interval, round_trip).into_inner();
    let value = |step: u32| match f64::from(step) / f64::from(VALUES - 1) {
        share if low > 0.0 => low * (high / low).powf(share),
        share => low + (high - low) * share,
    };
    let mut values: Vec<_> =
        (0..VALUES).map(|step| family.tuned(value(step), trace.interval)).collect();
    values.dedup();
    values
}

/// Bisects between the two points around this detection time.
fn nearest(points: &[Quality], detection_ms: f64, trace: &PackedTrace) -> Quality {
    let above = points.iter().position(|point| point.detection_ms >= detection_ms);
    let above = above.unwrap_or(points.len() - 1);
    let mut low = points[above.saturating_sub(1)].clone();
    let mut high = points[above].clone();
    for _ in 0..BISECTIONS {
        let value = f64::midpoint(low.detector.value, high.detector.value);
        let middle = low.detector.family.tuned(value, trace.interval);
        if middle == low.detector || middle == high.detector {
            break;
        }
        match Quality::of(middle, trace) {
            middle if middle.detection_ms < detection_ms => low = middle,
            middle => high = middle,
        }
    }
    let distance = |point: &Quality| (point.detection_ms - detection_ms).abs();
    if distance(&low) < distance(&high) { low } else { high }
}
