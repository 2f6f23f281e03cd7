//! The failure detectors to compare. Each has one parameter that trades speed for mistakes.

use std::fmt::{self, Debug};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::internal::{Chen, Fixed, Phi, normal};
use paxos_core::{Detector, DetectorChoice, Election, PhiOptions};

use crate::statistics::millis;

/// The highest threshold of phi that a cluster file accepts is 64, or just over 16.9 deviations.
const SIGMAS_MAX: f64 = 16.9;

/// A kind of detector.
#[derive(Clone, Debug, PartialEq)]
pub enum Family {
    /// A fixed limit that slow links raise: the default of the product.
    Adaptive,
    Fixed,
    Phi,
    Chen,
    /// The control: it learns of each fault of a leader immediately.
    Oracle,
    Own(Arc<OwnDetector>),
}

/// The detector of a user.
pub struct OwnDetector {
    name: String,
    parameter: String,
    values: RangeInclusive<f64>,
    build: Box<dyn Build>,
}

/// Creates a detector of a type that only the program of the user knows.
trait Build: Send + Sync {
    fn alone(&self, value: f64, interval: Duration) -> Box<dyn Detector>;
    fn within(&self, election: Election, value: f64, interval: Duration) -> Election;
}

/// A detector with a value of its parameter. For a built-in one, that is its limit in milliseconds:
/// the silence that it tolerates after punctual heartbeats on a short link.
#[derive(Clone, Debug, PartialEq)]
pub struct Tuned {
    pub family: Family,
    pub value: f64,
    /// The time between two heartbeats.
    pub interval: Duration,
}

impl Family {
    pub const BUILT_IN: [Family; 5] =
        [Family::Adaptive, Family::Fixed, Family::Phi, Family::Chen, Family::Oracle];

    pub fn name(&self) -> &str {
        match self {
            Family::Adaptive => "adaptive",
            Family::Fixed => "fixed",
            Family::Phi => "phi",
            Family::Chen => "chen",
            Family::Oracle => "oracle",
            Family::Own(own) => &own.name,
        }
    }

    pub fn is_own(&self) -> bool {
        matches!(self, Family::Own(_))
    }

    /// The values of the parameter for a link with this interval and round trip. Below 1.26
    /// intervals, phi would need a threshold that no cluster file accepts.
    pub fn values(&self, interval: Duration, round_trip: Duration) -> RangeInclusive<f64> {
        match self {
            Family::Own(own) => own.values.clone(),
            _ => {
                let longest = (40 * interval).max(Duration::from_secs(2)) + 4 * round_trip;
                (millis(interval) * 1.26).ceil()..=millis(longest).ceil()
            }
        }
    }

    /// The detector with the nearest value that a user would write: whole milliseconds, or four
    /// digits.
    pub fn tuned(&self, value: f64, interval: Duration) -> Tuned {
        let value = match self {
            Family::Own(own) => {
                let rounded: f64 = format!("{value:.3e}").parse().unwrap_or(value);
                rounded.clamp(*own.values.start(), *own.values.end())
            }
            _ => value.round(),
        };
        Tuned { family: self.clone(), value, interval }
    }
}

impl OwnDetector {
    /// See [`Laboratory::detector`](crate::Laboratory::detector).
    pub fn new<D: Detector + Clone + Debug + Send + Sync + 'static>(
        name: &str,
        parameter: &str,
        values: RangeInclusive<f64>,
        build: impl Fn(f64, Duration) -> D + Send + Sync + 'static,
    ) -> Self {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        assert!(
            (1..=24).contains(&name.len())
                && name.bytes().all(is_allowed)
                && !name.starts_with('-'),
            "the name {name:?} must be 1 to 24 lowercase letters, digits and hyphens"
        );
        let is_finite = values.start().is_finite() && values.end().is_finite();
        assert!(is_finite && !values.is_empty(), "{values:?} is no range of values for {name}");
        OwnDetector {
            name: name.to_owned(),
            parameter: parameter.to_owned(),
            values,
            build: Box::new(build),
        }
    }
}

impl Tuned {
    /// The parameter of a built-in detector.
    pub fn limit(&self) -> Option<Duration> {
        (!self.family.is_own()).then(|| Duration::from_millis(self.value as u64))
    }

    /// The parameters with which phi has the limit. The lower bound of the deviation has its
    /// default, unless the highest threshold is too low then.
    pub fn phi(&self) -> PhiOptions {
        let margin = self.value - millis(self.interval);
        let is_too_long = margin > SIGMAS_MAX * millis(self.interval / 2);
        let min_deviation =
            is_too_long.then(|| Duration::from_millis((margin / SIGMAS_MAX).ceil() as u64));
        let sigmas = margin / millis(min_deviation.unwrap_or(self.interval / 2));
        let threshold_milli = (normal::tail(sigmas) * 1000.0).round() as u32;
        PhiOptions { threshold_milli, min_deviation, ..PhiOptions::default() }
    }

    /// A new detector; `None` for the oracle. That of `Adaptive` lacks the rule for slow links,
    /// which belongs to the election role.
    pub fn build(&self) -> Option<Box<dyn Detector>> {
        Some(match &self.family {
            Family::Adaptive | Family::Fixed => Box::new(Fixed::new(self.limit()?)),
            Family::Phi => Box::new(Phi::new(self.phi(), self.interval)),
            Family::Chen => Box::new(Chen::new(self.limit()?)),
            Family::Oracle => return None,
            Family::Own(own) => own.build.alone(self.value, self.interval),
        })
    }

    /// Gives an election role the detector of a user. The settings of a node select the others.
    pub fn add_to(&self, election: Election) -> Election {
        match &self.family {
            Family::Own(own) => own.build.within(election, self.value, self.interval),
            _ => election,
        }
    }

    /// The parameter as text.
    pub fn setting(&self) -> String {
        match &self.family {
            Family::Own(own) => format!("{} {}", own.parameter, self.value),
            Family::Oracle => String::new(),
            Family::Phi => {
                let PhiOptions { threshold_milli, min_deviation, .. } = self.phi();
                let deviation = min_deviation
                    .map(|deviation| format!(", deviation {:.0} ms", millis(deviation)));
                let threshold = f64::from(threshold_milli) / 1000.0;
                format!("threshold {threshold:.1}{}", deviation.unwrap_or_default())
            }
            _ => format!("limit {} ms", self.value),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl fmt::Display for Tuned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {}", self.family, self.setting())
    }
}

impl From<OwnDetector> for Family {
    fn from(own: OwnDetector) -> Self {
        Family::Own(Arc::new(own))
    }
}

impl Debug for OwnDetector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for OwnDetector {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl<D, F> Build for F
where
    D: Detector + Clone + Debug + Send + Sync + 'static,
    F: Fn(f64, Duration) -> D + Send + Sync,
{
    fn alone(&self, value: f64, interval: Duration) -> Box<dyn Detector> {
        Box::new(self(value, interval))
    }

    fn within(&self, election: Election, value: f64, interval: Duration) -> Election {
        election.with_detector_choice(DetectorChoice::Own).with_detector(self(value, interval))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::{NodeId, Time};

    const INTERVAL: Duration = Duration::from_millis(50);

    #[test]
    fn phi_threshold_matches_the_tolerated_silence() {
        // (250 - 50) / 25 = 8 sigma: Q(8) = 6.22e-16. (100 - 50) / 25 = 2: Q(2) = 0.02275.
        assert_eq!(Family::Phi.tuned(250.0, INTERVAL).phi().threshold_milli, 15_206);
        assert_eq!(Family::Phi.tuned(100.0, INTERVAL).phi().threshold_milli, 1643);
    }

    #[test]
    fn every_detector_has_its_limit_after_punctual_heartbeats() {
        for family in [Family::Fixed, Family::Phi, Family::Chen] {
            for limit in [63, 250, 472, 473, 5000] {
                let mut detector = family.tuned(limit as f64, INTERVAL).build().unwrap();
                detector.heartbeat(NodeId(1), 1, Time(0), Time(0));
                let Time(deadline) = detector.deadline(NodeId(1)).unwrap();
                assert!(deadline.abs_diff(limit * 1000) < 100, "{family} {limit}: {deadline}");
            }
        }
    }
}
