//! Reads the log and the snapshots of a node, before any actor runs.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{env, fs};

use parking_lot::Mutex;
use paxos_core::internal::{
    DivergenceCheck, EventBufferOptions, ForkCheck, GateOptions, HostedRoles, LearnerOptions,
    MembershipStatus, Recovered, SnapshotSchedule, SnapshotSync, SnapshotSyncOptions,
};
use paxos_core::{Configurations, Learner, LocalMessage, Membership, NodeId, Slot};

use super::GraphConfig;
use super::replay::{LOG_TARGET, replay};
use crate::actors::state::database::commits::Committer;
use crate::actors::state::database::folder::DatabaseFolder;
use crate::actors::state::database::retention::Retention;
use crate::applier::Applier;
use crate::applier::failed_hook::HookOptions;
use crate::applier::start::OpenedGate;
use crate::config::start_error::StartError;
use crate::legacy;
use crate::log::known_commands::KnownCommands;
use crate::log::known_methods::KnownMethods;
use crate::log::writer::open_log;
use crate::log::{Disk, DiskError, Log, OpenError, Snapshots, StateFile};
use crate::methods::names::MethodNames;
use crate::runtime::service::BoxedReplica;

/// A larger snapshot would delay the start. Its state is compared at the next snapshot.
const HASHED_AT_START_MAX: u64 = 16 << 20;

/// The default of the setting `commit_bytes`.
const COMMIT_BYTES: u64 = 1 << 20;

/// The default of the setting `log_memory_bytes`.
const LOG_MEMORY_BYTES: usize = 32 << 20;

/// A replica tries a slot with a failed hook again after this time, and later after longer ones.
const FIRST_HOOK_WAIT: Duration = Duration::from_secs(10);

/// What the data directory says about this run of a node.
pub(super) struct Run {
    pub(super) incarnation: u64,
    pub(super) hosted: HostedRoles,
    /// The first membership of the cluster.
    pub(super) genesis: Membership,
    pub(super) membership: MembershipStatus,
    /// The content of the log.
    pub(super) recovered: Recovered,
    /// The bytes of old values that a role keeps in memory; `None`: all.
    pub(super) memory_bytes: Option<usize>,
    /// The length of leases that the acceptor has stored, if any.
    pub(super) lease: Option<Duration>,
    /// The first slot that is not applied.
    pub(super) next: Slot,
    /// The hashes of the applied slots.
    pub(super) divergence: DivergenceCheck,
    /// The forks that the node has stored.
    pub(super) forks: ForkCheck,
    pub(super) commands: KnownCommands,
}

impl Run {
    pub(super) fn first_configurations(&self) -> Configurations {
        Configurations::genesis(self.genesis.clone())
    }
}

/// Compares the names of this program with those of the earlier ones, and stores them.
///
/// `state` is `None` if the replay has failed. A lost name is then the likely cause, and its error
/// has the remedy. Only a program that has replayed the log may speak for its version.
fn compare_programs(
    config: &GraphConfig,
    disk: &mut dyn Disk,
    state: Option<&State>,
) -> Result<KnownCommands, StartError> {
    let service = &config.service;
    let failed = |error: DiskError| StartError::from(OpenError::Log(error.into()));
    if let Some(actor) = service.actor {
        let known = KnownMethods::read(disk).map_err(failed)?;
        let names = MethodNames::of(actor);
        let runs = state.map_or(service.version, |state| {
            state.applier.replica().configurations().newest().1.service_version
        });
        if (config.checks_names || state.is_none())
            && let Some(lost) = known.lost_in(service.version, &names, actor.removed, runs)
        {
            return Err(StartError::Types(lost));
        }
        if state.is_some() {
            known.store(disk, service.version, names).map_err(failed)?;
        }
    }
    if state.is_none() {
        return Ok(KnownCommands::default());
    }
    KnownCommands::update(disk, service.version, (service.command_variants)()).map_err(failed)
}

/// Opens the data directory. A witness has no [`State`].
pub(super) fn recover(
    config: &GraphConfig,
    log: Box<dyn Disk + Send>,
    snapshots: Box<dyn Disk + Send>,
) -> Result<(Run, Log, Option<State>), StartError> {
    let GraphConfig { service, cluster, me, settings, .. } = config;
    service.check_runs(&cluster.service, cluster.service_version)?;
    let for_replica = log.for_replica();
    let results = log.for_replica();
    let for_commands = log.for_replica();
    let memory_bytes = settings.log_memory_bytes.unwrap_or(LOG_MEMORY_BYTES);
    let (mut log, recovered, identity) =
        open_log(log, cluster.cluster, *me, cluster.log.clone(), Some(memory_bytes))?;
    if !identity.role.learns() || log.chosen_reader().is_none() {
        log.retained().fix_size(0);
    } else if let Some(bytes) = settings.catch_up_bytes {
        log.retained().fix_size(bytes);
    }
    let genesis = identity.genesis;
    service.check_runs(&genesis.service, genesis.service_version)?;
    let configurations = Configurations::genesis(genesis.clone());
    let mut divergence = DivergenceCheck::new(*me, log.incarnation(), (service.family)());
    let forks = ForkCheck::new(*me, &log.ancestry().forks);
    let recover = || {
        let mut options = GateOptions::new(*me, log.incarnation());
        options.consents = !settings.never_drop;
        let hooks = config.supervision.expects_restarts.then(hook_options);
        State::recover(
            config,
            StateFiles { snapshots, gate: OpenedGate::open(for_replica, options, hooks)?, results },
            &recovered,
            configurations.clone(),
            &forks,
            &mut divergence,
            &mut log,
        )
    };
    let state = identity.role.learns().then(recover);
    let commands = match (for_commands, &state) {
        (Some(mut disk), Some(state)) => compare_programs(config, &mut *disk, state.as_ref().ok())?,
        _ => KnownCommands::default(),
    };
    let state = state.transpose()?;
    // A wrong program has failed by now, and has left the way back open.
    legacy::raise_to_oldest_peer(&mut log)?;
    let membership = match &state {
        Some(state) => state.learner.membership_status(),
        None => MembershipStatus { configurations, settled: true },
    };
    let mut hosted = HostedRoles::of(*me, identity.role, &membership.configurations);
    hosted.leads = hosted.learns && settings.leads.unwrap_or(hosted.leads);
    let next = state.as_ref().map_or(Slot::FIRST, |state| state.applier.replica().next());
    let run = Run {
        incarnation: log.incarnation(),
        hosted,
        genesis,
        membership,
        recovered,
        memory_bytes: log.evicted_log().map(|log| log.memory_bytes()),
        lease: log.lease(),
        next,
        divergence,
        forks,
        commands,
    };
    Ok((run, log, state))
}

/// The files of a replica, besides the log and a database.
struct StateFiles {
    snapshots: Box<dyn Disk + Send>,
    gate: OpenedGate,
    results: Option<Box<dyn Disk + Send>>,
}

/// The recovered state, with which the learner, the state machine and the snapshot store start.
pub(super) struct State {
    /// The learner, which knows the log.
    pub(super) learner: Learner,
    /// It has applied the chosen values, unless they wait for a verdict or for disk space.
    pub(super) applier: Applier,
    /// The snapshot sync role, which does not know the snapshots yet.
    pub(super) snapshot_sync: SnapshotSync,
    /// The stored snapshots.
    pub(super) snapshots: Snapshots,
    /// `None` if the state is in memory.
    pub(super) database: Option<(Committer, Retention)>,
    /// What the roles must learn first: how far the log is chosen, and which states are durable.
    pub(super) first_messages: Vec<LocalMessage>,
}

impl State {
    /// Restores the newest snapshot or commit, if there is one, and applies the chosen values of
    /// the log that follow it.
    fn recover(
        config: &GraphConfig,
        StateFiles { snapshots, gate, results }: StateFiles,
        recovered: &Recovered,
        genesis: Configurations,
        forks: &ForkCheck,
        divergence: &mut DivergenceCheck,
        log: &mut Log,
    ) -> Result<Self, StartError> {
        let GraphConfig { service, cluster, me, database: folder, .. } = config;
        let me = *me;
        let options = &cluster.snapshots;
        // With a database, `keep` counts commits. An export is only needed once.
        let keep = if folder.is_some() { 1 } else { options.keep };
        let mut snapshots = Mutex::new(Snapshots::open(snapshots, cluster.cluster, keep)?);
        let replica = match folder {
            Some(folder) => {
                let snapshots = snapshots.get_mut();
                let stays_outdated = legacy::may_have_outdated_database(log);
                let trimmed = recovered.trimmed;
                let mut replica =
                    folder.recover(service, snapshots, genesis.clone(), trimmed, stays_outdated)?;
                if DatabaseFolder::is_outdated(&mut *replica) {
                    // An old program must refuse the directory before it would miss its database.
                    legacy::raise_to_oldest_peer(log)?;
                    folder.convert_outdated(service, &mut replica, genesis)?;
                }
                replica
            }
            None => restore_newest(config, &snapshots, genesis, recovered.trimmed, divergence)?,
        };
        let snapshots = snapshots.into_inner();
        divergence.on_restored(replica.log_digest());
        let restored = replica.restored();
        let next = restored.next;
        let mut learner = Learner::recover(me, LearnerOptions::default(), restored, recovered);
        let log_bytes = replica.log_bytes().unwrap_or(0);
        let newest_bytes = if folder.is_some() { 0 } else { snapshots.bytes() };
        let schedule = SnapshotSchedule::new(options.every_bytes, newest_bytes);
        let mut applier =
            Applier::new(replica, gate, schedule, EventBufferOptions::default(), log)?;
        applier.keep_events_in(config.supervision.events.clone());
        applier.learn(&mut learner, recovered, forks).map_err(OpenError::from)?;
        if let Some(disk) = results {
            applier
                .keep_results_in(disk, log, config.on_changed_results)
                .map_err(OpenError::from)?;
        }
        service.check_runs(service.name, learner.configurations().newest().1.service_version)?;
        let database = folder.clone().map(|folder| {
            let commit_bytes = config.settings.commit_bytes.unwrap_or(COMMIT_BYTES);
            let committer = Committer::new(folder, commit_bytes, options.every_bytes, log_bytes);
            let first = start_of_log(log, recovered, &learner, next);
            (committer, retention(config, &snapshots, first, next))
        });
        let (mut committer, retention) = database.unzip();
        let free_bytes = log.free_bytes().unwrap_or(0);
        replay(&mut applier, committer.as_mut(), divergence, &config.supervision.call, free_bytes)?;
        let snapshot_sync = snapshot_sync(me, options.fetch_bytes_per_second, folder.is_some());
        let first_messages = first_messages(&learner, &snapshots, retention.as_ref());
        Ok(State {
            learner,
            applier,
            snapshot_sync,
            snapshots,
            database: committer.zip(retention),
            first_messages,
        })
    }
}

fn hook_options() -> HookOptions {
    // A deployment can replace the file later, while this process still runs the old program.
    static PROGRAM: LazyLock<u64> = LazyLock::new(|| {
        let file = env::current_exe().and_then(fs::metadata).ok();
        let mut hasher = DefaultHasher::new();
        file.map(|file| (file.len(), file.modified().ok())).hash(&mut hasher);
        hasher.finish()
    });
    HookOptions { program: *PROGRAM, first_wait: FIRST_HOOK_WAIT }
}

/// The commits of a database count as snapshots, although they have no files.
fn first_messages(
    learner: &Learner,
    snapshots: &Snapshots,
    retention: Option<&Retention>,
) -> Vec<LocalMessage> {
    let stored = snapshots.start_messages().map(|message| match (message, retention) {
        (LocalMessage::SnapshotsStored { .. }, Some(retention)) => retention.stored(),
        (message, _) => message,
    });
    [learner.advanced()].into_iter().chain(stored).collect()
}

/// Only the disk limits an export, because no node loads it into memory.
fn snapshot_sync(me: NodeId, bytes_per_second: u64, has_database: bool) -> SnapshotSync {
    let mut options = SnapshotSyncOptions::paced(bytes_per_second);
    if has_database {
        options.snapshot_bytes_max = u64::MAX;
    }
    SnapshotSync::new(me, options).exports_on_demand(has_database)
}

/// The replica of a service in memory.
fn restore_newest(
    config: &GraphConfig,
    snapshots: &Mutex<Snapshots>,
    genesis: Configurations,
    trimmed: Slot,
    divergence: &mut DivergenceCheck,
) -> Result<BoxedReplica, StartError> {
    let begun = Instant::now();
    let newest = StateFile::newest(snapshots)?;
    let is_hashed = newest.as_ref().is_some_and(|file| file.size() <= HASHED_AT_START_MAX);
    let service = &config.service;
    let replica = match newest {
        Some(file) => {
            file.decode(service.read_snapshot, |bytes| service.recover(Some(bytes), genesis))??
        }
        None => service.recover(None, genesis)?,
    };
    let snapshots = snapshots.lock();
    let seconds = begun.elapsed().as_secs_f64();
    tracing::info!(
        target: LOG_TARGET,
        "newest snapshot: {}, restored in {seconds:.3} s", snapshots.read_times()
    );
    snapshots.reaches(trimmed)?;
    if is_hashed {
        divergence.on_snapshot(replica.state_digest());
    }
    Ok(replica)
}

/// The first slot from which the log leads to slot `next` without a gap.
fn start_of_log(log: &Log, recovered: &Recovered, learner: &Learner, next: Slot) -> Slot {
    let start = match log.evicted_log().filter(|_| recovered.is_evicted()) {
        Some(log) => log.logged().around(Slot(next.0 - 1)).map(|slots| slots.start),
        None => learner.chosen(Slot::FIRST).next().map(|(slot, _)| slot),
    };
    start.map_or(next, |start| start.min(next))
}

/// Keeps the log from slot `first` on, below the commit before slot `next`.
fn retention(config: &GraphConfig, snapshots: &Snapshots, first: Slot, next: Slot) -> Retention {
    let mut retention = Retention::new(config.cluster.snapshots.keep);
    retention.set_files(snapshots.stored());
    for end in [first, next] {
        if end > Slot::FIRST {
            retention.add(end);
        }
    }
    retention
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::{Manifest, SnapshotMessage};
    use paxos_core::{Effect, Input, Message, Role, Time};

    use super::*;

    #[test]
    fn only_an_export_may_exceed_the_limit_of_snapshots() {
        let me = NodeId(1);
        let peer = NodeId(2);
        let end = Slot(9);
        let snapshot = Manifest { end, bytes: 100 << 30, crc32c: 7 };
        let chunk = SnapshotMessage::Chunk { snapshot, offset: 0, bytes: vec![7].into() };
        for has_database in [true, false] {
            let mut role = snapshot_sync(me, 1 << 20, has_database);
            let mut effects = Vec::new();
            let missing = Message::Local(LocalMessage::MissingSlots { peer, end });
            for (from, message) in [(me, missing), (peer, Message::Snapshot(chunk.clone()))] {
                role.handle(Time(1), Input::Message(from, message), &mut effects);
            }
            let is_written =
                effects.iter().any(|effect| matches!(effect, Effect::WriteChunk { .. }));
            assert_eq!(is_written, has_database);
        }
    }
}
