//! The policy of elections and its timeouts.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::detector::Detector;
use super::detector::chen::Chen;
use super::detector::custom::CustomDetector;
use super::detector::external::External;
use super::detector::fixed::Fixed;
use super::detector::phi::{Phi, PhiOptions};
use crate::base::duration;
use crate::base::ids::{NodeId, Time};

/// How a failed leader is detected, and which node campaigns next.
///
/// With every policy except `Heartbeat`, nodes campaign in order of their rank. The first one does
/// not wait, and is elected as soon as the lease of the failed leader has expired. If the host of
/// the leader reports a closed port, `Heartbeat` does the same.
///
/// This is the Omega failure detector (Chandra, Hadzilacos & Toueg, *The Weakest Failure Detector
/// for Solving Consensus*, JACM 1996) with one change: a trusted leader is never replaced by a node
/// of better rank. If the detector withdraws a suspicion, campaigns that still wait are cancelled.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum ElectionPolicy {
    /// `heartbeat-random`: a leader has failed after a silence of `suspect_after`, or a longer one
    /// on a slow link. Each node campaigns after a random delay.
    #[default]
    #[serde(alias = "heartbeat-random")]
    Heartbeat,
    /// `phi-ranked`: the failure detector [`Phi`](super::detector::phi::Phi) suspects a leader if
    /// its silence is unlikely, compared with its earlier heartbeats.
    #[serde(alias = "phi-ranked")]
    Phi,
    /// `heartbeat-ranked`: the detector of `Heartbeat`, with campaigns in the order of rank.
    #[serde(alias = "heartbeat-ranked")]
    Fixed,
    /// A program outside the node decides.
    External,
}

impl ElectionPolicy {
    /// Every policy.
    #[doc(hidden)]
    pub const ALL: [ElectionPolicy; 4] = [
        ElectionPolicy::Heartbeat,
        ElectionPolicy::Phi,
        ElectionPolicy::Fixed,
        ElectionPolicy::External,
    ];

    /// The policies that work without a program outside the node.
    #[doc(hidden)]
    pub fn built_in() -> impl Iterator<Item = ElectionPolicy> {
        Self::ALL.into_iter().filter(|policy| *policy != ElectionPolicy::External)
    }

    /// Its name for people. No detector has the same one.
    #[doc(hidden)]
    pub fn full_name(self) -> &'static str {
        match self {
            ElectionPolicy::Heartbeat => "heartbeat-random",
            ElectionPolicy::Phi => "phi-ranked",
            ElectionPolicy::Fixed => "heartbeat-ranked",
            ElectionPolicy::External => "external",
        }
    }

    /// Its name in JSON and CSV. Cluster files and command lines accept both names.
    pub fn name(self) -> &'static str {
        match self {
            ElectionPolicy::Heartbeat => "heartbeat",
            ElectionPolicy::Phi => "phi",
            ElectionPolicy::Fixed => "fixed",
            ElectionPolicy::External => "external",
        }
    }
}

impl fmt::Display for ElectionPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The policy of elections and its timeouts: the section `[election]` of a cluster file. On slow
/// links, [`Measurements`](crate::cluster::measurements::Measurements) raise the timeouts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ElectionOptions {
    /// Default: `heartbeat`.
    pub policy: ElectionPolicy,
    /// Time between two heartbeats of a node. Default: 50 ms.
    #[serde(with = "duration")]
    pub heartbeat_interval: Duration,
    /// A leader that was silent for this long is suspected, except by `phi` and `external`. Reports
    /// of other nodes expire after the same time. The crate `paxos-actors` also sets
    /// [`crate::ProposerOptions::quorum_timeout`] to this value, so a leader resigns if no quorum
    /// has confirmed it for this long. Default: 250 ms.
    #[serde(with = "duration")]
    pub suspect_after: Duration,
    /// With `heartbeat`, a campaign starts at a random moment within this time. With the other
    /// policies, each rank waits this much longer than the one before, plus a random part of it
    /// after a failed campaign. Doubled each time this node fails a campaign or gives up its
    /// leadership, up to 64 times the value. Default: 100 ms.
    #[serde(with = "duration")]
    pub spread: Duration,
    /// Longest time that a leader waits for its successor to catch up during a leadership transfer.
    /// It accepts no commands meanwhile. If the transfer fails, a leader that is still a member
    /// accepts commands again. Default: 1 s.
    #[serde(with = "duration")]
    pub transfer_timeout: Duration,
    /// Parameters of the policy `phi`.
    pub phi: PhiOptions,
}

impl Default for ElectionOptions {
    fn default() -> Self {
        ElectionOptions {
            policy: ElectionPolicy::default(),
            heartbeat_interval: Duration::from_millis(50),
            suspect_after: Duration::from_millis(250),
            spread: Duration::from_millis(100),
            transfer_timeout: Duration::from_secs(1),
            phi: PhiOptions::default(),
        }
    }
}

/// The policy and its timeouts, as text for people.
impl fmt::Display for ElectionOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let every = duration::format_duration(self.heartbeat_interval);
        write!(f, "{}; heartbeats every {every}", self.policy.full_name())?;
        match self.policy {
            ElectionPolicy::Heartbeat | ElectionPolicy::Fixed => {
                write!(f, ", suspects after {}", duration::format_duration(self.suspect_after))?;
            }
            ElectionPolicy::Phi => write!(f, ", {}", self.phi.describe(self.heartbeat_interval))?,
            ElectionPolicy::External => {}
        }
        write!(f, ", spread {}", duration::format_duration(self.spread))
    }
}

impl ElectionOptions {
    /// The failure detector of the policy.
    pub(super) fn detector(&self) -> ConfiguredDetector {
        match self.policy {
            ElectionPolicy::Heartbeat | ElectionPolicy::Fixed => {
                ConfiguredDetector::Fixed(Fixed::new(self.suspect_after))
            }
            ElectionPolicy::Phi => {
                ConfiguredDetector::Phi(Phi::new(self.phi.clone(), self.heartbeat_interval))
            }
            ElectionPolicy::External => ConfiguredDetector::External(External::default()),
        }
    }

    /// Checks that the values make sense together.
    ///
    /// # Errors
    /// What is wrong, and how to correct it.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.heartbeat_interval.is_zero() || self.suspect_after <= self.heartbeat_interval {
            return Err("suspect_after must exceed heartbeat_interval, and that must exceed 0: \
                        several heartbeats should fit");
        }
        if self.policy != ElectionPolicy::Phi && self.phi != PhiOptions::default() {
            return Err("the parameters in phi need policy = \"phi\": set it, or remove them");
        }
        self.phi.check()
    }
}

/// The failure detector of an election policy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ConfiguredDetector {
    /// Suspects a peer after a fixed time without heartbeats.
    Fixed(Fixed),
    /// Suspects a peer if the time without heartbeats is unlikely, given the earlier intervals.
    Phi(Phi),
    /// Suspects the peers that an external program reports.
    External(External),
    /// Suspects a peer after a fixed time from the expected arrival of its last heartbeat.
    Chen(Chen),
    /// The detector of a user.
    #[serde(skip)]
    Custom(CustomDetector),
}

impl ConfiguredDetector {
    /// Sets or clears a suspicion that an external program reports. Other detectors ignore it.
    pub fn set_suspicion(&mut self, peer: NodeId, suspected: Option<String>) {
        if let ConfiguredDetector::External(external) = self {
            external.set_suspicion(peer, suspected);
        }
    }

    fn detector(&self) -> &dyn Detector {
        match self {
            ConfiguredDetector::Fixed(detector) => detector,
            ConfiguredDetector::Phi(detector) => detector,
            ConfiguredDetector::External(detector) => detector,
            ConfiguredDetector::Chen(detector) => detector,
            ConfiguredDetector::Custom(custom) => custom.detector(),
        }
    }

    fn detector_mut(&mut self) -> &mut dyn Detector {
        match self {
            ConfiguredDetector::Fixed(detector) => detector,
            ConfiguredDetector::Phi(detector) => detector,
            ConfiguredDetector::External(detector) => detector,
            ConfiguredDetector::Chen(detector) => detector,
            ConfiguredDetector::Custom(custom) => custom.detector_mut(),
        }
    }
}

impl Detector for ConfiguredDetector {
    fn heartbeat(&mut self, peer: NodeId, sequence: u64, sent: Time, now: Time) {
        self.detector_mut().heartbeat(peer, sequence, sent, now);
    }

    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        self.detector().suspicion(peer, now)
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        self.detector().deadline(peer)
    }

    /// A deadline that has passed counts even if the detector of a user denies it. Otherwise the
    /// role would set its timer to that time again and again.
    fn suspects(&self, peer: NodeId, now: Time) -> bool {
        let is_overdue = || self.deadline(peer).is_some_and(|deadline| deadline <= now);
        self.detector().suspects(peer, now)
            || (matches!(self, ConfiguredDetector::Custom(_)) && is_overdue())
    }

    fn evidence(&self, peer: NodeId, now: Time) -> String {
        self.detector().evidence(peer, now)
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        self.detector_mut().discount_pause(late, now);
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.detector_mut().retain(peers);
    }
}
