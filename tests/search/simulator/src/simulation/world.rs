//! The simulated world: it processes events in the order of virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use paxos_core::internal::Synced;
use paxos_core::{Effect, Membership, NodeId, Random, Slot, Time};
use paxos_machines::partitions::CutLinks;
use rustc_hash::FxHasher;

use super::client::Client;
use super::clock::Clock;
use super::cluster::Conditions;
use super::events::{Event, Events};
use super::failing_commands::Defects;
use super::faults::StopKind;
use super::followers::Follower;
use super::frameworks::Frameworks;
use super::host::Host;
use super::links::Links;
use super::node::Running;
use super::old_disks::OldDisks;
use super::plan::{FaultCounts, Plan};
use super::planted_bug::{NoPlantedBug, PlantedBug};
use super::quiet_hours::QuietHours;
use super::rejoins::Rejoins;
use super::report::{Counts, Report};
use super::situations::{Situation, Situations};
use super::workload::ServiceCheckers;
use crate::checkers::agreement::Agreement;
use crate::checkers::ancestry::Ancestry;
use crate::checkers::followers::Followers;
use crate::checkers::holders::Holders;
use crate::checkers::keys::Keys;
use crate::checkers::leadership::Leadership;
use crate::checkers::leases::{Leases, held_duration};
use crate::checkers::locks::Locks;
use crate::checkers::replication::Replication;
use crate::checkers::snapshots::Snapshots;
use crate::checkers::time::Timeline;
use crate::checkers::watches::Watches;

/// Maximum virtual time after the faults end until all clients have replies and all replicas agree.
/// On far links, a run also gets the round trips that its operations need.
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
    /// The random stream for the delays of reports about live states.
    pub(super) report_random: Random,
    pub(super) links: Links,
    pub(super) plan: Plan,
    pub(super) events: Events,
    pub(super) effects: Vec<Effect>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    pub(super) running: BTreeMap<NodeId, Running>,
    pub(super) frameworks: Frameworks,
    pub(super) partitions: BTreeMap<u64, CutLinks>,
    pub(super) clients: Vec<Client>,
    pub(super) replica_nodes: Vec<NodeId>,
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
    pub(super) rejoins: Rejoins,
    pub(super) defects: Defects,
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
            report_random: Random::new(!plan.adaptation.seed),
            links: Links::new(plan.adaptation, plan.latency),
            events: Events::default(),
            effects: Vec::new(),
            hosts,
            running: BTreeMap::new(),
            frameworks: Frameworks::default(),
            partitions: BTreeMap::new(),
            clients,
            replica_nodes: plan.replica_nodes(),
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
            rejoins: Rejoins::default(),
            defects: Defects::new(&plan),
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
        if self.plan.failing_commands.is_some() {
            self.fail_last_command()?;
        }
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
    pub(super) fn run_until_done(&mut self) -> Result<(), String> {
        let limit = PROGRESS_WITHIN + self.plan.time_on_far_links();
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
            if let Some(healed) = self.healed
                && self.now > healed.after(limit + self.time_of_withheld_fetches())
            {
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
    pub(super) fn chance(&mut self, per_mille: u64, occurred: u64) -> bool {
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
            Event::ReadVotes(node, ..) => *node,
            Event::Timer(node, _) | Event::Synced(node, _) | Event::Snapshot(node, _) => *node,
            Event::Upkeep(node, ..) | Event::Replica(node, ..) | Event::LeaseStored(node, _) => {
                *node
            }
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
            Event::Replica(node, incarnation, timer) if self.runs(node, incarnation) => {
                self.on_replica_timer(node, timer)
            }
            Event::Upkeep(..) | Event::Replica(..) => Ok(()),
            Event::Deploy => {
                self.deploy();
                Ok(())
            }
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
            Event::ReadVotes(node, incarnation, fetch) => {
                self.read_votes(node, incarnation, *fetch)
            }
            Event::Snapshot(node, incarnation) => self.take_snapshot(node, incarnation),
            Event::CheckDiskSpace(node, incarnation) => self.check_space(node, incarnation),
            Event::DiskSpaceFreed(node) => self.free_disk(node),
            Event::StateMachineIdle(node, incarnation) => {
                self.on_state_machine_idle(node, incarnation)
            }
            Event::Fault(fault) => self.inject_fault(fault),
            Event::Restart(node) => self.restart(node),
            Event::Rejoin(node) => self.continue_rejoin(node),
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
}
