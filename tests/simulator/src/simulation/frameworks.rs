//! Clusters whose nodes run different releases of the framework.
//!
//! A node of version 1 has no [`Upgrader`] and receives no extended messages. At a restart, the
//! operator installs the new release, or goes back as long as another member has the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::time::Duration;

use paxos_core::{
    Configurations, Envelope, ExtendedMessage, FrameworkVersion, LeaderChange, MembershipStatus,
    NodeId, Slot, Upgrader,
};

use super::events::Event;
use super::faults::StopKind;
use super::node::Running;
use super::plan::Plan;
use super::world::World;

/// How often the nodes call their upgraders.
const TICK: Duration = Duration::from_millis(100);

/// The releases of the nodes.
#[derive(Debug, Default)]
pub(super) struct Frameworks {
    /// The nodes with the old release. Nodes that are added later get the new one.
    old: BTreeSet<NodeId>,
    /// The upgrader of the last process of each node that has one.
    upgraders: BTreeMap<NodeId, Upgrader>,
    /// How often a node went back to the old release.
    pub(super) rollbacks: u64,
    /// Whether a replica has applied the switch to the latest version.
    pub(super) switched: bool,
    /// The slot of that switch.
    pub(super) switch: Slot,
}

/// An extended message on a connection, which ends with the process of its receiver.
#[derive(Debug, Hash)]
pub(super) struct ExtendedEnvelope {
    from: NodeId,
    pub(super) to: NodeId,
    incarnation: u64,
    message: ExtendedMessage,
}

impl Plan {
    /// The same plan with crashes, for a cluster that begins with one of the old releases.
    pub fn with_mixed_frameworks(self) -> Self {
        let is_first = self.adaptation.seed % 4 < 2;
        let framework = if is_first { FrameworkVersion::V1 } else { FrameworkVersion::V2 };
        Plan { mixed_frameworks: true, framework, ..self.with_usual_faults() }
    }
}

impl World<'_> {
    pub(super) fn start_frameworks(&mut self) {
        if self.plan.mixed_frameworks {
            self.frameworks.old = self.hosts.keys().copied().collect();
            self.schedule(TICK, Event::UpgraderTick);
        }
    }

    /// Chooses the release with which a node starts.
    pub(super) fn install_framework(&mut self, node: NodeId, incarnation: u64) {
        let first = self.bug.framework(self.plan.framework);
        let previous = self.frameworks.upgraders.remove(&node);
        // Excluded: going back once all members have the new release. The cluster may have
        // switched, and the stored format that then refuses the old release is not simulated.
        let may_be_old = self.old_member().is_some() && self.healed.is_none();
        let mut offered = first;
        if may_be_old && self.random.below(3) == 0 {
            let was_new = self.frameworks.old.insert(node) && previous.is_some();
            self.frameworks.rollbacks += u64::from(was_new);
            self.trace(node, || "runs the old release".to_owned());
        } else if self.plan.mixed_frameworks {
            self.frameworks.old.remove(&node);
            offered = FrameworkVersion::LATEST;
        }
        if offered > FrameworkVersion::V1 {
            let stored = previous.map_or(first, |upgrader| upgrader.required());
            self.frameworks
                .upgraders
                .insert(node, Upgrader::new(node, incarnation, offered, stored));
        }
    }

    /// The version that the cluster requires, as far as a node knows; `None` if it has version 1.
    pub(super) fn required_framework(&self, node: NodeId) -> Option<FrameworkVersion> {
        self.frameworks.upgraders.get(&node).map(Upgrader::required)
    }

    /// The operator restarts every node that still runs the old release.
    pub(super) fn finish_framework_upgrade(&mut self) {
        for node in self.frameworks.old.clone() {
            self.stop(node, StopKind::Shutdown);
        }
    }

    pub(super) fn report_leader_to_upgrader(&mut self, node: NodeId, change: &LeaderChange) {
        if let Some(upgrader) = self.frameworks.upgraders.get_mut(&node) {
            upgrader.on_leader_change(change);
        }
    }

    pub(super) fn tick_upgraders(&mut self) -> Result<(), String> {
        self.schedule(TICK, Event::UpgraderTick);
        let nodes: Vec<_> = self.running.keys().copied().collect();
        let is_awake = |node: &NodeId| self.hosts[node].paused_until <= self.now;
        let awake: Vec<_> = nodes.into_iter().filter(is_awake).collect();
        awake.into_iter().try_for_each(|node| self.tick_upgrader(node))
    }

    pub(super) fn deliver_extended(&mut self, envelope: ExtendedEnvelope) {
        envelope.hash(&mut self.hash);
        let ExtendedEnvelope { from, to, incarnation, message } = envelope;
        if self.running.get(&to).map(Running::incarnation) != Some(incarnation) {
            return;
        }
        self.trace(to, || format!("{from} sends {message:?}"));
        let upgrader = self.frameworks.upgraders.get_mut(&to);
        if let Some(answer) = upgrader.and_then(|it| it.on_message(from, &message)) {
            self.send_extended(to, from, answer);
        }
    }

    /// A replica runs this version after a slot. Every member must support it.
    pub(super) fn check_framework(
        &mut self,
        slot: Slot,
        version: FrameworkVersion,
    ) -> Result<(), String> {
        if version == FrameworkVersion::LATEST && !self.frameworks.switched {
            (self.frameworks.switched, self.frameworks.switch) = (true, slot);
        }
        match self.old_member().filter(|_| version > self.plan.framework) {
            Some(old) => {
                Err(format!("upgrades: {old} cannot run framework {version} after {slot}"))
            }
            None => Ok(()),
        }
    }

    /// Whether all members know of the switch.
    pub(super) fn has_latest_framework(&self) -> bool {
        let (from, newest) = self.agreement.memberships().newest();
        let is_lost = |node| self.hosts.get(node).is_some_and(|host| host.lost);
        let knows = |node| {
            let upgrader = self.frameworks.upgraders.get(node);
            upgrader.is_some_and(|it| it.required() == FrameworkVersion::LATEST)
        };
        // Excluded: the switch while a member is lost or the membership cannot settle. The
        // upgrader waits for every node that is still needed.
        !self.plan.mixed_frameworks
            || *from > self.settled
            || newest.members.keys().any(is_lost)
            || newest.members.keys().all(knows)
    }

    /// How long a message takes on the stream between two nodes; `None` if their link is cut.
    pub(super) fn stream_delay(&mut self, from: NodeId, to: NodeId) -> Option<Duration> {
        let is_cut = self.partitions.values().any(|links| links.contains(&(from, to)));
        let has_fault = self.healed.is_none() && self.random.below(1000) < self.plan.loss;
        // A stream repeats a lost packet, so the message arrives late.
        let delay_max = if has_fault { Duration::from_secs(3) } else { self.plan.latency };
        (!is_cut).then(|| self.links.delay(from, to) + self.random_duration(delay_max))
    }

    fn old_member(&self) -> Option<NodeId> {
        let members = &self.agreement.memberships().newest().1.members;
        self.frameworks.old.iter().copied().find(|node| members.contains_key(node))
    }

    pub(super) fn tick_upgrader(&mut self, node: NodeId) -> Result<(), String> {
        let Some(upgrader) = self.frameworks.upgraders.get_mut(&node) else { return Ok(()) };
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        let host = &self.hosts[&node];
        let mut known = running.membership_status.clone().unwrap_or_else(|| {
            let configurations = Configurations::genesis(self.plan.membership.clone());
            MembershipStatus { configurations, settled: true }
        });
        self.bug.members_for_upgrade(node, &mut known);
        let now = host.clock.time_at(self.now);
        upgrader.on_applied(running.replica.framework_version());
        let question = upgrader.ask(now, &known);
        let proposal = upgrader.propose(now, &known);
        if let Some(question) = question {
            let peers: Vec<_> = self.running.keys().copied().filter(|peer| *peer != node).collect();
            for peer in peers {
                self.send_extended(node, peer, question.clone());
            }
        }
        proposal.map_or(Ok(()), |proposal| self.send(Envelope::local(node, proposal)))
    }

    fn send_extended(&mut self, from: NodeId, to: NodeId, message: ExtendedMessage) {
        let Some(incarnation) = self.running.get(&to).map(Running::incarnation) else { return };
        if let Some(delay) = self.stream_delay(from, to) {
            let envelope = ExtendedEnvelope { from, to, incarnation, message };
            self.schedule(delay, Event::DeliverExtended(Box::new(envelope)));
        }
    }
}
