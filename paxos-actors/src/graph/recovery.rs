//! Reads the log and the snapshots of a node, before any actor runs.

use std::time::{Duration, Instant};

use paxos_core::service::replica::service_of_snapshot;
use paxos_core::{
    Applied, Configurations, DivergenceCheck, EventBufferOptions, HostedRoles, Learner,
    LearnerOptions, Membership, MembershipStatus, NodeId, Recovered, Slot, SnapshotSchedule,
    SnapshotSync, SnapshotSyncOptions,
};

use super::GraphConfig;
use crate::actors::apply::watches::{WatchOptions, Watches};
use crate::config::cluster_file::ClusterFile;
use crate::config::start_error::StartError;
use crate::log::{Disk, Log, Snapshots};
use crate::runtime::service::{AnyService, BoxedReplica};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::start";

/// A larger snapshot would delay the start. Its state is compared at the next snapshot.
const HASHED_AT_START_MAX: usize = 16 << 20;

/// What the data directory says about this run of a node.
pub(super) struct Run {
    pub(super) incarnation: u64,
    pub(super) hosted: HostedRoles,
    /// The first membership of the cluster.
    pub(super) genesis: Membership,
    pub(super) membership: MembershipStatus,
    /// The content of the log.
    pub(super) recovered: Recovered,
    /// The length of leases that the acceptor has stored, if any.
    pub(super) lease: Option<Duration>,
    /// The first slot that is not applied.
    pub(super) next: Slot,
    /// The hashes of the applied slots.
    pub(super) divergence: DivergenceCheck,
}

impl Run {
    pub(super) fn first_configurations(&self) -> Configurations {
        Configurations::genesis(self.genesis.clone())
    }
}

/// Opens the data directory. A witness has no [`State`].
pub(super) fn recover(
    config: &GraphConfig,
    log: Box<dyn Disk + Send>,
    snapshots: Box<dyn Disk + Send>,
) -> Result<(Run, Log, Option<State>), StartError> {
    let GraphConfig { service, cluster, me, settings, .. } = config;
    service.check_runs(&cluster.service, cluster.service_version)?;
    let (log, recovered, identity) = Log::open(log, cluster.cluster, *me, cluster.log.clone())?;
    let genesis = identity.genesis;
    service.check_runs(&genesis.service, genesis.service_version)?;
    let configurations = Configurations::genesis(genesis.clone());
    let mut divergence = DivergenceCheck::new(*me, log.incarnation(), (service.family)());
    let recover = || {
        State::recover(
            service,
            *me,
            snapshots,
            cluster,
            &recovered,
            configurations.clone(),
            &mut divergence,
        )
    };
    let state = identity.role.learns().then(recover).transpose()?;
    let membership = match &state {
        Some(state) => state.learner.membership_status(),
        None => MembershipStatus { configurations, settled: true },
    };
    let mut hosted = HostedRoles::of(*me, identity.role, &membership.configurations);
    hosted.leads = hosted.learns && settings.leads.unwrap_or(hosted.leads);
    let next = state.as_ref().map_or(Slot::FIRST, |state| state.replica.next());
    let run = Run {
        incarnation: log.incarnation(),
        hosted,
        genesis,
        membership,
        recovered,
        lease: log.lease(),
        next,
        divergence,
    };
    Ok((run, log, state))
}

/// The recovered state, with which the learner, the state machine and the snapshot store start.
pub(super) struct State {
    /// The learner, which knows the log.
    pub(super) learner: Learner,
    /// The state machine, which has applied all chosen values.
    pub(super) replica: BoxedReplica,
    /// The applied values that no snapshot contains yet.
    pub(super) snapshot_schedule: SnapshotSchedule,
    /// The newest events, for watchers.
    pub(super) watches: Watches,
    /// The snapshot sync role, which does not know the snapshots yet.
    pub(super) snapshot_sync: SnapshotSync,
    /// The stored snapshots.
    pub(super) snapshots: Snapshots,
}

impl State {
    /// Restores the newest snapshot, if there is one, and applies the chosen values of the log that
    /// follow it.
    fn recover(
        service: &AnyService,
        me: NodeId,
        disk: Box<dyn Disk + Send>,
        cluster: &ClusterFile,
        recovered: &Recovered,
        genesis: Configurations,
        divergence: &mut DivergenceCheck,
    ) -> Result<Self, StartError> {
        let options = &cluster.snapshots;
        let mut snapshots = Snapshots::open(disk, cluster.cluster, options.keep)?;
        let begun = Instant::now();
        let newest = snapshots.newest()?;
        let replica = (service.from_snapshot)(newest.as_deref(), genesis);
        let mut replica = replica.map_err(|error| {
            // If another program has written the snapshot, the error says so.
            let written = newest.as_deref().and_then(|bytes| service_of_snapshot(bytes).ok());
            let checked = written.map(|(name, version)| service.check_runs(&name, version));
            checked.and_then(Result::err).unwrap_or_else(|| error.into())
        })?;
        let seconds = begun.elapsed().as_secs_f64();
        tracing::info!(
            target: LOG_TARGET,
            "newest snapshot: {}, restored in {seconds:.3} s", snapshots.read_times()
        );
        snapshots.reaches(recovered.trimmed)?;
        divergence.on_restored(replica.log_digest());
        if newest.is_some_and(|state| state.len() <= HASHED_AT_START_MAX) {
            divergence.on_snapshot(replica.state_digest());
        }
        let restored = replica.restored();
        let next = restored.next;
        let learner = Learner::recover(me, LearnerOptions::default(), restored, recovered);
        service.check_runs(service.name, learner.configurations().newest().1.service_version)?;
        let mut snapshot_schedule = SnapshotSchedule::new(options.every_bytes, snapshots.bytes());
        let begun = Instant::now();
        let mut commands = 0;
        let mut watches =
            Watches::new(WatchOptions::default(), EventBufferOptions::default(), replica.next());
        for (slot, value) in learner.chosen(next) {
            let Applied { outcomes, events, .. } = replica.apply(slot, value)?;
            commands += outcomes.len();
            watches.add(slot, &events);
            snapshot_schedule.add(slot, value, replica.configurations());
            snapshot_schedule.align(replica.log_bytes());
            divergence.on_applied(replica.log_digest());
        }
        if let Some(conflict) = replica.type_conflict() {
            return Err(StartError::Types(conflict));
        }
        let seconds = begun.elapsed().as_secs_f64();
        tracing::info!(
            target: LOG_TARGET,
            commands, "commands after the snapshot applied in {seconds:.3} s"
        );
        let options = SnapshotSyncOptions::paced(options.fetch_bytes_per_second);
        let snapshot_sync = SnapshotSync::new(me, options);
        Ok(State { learner, replica, snapshot_schedule, watches, snapshot_sync, snapshots })
    }
}
