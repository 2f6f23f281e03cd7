//! An election policy: a detector and an order of campaigns, and the files that select them.

use std::fmt::{self, Write};
use std::time::Duration;

use paxos_actors::config::NodeSettings;
use paxos_core::internal::format_duration;
use paxos_core::{CampaignOrder, DetectorChoice, ElectionOptions, ElectionPolicy};

use super::detector::{Family, Tuned};

/// Both orders of campaigns.
pub const ORDERS: [CampaignOrder; 2] = [CampaignOrder::Random, CampaignOrder::Ranked];

/// A point on both axes of the comparison.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub detector: Tuned,
    pub order: CampaignOrder,
    /// The key of the cluster file. Beside the limit of a built-in detector, it is the time after
    /// which a leader without a quorum resigns.
    pub suspect_after: Duration,
}

impl Policy {
    /// `suspect_after` is the limit of the detector, or the default if that has none.
    pub fn new(detector: Tuned, order: CampaignOrder) -> Self {
        let limit = if detector.family == Family::Oracle { None } else { detector.limit() };
        let suspect_after = limit.unwrap_or(5 * detector.interval);
        Policy { detector, order, suspect_after }
    }

    /// Whether this is the policy `heartbeat` of the cluster file.
    pub fn is_heartbeat(&self) -> bool {
        self.detector.family == Family::Adaptive && self.order == CampaignOrder::Random
    }

    /// The section `[election]` of the cluster file.
    pub fn options(&self) -> ElectionOptions {
        let mut options = ElectionOptions {
            heartbeat_interval: self.detector.interval,
            suspect_after: self.suspect_after,
            ..ElectionOptions::default()
        };
        options.policy = match (&self.detector.family, self.order) {
            (Family::Phi, _) => {
                options.phi = self.detector.phi();
                ElectionPolicy::Phi
            }
            (Family::Oracle, _) => ElectionPolicy::External,
            (_, CampaignOrder::Random) => ElectionPolicy::Heartbeat,
            _ => ElectionPolicy::Fixed,
        };
        options
    }

    /// What the cluster file cannot say.
    pub fn settings(&self) -> NodeSettings {
        let mut settings = NodeSettings::default();
        settings.detector = match self.detector.family {
            Family::Adaptive | Family::Oracle => None,
            Family::Fixed => Some(DetectorChoice::Fixed),
            Family::Phi => Some(DetectorChoice::Phi),
            Family::Chen => Some(DetectorChoice::Chen),
            Family::Own(_) => Some(DetectorChoice::Own),
        };
        let of_file = CampaignOrder::of(self.options().policy);
        settings.campaigns = Some(self.order).filter(|order| *order != of_file);
        settings
    }

    /// A simulated node gets the detector of a user from `Tuned::add_to`, and not from its builder.
    /// So it would refuse a setting that asks for that detector.
    pub fn simulated_settings(&self) -> NodeSettings {
        let mut settings = self.settings();
        settings.detector.take_if(|detector| *detector == DetectorChoice::Own);
        settings
    }

    /// The lines with which real nodes run this policy.
    pub fn configuration(&self) -> String {
        let ElectionOptions { policy, heartbeat_interval, suspect_after, phi, .. } = self.options();
        let mut text = format!(
            "# In the cluster file of every node\n[election]\npolicy = \"{}\"\n\
             heartbeat_interval = \"{}\"\nsuspect_after = \"{}\"\n",
            policy.full_name(),
            format_duration(heartbeat_interval),
            format_duration(suspect_after),
        );
        if policy == ElectionPolicy::Phi {
            let threshold = f64::from(phi.threshold_milli) / 1000.0;
            let deviation = phi.min_deviation.map(format_duration);
            let deviation = deviation.map(|deviation| format!(", min_deviation = \"{deviation}\""));
            let deviation = deviation.unwrap_or_default();
            writeln!(text, "phi = {{ threshold = {threshold:?}{deviation} }}").ok();
        }
        let NodeSettings { detector, campaigns, .. } = self.settings();
        let detector = detector.map(|detector| format!("detector = \"{detector}\"\n"));
        let campaigns = campaigns.map(|order| format!("campaigns = \"{order}\"\n"));
        let settings: String = detector.into_iter().chain(campaigns).collect();
        if !settings.is_empty() {
            write!(text, "\n# In settings.toml of every node\n{settings}").ok();
        }
        if self.detector.family.is_own() {
            writeln!(text, "\n# For NodeBuilder::detector: {}", self.detector).ok();
        }
        text
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.detector.family, self.order)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_actors::config::ClusterFile;

    const HEAD: &str = "version = 1\ncluster = \"0000000000000000000000000000feed\"\n\
                        service = \"sum\"\n[[node]]\nid = 1\naddress = \"h:1\"\n";

    #[test]
    fn a_node_reads_the_lines_of_every_policy_as_that_policy() {
        for interval in [1, 7, 50, 60_000].map(Duration::from_millis) {
            for (family, order) in
                Family::BUILT_IN.iter().flat_map(|family| ORDERS.map(|to| (family, to)))
            {
                let values = family.values(interval, Duration::from_secs(1));
                for value in [*values.start(), *values.end()] {
                    let policy = Policy::new(family.tuned(value, interval), order);
                    let text = policy.configuration();
                    let (file, settings) =
                        text.split_at(text.find("# In set").unwrap_or(text.len()));
                    let file = ClusterFile::parse(&format!("{HEAD}{file}"), "file").expect(&text);
                    assert_eq!(file.election, policy.options());
                    assert_eq!(toml::from_str(settings), Ok(policy.settings()));
                }
            }
        }
    }
}
