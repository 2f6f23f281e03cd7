//! The duties of a node beside the protocol. [`Upkeep`] has all their rules, and its drivers none.
//!
//! | duty | inputs | effects |
//! |---|---|---|
//! | dates | own clock, dates of peers, applied date | date to peers; announcement with a seed |
//! | hashes | digests of the replica, of snapshots and of peers | digests to peers; alarm |
//! | live states | their digests; orders to keep one | report to peers; stop; comparison; copy |
//! | priorities | measurements, priorities of peers | priority to peers and roles |
//! | timers and lease | measurements, replicated lease | both to the roles; change of the lease |
//! | framework version | offers of peers, applied version | question; switch; format of the log |
//! | blocked service | current call, condition of the disk | condition to the election; alarm |
//! | first batch | leader, applied batches | a batch without commands |
//! | drops | messages, entries and status of the replica | messages to peers; proposal |
//! | settings of operators | [`UpkeepStatus::propose_setting`] | proposal or refusal |

mod allowance;
pub(crate) mod announcer;
pub(crate) mod comparison;
pub(crate) mod condition;
mod differences;
pub(crate) mod divergence;
mod drop_relay;
pub(crate) mod lease_tuner;
mod links;
pub(crate) mod replay_check;
pub(crate) mod replica_report;
pub mod routing;
pub(crate) mod status;
mod upgrader;

pub use announcer::Announcer;
pub use divergence::DivergenceCheck;
pub use lease_tuner::LeaseTuner;
pub use replica_report::{ReplicaReport, ReplicaSummary};
pub use routing::{Readings, UpkeepEffect, UpkeepInput};
pub use status::UpkeepStatus;
pub use upgrader::Upgrader;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use self::comparison::StateComparison;
use self::condition::Condition;
use self::routing::Duty;
use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::base::seed::Seed;
use crate::base::version::FrameworkVersion;
use crate::cluster::formation::refuses_clients;
use crate::protocol::announcement::ServiceTypes;
use crate::protocol::comparison::OpenDifference;
use crate::protocol::drops::DropEntry;
use crate::protocol::effect::{Input, LeaderChange, MembershipStatus};
use crate::protocol::local::{DiskCondition, LocalMessage};
use crate::protocol::upkeep_message::UpkeepMessage;
use crate::service::snapshot_schedule::Turn;

/// How often a node sends its date, hashes, history and priority, and repeats its condition.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A new leader waits at least this long for the dates of the nodes that have elected it. Some of
/// them may have failed since, so the dates of a quorum of phase 2 suffice afterwards.
const DATES_TIMEOUT: Duration = Duration::from_secs(2);

/// A leader that has applied no batch of its own for this long proposes an empty one, because its
/// fencing number needs it. From version 2 on, the announcement is usually that batch.
const FIRST_BATCH_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_BATCH_TIMEOUT_V1: Duration = Duration::from_millis(250);

/// The settings of an [`Upkeep`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UpkeepOptions {
    /// The node.
    pub me: NodeId,
    /// How often it has started.
    pub incarnation: u64,
    /// The types of its service.
    pub types: ServiceTypes,
    /// Random bytes of its host. The seeds that it announces follow from them.
    pub secret: Seed,
    /// The version that its data directory names. Default: the latest.
    pub stored: FrameworkVersion,
    /// The highest version to which it agrees to switch. Default: the latest.
    pub offered: FrameworkVersion,
    /// The lease with which the cluster was created. Default: none.
    pub initial_lease: Duration,
    /// Nodes with a higher number are preferred as leaders. Default: 0.
    pub priority: u8,
    /// Whether timers and leases ignore the measurements. Default: false.
    pub has_fixed_timers: bool,
    /// A link that is silent for this long does not work. Default: 250 ms.
    pub suspect_after: Duration,
    /// A call into the service that lasts this long raises an alarm. Default: 5 s.
    pub blocked_after: Duration,
    /// Whether the cluster has begun with its founder as the only voter. Default: false.
    pub is_of_formation: bool,
    /// See `Replica::program_hash`. Default: 0.
    pub program_hash: u64,
    /// The difference that the last run of the replica has stored. Default: none.
    pub difference: Option<OpenDifference>,
    /// Whether the replica serves although it differs from others. Default: false.
    pub allows_differences: bool,
}

impl UpkeepOptions {
    /// The defaults for one run of a node.
    pub fn new(me: NodeId, incarnation: u64, types: ServiceTypes, secret: Seed) -> Self {
        UpkeepOptions {
            me,
            incarnation,
            types,
            secret,
            stored: FrameworkVersion::LATEST,
            offered: FrameworkVersion::LATEST,
            initial_lease: Duration::ZERO,
            priority: 0,
            has_fixed_timers: false,
            suspect_after: Duration::from_millis(250),
            blocked_after: condition::BLOCKED_AFTER,
            is_of_formation: false,
            program_hash: 0,
            difference: None,
            allows_differences: false,
        }
    }
}

/// The pure state machine for the duties of one node. Like a [`Role`](crate::Role), it
/// takes inputs, returns effects and has one deadline. `routing` connects it to the node.
#[derive(Clone, Debug)]
pub struct Upkeep {
    options: UpkeepOptions,
    status: UpkeepStatus,
    members: MembershipStatus,
    announcer: Announcer,
    divergence: DivergenceCheck,
    /// `None` on a witness.
    comparison: Option<StateComparison>,
    tuner: LeaseTuner,
    upgrader: Upgrader,
    condition: Condition,
    unreadable_snapshot: Option<String>,
    reaches_quorum: bool,
    /// The highest own ballot of which a batch is applied, and the slot of the first one.
    own_batch: Option<(Ballot, Slot)>,
    /// When this leadership proposes an empty batch, if it still needs one.
    first_batch_at: Option<Time>,
    report_at: Time,
    /// Whether [`Input::AnnouncesDates`] was sent to the roles.
    announces_dates: bool,
    /// The last [`Input::AwaitsSwitch`] that was sent to the roles.
    awaits_switch: bool,
    /// When a refused announcement is repeated.
    retry_at: Option<Time>,
    /// Until when this leadership waits for the dates of a quorum of phase 1.
    dates_until: Time,
    /// The changes of the leader that wait for the announcement.
    for_gateway: Vec<LeaderChange>,
    /// The entries about drops that this node has just proposed.
    drop_entries: BTreeMap<DropEntry, Time>,
}

impl Upkeep {
    /// The upkeep of a starting node. `divergence` has the hashes of the slots that it has applied
    /// from its disk, and `replica` is their result; `None` on a witness.
    pub fn new(
        options: UpkeepOptions,
        members: MembershipStatus,
        divergence: DivergenceCheck,
        replica: Option<ReplicaSummary>,
    ) -> Self {
        let UpkeepOptions { me, incarnation, stored, offered, initial_lease, .. } = options;
        let mut upgrader = Upgrader::new(me, incarnation, offered, stored);
        if let Some(replica) = &replica {
            upgrader.on_applied(replica.framework);
        }
        let mut status = UpkeepStatus::new(me, stored, initial_lease);
        status.holds_upgrade = upgrader.holds();
        status.replica = replica;
        let comparison = replica.map(|replica| {
            let UpkeepOptions { program_hash, difference, .. } = options;
            let mut comparison =
                StateComparison::new(me, incarnation, program_hash, replica.next, difference);
            comparison.set_members(&members.configurations.newest().1);
            comparison
        });
        let mut upkeep = Upkeep {
            status,
            members,
            announcer: Announcer::new(options.types.clone()),
            divergence,
            comparison,
            tuner: LeaseTuner::new(initial_lease),
            upgrader,
            condition: Condition::new(options.blocked_after),
            unreadable_snapshot: None,
            reaches_quorum: false,
            own_batch: None,
            first_batch_at: None,
            report_at: Time(0),
            announces_dates: false,
            awaits_switch: false,
            retry_at: None,
            dates_until: Time(0),
            for_gateway: Vec::new(),
            drop_entries: BTreeMap::new(),
            options,
        };
        // The gateway reads the status before the first input.
        if let Some(comparison) = &upkeep.comparison {
            upkeep.status.comparison = comparison.status(Time(0), upkeep.may_stop());
        }
        upkeep
    }

    /// Handles one input, performs all that is due, and appends the effects to `out`. The first
    /// input is [`UpkeepInput::Measured`], which names the peers.
    ///
    /// Invariant: [`UpkeepEffect::Leader`] follows the announcement of a new leadership, so that
    /// its first command has the date. A cluster that forms is the exception: it takes no commands,
    /// and its learners need the leader for their rejoin.
    pub fn handle(&mut self, readings: Readings, input: UpkeepInput, out: &mut Vec<UpkeepEffect>) {
        self.upgrader.set_waiting(readings.has_outdated_backup || self.holds_switch());
        self.on_input(readings, input, out);
        let reports = self.report_at <= readings.now;
        if reports {
            self.report(readings, out);
        }
        self.condition.awaits_slot = self.status.drops.awaits_slot();
        self.condition.update(readings, reports, out);
        if std::mem::replace(&mut self.status.is_blocked, self.condition.is_blocked())
            != self.status.is_blocked
        {
            self.list_alarms();
        }
        self.pass_on_lease(out);
        self.announce(readings, out);
        self.upgrade_framework(readings, out);
        self.propose_first_batch(readings, out);
        if !self.awaits_dates(readings.now) {
            out.extend(self.for_gateway.drain(..).map(UpkeepEffect::Leader));
        }
    }

    /// When the driver must call [`handle`](Self::handle) with [`UpkeepInput::Timeout`].
    pub fn next_deadline(&self) -> Time {
        self.retry_at.into_iter().chain(self.first_batch_at).fold(self.report_at, Time::min)
    }

    /// What the other parts of the node need to know.
    pub fn status(&self) -> &UpkeepStatus {
        &self.status
    }

    fn on_input(&mut self, readings: Readings, input: UpkeepInput, out: &mut Vec<UpkeepEffect>) {
        match input {
            UpkeepInput::Timeout => {}
            UpkeepInput::Measured(measured) => self.on_measured(readings, measured, out),
            // The first election and the first leader need these before the next report.
            UpkeepInput::LinkUp(peer) => out.extend([
                UpkeepEffect::Send(peer, UpkeepMessage::Date(readings.date)),
                UpkeepEffect::ReportHistory(peer),
                UpkeepEffect::Send(peer, self.priority()),
            ]),
            UpkeepInput::Message(from, message) => self.on_message(readings, from, message, out),
            UpkeepInput::Leader(change) => self.on_leader_change(readings.now, change),
            UpkeepInput::Members(members) => {
                if let Some(comparison) = &mut self.comparison {
                    comparison.set_members(&members.configurations.newest().1);
                }
                self.members = members;
                self.find_turn();
            }
            UpkeepInput::Refused(ticket) if ticket == Duty::Date.ticket() => {
                self.announcer.on_refusal(readings.now);
                self.retry_at = Some(readings.now.after(announcer::RETRY));
            }
            // The other duties repeat their proposals anyway.
            UpkeepInput::Refused(_) => {}
            UpkeepInput::Announced(slot) => self.announcer.on_slot(slot),
            UpkeepInput::Stamps { stamp, at } => self.announcer.on_stamps(stamp, at),
            UpkeepInput::Applied(report) => self.on_applied(readings, *report, out),
            UpkeepInput::Keys(usage) => self.status.keys = Some(*usage),
            UpkeepInput::Snapshot(digest) => self.divergence.on_snapshot(digest),
            UpkeepInput::UnreadableSnapshot(why) => {
                self.unreadable_snapshot = why;
                self.list_alarms();
            }
            UpkeepInput::Disk(condition) => {
                self.condition.disk = condition;
                let is_stalled = condition == DiskCondition::Stalled;
                out.push(UpkeepEffect::Roles(Input::LogStalled(is_stalled)));
            }
            UpkeepInput::Comparison(input) => self.on_comparison_input(readings.now, input, out),
            UpkeepInput::Drops(output) => self.relay(readings, output, out),
            UpkeepInput::FormatStored(version) => self.status.stored = version,
        }
    }

    fn on_message(
        &mut self,
        readings: Readings,
        from: NodeId,
        message: UpkeepMessage,
        out: &mut Vec<UpkeepEffect>,
    ) {
        match message {
            UpkeepMessage::Date(date) => {
                self.announcer.on_report(readings.now, readings.date, from, date);
            }
            UpkeepMessage::Digests(digests) => self.on_digests(from, &digests, out),
            UpkeepMessage::State(report) => self.on_state_report(readings.now, from, report, out),
            UpkeepMessage::Priority { priority, reaches_quorum } => {
                let input = Input::Priority { node: from, priority, reaches_quorum };
                out.push(UpkeepEffect::RolesIfIdle(input));
            }
            UpkeepMessage::AskVersions { .. } | UpkeepMessage::Versions { .. } => {
                let answer = self.upgrader.on_message(from, &message);
                out.extend(answer.map(|answer| UpkeepEffect::Send(from, answer)));
            }
            UpkeepMessage::ProposeDrop(entry) => self.propose_drop(readings, entry, out),
            UpkeepMessage::History(_)
            | UpkeepMessage::Drops(_)
            | UpkeepMessage::Members { .. }
            | UpkeepMessage::Survey { .. }
            | UpkeepMessage::Surveyed(_) => {}
        }
    }

    fn on_leader_change(&mut self, now: Time, change: LeaderChange) {
        self.upgrader.on_leader_change(&change);
        if std::mem::replace(&mut self.status.leader, change.leader) != change.leader {
            let is_first = self.upgrader.required() == FrameworkVersion::V1;
            let timeout = if is_first { FIRST_BATCH_TIMEOUT_V1 } else { FIRST_BATCH_TIMEOUT };
            self.first_batch_at = Some(now.after(timeout));
            self.dates_until = now.after(DATES_TIMEOUT);
            self.announcer.on_leader_change();
            self.status.fencing_number = None;
            self.find_first_batch();
            self.find_turn();
        }
        self.for_gateway.push(change);
    }

    fn on_applied(
        &mut self,
        readings: Readings,
        report: ReplicaReport,
        out: &mut Vec<UpkeepEffect>,
    ) {
        let ReplicaReport { slots, summary } = report;
        if let Some(digest) = slots.restored {
            self.divergence.on_replaced();
            self.divergence.on_restored(digest);
        }
        if let Some(comparison) = &mut self.comparison {
            comparison.on_applied(slots.restored.map(|digest| digest.next), summary.next, out);
        }
        for digest in slots.digests {
            self.divergence.on_applied(digest);
        }
        self.upgrader.on_applied(summary.framework);
        self.status.replica = Some(summary);
        let run = (self.options.me, self.options.incarnation);
        for (by, slot) in &slots.batches {
            if (by.node, by.incarnation) == run && self.own_batch.is_none_or(|(own, _)| own < *by) {
                self.own_batch = Some((*by, *slot));
            }
        }
        self.find_first_batch();
        // Earlier batches have the dates of earlier leaders.
        if self.status.first_batch.is_some() && !slots.batches.is_empty() {
            self.announcer.on_replica(readings.now, readings.date, &summary);
        }
    }

    fn report(&mut self, readings: Readings, out: &mut Vec<UpkeepEffect>) {
        self.report_at = readings.now.after(REPORT_INTERVAL);
        self.status.date_error = match (self.status.first_batch, &self.status.replica) {
            (Some(_), Some(replica)) if self.has_dates_of_electors(readings.now) => {
                self.announcer.error(readings.now, readings.date, replica)
            }
            _ => None,
        };
        self.list_alarms();
        // A peer must know that the state was replaced before it compares the digests.
        self.report_state(readings, out);
        let digests = self.divergence.report().map(UpkeepMessage::Digests);
        for peer in self.peers() {
            out.push(UpkeepEffect::Send(peer, UpkeepMessage::Date(readings.date)));
            out.push(UpkeepEffect::ReportHistory(peer));
            out.extend(digests.clone().map(|digests| UpkeepEffect::Send(peer, digests)));
        }
        self.report_priority(out);
    }

    fn announce(&mut self, readings: Readings, out: &mut Vec<UpkeepEffect>) {
        self.retry_at.take_if(|at| *at <= readings.now);
        if self.upgrader.required() < FrameworkVersion::V2 {
            return;
        }
        if !std::mem::replace(&mut self.announces_dates, true) {
            out.push(UpkeepEffect::Roles(Input::AnnouncesDates));
        }
        if self.upgrader.required().has_seeds() {
            self.announcer.announce_seeds(self.options.secret);
        }
        let Some(ballot) = self.proposes_under(readings) else { return };
        if self.is_forming() || self.awaits_dates(readings.now) {
            return;
        }
        let version = self.members.configurations.at(self.next()).service_version;
        // A quorum of phase 2 can be the leader alone. Its dates suffice only where commands would
        // wait otherwise.
        if self.announcer.is_needed(ballot, version) || self.has_dates_of_electors(readings.now) {
            let due = self.announcer.propose(readings.now, ballot, readings.date, version);
            out.extend(due.map(|message| with_ticket(message, Duty::Date)));
        }
    }

    /// A promise can overtake the date of its sender. The date never goes back, so a leader does
    /// not announce its own clock alone. The wait cannot block a working cluster: the nodes that
    /// can choose a value also repeat their dates.
    fn awaits_dates(&self, now: Time) -> bool {
        if self.leads_under().is_none() || self.upgrader.required() < FrameworkVersion::V2 {
            return false;
        }
        let configurations = &self.members.configurations;
        let known = || self.announcer.peers(now).chain([&self.options.me]);
        if self.has_dates_of_electors(now) {
            return false;
        }
        // The members of a slot at which the replica waits may have left since.
        let can_choose =
            configurations.from(self.next()).any(|members| members.quorums.is_phase2(known()));
        now < self.dates_until || !can_choose
    }

    /// Whether the dates that count now are those of a quorum of phase 1.
    fn has_dates_of_electors(&self, now: Time) -> bool {
        let known = self.announcer.peers(now).chain([&self.options.me]);
        self.members.configurations.at(self.next()).quorums.is_phase1(known)
    }

    /// The founder is a quorum by itself then, so its clock alone would set the date.
    fn is_forming(&self) -> bool {
        self.options.is_of_formation && refuses_clients(&self.members.configurations, self.next())
    }

    fn upgrade_framework(&mut self, readings: Readings, out: &mut Vec<UpkeepEffect>) {
        if let Some(question) = self.upgrader.ask(readings.now, &self.members) {
            out.extend(self.peers().map(|peer| UpkeepEffect::Send(peer, question.clone())));
        }
        // The first batch of a new cluster calls a hook, which needs the seed of the announcement.
        if self.proposes_under(readings).is_some() && !self.awaits_dates(readings.now) {
            let due = self.upgrader.propose(readings.now, &self.members);
            out.extend(due.map(|message| with_ticket(message, Duty::Framework)));
        }
        let required = self.upgrader.required();
        let awaits_switch = required < self.options.offered;
        if std::mem::replace(&mut self.awaits_switch, awaits_switch) != awaits_switch {
            out.push(UpkeepEffect::Roles(Input::AwaitsSwitch(awaits_switch)));
        }
        if std::mem::replace(&mut self.status.required, required) < required {
            self.status.holds_upgrade = self.upgrader.holds();
            out.push(UpkeepEffect::RaiseFormat(required));
        }
    }

    fn propose_first_batch(&mut self, readings: Readings, out: &mut Vec<UpkeepEffect>) {
        let is_due = self.first_batch_at.take_if(|at| *at <= readings.now).is_some();
        if is_due && self.leads_under().is_some() && self.status.first_batch.is_none() {
            self.first_batch_at = Some(readings.now.after(FIRST_BATCH_TIMEOUT));
            let waits = self.status.drops.awaits_slot() || self.awaits_dates(readings.now);
            if !readings.is_log_full && !waits && !self.is_forming() {
                out.push(UpkeepEffect::Local(Duty::FirstBatch.propose(Bytes::new())));
            }
        }
    }

    fn find_first_batch(&mut self) {
        let current = self.own_batch.filter(|(ballot, _)| Some(*ballot) == self.status.leader);
        self.status.first_batch = current.map(|(_, slot)| slot);
        // A leadership keeps its number across the switch, because a new one restarts its task.
        if self.status.fencing_number.is_none()
            && let Some((ballot, slot)) = current
        {
            self.status.fencing_number = if self.upgrader.required().has_seeds() {
                self.status.replica.and_then(|replica| replica.fencing.of(ballot))
            } else {
                Some(slot.0)
            };
        }
    }

    fn find_turn(&mut self) {
        let membership = &self.members.configurations.newest().1;
        self.status.turn = self.status.leader.and_then(|leader| {
            let mut followers: Vec<_> =
                membership.replicas().filter(|node| *node != leader.node).collect();
            // The voters come first, so that only half of them pause at a time.
            followers.sort_by_key(|node| !membership.candidates().any(|voter| voter == *node));
            let place = followers.iter().position(|node| *node == self.options.me)?;
            Some(Turn::of(place as u64))
        });
    }

    fn list_alarms(&mut self) {
        let alarms = self.divergence.found().map(ToString::to_string);
        let blocked = self.status.is_blocked.then(|| UpkeepStatus::BLOCKED.to_owned());
        self.status.alarms =
            alarms.chain(self.unreadable_snapshot.clone()).chain(blocked).collect();
    }

    fn leads_under(&self) -> Option<Ballot> {
        self.status.leader.filter(|ballot| ballot.node == self.options.me)
    }

    /// The ballot of this node, if it leads and its log has room.
    fn proposes_under(&self, readings: Readings) -> Option<Ballot> {
        if readings.is_log_full { None } else { self.leads_under() }
    }

    /// The first slot that is not applied.
    fn next(&self) -> Slot {
        self.status.replica.map_or(Slot::FIRST, |replica| replica.next)
    }

    fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.status.links.links().keys().copied()
    }
}

/// [`Announcer`] and [`Upgrader`] also work alone, and use the ticket 0.
fn with_ticket(mut message: LocalMessage, duty: Duty) -> UpkeepEffect {
    if let LocalMessage::Propose { ticket, .. } = &mut message {
        *ticket = duty.ticket();
    }
    UpkeepEffect::Local(message)
}
