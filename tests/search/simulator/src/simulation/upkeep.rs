//! Drives the `Upkeep` of each node: readings, inputs, effects and one timer.
//!
//! A node with version 1 of the framework has one too, but without upkeep messages, measured
//! timers or a priority.

use std::hash::Hash;
use std::time::Duration;

use paxos_core::internal::{
    ElectionMessage, Measurements, Readings, UpkeepEffect, UpkeepInput, UpkeepMessage,
};
use paxos_core::{Envelope, FrameworkVersion, Input, Message, NodeId, Time};

use super::events::Event;
use super::links::arbitrary_measurement;
use super::planted_bug::Comparison;
use super::world::World;

/// The interval of measurements in runs with fixed timers.
const SLOW_INTERVAL: Duration = Duration::from_millis(250);

/// A replica reports its slots after this time.
const REPORT_DELAY: Duration = Duration::from_millis(10);

/// One in this many measurements begins a period of wrong ones.
const WRONG_ONE_IN: u64 = 60;
const WRONG_FOR_MAX: Duration = Duration::from_secs(3);

/// What happens to the upkeep of one process.
#[derive(Debug)]
pub(super) enum UpkeepEvent {
    Input(UpkeepInput),
    /// An upkeep message arrives. Its connection ends with the process of the receiver.
    Message(NodeId, UpkeepMessage),
    Timer,
    /// The leader has sent its heartbeats.
    Beat,
    Measure,
    ReportApplied,
    /// The data directory names this version now.
    StoreFormat(FrameworkVersion),
}

/// What the driver of one process remembers.
#[derive(Debug, Default)]
pub(super) struct UpkeepDriver {
    /// The next `Timer`, in simulated time.
    fires_at: Option<Time>,
    will_report: bool,
    wrong: Measurements,
    wrong_until: Time,
}

impl World<'_> {
    /// A process has started, and connects to its peers.
    pub(super) fn start_upkeep(&mut self, node: NodeId) -> Result<(), String> {
        self.measure_links(node)?;
        self.report_applied_soon(node);
        for peer in self.peers_of(node) {
            if self.running.contains_key(&peer) {
                self.upkeep_input(node, UpkeepInput::LinkUp(peer))?;
                self.send_to_upkeep(peer, UpkeepInput::LinkUp(node));
            }
        }
        Ok(())
    }

    /// Schedules an event for the process that a node runs now.
    pub(super) fn schedule_upkeep(&mut self, delay: Duration, node: NodeId, event: UpkeepEvent) {
        if let Some(running) = self.running.get(&node) {
            self.schedule(delay, Event::Upkeep(node, running.incarnation(), Box::new(event)));
        }
    }

    /// Another part of the node sends an input.
    pub(super) fn send_to_upkeep(&mut self, node: NodeId, input: UpkeepInput) {
        self.schedule_upkeep(Duration::ZERO, node, UpkeepEvent::Input(input));
    }

    /// The election role of a node has sent its heartbeats. A leader confirms its ballot with them.
    pub(super) fn on_beat(&mut self, node: NodeId) {
        let leader = self.running.get(&node).and_then(|running| running.upkeep.status().leader);
        if leader.is_some_and(|ballot| ballot.node == node) {
            self.schedule_upkeep(Duration::ZERO, node, UpkeepEvent::Beat);
        }
    }

    /// The replica of a node has advanced.
    pub(super) fn report_applied_soon(&mut self, node: NodeId) {
        let running = self.running.get_mut(&node).filter(|running| running.hosted.learns);
        if running
            .is_some_and(|running| !std::mem::replace(&mut running.upkeep_driver.will_report, true))
        {
            self.schedule_upkeep(REPORT_DELAY, node, UpkeepEvent::ReportApplied);
        }
    }

    pub(super) fn on_upkeep_event(
        &mut self,
        node: NodeId,
        event: UpkeepEvent,
    ) -> Result<(), String> {
        let now = self.now;
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        match event {
            UpkeepEvent::Input(input) => self.upkeep_input(node, input),
            UpkeepEvent::Message(from, message) => self.deliver_extended(from, node, message),
            UpkeepEvent::Timer => match running.upkeep_driver.fires_at.take_if(|at| *at <= now) {
                Some(_) => self.upkeep_input(node, UpkeepInput::Timeout),
                None => Ok(()),
            },
            UpkeepEvent::Beat => self.input_for_all_roles(node, &Input::Beat),
            UpkeepEvent::Measure => self.measure_links(node),
            UpkeepEvent::ReportApplied => {
                running.upkeep_driver.will_report = false;
                self.call_applier(node, |applier, host| {
                    applier.report_applied(host);
                    Ok(())
                })?;
                self.perform_outputs(node)
            }
            UpkeepEvent::StoreFormat(version) => {
                self.hosts.entry(node).and_modify(|host| host.format = host.format.max(version));
                self.upkeep_input(node, UpkeepInput::FormatStored(version))
            }
        }
    }

    pub(super) fn upkeep_input(&mut self, node: NodeId, input: UpkeepInput) -> Result<(), String> {
        let date = self.date_of(node);
        let (Some(host), Some(running)) = (self.hosts.get(&node), self.running.get_mut(&node))
        else {
            return Ok(());
        };
        let mut readings = Readings::at(host.clock.time_at(self.now), date);
        readings.is_log_full = running.full;
        readings.service_call = running.busy.then_some(running.slow_calls);
        readings.has_stopped = running.forks.has_stopped(node);
        if let UpkeepInput::Members(members) = &input {
            running.dates.set_members(&members.configurations);
        }
        let mut effects = Vec::new();
        self.bug.upkeep(&mut running.upkeep, readings, input, &mut effects);

        let delay = host.clock.until(running.upkeep.next_deadline(), self.now);
        let due = self.now.after(delay);
        let fires_at = &mut running.upkeep_driver.fires_at;
        if fires_at.is_none_or(|fires_at| fires_at > due) {
            *fires_at = Some(due);
            self.schedule_upkeep(delay, node, UpkeepEvent::Timer);
        }
        effects.into_iter().try_for_each(|effect| self.perform_upkeep(node, effect))
    }

    pub(super) fn count_preferred_transfer(&mut self, envelope: &Envelope) {
        if let Message::Election(ElectionMessage::TimeoutNow { .. }) = envelope.message {
            let plan = self.plan.adaptation;
            let is_preferred = plan.priority(envelope.to) > plan.priority(envelope.from);
            self.counts.adaptation.preferred_transfers += u64::from(is_preferred);
        }
    }

    fn perform_upkeep(&mut self, node: NodeId, effect: UpkeepEffect) -> Result<(), String> {
        match effect {
            UpkeepEffect::Send(peer, message) => self.send_upkeep(node, peer, message),
            UpkeepEffect::Local(message) => {
                self.check_announcement(node, &message)?;
                self.send(Envelope::local(node, message))?;
            }
            UpkeepEffect::Roles(input) => {
                self.trace(node, || format!("tells its roles {input:?}"));
                self.input_for_all_roles(node, &input)?;
            }
            UpkeepEffect::RolesIfIdle(input) => self.input_for_all_roles(node, &input)?,
            UpkeepEffect::RaiseFormat(version) => {
                let delay = self.random_duration(self.plan.sync);
                self.schedule_upkeep(delay, node, UpkeepEvent::StoreFormat(version));
            }
            UpkeepEffect::ReportHistory(peer) => {
                if let Some(report) =
                    self.running.get(&node).and_then(|running| running.forks.report())
                {
                    self.send_upkeep(node, peer, UpkeepMessage::History(report));
                }
            }
            UpkeepEffect::Diverged(divergence) => return Err(format!("alarms: {divergence}")),
            UpkeepEffect::Difference(difference) => {
                return Err(format!("alarms: the live state of {node} differs: {difference:?}"));
            }
            UpkeepEffect::Blocked(is_blocked) => {
                self.counts.blocked_services += u64::from(is_blocked);
                self.trace(node, || format!("its service is blocked: {is_blocked}"));
            }
            UpkeepEffect::Leader(change) => {
                if let Some(running) = self.running.get_mut(&node) {
                    running.gateway_leader = change.leader;
                }
            }
            // The simulated clients call the roles without a gateway.
            _ => {}
        }
        Ok(())
    }

    fn send_upkeep(&mut self, from: NodeId, to: NodeId, message: UpkeepMessage) {
        let understands = |node| {
            // A simulated node of version 2 also exchanges the messages of version 3.
            self.running.get(&node).is_some_and(|running| running.has_extensions)
                && self.hosts[&node].release.max(FrameworkVersion::V3) >= message.since()
        };
        if understands(from)
            && understands(to)
            && let Some(delay) = self.stream_delay(from, to, &message)
        {
            self.schedule_upkeep(delay, to, UpkeepEvent::Message(from, message));
        }
    }

    /// How long a message takes on the stream between two nodes; `None` if their link is cut.
    fn stream_delay(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &UpkeepMessage,
    ) -> Option<Duration> {
        let is_report = matches!(message, UpkeepMessage::State(_));
        let random = if is_report { &mut self.report_random } else { &mut self.random };
        let is_cut = self.partitions.values().any(|links| links.contains(&(from, to)));
        let has_fault = self.healed.is_none() && random.below(1000) < self.plan.loss;
        // A stream repeats a lost packet, so the message arrives late.
        let delay_max = if has_fault { Duration::from_secs(3) } else { self.plan.latency };
        (!is_cut).then(|| self.links.delay(from, to) + random.duration_below(delay_max))
    }

    fn deliver_extended(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: UpkeepMessage,
    ) -> Result<(), String> {
        match &message {
            UpkeepMessage::Date(date) => self.record_date(to, from, *date),
            UpkeepMessage::Drops(message) => {
                return self.deliver_to_gate(from, to, message.clone());
            }
            UpkeepMessage::Digests(_) => {
                if self.bug.comparison() == Comparison::ByCheckers || !self.has_all_votes() {
                    return Ok(());
                }
                self.counts.hash_reports += 1;
            }
            // Unlike the alarms, this also runs where nodes have lost votes: no fork is a proof.
            UpkeepMessage::State(_) if !self.bug.compares_live_states() => return Ok(()),
            UpkeepMessage::State(_) => self.counts.state_reports += 1,
            UpkeepMessage::AskVersions { .. } | UpkeepMessage::Versions { .. } => {
                (from, to, &message).hash(&mut self.hash);
                self.trace(to, || format!("{from} sends {message:?}"));
            }
            _ => {}
        }
        match UpkeepInput::of_message(from, message) {
            Ok(input) => self.upkeep_input(to, input),
            Err(history) => self.deliver_history(from, to, &history),
        }
    }

    fn measure_links(&mut self, node: NodeId) -> Result<(), String> {
        let peers = self.peers_of(node);
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        running.dates.retain(&peers);
        let follows = running.has_extensions && self.plan.adaptation.measures();
        let wrong = follows.then(|| self.wrong_measurements(node, &peers)).flatten();
        self.counts.adaptation.true_measurements += u64::from(follows && wrong.is_none());
        let measure = |peer: &NodeId| (*peer, self.links.measure(node, *peer, self.now));
        let measured: Measurements = wrong.unwrap_or_else(|| peers.iter().map(measure).collect());
        if follows {
            // Excluded: an unconfirmed leader, for as long as the largest measurement of the run
            // explains. A leader waits for a quorum up to 4 timeouts or 3 distances longer.
            let links = measured.links().values();
            let waits = links.map(|link| (4 * link.timeout()).max(3 * link.distance()));
            let interval = self.plan.settings.election.heartbeat_interval;
            let heartbeats = waits.max().unwrap_or_default().as_micros() / interval.as_micros();
            self.leadership.allow_further_heartbeats(heartbeats as u64);
        }
        let interval = if follows { Measurements::INTERVAL } else { SLOW_INTERVAL };
        self.schedule_upkeep(interval, node, UpkeepEvent::Measure);
        self.resume_ticks(node);
        self.upkeep_input(node, UpkeepInput::Measured(measured))
    }

    fn wrong_measurements(&mut self, node: NodeId, peers: &[NodeId]) -> Option<Measurements> {
        let are_planned = self.plan.adaptation.has_wrong_measurements && self.healed.is_none();
        let driver = &mut self.running.get_mut(&node).filter(|_| are_planned)?.upkeep_driver;
        let random = &mut self.adaptation_random;
        if random.below(WRONG_ONE_IN) == 0 {
            driver.wrong_until = self.now.after(random.duration_below(WRONG_FOR_MAX));
            driver.wrong =
                peers.iter().map(|peer| (*peer, arbitrary_measurement(random))).collect();
        }
        let is_wrong = self.now < driver.wrong_until;
        self.counts.adaptation.wrong_measurements += u64::from(is_wrong);
        is_wrong.then(|| peers.iter().map(|peer| (*peer, driver.wrong.link(*peer))).collect())
    }

    /// The nodes to which a node has links: all that may still run.
    fn peers_of(&self, node: NodeId) -> Vec<NodeId> {
        self.hosts
            .values()
            .filter(|host| host.me != node && !host.lost)
            .map(|host| host.me)
            .collect()
    }
}
