//! The simulated world: it processes events in the order of virtual time and drives the roles of
//! all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use paxos_core::upkeep::UpkeepInput;
use paxos_core::{
    Effect, ElectionMessage, Envelope, ExtendedEffect, ExtendedInput, Input, LocalMessage,
    Membership, Message, NodeId, Persist, Random, RoleKind, Slot, Synced, Time, receivers,
};
use paxos_machines::partitions::CutLinks;
use rustc_hash::FxHasher;

use super::client::Client;
use super::clock::Clock;
use super::cluster::Conditions;
use super::events::{Event, Events};
use super::faults::StopKind;
use super::followers::Follower;
use super::frameworks::Frameworks;
use super::full_disks::SPACE_RETRY;
use super::links::Links;
use super::node::{Host, ROLE_KINDS, Running};
use super::old_disks::OldDisks;
use super::plan::{FaultCounts, Plan};
use super::planted_bug::{NoPlantedBug, PlantedBug};
use super::quiet_hours::QuietHours;
use super::report::{Counts, Report};
use super::situations::{Situation, Situations};
use super::state_machine::StateMachineTask;
use super::workload::ServiceCheckers;
use crate::checkers::agreement::Agreement;
use crate::checkers::ancestry::Ancestry;
use crate::checkers::followers::Followers;
use crate::checkers::holders::Holders;
use crate::checkers::keys::Keys;
use crate::checkers::leadership::Leadership;
use crate::checkers::leases::{Leases, held_duration};
use crate::checkers::locks::Locks;
use crate::checkers::memory;
use crate::checkers::replication::Replication;
use crate::checkers::snapshots::Snapshots;
use crate::checkers::time::Timeline;
use crate::checkers::watches::Watches;
use crate::checkers::{durability, window};

/// Maximum virtual time after the faults end until all clients have replies and all replicas agree.
pub const PROGRESS_WITHIN: Duration = Duration::from_secs(120);

/// Maximum extension of the fault period, in steps of 1 s, until every planned fault has occurred.
pub(super) const FAULT_EXTENSION_MAX: Duration = Duration::from_secs(30);

/// A run with more events than this makes no progress, and fails.
const EVENTS_MAX: u64 = 20_000_000;

/// Interval between checks of the memory limits.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Runs the plan of a seed.
///
/// # Errors
/// A description of the first violated property.
pub fn run(seed: u64) -> Result<Report, String> {
    run_with(seed, |plan| plan)
}

/// Runs a seed with a changed plan.
///
/// # Errors
/// A description of the first violated property.
pub fn run_with(seed: u64, change: impl FnOnce(Plan) -> Plan) -> Result<Report, String> {
    World::new(seed, change, None, &mut NoPlantedBug).run()
}

/// Runs a seed and passes each event to `print_line` as a line of text. Returns the trace hash even
/// if the run fails.
pub fn run_traced(
    seed: u64,
    change: impl FnOnce(Plan) -> Plan,
    print_line: &mut dyn FnMut(&str),
) -> (u64, Result<Report, String>) {
    let mut no_bug = NoPlantedBug;
    let mut world = World::new(seed, change, Some(print_line), &mut no_bug);
    let result = world.run();
    (world.hash.finish(), result)
}

/// Runs a seed with a planted bug.
///
/// # Errors
/// A description of the first violated property.
pub fn run_with_bug(
    seed: u64,
    change: impl FnOnce(Plan) -> Plan,
    bug: &mut dyn PlantedBug,
) -> Result<Report, String> {
    World::new(seed, change, None, bug).run()
}

pub(super) struct World<'a> {
    pub(super) now: Time,
    pub(super) random: Random,
    /// The random stream of [`Plan::adaptation`].
    pub(super) adaptation_random: Random,
    pub(super) links: Links,
    pub(super) plan: Plan,
    pub(super) events: Events,
    effects: Vec<Effect>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    pub(super) running: BTreeMap<NodeId, Running>,
    pub(super) frameworks: Frameworks,
    pub(super) partitions: BTreeMap<u64, CutLinks>,
    pub(super) clients: Vec<Client>,
    pub(super) replica_nodes: Vec<NodeId>,
    pub(super) waiting_reads: BTreeMap<(NodeId, Slot), Vec<u64>>,
    pub(super) agreement: Agreement,
    /// Proposed memberships that may still be chosen, each with its base.
    pub(super) proposed: Vec<(Slot, Membership)>,
    /// The slot from which the newest settled membership applies.
    pub(super) settled: Slot,
    /// How far each node's log is synced, as last reported to a peer.
    pub(super) reported: BTreeMap<NodeId, Synced>,
    pub(super) leadership: Leadership,
    pub(super) leases: Leases,
    /// Reads that were answered under a leader lease.
    pub(super) lease_reads: u64,
    /// Reads that each leader has confirmed.
    pub(super) confirmed_reads: BTreeMap<NodeId, u64>,
    /// The number of snapshots taken, and of fetched snapshots restored.
    pub(super) snapshots_taken: u64,
    pub(super) restored: u64,
    /// Fetches resumed after a restart.
    pub(super) resumed: u64,
    pub(super) replication: Replication,
    pub(super) snapshots: Snapshots,
    pub(super) followers: Vec<Follower>,
    /// Checks the messages that followers received.
    pub(super) follower_checker: Followers,
    pub(super) service_checkers: ServiceCheckers,
    /// Checks the events that watchers received.
    pub(super) watches: Watches,
    /// How often a follower moved to another node, and how often one missed events.
    pub(super) moved: u64,
    pub(super) lagged: u64,
    /// Checks the locks, and what their holders claim.
    pub(super) locks: Locks,
    pub(super) holders: Holders,
    pub(super) timeline: Timeline,
    pub(super) keys: Keys,
    pub(super) ancestry: Ancestry,
    pub(super) quiet_hours: QuietHours,
    pub(super) old_disks: OldDisks,
    pub(super) counts: Counts,
    pub(super) faults: FaultCounts,
    pub(super) leaders: BTreeSet<paxos_core::Ballot>,
    pub(super) situations: Situations,
    /// Extra conditions of a scenario; see [`super::cluster`].
    pub(super) conditions: Conditions,
    /// When the fault period ended.
    pub(super) healed: Option<Time>,
    memory_checked: Time,
    pub(super) hash: FxHasher,
    print_line: Option<&'a mut dyn FnMut(&str)>,
    pub(super) bug: &'a mut dyn PlantedBug,
}

impl<'a> World<'a> {
    pub(super) fn new(
        seed: u64,
        change: impl FnOnce(Plan) -> Plan,
        print_line: Option<&'a mut dyn FnMut(&str)>,
        bug: &'a mut dyn PlantedBug,
    ) -> Self {
        let mut random = Random::new(seed);
        let plan = change(Plan::draw(&mut random));
        let genesis = &plan.membership;
        bug.on_start(genesis);
        let mut hosts = BTreeMap::new();
        for (node, member) in &genesis.members {
            let clock = Clock::draw(&mut random, plan.drift);
            hosts.insert(*node, Host::new(*node, member.role, &plan, clock));
        }
        let agreement = Agreement::new(genesis.clone());
        let leases = plan.leases_hold();
        let client = |id| Client::new(id, plan.operations, plan.service, leases);
        let clients = (0..plan.clients).map(client).collect();
        World {
            now: Time(0),
            random,
            adaptation_random: Random::new(plan.adaptation.seed),
            links: Links::new(plan.adaptation, plan.latency),
            events: Events::default(),
            effects: Vec::new(),
            hosts,
            running: BTreeMap::new(),
            frameworks: Frameworks::default(),
            partitions: BTreeMap::new(),
            clients,
            replica_nodes: plan.replica_nodes(),
            waiting_reads: BTreeMap::new(),
            agreement,
            proposed: Vec::new(),
            settled: Slot::FIRST,
            reported: BTreeMap::new(),
            snapshots_taken: 0,
            restored: 0,
            resumed: 0,
            leadership: Leadership::new(plan.membership.quorums.clone()),
            leases: Leases::new(held_duration(&plan.membership)),
            lease_reads: 0,
            confirmed_reads: BTreeMap::new(),
            replication: Replication::default(),
            snapshots: Snapshots::new(plan.membership.clone()),
            followers: Vec::new(),
            follower_checker: Followers::default(),
            service_checkers: ServiceCheckers::default(),
            watches: Watches::default(),
            moved: 0,
            lagged: 0,
            locks: Locks::default(),
            // Excluded: the claims of lock holders in runs with drift, jumps or stopped clocks.
            // These exceed the 5 % that the service allows.
            holders: Holders::new(plan.clocks_are_accurate()),
            timeline: Timeline::default(),
            keys: Keys::default(),
            ancestry: Ancestry::default(),
            quiet_hours: QuietHours::default(),
            old_disks: OldDisks::default(),
            counts: Counts::default(),
            faults: FaultCounts::default(),
            leaders: BTreeSet::new(),
            situations: Situations::default(),
            conditions: Conditions::default(),
            healed: None,
            memory_checked: Time(0),
            hash: FxHasher::default(),
            print_line,
            bug,
            plan,
        }
    }

    fn run(&mut self) -> Result<Report, String> {
        let nodes: Vec<_> = self.hosts.keys().copied().collect();
        nodes.iter().for_each(|node| self.schedule(Duration::ZERO, Event::Restart(*node)));
        (0..self.clients.len())
            .for_each(|id| self.schedule(Duration::ZERO, Event::StartOperation(id)));
        self.start_followers();
        self.start_frameworks();
        self.schedule_lease_change();
        self.schedule(self.plan.fault_period, Event::EndFaults);
        let faults: Vec<_> = self.plan.faults.keys().copied().collect();
        faults.into_iter().for_each(|fault| self.schedule_fault(fault));
        self.run_until_done()?;
        if self.late_faults().strands_batches {
            self.strand_batches()?;
            self.healed = Some(self.now);
            self.run_until_done()?;
        }
        if self.plan.has_planned_steps {
            self.take_planned_steps()?;
            self.healed = Some(self.now);
            self.run_until_done()?;
        }
        self.finish()
    }

    /// Runs until the faults have ended, all clients have their replies and all nodes agree.
    fn run_until_done(&mut self) -> Result<(), String> {
        while self.process_next(Time(u64::MAX))? {
            if self.now > self.memory_checked.after(MEMORY_CHECK_INTERVAL) {
                self.memory_checked = self.now;
                self.check_memory().map_err(|violation| format!("at {}: {violation}", self.now))?;
            }
            if self.healed.is_some() && self.is_at_rest() {
                if self.all_know_the_chosen_slots() {
                    return Ok(());
                }
                self.situations.record(Situation::LastChosenSlotIsUnknown);
            }
            // Excluded: progress while faults last. Paxos promises none then.
            if self.healed.is_some_and(|healed| self.now > healed.after(PROGRESS_WITHIN)) {
                return Err(format!(
                    "progress: not done in time after all faults ended: {}",
                    self.describe_progress()
                ));
            }
        }
        Err("progress: no event is scheduled".to_owned())
    }

    /// Processes the next event unless it is later than `until`. Returns whether there was one.
    fn process_next(&mut self, until: Time) -> Result<bool, String> {
        let Some((time, order, event)) = self.events.next_until(until) else { return Ok(false) };
        if order > EVENTS_MAX {
            return Err(format!("progress: too many events, the last: {event:?}"));
        }
        self.now = time;
        if let Some(event) = self.postpone_if_paused(event) {
            (time, order).hash(&mut self.hash);
            self.process_event(event).map_err(|violation| format!("at {time}: {violation}"))?;
        }
        Ok(true)
    }

    /// Processes all events up to `until`.
    pub(super) fn run_until(&mut self, until: Time) -> Result<(), String> {
        while self.process_next(until)? {}
        self.now = until;
        Ok(())
    }

    pub(super) fn schedule(&mut self, delay: Duration, event: Event) {
        self.events.add(self.now.after(delay), event);
    }

    pub(super) fn random_duration(&mut self, bound: Duration) -> Duration {
        self.random.duration_below(bound)
    }

    /// Whether this incarnation of a node is running.
    pub(super) fn runs(&self, node: NodeId, incarnation: u64) -> bool {
        self.running.get(&node).is_some_and(|running| running.incarnation() == incarnation)
    }

    /// Whether all clocks have run at the rate of real time.
    pub(super) fn clocks_are_accurate(&self) -> bool {
        self.plan.clocks_are_accurate() && !self.conditions.changed_clocks
    }

    /// Draws whether a fault with this rate affects a message. If none has occurred by the end of
    /// the planned fault period, the next message is affected.
    fn chance(&mut self, per_mille: u64, occurred: u64) -> bool {
        let overdue =
            per_mille > 0 && occurred == 0 && self.now > Time(0).after(self.plan.fault_period);
        self.healed.is_none() && (self.random.below(1000) < per_mille || overdue)
    }

    /// Writes a line of the trace, if tracing is on.
    pub(super) fn trace(&mut self, node: NodeId, text: impl FnOnce() -> String) {
        let now = self.now;
        if let Some(print_line) = &mut self.print_line {
            print_line(&format!("{:>14}  {:<4} {}", now.to_string(), node.to_string(), text()));
        }
    }

    /// Postpones an event of a paused node until the node continues.
    fn postpone_if_paused(&mut self, event: Event) -> Option<Event> {
        let node = match &event {
            Event::Deliver(envelope, _) => envelope.to,
            Event::DeliverHeld(held) => held.node,
            Event::Timer(node, _) | Event::Synced(node, _) | Event::Snapshot(node, _) => *node,
            Event::Upkeep(node, ..) | Event::LeaseStored(node, _) => *node,
            _ => return Some(event),
        };
        match self.hosts.get(&node) {
            Some(host) if host.paused_until > self.now => {
                self.schedule(host.paused_until.since(self.now), event);
                None
            }
            _ => Some(event),
        }
    }

    fn process_event(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Deliver(envelope, incarnation) => self.deliver(*envelope, incarnation),
            Event::DeliverHeld(held) => self.deliver_held(*held),
            Event::Upkeep(node, incarnation, event) if self.runs(node, incarnation) => {
                self.on_upkeep_event(node, *event)
            }
            Event::Upkeep(..) => Ok(()),
            Event::ChangeLease => self.change_lease(),
            Event::WriteLease(node, incarnation) => {
                self.write_lease(node, incarnation);
                Ok(())
            }
            Event::LeaseStored(node, incarnation) => self.report_stored_lease(node, incarnation),
            Event::CheckQuiet => {
                self.check_quiet();
                Ok(())
            }
            Event::Timer(node, kind) => self.on_timer_event(node, kind),
            Event::Synced(node, incarnation) => self.synced(node, incarnation),
            Event::Snapshot(node, incarnation) => self.take_snapshot(node, incarnation),
            Event::CheckDiskSpace(node, incarnation) => self.check_space(node, incarnation),
            Event::DiskSpaceFreed(node) => self.free_disk(node),
            Event::StateMachineIdle(node, incarnation) => {
                self.on_state_machine_idle(node, incarnation)
            }
            Event::Fault(fault) => self.inject_fault(fault),
            Event::Restart(node) => self.restart(node),
            Event::ChangeRoles(node, incarnation) => {
                if self.runs(node, incarnation) {
                    self.stop(node, StopKind::Shutdown);
                }
                Ok(())
            }
            Event::EndPartition(partition) => {
                self.partitions.remove(&partition);
                Ok(())
            }
            Event::StartOperation(id) => self.start_operation(id),
            Event::AttemptTimeout(id, attempt) => {
                self.trace(NodeId(0), || format!("client {id}: attempt {attempt} timed out"));
                if self.clients[id].attempts == attempt && self.clients[id].pending.is_some() {
                    self.try_another_node(id);
                }
                Ok(())
            }
            Event::PollFollower(id) if self.has_all_votes() => self.poll_follower(id),
            Event::PollFollower(_) => Ok(()),
            Event::EndFaults => self.heal(),
        }
    }

    fn deliver(&mut self, envelope: Envelope, incarnation: u64) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&envelope.to) else {
            self.report_closed_port(&envelope);
            return Ok(());
        };
        if envelope.from == envelope.to && running.incarnation() != incarnation {
            return Ok(());
        }
        if !is_admitted(running, envelope.from, &envelope.message) {
            return Ok(());
        }
        running.service_timers.on_delivery(&envelope.message);
        envelope.hash(&mut self.hash);
        self.trace(envelope.to, || envelope.to_string());
        self.links.on_arrival(&envelope, self.now);
        self.leadership.delivered(&envelope);
        if let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = &envelope.message {
            let known = self.reported.entry(envelope.from).or_default();
            *known = known.raised(heartbeat.synced);
        }
        self.check_granted_lease(&envelope)?;
        if self.is_from_removed_node(&envelope) {
            return Ok(());
        }
        let full = self.has_no_space_for(&envelope);
        let Envelope { from, to, message } = envelope;
        let [others @ .., last] = receivers(&message) else { return Ok(()) };
        // If the disk is full, the acceptor, which is first, does not receive the message.
        let others = if full { &[] } else { others };
        for kind in others {
            self.deliver_to_role((from, to), *kind, message.clone())?;
        }
        self.deliver_to_role((from, to), *last, message)?;
        self.block_roles(to, self.plan.handling);
        Ok(())
    }

    /// Blocks the roles of a node for this time. Their messages wait.
    pub(super) fn block_roles(&mut self, node: NodeId, duration: Duration) {
        let until = self.now.after(duration);
        if let Some(host) = self.hosts.get_mut(&node) {
            host.paused_until = host.paused_until.max(until);
        }
    }

    fn on_timer_event(&mut self, node: NodeId, kind: RoleKind) -> Result<(), String> {
        let (now, Some(host)) = (self.now, self.hosts.get(&node)) else { return Ok(()) };
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let timer = running.timer(kind);
        timer.fires_at = timer.fires_at.filter(|fires_at| *fires_at > now);
        match timer.deadline {
            Some(deadline) if host.clock.time_at(now) >= deadline => {
                timer.deadline = None;
                self.trace(node, || format!("{kind:?} timer"));
                self.block_roles(node, self.plan.handling);
                self.input(node, kind, Input::Timeout)?;
                let is_checked = kind == RoleKind::Proposer && self.has_all_votes();
                if is_checked { self.check_idle_leader(node) } else { Ok(()) }
            }
            _ => {
                self.schedule_timer(node, kind);
                Ok(())
            }
        }
    }

    /// Schedules a timer event for a role's deadline. An event that is too early costs less than a
    /// new event for each change of the deadline.
    pub(super) fn schedule_timer(&mut self, node: NodeId, kind: RoleKind) {
        let (Some(host), Some(running)) = (self.hosts.get(&node), self.running.get_mut(&node))
        else {
            return;
        };
        let timer = running.timer(kind);
        let Some(deadline) = timer.deadline else { return };
        let delay = host.clock.until(deadline, self.now);
        let due = self.now.after(delay);
        if timer.fires_at.is_none_or(|fires_at| fires_at > due) {
            timer.fires_at = Some(due);
            self.schedule(delay, Event::Timer(node, kind));
        }
    }

    pub(super) fn input(
        &mut self,
        node: NodeId,
        kind: RoleKind,
        input: Input,
    ) -> Result<(), String> {
        let (Some(host), Some(running)) = (self.hosts.get(&node), self.running.get_mut(&node))
        else {
            return Ok(());
        };
        let mut effects = std::mem::take(&mut self.effects);
        running.handle(kind, host.clock.time_at(self.now), input, &mut effects, self.bug);
        if let Some(ExtendedEffect::StoreLease(length)) = running.poll_extended(kind) {
            running.requested_lease = length;
            let write = Event::WriteLease(node, running.incarnation());
            self.schedule_store_step(write);
        }
        self.schedule_timer(node, kind);
        let done = effects.drain(..).try_for_each(|effect| self.perform(node, effect));
        self.effects = effects;
        done
    }

    /// Passes an input to every role of a node.
    pub(super) fn extended_input(
        &mut self,
        node: NodeId,
        input: &ExtendedInput,
    ) -> Result<(), String> {
        let Some(host) = self.hosts.get(&node) else { return Ok(()) };
        let now = host.clock.time_at(self.now);
        let mut effects = Vec::new();
        for kind in ROLE_KINDS {
            let running = self.running.get_mut(&node);
            if running.is_some_and(|it| it.handle_extended(kind, now, input, &mut effects)) {
                self.schedule_timer(node, kind);
            }
        }
        effects.into_iter().try_for_each(|effect| self.perform(node, effect))
    }

    fn perform(&mut self, node: NodeId, effect: Effect) -> Result<(), String> {
        match &effect {
            Effect::LeaderChanged(change) => {
                self.trace(node, || match change.leader {
                    Some(ballot) => format!("the leader is {ballot}: {}", change.why),
                    None => format!("no leader: {}", change.why),
                });
                self.leaders.extend(change.leader);
                self.record_leader_report(node, change);
            }
            Effect::MembershipChanged(status) => self.on_membership_status(node, status.clone())?,
            _ => {}
        }
        let effect = match UpkeepInput::of_effect(effect) {
            Ok(input) => return self.upkeep_input(node, input),
            Err(effect) => effect,
        };
        match effect {
            Effect::Send(envelope) => self.send(envelope),
            Effect::Persist(persist) => self.write(node, persist),
            Effect::Apply { slot, value } => {
                self.trace(node, || format!("applies {slot} {value}"));
                if self.has_all_votes() {
                    self.agreement.applied(node, slot, &value)?;
                    self.replication.applies(node, slot, &value)?;
                }
                if let Some(running) = self.running.get(&node) {
                    self.situations.on_apply(&running.replica, slot, &value);
                }
                self.submit_task(node, StateMachineTask::Apply(slot, value))
            }
            Effect::Restore { next } => {
                self.trace(node, || format!("restores the snapshot of every slot below {next}"));
                if self.has_all_votes() {
                    self.replication.restored(node, next)?;
                }
                self.submit_task(node, StateMachineTask::Restore(next))
            }
            Effect::ReadChunk { to, snapshot, offset, bytes } => {
                self.read_chunk(node, to, (snapshot, offset), bytes)
            }
            Effect::WriteChunk { snapshot, offset, bytes } => {
                self.write_chunk(node, &snapshot, offset, &bytes)
            }
            Effect::Refuse { ticket, .. } => {
                self.on_refusal(node, ticket);
                Ok(())
            }
            Effect::ReadReady { ticket, next, level } => self.read_ready(node, ticket, next, level),
            Effect::Alarm(why) if self.has_all_votes() => Err(format!("alarms: {why}")),
            _ => Ok(()),
        }
    }

    pub(super) fn send(&mut self, envelope: Envelope) -> Result<(), String> {
        let sender = self.running.get(&envelope.from);
        if sender.is_some_and(|sender| !is_admitted(sender, envelope.to, &envelope.message)) {
            return Ok(());
        }
        if let Some(host) = self.hosts.get(&envelope.from) {
            durability::check(&envelope.message, &host.durable)?;
        }
        if self.has_all_votes() {
            let next = self.replication.next(envelope.from);
            window::check(&envelope, next, self.plan.membership.alpha)?;
            self.leadership.sent(self.now, &envelope)?;
        }
        self.record_lease_request(&envelope);
        self.count_preferred_transfer(&envelope);
        self.timeline.sent(self.real_time(), &envelope);
        self.situations.on_send(&envelope, &self.leaders);
        if let Message::Local(LocalMessage::Propose { proposal, .. }) = &envelope.message {
            // The leader proposes an announcement, or a higher version of service or framework.
            self.replication.submitted(proposal);
        }
        if envelope.from == envelope.to {
            self.check_stamp(&envelope)?;
            self.record_local_message(&envelope);
            let delay = self.random_duration(Duration::from_micros(50));
            self.post(delay, envelope);
            return Ok(());
        }
        let link = (envelope.from, envelope.to);
        if self.partitions.values().any(|links| links.contains(&link)) {
            self.faults.cut += 1;
            self.report_closed_port(&envelope);
            return Ok(());
        }
        let loss = self.plan.loss_to.get(&envelope.to).copied().unwrap_or(self.plan.loss);
        if self.chance(loss, self.faults.lost) {
            self.faults.lost += 1;
            return Ok(());
        }
        if self.chance(self.plan.duplication, self.faults.duplicated) {
            self.faults.duplicated += 1;
            let bound = if self.random.below(10) == 0 { 60 } else { 2 };
            let delay = self.random_duration(Duration::from_secs(bound));
            self.post(delay, envelope.clone());
        }
        let Some(waits) = self.conditions.link_delay(&envelope, self.now) else {
            self.faults.lost += 1;
            return Ok(());
        };
        let (has_bursts, counts) = (self.healed.is_none(), &mut self.counts.adaptation);
        let Some(transit) = self.links.transmit(&envelope, self.now, has_bursts, counts) else {
            return Ok(());
        };
        let mut delay =
            waits + transit + Duration::from_micros(50) + self.random_duration(self.plan.latency);
        if self.chance(self.plan.reordering, self.faults.reordered) {
            self.faults.reordered += 1;
            delay += self.random_duration(Duration::from_millis(300));
        }
        self.post(delay, envelope);
        Ok(())
    }

    /// Schedules a message. A local message is dropped if its node restarts before it arrives.
    pub(super) fn post(&mut self, delay: Duration, envelope: Envelope) {
        let mut incarnation = 0;
        if let Some(running) = self.running.get_mut(&envelope.from) {
            running.service_timers.on_post(&envelope.message);
            incarnation = running.incarnation();
        }
        self.schedule(delay, Event::Deliver(Box::new(envelope), incarnation));
    }

    fn write(&mut self, node: NodeId, persist: Persist) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if running.queue_write(persist) {
            self.schedule_sync(node);
        }
        memory::writes(node, self.running.get(&node).map_or(0, Running::pending_writes))
    }

    /// Schedules the end of a disk sync.
    fn schedule_sync(&mut self, node: NodeId) {
        let slow = if self.random.below(50) == 0 && self.healed.is_none() { 10 } else { 1 };
        let delay = self.random_duration(self.plan.sync) * slow;
        let delay = delay.max(self.conditions.sync_delay(node, self.now));
        if let Some(running) = self.running.get(&node) {
            self.schedule(delay, Event::Synced(node, running.incarnation()));
        }
    }

    fn synced(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if running.incarnation() != incarnation {
            return Ok(());
        }
        let written = running.complete_write();
        self.report_disk_condition(node);
        let (records, then) = match written {
            Ok(Some(written)) => written,
            Ok(None) => {
                self.schedule(SPACE_RETRY, Event::Synced(node, incarnation));
                return Ok(());
            }
            Err(error) => {
                return self.stop_on_error(node, &error);
            }
        };
        for record in records {
            if self.has_all_votes() {
                self.agreement.synced(node, &record)?;
                self.apply_chosen_membership();
                self.snapshots.synced(node, &record)?;
            }
            if let Some(host) = self.hosts.get_mut(&node) {
                self.ancestry.synced(node, &record, &host.durable);
                host.durable.absorb(record);
            }
        }
        then.into_iter().try_for_each(|envelope| self.send(envelope))?;
        if self.running.get_mut(&node).is_some_and(Running::start_write) {
            self.schedule_sync(node);
        }
        Ok(())
    }
}

/// Whether a node exchanges this message with a peer, or with itself.
fn is_admitted(node: &Running, peer: NodeId, message: &Message) -> bool {
    node.forks.admit_messages(peer) || matches!(message, Message::Local(_))
}
