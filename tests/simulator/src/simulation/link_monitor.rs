//! What the gateway of a node passes to its roles: measurements, the length of leases, and
//! priorities. A node with the old release passes nothing.

use std::time::Duration;

use paxos_core::{
    ElectionMessage, Envelope, ExtendedInput, LeaseTuner, Measurements, Message, NodeId, Time,
};

use super::events::Event;
use super::links::arbitrary_measurement;
use super::world::World;

/// The interval in runs without measurements. Leaders then disagree about the lease for longer.
const SLOW_INTERVAL: Duration = Duration::from_millis(250);

/// How often a node sends its priority.
const PRIORITY_INTERVAL: Duration = Duration::from_secs(1);

/// One in this many measurements begins a period of wrong ones.
const WRONG_ONE_IN: u64 = 60;
const WRONG_FOR_MAX: Duration = Duration::from_secs(3);

/// The periodic work of a process that concerns the network.
#[derive(Debug)]
pub(super) struct LinkMonitor {
    /// The length that the roles know.
    lease: Duration,
    tuner: LeaseTuner,
    priority_at: Time,
    wrong: Measurements,
    wrong_until: Time,
}

impl LinkMonitor {
    pub(super) fn new(lease: Duration) -> Self {
        LinkMonitor {
            lease,
            tuner: LeaseTuner::new(lease),
            priority_at: Time(0),
            wrong: Measurements::default(),
            wrong_until: Time(0),
        }
    }
}

impl World<'_> {
    pub(super) fn schedule_monitor(&mut self, node: NodeId) {
        let plan = self.plan.adaptation;
        let has_work = plan.measures() || plan.has_priorities || plan.lease_interval.is_some();
        if has_work
            && self.required_framework(node).is_some()
            && let Some(running) = self.running.get(&node)
        {
            let interval = if plan.measures() { Measurements::INTERVAL } else { SLOW_INTERVAL };
            self.schedule(interval, Event::Monitor(node, running.incarnation()));
        }
    }

    pub(super) fn monitor(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        if !self.runs(node, incarnation) {
            return Ok(());
        }
        self.schedule_monitor(node);
        self.send_priority(node);
        self.pass_on_lease(node)?;
        let Some(measured) = self.measure(node) else { return Ok(()) };
        // Excluded: an unconfirmed leader, for as long as the largest measurement of the run
        // explains. A leader waits for a quorum up to 4 timeouts or 3 distances longer.
        let waits = measured.links().values().map(|it| (4 * it.timeout()).max(3 * it.distance()));
        let interval = self.plan.settings.election.heartbeat_interval;
        let heartbeats = waits.max().unwrap_or_default().as_micros() / interval.as_micros();
        self.leadership.allow_further_heartbeats(heartbeats as u64);
        self.tune_lease(node, &measured)?;
        self.extended_input(node, &ExtendedInput::Measured(measured))
    }

    pub(super) fn deliver_priority(&mut self, from: NodeId, to: NodeId) -> Result<(), String> {
        if self.required_framework(to).is_none() {
            return Ok(());
        }
        let is_reached =
            |peer: &&NodeId| self.partitions.values().all(|links| !links.contains(&(from, **peer)));
        let reached: Vec<_> = self.running.keys().filter(is_reached).copied().collect();
        let quorums = &self.agreement.memberships().newest().1.quorums;
        let reaches_quorum = quorums.is_phase1(&reached) && quorums.is_phase2(&reached);
        let priority = self.plan.adaptation.priority(from);
        self.extended_input(to, &ExtendedInput::Priority { node: from, priority, reaches_quorum })
    }

    pub(super) fn count_preferred_transfer(&mut self, envelope: &Envelope) {
        if let Message::Election(ElectionMessage::TimeoutNow { .. }) = envelope.message {
            let plan = self.plan.adaptation;
            let is_preferred = plan.priority(envelope.to) > plan.priority(envelope.from);
            self.counts.adaptation.preferred_transfers += u64::from(is_preferred);
        }
    }

    fn send_priority(&mut self, from: NodeId) {
        let Some(running) = self.running.get_mut(&from) else { return };
        // Peers assume the priority 0.
        if self.now < running.monitor.priority_at || self.plan.adaptation.priority(from) == 0 {
            return;
        }
        running.monitor.priority_at = self.now.after(PRIORITY_INTERVAL);
        self.schedule(Duration::ZERO, Event::DeliverPriority { from, to: from });
        for to in self.peers_of(from) {
            if let Some(delay) = self.stream_delay(from, to) {
                self.schedule(delay, Event::DeliverPriority { from, to });
            }
        }
    }

    fn pass_on_lease(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let length = running.replica.lease().length.unwrap_or(self.plan.membership.lease);
        if std::mem::replace(&mut running.monitor.lease, length) == length {
            return Ok(());
        }
        self.trace(node, || format!("leases last {length:?}"));
        self.extended_input(node, &ExtendedInput::Lease(length))
    }

    fn measure(&mut self, node: NodeId) -> Option<Measurements> {
        let plan = self.plan.adaptation;
        let monitor = &mut self.running.get_mut(&node).filter(|_| plan.measures())?.monitor;
        let peers = self.hosts.values().filter(|it| it.me != node && !it.lost).map(|it| it.me);
        if plan.has_wrong_measurements && self.healed.is_none() {
            let random = &mut self.adaptation_random;
            if random.below(WRONG_ONE_IN) == 0 {
                monitor.wrong_until = self.now.after(random.duration_below(WRONG_FOR_MAX));
                let links = peers.clone().map(|peer| (peer, arbitrary_measurement(random)));
                monitor.wrong = links.collect();
            }
            if self.now < monitor.wrong_until {
                self.counts.adaptation.wrong_measurements += 1;
                return Some(monitor.wrong.clone());
            }
        }
        self.counts.adaptation.true_measurements += 1;
        Some(peers.map(|peer| (peer, self.links.measure(node, peer, self.now))).collect())
    }

    fn tune_lease(&mut self, node: NodeId, measured: &Measurements) -> Result<(), String> {
        let may_propose = self.may_change_lease(node);
        let now = self.hosts[&node].clock.time_at(self.now);
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let quorums = &running.replica.configurations().at(running.replica.next()).quorums;
        let quorum = if may_propose { measured.to_quorum(node, quorums) } else { None };
        match running.monitor.tuner.propose(now, running.replica.lease(), quorum) {
            Some(change) => self.propose_lease(node, change),
            None => Ok(()),
        }
    }
}
