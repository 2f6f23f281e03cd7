//! The process of a simulated node: its roles, its replica and the production log.

use std::collections::{BTreeSet, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use paxos_actors::internal::{
    Applier, ApplyInput, ChosenReader, DiskSpace, Log, LogError, OnChangedResults, RetainedLog,
    Snapshots, queued_size,
};
use paxos_core::internal::{
    CommandPlace, DivergenceCheck, EventBufferOptions, ForkCheck, HostedRoles, MembershipStatus,
    Record, Recovered, Replica, ReplicaSummary, RoleAssembly, SnapshotSchedule, SnapshotSync,
    Upkeep,
};
use paxos_core::{
    Acceptor, Ballot, Configurations, Effect, Election, Envelope, FrameworkVersion, Input, Learner,
    LocalMessage, NodeId, Persist, Proposer, Role, RoleKind, Slot, Status, Time, Value,
};

use super::apply_host::{ReplicaOutput, typed, typed_mut};
use super::host::Host;
use super::node_eviction::NodeEviction;
use super::plan::Plan;
use super::planted_bug::{AnyRole, PlantedBug};
use super::service_timers::ServiceTimers;
use super::services::Services;
use super::snapshots::{DueSnapshot, EncodedState};
use super::upkeep::UpkeepDriver;
use crate::checkers::dates::{DateLag, Dates};
use crate::checkers::leader_reports::LeaderReports;

/// Maximum number of events that a node keeps. It is low, so that slow watchers miss some.
const EVENTS_MAX: usize = 12;

/// Computed once, because it traces all types of the services.
static FAMILY: LazyLock<u64> = LazyLock::new(Replica::<Services>::family);

/// Synced records, and the messages that may be sent after the sync.
pub type CompletedWrite = (Vec<Record>, Vec<Envelope>);

/// All roles, in the order of their timers.
pub const ROLE_KINDS: [RoleKind; 5] = [
    RoleKind::Acceptor,
    RoleKind::Proposer,
    RoleKind::Learner,
    RoleKind::Election,
    RoleKind::SnapshotSync,
];

/// The deadline of a role and its next timer event.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timer {
    /// The role's deadline, by the node's clock.
    pub deadline: Option<Time>,
    /// The next scheduled timer event, in simulated time.
    pub fires_at: Option<Time>,
}

/// The volatile part of a node.
#[derive(Debug)]
pub struct Running {
    me: NodeId,
    /// The roles that the node hosts.
    pub hosted: HostedRoles,
    acceptor: Option<Acceptor>,
    proposer: Option<Proposer>,
    learner: Option<Learner>,
    election: Election,
    snapshot_sync: Option<SnapshotSync>,
    /// Its replica. That of a witness gets no values.
    pub applier: Applier,
    /// What the applier has sent.
    pub(super) outputs: VecDeque<ReplicaOutput>,
    /// Whether the replica still replays the log.
    pub(super) is_starting: bool,
    /// Whether the state machine is busy. Its inputs then wait.
    pub busy: bool,
    /// How often it has been busy.
    pub(super) slow_calls: u64,
    /// The inputs that wait for it, and their size.
    pub(super) mailbox: Vec<ApplyInput>,
    pub(super) mailbox_bytes: usize,
    /// Its duties beside the protocol.
    pub upkeep: Upkeep,
    pub(super) upkeep_driver: UpkeepDriver,
    /// Keeps the replica from replacing its history.
    pub forks: ForkCheck,
    /// False with version 1 of the framework.
    pub(super) has_extensions: bool,
    pub(super) dates: Dates,
    pub(super) date_lag: DateLag,
    /// The leader to which a gateway would send commands.
    pub(super) gateway_leader: Option<Ballot>,
    pub(super) leader_reports: LeaderReports,
    /// The length in the last `StoreLease`.
    pub(super) requested_lease: Duration,
    /// See [`Running::handle_common`].
    requests: [Option<Effect>; ROLE_KINDS.len()],
    pub(super) service_timers: ServiceTimers,
    /// The tickets of commands with a key that are on their way to the proposer.
    pub undelivered_keys: BTreeSet<u64>,
    /// The drops that the applier has reported for the replay of snapshots.
    pub(super) drops_for_snapshots: Vec<CommandPlace>,
    /// The snapshot in progress.
    pub(super) due_snapshot: Option<DueSnapshot>,
    /// It has skipped the regular snapshots of a large state below this slot.
    pub(super) skipped_below: Slot,
    /// Its snapshots.
    pub snapshots: Snapshots,
    /// The snapshot of the last fetched chunk.
    pub fetching: Option<Slot>,
    /// The last fetched state from which the learner has continued.
    pub(super) learner_restored: Option<Slot>,
    log: Log,
    /// `None` if the node serves no trimmed slots.
    pub(super) chosen_reader: Option<ChosenReader>,
    /// `None` if the node keeps its untrimmed log in memory.
    pub(super) eviction: Option<NodeEviction>,
    /// When its holds have last aged.
    pub(super) holds_aged_at: Option<Time>,
    /// Whether its disk is full. The log then accepts no values.
    pub full: bool,
    /// The last value of `full` that was reported to the upkeep.
    pub reported_full: bool,
    /// The size of the queued and current writes.
    pub(super) unwritten_bytes: usize,
    queue: VecDeque<Persist>,
    writing: Vec<Persist>,
    timers: [Timer; 5],
    /// The first messages for its roles.
    pub start_messages: Vec<LocalMessage>,
    /// The membership, as far as the node knows; `None` for a witness.
    pub membership_status: Option<MembershipStatus>,
}

fn is_request(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::StoreLease(_)
            | Effect::ReadLog(_)
            | Effect::ReadVotes(_)
            | Effect::Beat { .. }
            | Effect::Stamps { .. }
    )
}

impl Running {
    pub(super) fn new(
        host: &Host,
        (log, mut snapshots, recovered): (Log, Snapshots, &Recovered),
        plan: &Plan,
        seed: u64,
        now: Time,
        bug: &mut dyn PlantedBug,
    ) -> Result<Self, String> {
        let me = host.me;
        let incarnation = log.incarnation();
        let genesis = &plan.membership;
        let settings = plan.settings.clone();
        let initial = || Configurations::genesis(genesis.clone());
        let mut newest = snapshots.newest().map_err(|error| error.to_string())?;
        newest.iter_mut().for_each(|state| bug.snapshot(me, state));
        let replica = Replica::<Services>::from_snapshot(newest.as_deref(), initial())
            .map_err(|error| error.to_string())?;
        if host.role.learns() {
            snapshots.reaches(recovered.trimmed).map_err(|error| error.to_string())?;
        }
        let restored = replica.restored();
        let options = settings.learner;
        let mut learner =
            host.role.learns().then(|| Learner::recover(me, options, restored, recovered));
        let snapshot_schedule = SnapshotSchedule::new(settings.snapshots.every_bytes, 0)
            .with_small_state(plan.direct_snapshots.then_some(u64::MAX));
        let events = EventBufferOptions { events_max: EVENTS_MAX, ..EventBufferOptions::default() };
        let gate = host.open_gate(incarnation, plan, bug)?;
        let mut applier = Applier::new(Box::new(replica), gate, snapshot_schedule, events, &log)
            .map_err(|error| format!("{error:?}"))?;
        let forks = ForkCheck::new(me, &host.forks);
        if let Some(learner) = &mut learner {
            applier.learn(learner, recovered, &forks).map_err(|error| error.to_string())?;
        }
        if let Some(disk) = host.disk_for_results(bug) {
            applier
                .keep_results_in(disk, &log, OnChangedResults::Refuse)
                .map_err(|error| error.to_string())?;
        }
        let replica = typed(applier.replica());
        let eviction = NodeEviction::of(&log);
        let memory_bytes = eviction.as_ref().map(|eviction| eviction.log.memory_bytes());
        let membership_status = learner.as_ref().map(Learner::membership_status);
        let configurations =
            membership_status.as_ref().map_or_else(initial, |status| status.configurations.clone());
        let hosted = HostedRoles::of(me, host.role, &configurations);
        let log_queue_bytes = plan.queue_limits.log_queue;
        let roles =
            RoleAssembly { me, incarnation, hosted, genesis, memory_bytes, log_queue_bytes };
        let retains = hosted.learns && host.release > FrameworkVersion::V1;
        let chosen_reader = plan.retains_for_state.filter(|_| retains).and_then(|bytes| {
            log.retained().set_state(bytes, 0);
            log.chosen_reader()
        });
        let learner = learner.map(|learner| roles.learner(learner, chosen_reader.is_some()));
        let election = roles.election(settings.election, host.service_version, seed, now);
        let stored_lease = if bug.uses_stored_lease() { host.stored_lease } else { None };
        let acceptor = || roles.acceptor(settings.acceptor.clone(), recovered, stored_lease, now);
        let proposer = || roles.proposer(settings.proposer.clone());
        let snapshot_sync = || SnapshotSync::new(me, settings.snapshot_sync.clone());
        let stored_snapshots = snapshots.start_messages();
        let advanced = learner.as_ref().map(Learner::advanced);
        let mut divergence = DivergenceCheck::new(me, incarnation, *FAMILY);
        if hosted.learns {
            divergence.on_restored(replica.log_digest());
            newest.iter().for_each(|_| divergence.on_snapshot(replica.state_digest()));
        }
        let members = membership_status.clone();
        let members = members.unwrap_or(MembershipStatus { configurations, settled: true });
        let mut dates = Dates::default();
        dates.set_members(&members.configurations);
        let upkeep = Upkeep::new(
            host.upkeep_options(incarnation, plan),
            members,
            divergence,
            hosted.learns.then(|| ReplicaSummary::of(replica)),
        );
        Ok(Running {
            me,
            hosted,
            acceptor: hosted.accepts.then(acceptor),
            proposer: hosted.leads.then(proposer),
            snapshot_sync: hosted.learns.then(snapshot_sync),
            start_messages: advanced.into_iter().chain(stored_snapshots).collect(),
            membership_status,
            learner,
            election,
            applier,
            outputs: VecDeque::new(),
            is_starting: true,
            drops_for_snapshots: Vec::new(),
            due_snapshot: None,
            skipped_below: Slot::FIRST,
            snapshots,
            fetching: None,
            learner_restored: None,
            log,
            chosen_reader,
            eviction,
            holds_aged_at: None,
            full: false,
            reported_full: false,
            busy: false,
            slow_calls: 0,
            mailbox: Vec::new(),
            mailbox_bytes: 0,
            upkeep,
            upkeep_driver: UpkeepDriver::default(),
            forks,
            has_extensions: host.release > FrameworkVersion::V1,
            dates,
            date_lag: DateLag::default(),
            gateway_leader: None,
            leader_reports: LeaderReports::default(),
            requested_lease: genesis.lease,
            requests: Default::default(),
            service_timers: ServiceTimers::default(),
            undelivered_keys: BTreeSet::new(),
            unwritten_bytes: 0,
            queue: VecDeque::new(),
            writing: Vec::new(),
            timers: Default::default(),
        })
    }

    /// Its replica.
    pub fn replica(&self) -> &Replica<Services> {
        typed(self.applier.replica())
    }

    pub(super) fn replica_mut(&mut self) -> &mut Replica<Services> {
        typed_mut(self.applier.parts().replica)
    }

    pub(super) fn snapshot_schedule(&mut self) -> &mut SnapshotSchedule {
        self.applier.parts().snapshot_schedule
    }

    /// Takes the due snapshot and stores it. If there is no space, the snapshot stays due.
    ///
    /// # Errors
    /// A description of a disk error. The node must then stop.
    pub(super) fn take_snapshot(
        &mut self,
        genesis: Configurations,
        bug: &mut dyn PlantedBug,
    ) -> Result<Option<EncodedState>, String> {
        let Some(DueSnapshot { values, drops, state }) = self.due_snapshot.take() else {
            return Ok(None);
        };
        let newest = self.snapshots.stored().last().map(|newest| newest.end);
        let state = match state {
            // Meanwhile, a newer snapshot was fetched from a peer.
            Some(state) if newest >= Some(state.end) => {
                self.snapshot_schedule().on_stored(0);
                return Ok(None);
            }
            Some(state) => state,
            None => self.rebuild(genesis, &values, &drops, bug)?,
        };
        match self.snapshots.save(state.end, &state.bytes) {
            Err(error) if error.is_no_space() => {
                self.due_snapshot = Some(DueSnapshot { values, drops, state: None });
                return Ok(None);
            }
            saved => saved.map_err(|error| error.to_string())?,
        }
        // Excluded: an interval between snapshots that grows with the state. Snapshots stay
        // frequent, and the checker knows their slots.
        self.snapshot_schedule().on_stored(0);
        Ok(Some(state))
    }

    /// Applies values to the newest snapshot.
    fn rebuild(
        &mut self,
        genesis: Configurations,
        values: &[(Slot, Value)],
        drops: &[CommandPlace],
        bug: &mut dyn PlantedBug,
    ) -> Result<EncodedState, String> {
        let previous = self.snapshots.newest().map_err(|error| error.to_string())?;
        let mut replica = Replica::from_snapshot(previous.as_deref(), genesis)
            .map_err(|error| error.to_string())?;
        replica.plan_drops(drops.iter().copied());
        let next = replica.next();
        let values = match (&mut self.eviction, values.last()) {
            (Some(eviction), Some((last, _))) => &eviction
                .without_gaps(next..last.next(), values)
                .map_err(|error| format!("snapshots: {error}"))?,
            _ => values,
        };
        for (slot, value) in values.iter().filter(|(slot, _)| *slot >= next) {
            bug.apply(self.me, &mut replica, *slot, value).map_err(|error| error.to_string())?;
        }
        Ok(EncodedState::of(&replica))
    }

    /// The incarnation of the node.
    pub fn incarnation(&self) -> u64 {
        self.log.incarnation()
    }

    pub(super) fn retained(&self) -> &RetainedLog {
        self.log.retained()
    }

    fn role(&mut self, kind: RoleKind) -> Option<AnyRole<'_>> {
        match kind {
            RoleKind::Acceptor => self.acceptor.as_mut().map(AnyRole::Acceptor),
            RoleKind::Proposer => self.proposer.as_mut().map(AnyRole::Proposer),
            RoleKind::Learner => self.learner.as_mut().map(AnyRole::Learner),
            RoleKind::Election => Some(AnyRole::Election(&mut self.election)),
            RoleKind::SnapshotSync => self.snapshot_sync.as_mut().map(AnyRole::SnapshotSync),
        }
    }

    /// Passes an input to a role, which adds its effects.
    pub fn handle(
        &mut self,
        kind: RoleKind,
        now: Time,
        input: Input,
        effects: &mut Vec<Effect>,
        bug: &mut dyn PlantedBug,
    ) {
        let me = self.me;
        let Some(mut role) = self.role(kind) else { return };
        bug.handle(me, &mut role, now, input, effects);
        self.timers[kind as usize].deadline = role.next_deadline();
    }

    /// Passes an input for all roles to one of them. Its request to the driver, such as a beat,
    /// waits for its next input. Returns whether the deadline of the role has changed.
    pub fn handle_common(
        &mut self,
        kind: RoleKind,
        now: Time,
        input: &Input,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(mut role) = self.role(kind) else { return false };
        role.handle(now, input.clone(), effects);
        let deadline = role.next_deadline();
        self.requests[kind as usize] = self.take_request(kind, effects);
        std::mem::replace(&mut self.timer(kind).deadline, deadline) != deadline
    }

    /// Lets a role check its state after an input.
    pub(super) fn check_role(
        &mut self,
        kind: RoleKind,
        now: Time,
        bug: &dyn PlantedBug,
    ) -> Result<(), String> {
        let me = self.me;
        let Some(role) = self.role(kind).filter(|_| bug.allows_role_checks()) else {
            return Ok(());
        };
        let describe = |name| format!("invariants: the {kind:?} of {me} has broken `{name}`");
        role.check_invariants(now).map_err(describe)
    }

    /// Takes the request to the driver with which the effects of a role end, or one that waits.
    pub fn take_request(&mut self, kind: RoleKind, effects: &mut Vec<Effect>) -> Option<Effect> {
        let waiting = self.requests[kind as usize].take();
        let at = effects.iter().position(is_request);
        at.map(|at| effects.remove(at)).or(waiting)
    }

    /// The timer of a role.
    pub fn timer(&mut self, kind: RoleKind) -> &mut Timer {
        &mut self.timers[kind as usize]
    }

    /// The ballot with which its proposer campaigns or leads.
    pub fn ballot(&self) -> Option<Ballot> {
        self.proposer.as_ref()?.ballot()
    }

    /// The ballot with which its proposer leads.
    pub fn leads_under(&self) -> Option<Ballot> {
        self.proposer.as_ref().filter(|proposer| proposer.leads())?.ballot()
    }

    /// The number of proposals that its proposer does not know to be chosen.
    pub fn in_flight(&self) -> u64 {
        let mut status = Status::default();
        self.proposer.iter().for_each(|proposer| proposer.describe(&mut status));
        status.in_flight
    }

    /// Whether its proposer holds a lease at this time of the node's clock.
    pub fn has_lease(&self, now: Time) -> bool {
        self.proposer.as_ref().is_some_and(|proposer| proposer.has_lease(now))
    }

    /// The first slot that the learner does not know to be chosen; `None` for a witness.
    pub fn next(&self) -> Option<Slot> {
        self.learner.as_ref().map(Learner::next)
    }

    /// The status of its roles.
    pub fn status(&self) -> Status {
        let mut status = Status::default();
        let roles: [Option<&dyn Role>; 5] = [
            self.acceptor.as_ref().map(|role| role as _),
            self.proposer.as_ref().map(|role| role as _),
            self.learner.as_ref().map(|role| role as _),
            Some(&self.election),
            self.snapshot_sync.as_ref().map(|role| role as _),
        ];
        roles.into_iter().flatten().for_each(|role| role.describe(&mut status));
        status
    }

    /// The encoded size of each role's state, in bytes.
    pub fn sizes(&self) -> Vec<(RoleKind, usize)> {
        fn size(role: &impl serde::Serialize) -> usize {
            postcard::to_stdvec(role).map_or(usize::MAX, |bytes| bytes.len())
        }
        let acceptor = self.acceptor.iter().map(|role| (RoleKind::Acceptor, size(role)));
        let proposer = self.proposer.iter().map(|role| (RoleKind::Proposer, size(role)));
        let learner = self.learner.iter().map(|role| (RoleKind::Learner, size(role)));
        // Excluded: the sizes of the election and snapshot sync roles. They hold no values of the
        // log.
        acceptor.chain(proposer).chain(learner).collect()
    }

    /// Queues a write. Returns whether a new disk write has begun.
    pub fn queue_write(&mut self, mut persist: Persist) -> bool {
        if self.full {
            persist.records.retain(Record::needs_sync);
        }
        self.unwritten_bytes += queued_size(&persist.records, &persist.then);
        self.queue.push_back(persist);
        self.writing.is_empty() && self.start_write()
    }

    /// Starts to write everything in the queue. Returns false if the queue is empty.
    pub fn start_write(&mut self) -> bool {
        self.writing = self.queue.drain(..).collect();
        if let Some(eviction) = &mut self.eviction {
            eviction.syncing.append(&mut eviction.queued);
        }
        !self.writing.is_empty()
    }

    /// Completes the current write: appends and syncs its records. Returns `None` if there was no
    /// space; the caller must then retry.
    ///
    /// # Errors
    /// Log errors. The node must then stop.
    pub fn complete_write(&mut self) -> Result<Option<CompletedWrite>, LogError> {
        let records = self.writing.iter().flat_map(|persist| persist.records.clone());
        let records: Vec<_> = records.collect();
        match self.log.append(&records) {
            Err(LogError::NoSpace { .. }) => {
                self.full = true;
                return Ok(None);
            }
            appended => appended?,
        }
        match self.log.release() {
            Err(LogError::NoSpace { .. }) => {}
            released => drop(released?),
        }
        self.full = self.log.space() == DiskSpace::Full;
        let size = |persist: &Persist| queued_size(&persist.records, &persist.then);
        self.unwritten_bytes -= self.writing.iter().map(size).sum::<usize>();
        let written = std::mem::take(&mut self.writing).into_iter();
        let then = written.flat_map(|persist| persist.then).collect();
        let synced = records.iter().any(Record::needs_sync);
        Ok(Some((if synced { records } else { Vec::new() }, then)))
    }

    /// Checks again whether the log has space.
    pub fn check_space(&mut self) {
        self.full = self.log.space() == DiskSpace::Full;
        self.log.look_for_space();
    }

    /// The number of chosen values that its learner has in memory, or has evicted.
    pub fn untrimmed_values(&self) -> usize {
        let Some(learner) = &self.learner else { return 0 };
        if self.eviction.is_some() {
            learner.untrimmed_slots() as usize
        } else {
            learner.chosen(Slot::FIRST).count()
        }
    }

    /// The number of queued and current writes.
    pub fn pending_writes(&self) -> usize {
        self.queue.len() + self.writing.len()
    }

    /// Marks all records as synced, as during a normal shutdown.
    pub fn mark_synced(&mut self) {
        // A log that failed earlier has nothing to mark.
        self.log.idle().ok();
    }
}
