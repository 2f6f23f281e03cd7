//! Hooks for planted bugs, between the roles of a node and the simulated world.
//!
//! The checkers see a difference between replicas before any node can. A bug with
//! `Comparison::ByNodes` turns these comparisons off, so the label `alarms` shows that the
//! production code has found the difference.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chat::client::cursor::RoomUpdate;
use parking_lot::Mutex;
use paxos_actors::internal::{Applier, Disk, DiskError, EvictedLog, MemoryDisk};
use paxos_core::internal::{
    Applied, EventBuffer, Page, Readings, Recovered, Replica, SnapshotSchedule, SnapshotSync,
    Undecodable, Upkeep, UpkeepEffect, UpkeepInput, UpkeepStatus, VoteFetch,
};
use paxos_core::{
    Acceptor, Effect, Election, Envelope, FrameworkVersion, Input, Learner, LocalMessage,
    Membership, NodeId, Position, Proposer, Role, RoleKind, Slot, Status, Time, TopicFilter, Value,
};

use super::services::Services;

/// A planted bug. The default of each method is the correct behaviour.
pub trait PlantedBug {
    /// Called at the start of a run, with the members of the cluster.
    fn on_start(&mut self, _: &Membership) {}

    /// What compares the replicas in this run.
    fn comparison(&self) -> Comparison {
        Comparison::ByBoth
    }

    /// Whether the nodes get reports about live states. Those would show a planted difference
    /// before the alarm that the bug is meant to test.
    fn compares_live_states(&self) -> bool {
        self.comparison() == Comparison::ByBoth
    }

    /// Whether the roles check their own state after each input. A bug may edit that state, and
    /// the checks would then report it before the checker that the bug is meant to test.
    fn allows_role_checks(&self) -> bool {
        false
    }

    /// The version of the framework to which a new cluster switches.
    fn framework(&self, planned: FrameworkVersion) -> FrameworkVersion {
        planned
    }

    /// The disk that the log of a starting node uses.
    fn disk(&mut self, _: NodeId, disk: &Arc<Mutex<MemoryDisk>>) -> Box<dyn Disk + Send> {
        Box::new(disk.clone())
    }

    /// Can change what a starting node recovers from its log, before the roles receive it.
    fn recovered(&mut self, _: NodeId, _: &mut Recovered) {}

    /// Whether a starting acceptor receives the length of leases that it has stored.
    fn uses_stored_lease(&self) -> bool {
        true
    }

    /// Can change the state of a fetched snapshot before the node restores it.
    fn snapshot(&mut self, _: NodeId, _: &mut Vec<u8>) {}

    /// Passes an input to the upkeep of a node.
    fn upkeep(
        &mut self,
        upkeep: &mut Upkeep,
        readings: Readings,
        input: UpkeepInput,
        out: &mut Vec<UpkeepEffect>,
    ) {
        upkeep.handle(readings, input, out);
    }

    /// Can change what a node knows when an operator asks it to change a setting.
    fn status_for_settings(&mut self, _: &mut UpkeepStatus) {}

    /// Can change the live replica before each slot, but none that only rebuilds a snapshot.
    fn live_replica(&mut self, _: NodeId, _: &mut Replica<Services>) {}

    /// Passes an input to a role of a node.
    fn handle(
        &mut self,
        _: NodeId,
        role: &mut AnyRole<'_>,
        now: Time,
        input: Input,
        out: &mut Vec<Effect>,
    ) {
        role.handle(now, input, out);
    }

    /// Applies a slot on a node. After a restart, slots are applied again.
    fn apply(
        &mut self,
        _: NodeId,
        replica: &mut Replica<Services>,
        slot: Slot,
        value: &Value,
    ) -> Result<Applied, Undecodable> {
        replica.apply(slot, value)
    }

    /// Can change the gate or the schedule before an applier tries the first value that waits.
    fn before_step(&mut self, _: NodeId, _: &mut Applier) -> Result<(), DiskError> {
        Ok(())
    }

    /// Can change the schedule that has just received a slot, before the store reads it.
    fn on_scheduled(
        &mut self,
        _: &mut SnapshotSchedule,
        _: &Replica<Services>,
        _: Slot,
        _: &Value,
    ) {
    }

    /// Can change the gate or the schedule after that step, before the node reveals its result.
    fn after_step(&mut self, _: &mut Applier) -> Result<(), DiskError> {
        Ok(())
    }

    /// Reads a page of a promise from the log.
    fn read_promise(
        &mut self,
        log: &mut EvictedLog,
        fetch: VoteFetch,
    ) -> Result<Option<Envelope>, DiskError> {
        log.promise(fetch)
    }

    /// The message that asks the proposer for the next batch without commands.
    fn report_deadline_or_tick(&mut self, replica: &mut Replica<Services>) -> Option<LocalMessage> {
        replica.report_deadline_or_tick()
    }

    /// How long the node blocks its roles after it has applied a slot.
    fn blocks_roles_for(&mut self, _: Slot) -> Duration {
        Duration::ZERO
    }

    /// Can change the updates that the cursor of a chat follower has produced.
    fn change_updates(&mut self, _: &mut VecDeque<RoomUpdate>) {}

    /// Answers a watcher.
    fn answer_watcher(
        &mut self,
        _: NodeId,
        recent_events: &EventBuffer,
        query: &WatchQuery<'_>,
    ) -> Page {
        recent_events.page(query.topics, query.after, query.max)
    }
}

/// What compares the states, events, times and snapshot slots of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The checkers, and the nodes by their hashes.
    ByBoth,
    /// Only the checkers. For a bug that replaces a replica, which alone would change its hashes.
    ByCheckers,
    /// Only the nodes. For a bug that the checkers would report before any node could.
    ByNodes,
}

/// A request of a watcher for events.
#[derive(Clone, Copy, Debug)]
pub struct WatchQuery<'a> {
    /// The number of the watcher.
    pub watcher: usize,
    /// The topics of the events.
    pub topics: &'a [TopicFilter],
    /// The position after which the events start.
    pub after: Position,
    /// Maximum number of events.
    pub max: usize,
}

impl fmt::Debug for dyn PlantedBug + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PlantedBug")
    }
}

/// No planted bug.
#[derive(Clone, Copy, Debug)]
pub struct NoPlantedBug;

impl PlantedBug for NoPlantedBug {
    fn allows_role_checks(&self) -> bool {
        true
    }
}

/// One role of one node, with its state, which a bug can change.
#[derive(Debug)]
pub enum AnyRole<'a> {
    /// Its acceptor.
    Acceptor(&'a mut Acceptor),
    /// Its proposer.
    Proposer(&'a mut Proposer),
    /// Its learner.
    Learner(&'a mut Learner),
    /// Its election role.
    Election(&'a mut Election),
    /// Its snapshot sync role.
    SnapshotSync(&'a mut SnapshotSync),
}

impl AnyRole<'_> {
    /// The kind of the role.
    pub fn kind(&self) -> RoleKind {
        match self {
            AnyRole::Acceptor(_) => RoleKind::Acceptor,
            AnyRole::Proposer(_) => RoleKind::Proposer,
            AnyRole::Learner(_) => RoleKind::Learner,
            AnyRole::Election(_) => RoleKind::Election,
            AnyRole::SnapshotSync(_) => RoleKind::SnapshotSync,
        }
    }

    fn role(&self) -> &dyn Role {
        match self {
            AnyRole::Acceptor(role) => *role,
            AnyRole::Proposer(role) => *role,
            AnyRole::Learner(role) => *role,
            AnyRole::Election(role) => *role,
            AnyRole::SnapshotSync(role) => *role,
        }
    }

    fn role_mut(&mut self) -> &mut dyn Role {
        match self {
            AnyRole::Acceptor(role) => *role,
            AnyRole::Proposer(role) => *role,
            AnyRole::Learner(role) => *role,
            AnyRole::Election(role) => *role,
            AnyRole::SnapshotSync(role) => *role,
        }
    }
}

impl Role for AnyRole<'_> {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        self.role_mut().handle(now, input, out);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.role().next_deadline()
    }

    fn describe(&self, status: &mut Status) {
        self.role().describe(status);
    }

    fn check_invariants(&self, now: Time) -> Result<(), &'static str> {
        self.role().check_invariants(now)
    }
}
