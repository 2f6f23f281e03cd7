//! Clusters whose nodes run different releases of the framework.
//!
//! A node of version 1 receives no upkeep messages, and an older release none of a later
//! version. At a restart, the operator installs the new release, or goes back as long as another
//! member has the old one.

use std::collections::BTreeSet;

use paxos_core::{FrameworkVersion, NodeId, Slot};

use super::faults::StopKind;
use super::plan::Plan;
use super::world::World;

/// The releases of the nodes.
#[derive(Debug, Default)]
pub(super) struct Frameworks {
    /// The nodes with the old release. Nodes that are added later get the new one.
    old: BTreeSet<NodeId>,
    /// How often a node went back to the old release.
    pub(super) rollbacks: u64,
    /// Whether a replica has applied a switch to the replay rules of version 3.
    pub(super) switched: bool,
    /// The slot of that switch.
    pub(super) switch: Slot,
    /// Whether a replica has applied the switch to the latest version.
    pub(super) is_latest: bool,
    /// The slot of the switch to version 5, after which lock tokens may follow the date.
    dated_after: Option<Slot>,
}

impl Plan {
    /// The same plan with crashes, for a cluster that begins with one of the old releases.
    pub fn with_mixed_frameworks(self) -> Self {
        // Even and odd seeds have different adaptations, so each version gets both.
        let framework = match self.adaptation.seed % 8 {
            0 | 1 => FrameworkVersion::V1,
            2 | 3 => FrameworkVersion::V2,
            4 | 5 => FrameworkVersion::V3,
            _ => FrameworkVersion::V4,
        };
        Plan { mixed_frameworks: true, framework, ..self.with_usual_faults() }
    }
}

impl World<'_> {
    pub(super) fn start_frameworks(&mut self) {
        if self.plan.mixed_frameworks {
            self.frameworks.old = self.hosts.keys().copied().collect();
        }
    }

    /// Chooses the release with which a node starts.
    pub(super) fn install_framework(&mut self, node: NodeId) {
        let first = self.bug.framework(self.plan.framework);
        // Excluded: going back once all members have the new release. The cluster may have
        // switched, and the stored format that then refuses the old release is not simulated.
        let may_be_old = self.old_member().is_some() && self.healed.is_none();
        let mut release = first;
        if may_be_old && self.random.below(3) == 0 {
            let was_new = self.frameworks.old.insert(node) && self.hosts[&node].release > first;
            self.frameworks.rollbacks += u64::from(was_new);
            self.trace(node, || "runs the old release".to_owned());
        } else if self.plan.mixed_frameworks {
            self.frameworks.old.remove(&node);
            release = FrameworkVersion::LATEST;
        }
        if let Some(host) = self.hosts.get_mut(&node) {
            host.release = release;
            host.format = host.format.max(first);
        }
    }

    /// The operator restarts every node that still runs the old release.
    pub(super) fn finish_framework_upgrade(&mut self) {
        for node in self.frameworks.old.clone() {
            self.stop(node, StopKind::Shutdown);
        }
    }

    /// A replica runs this version after a slot. Every member must support it.
    pub(super) fn check_framework(
        &mut self,
        slot: Slot,
        version: FrameworkVersion,
    ) -> Result<(), String> {
        if version >= FrameworkVersion::V3 && !self.frameworks.switched {
            self.frameworks.switched = true;
            self.frameworks.switch = slot;
        }
        if version >= FrameworkVersion::V5 {
            self.frameworks.dated_after.get_or_insert(slot);
        }
        self.frameworks.is_latest |= version == FrameworkVersion::LATEST;
        match self.old_member().filter(|_| version > self.plan.framework) {
            Some(old) => {
                Err(format!("upgrades: {old} cannot run framework {version} after {slot}"))
            }
            None => Ok(()),
        }
    }

    /// The version whose rules the example services follow in a slot that a replica has applied.
    pub(super) fn rules_in(&self, slot: Slot) -> u32 {
        let version = self.agreement.memberships().at(slot).service_version;
        let has_switched = self.frameworks.switched && slot > self.frameworks.switch;
        if has_switched { version } else { version.min(2) }
    }

    /// Whether the numbers of the lock service follow the date in an applied slot.
    pub(super) fn has_dated_locks(&self, slot: Slot) -> bool {
        self.rules_in(slot) >= 5 && self.frameworks.dated_after.is_some_and(|switch| slot > switch)
    }

    /// Whether all members have stored the switch.
    pub(super) fn has_latest_framework(&self) -> bool {
        let (from, newest) = self.agreement.memberships().newest();
        let is_lost = |node| self.hosts.get(node).is_some_and(|host| host.lost);
        let knows =
            |node| self.hosts.get(node).is_some_and(|host| host.format == FrameworkVersion::LATEST);
        // Excluded: the switch while a member is lost or the membership cannot settle. The
        // upgrader waits for every node that is still needed.
        !self.plan.mixed_frameworks
            || *from > self.settled
            || newest.members.keys().any(is_lost)
            || newest.members.keys().all(knows)
    }

    fn old_member(&self) -> Option<NodeId> {
        let members = &self.agreement.memberships().newest().1.members;
        self.frameworks.old.iter().copied().find(|node| members.contains_key(node))
    }
}
