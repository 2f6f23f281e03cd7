//! The answer for one network, in sentences. A difference counts only if its 95 % interval excludes
//! zero.

use paxos_core::CampaignOrder::{Random, Ranked};

use super::results::{NetworkResults, PolicyResults};
use crate::replay::sweep::{Curve, TOLERANCE};
use crate::setup::detector::Family;
use crate::setup::policy::Policy;
use crate::statistics::{Estimate, difference_of_rates, mean, rounded};

/// The rate of mistakes per hour for which the fastest settings are named.
const PER_HOUR: f64 = 1.0;

/// Which policy suits a network, and why.
pub struct Answer {
    /// The best policy. Without a clear difference, it has the default detector and order.
    pub policy: Policy,
    pub headline: String,
    pub reasons: Vec<String>,
}

impl Answer {
    pub fn of(results: &NetworkResults<'_>) -> Self {
        let best = best_detector(results);
        let [random, ranked] = [Random, Ranked]
            .map(|order| results.policy(best.family(), order).expect("each has both orders"));
        let gain = ranked.outage_against(random);
        let chosen = if gain.low > 0.0 { random } else { ranked };
        let order = if gain.excludes_zero() {
            format!("{} campaigns", chosen.policy.order)
        } else {
            "either order of campaigns".to_owned()
        };
        let headline = match chosen.unfinished() + results.heartbeat().unfinished() {
            0 => format!(
                "Detector {} with {order}. {}",
                best.family(),
                against_heartbeat(results, chosen)
            ),
            _ => "No answer: some outages had not ended when their run ended. The outages below \
                  are lower bounds."
                .to_owned(),
        };
        let orders = format!(
            "Order: with ranked campaigns, the outage is {} with random ones.",
            longer(gain)
        );
        let reasons = [
            Some(orders),
            Some(mistakes(results)),
            outages(results),
            Some(speeds(results)),
            oracle(results),
        ];
        let reasons =
            reasons.into_iter().flatten().chain(warnings(results)).chain(too_many(best)).collect();
        Answer { policy: chosen.policy.clone(), headline, reasons }
    }
}

/// The detector with the fewest mistakes, if it has clearly fewer than the default one. Otherwise
/// the first with clearly shorter outages and no more mistakes. Otherwise the default one.
fn best_detector<'a>(results: &'a NetworkResults<'_>) -> &'a Curve {
    let is_sound = |curve: &&Curve| {
        results.sweep.is_matched(curve)
            && slower_in_clusters(results, curve).is_none()
            && results.policy(curve.family(), Ranked).is_some_and(|runs| runs.unfinished() == 0)
    };
    let sound = || results.sweep.curves.iter().filter(is_sound);
    let safer = sound().filter(|curve| {
        against_default(results, curve).is_some_and(|difference| difference.value < 0.0)
    });
    let is_faster = |curve: &&Curve| {
        curve.matched.count() <= results.sweep.curves[0].matched.count()
            && faster_in_clusters(results, curve).is_some()
    };
    let best = safer.min_by_key(|curve| curve.matched.count()).or_else(|| sound().find(is_faster));
    best.unwrap_or(&results.sweep.curves[0])
}

/// The mistakes per hour beyond those of the default detector, on the same heartbeats. `None`
/// unless the difference is clear, also with a slightly shorter or longer detection time.
fn against_default(results: &NetworkResults<'_>, curve: &Curve) -> Option<Estimate> {
    let default = &results.sweep.curves[0].matched;
    let [faster, slower] = &curve.neighbours;
    let all = [&curve.matched, faster, slower]
        .map(|point| difference_of_rates(&point.mistakes, &default.mistakes, default.hours()));
    let is_clear = all.iter().all(|difference| difference.low > 0.0)
        || all.iter().all(|difference| difference.high < 0.0);
    (is_clear && *curve.family() != Family::Adaptive).then_some(all[0])
}

/// The time by which the outages of a detector exceed those of the default one.
fn outage_excess(results: &NetworkResults<'_>, curve: &Curve) -> Option<Estimate> {
    let default = results.policy(&Family::Adaptive, Ranked)?;
    Some(results.policy(curve.family(), Ranked)?.outage_against(default))
}

/// The excess, if it is clearly more than a quarter of the detection time.
fn slower_in_clusters(results: &NetworkResults<'_>, curve: &Curve) -> Option<Estimate> {
    outage_excess(results, curve).filter(|excess| excess.low > results.sweep.detection_ms / 4.0)
}

/// The gain, if it is clearly more than a twentieth of the detection time.
fn faster_in_clusters(results: &NetworkResults<'_>, curve: &Curve) -> Option<Estimate> {
    let excess = outage_excess(results, curve);
    excess
        .filter(|excess| excess.high < -results.sweep.detection_ms / 20.0)
        .map(Estimate::magnitude)
}

/// Completes "the outage is ... with the other".
fn longer(difference: Estimate) -> String {
    if !difference.excludes_zero() {
        format!("not clearly different ({difference} ms) from that")
    } else if difference.value < 0.0 {
        format!("{} ms shorter than", difference.magnitude())
    } else {
        format!("{difference} ms longer than")
    }
}

fn against_heartbeat(results: &NetworkResults<'_>, chosen: &PolicyResults) -> String {
    let outage = mean(&chosen.outages());
    let messages = chosen.election_messages();
    if chosen.policy.is_heartbeat() {
        return format!(
            "That is the policy heartbeat-random. A crash of the leader stops the service for \
             {outage:.0} ms, at {messages:.0} election messages per second."
        );
    }
    format!(
        "A crash of the leader stops the service for {outage:.0} ms, which is {} with the policy \
         heartbeat-random. It costs {messages:.1} election messages per second, against {:.1}.",
        longer(chosen.outage_against(results.heartbeat())),
        results.heartbeat().election_messages(),
    )
}

fn mistakes(results: &NetworkResults<'_>) -> String {
    let sweep = &results.sweep;
    let curves = || sweep.curves.iter().filter(|curve| sweep.is_matched(curve));
    let start = format!("Detector: at a detection time of {:.0} ms", sweep.detection_ms);
    let default = &sweep.curves[0].matched;
    if curves().all(|curve| curve.matched.count() == 0) {
        let hours = rounded(default.hours());
        let rate = default.rate().as_rate();
        return format!("{start}, none makes a mistake in {hours} h: {rate} per hour.");
    }
    let rates =
        curves().map(|curve| format!("{} {}", curve.family(), curve.matched.rate().as_rate()));
    let differences = curves().filter_map(|curve| {
        let difference = against_default(results, curve)?;
        let side = if difference.value < 0.0 { "fewer" } else { "more" };
        Some(format!("{} makes {} {side}", curve.family(), difference.magnitude()))
    });
    let verdict = match join(differences) {
        none if none.is_empty() => format!(
            "No clear difference to adaptive survives a change of that time by {} %",
            100.0 * TOLERANCE
        ),
        differences => format!("On the same heartbeats, {differences} than adaptive"),
    };
    format!("{start}, the mistakes per hour are {}. {verdict}.", join(rates))
}

fn outages(results: &NetworkResults<'_>) -> Option<String> {
    let curves = results.sweep.curves.iter().filter(|curve| results.sweep.is_matched(curve));
    let curves = curves.filter(|curve| {
        against_default(results, curve).is_none_or(|difference| difference.value < 0.0)
    });
    let gains = curves.filter_map(|curve| {
        Some(format!("{} ms with {}", faster_in_clusters(results, curve)?, curve.family()))
    });
    let gains = Some(join(gains)).filter(|gains| !gains.is_empty())?;
    Some(format!("Outage: at that detection time, it is shorter than with adaptive by {gains}."))
}

fn speeds(results: &NetworkResults<'_>) -> String {
    let times = results.sweep.curves.iter().map(|curve| match curve.fastest_within(PER_HOUR) {
        Some(point) => {
            format!(
                "{} {:.0} ms ({})",
                curve.family(),
                point.detection_ms,
                point.detector.setting()
            )
        }
        None => format!("none for {}", curve.family()),
    });
    let rate = rounded(results.sweep.curves[0].resolution().max(PER_HOUR));
    format!(
        "Speed: the shortest detection times for at most {rate} mistakes per hour are {}.",
        join(times)
    )
}

fn oracle(results: &NetworkResults<'_>) -> Option<String> {
    let outage = mean(&results.policy(&Family::Oracle, Ranked)?.outages());
    Some(format!(
        "Control: with the oracle, which needs no time to detect, the outage is {outage:.0} ms."
    ))
}

/// What makes a comparison unfair, or points to a fault of a detector.
fn warnings(results: &NetworkResults<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    for curve in &results.sweep.curves {
        let name = curve.family();
        let detection = curve.matched.detection_ms;
        let ends = curve.points.first().zip(curve.points.last());
        if ends.is_some_and(|(first, last)| first.detection_ms >= last.detection_ms) {
            warnings.push(format!("Warning: a larger value does not make {name} wait longer."));
        }
        if !results.sweep.is_matched(curve) {
            warnings.push(format!(
                "Warning: no value gives {name} the detection time of the others. The nearest is \
                 {detection:.0} ms, with {}. Mistakes per hour: {}.",
                curve.matched.detector.setting(),
                curve.matched.rate().as_rate(),
            ));
        } else if let Some(excess) = slower_in_clusters(results, curve) {
            warnings.push(format!(
                "Warning: in a cluster, the outage with {name} is {excess} ms longer than with \
                 adaptive, although both have the same detection time in the replay."
            ));
        }
    }
    for results in results.policies.iter().filter(|policy| policy.unfinished() > 0) {
        let count = results.unfinished();
        let all = results.outages().len();
        warnings.push(format!(
            "Warning: with {}, {count} of {all} outages had not ended when their run ended.",
            results.policy
        ));
    }
    warnings
}

/// The common detection time compares detectors, and need not suit the network.
fn too_many(best: &Curve) -> Option<String> {
    let rate = Some(best.matched.rate()).filter(|rate| rate.low > 10.0 * PER_HOUR)?;
    let advice = match best.fastest_within(PER_HOUR) {
        Some(point) => format!("Use {} instead", point.detector),
        None => "No setting of the sweep avoids them".to_owned(),
    };
    Some(format!(
        "Warning: these settings make {rate} mistakes per hour on this network. {advice}."
    ))
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}
