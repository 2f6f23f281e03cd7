//! The setting that a trace recommends.

use std::time::Duration;

use paxos_core::CampaignOrder;

use super::quality::Quality;
use super::sweep::{Curve, Sweep, default_limit};
use crate::setup::policy::Policy;
use crate::statistics::millis;

/// No limit is shorter than this many intervals, so that two heartbeats in a row can be lost.
const INTERVALS_MIN: f64 = 3.25;

/// Another detector replaces the first one only if it needs at most this share of its time.
const GAIN: f64 = 0.9;

/// The fastest setting with at most this many mistakes per hour; `None` if there is none. A trace
/// that is too short to show that rate gives no setting below the default.
pub fn recommended(sweep: &Sweep, per_hour: f64) -> Option<&Quality> {
    let mut settings = sweep.curves.iter().filter_map(|curve| safe_setting(sweep, curve, per_hour));
    let first = settings.next()?;
    let fastest = settings.min_by(|one, other| one.detection_ms.total_cmp(&other.detection_ms));
    Some(fastest.filter(|point| point.detection_ms <= GAIN * first.detection_ms).unwrap_or(first))
}

/// The policy with a detector of a sweep. A detector of a user leaves `suspect_after` open, so it
/// gets the time within which it detects a crash.
pub fn policy(quality: &Quality, order: CampaignOrder) -> Policy {
    let mut policy = Policy::new(quality.detector.clone(), order);
    if policy.detector.family.is_own() {
        let interval = policy.detector.interval;
        let limit = (quality.detection_ms + millis(interval / 2)).round() as u64;
        policy.suspect_after =
            Duration::from_millis(limit).clamp(2 * interval, 20 * default_limit(interval));
    }
    policy
}

fn safe_setting<'a>(sweep: &Sweep, curve: &'a Curve, per_hour: f64) -> Option<&'a Quality> {
    let fastest = curve.fastest_within(per_hour)?;
    let interval = millis(fastest.detector.interval);
    let is_too_short = curve.resolution() > per_hour;
    if is_too_short
        && sweep.is_matched(curve)
        && fastest.detector.value <= curve.matched.detector.value
    {
        return Some(&curve.matched);
    }
    let least = if is_too_short {
        millis(default_limit(fastest.detector.interval))
    } else {
        INTERVALS_MIN * interval
    };
    curve.points.iter().filter(|point| point.detector.value >= fastest.detector.value).find(
        |point| {
            let limit = point.detector.limit().map_or(point.detection_ms + interval / 2.0, millis);
            limit >= least
        },
    )
}
