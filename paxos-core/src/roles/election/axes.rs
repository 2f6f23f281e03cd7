//! The two choices within an election policy: the failure detector, and the order of campaigns.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Election;
use super::detector::chen::Chen;
use super::detector::fixed::Fixed;
use super::detector::phi::Phi;
use super::options::{ConfiguredDetector, ElectionPolicy};

/// A failure detector in place of that of the [`ElectionPolicy`].
///
/// The detector of a policy suspects no peer for a silence that the measured link explains. Of
/// these, only `Adaptive` follows that rule. The others decide alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DetectorChoice {
    /// [`Fixed`], with a limit that slow links raise: the detector of the policies
    /// `heartbeat-random` and `heartbeat-ranked`.
    Adaptive,
    /// [`Fixed`], with the limit `suspect_after`.
    Fixed,
    /// [`Phi`], with the parameters in `phi`.
    Phi,
    /// [`Chen`], with the limit `suspect_after`.
    Chen,
    /// The detector that the program gives to [`Election::with_detector`].
    Own,
}

/// When the nodes campaign after they have lost their leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CampaignOrder {
    /// Each node waits for a random part of `spread`, as in Raft.
    Random,
    /// The best candidate does not wait. Each further one waits `spread` longer.
    Ranked,
}

impl DetectorChoice {
    /// Its name in the settings of a node.
    pub fn name(self) -> &'static str {
        match self {
            DetectorChoice::Adaptive => "adaptive",
            DetectorChoice::Fixed => "fixed",
            DetectorChoice::Phi => "phi",
            DetectorChoice::Chen => "chen",
            DetectorChoice::Own => "own",
        }
    }
}

impl CampaignOrder {
    /// The order of a policy.
    pub fn of(policy: ElectionPolicy) -> Self {
        match policy {
            ElectionPolicy::Heartbeat => CampaignOrder::Random,
            _ => CampaignOrder::Ranked,
        }
    }

    /// Its name in the settings of a node.
    pub fn name(self) -> &'static str {
        match self {
            CampaignOrder::Random => "random",
            CampaignOrder::Ranked => "ranked",
        }
    }
}

impl fmt::Display for DetectorChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl fmt::Display for CampaignOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Election {
    /// The same role with this detector instead of that of its policy.
    #[must_use]
    #[doc(hidden)]
    pub fn with_detector_choice(mut self, choice: DetectorChoice) -> Self {
        let options = &self.options;
        self.detector = match choice {
            DetectorChoice::Adaptive | DetectorChoice::Fixed => {
                ConfiguredDetector::Fixed(Fixed::new(options.suspect_after))
            }
            DetectorChoice::Phi => {
                ConfiguredDetector::Phi(Phi::new(options.phi.clone(), options.heartbeat_interval))
            }
            DetectorChoice::Chen => ConfiguredDetector::Chen(Chen::new(options.suspect_after)),
            DetectorChoice::Own => self.detector,
        };
        self.detector_decides_alone = choice != DetectorChoice::Adaptive;
        self
    }

    /// The same role with this order of campaigns instead of that of its policy.
    #[must_use]
    #[doc(hidden)]
    pub fn with_campaign_order(mut self, order: CampaignOrder) -> Self {
        if order != self.campaign_order() {
            self.campaign_order = Some(order);
            self.schedule_campaign(self.started.after(self.lease));
        }
        self
    }

    /// Whether the next campaign starts at a random time. All nodes learn of a closed port at
    /// almost the same moment. In the order of their ranks they do not compete, and the first one
    /// need not wait.
    pub(super) fn campaigns_at_random(&self) -> bool {
        self.campaign_order() == CampaignOrder::Random && self.closed_port.is_none()
    }

    fn campaign_order(&self) -> CampaignOrder {
        self.campaign_order.unwrap_or(CampaignOrder::of(self.options.policy))
    }
}
