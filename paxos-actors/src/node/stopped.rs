//! Recovers the newest state from the data directory of a stopped node, despite damage.

use std::fs::File;
use std::path::{Path, PathBuf};

use paxos_core::internal::{
    DropGate, ForkCheck, GateDecision, GateOptions, Recovered, ResultRecord,
};
use paxos_core::{Configurations, Slot, StateMachine};

use super::replay::{LogReplay, LogReplayError, failed};
use crate::actors::state::database::folder::{CONVERTED, LIVE};
use crate::config::folders::DATA;
use crate::config::start_error::StartError;
use crate::log::results::ResultFiles;
use crate::log::stored_gate::StoredGate;
use crate::log::{
    DataIdentity, Directory, DirectoryLock, Disk, FrameKey, IDENTITY, SNAPSHOTS, SnapshotContent,
    read_any_identity, salvage, snapshot_end, snapshot_name,
};
use crate::runtime::service::AnyService;

/// A data directory that is only read. Its node cannot start meanwhile.
pub struct StoppedNode {
    service: AnyService,
    data: PathBuf,
    identity: DataIdentity,
    key: Option<FrameKey>,
    forks: ForkCheck,
    /// The error if the list of drops is lost.
    gate: Result<DropGate, String>,
    /// The first results, which a replay must reach.
    results: Vec<ResultRecord>,
    _lock: Option<DirectoryLock>,
}

/// What [`StoppedNode::salvage`] has recovered.
#[derive(Debug)]
#[non_exhaustive]
pub struct SalvagedState {
    /// A snapshot file with the state.
    pub snapshot: PathBuf,
    /// The last slot that the directory mentions. The state may end before it.
    pub last_known: Slot,
    /// One line for each file that is damaged or missing.
    pub damage: Vec<String>,
    /// The folder of the database, if the state comes from there. No checksum of the framework
    /// covers its files.
    pub database: Option<PathBuf>,
}

impl StoppedNode {
    /// The data directory that a path means: the directory itself, the folder of its node, or its
    /// folder of snapshots.
    pub fn find(path: &Path) -> Option<PathBuf> {
        let above = path.ends_with(SNAPSHOTS).then(|| path.join(".."));
        let mut folders = [path.to_owned(), path.join(DATA)].into_iter().chain(above);
        folders.find(|folder| folder.join(IDENTITY).exists() || folder.join(SNAPSHOTS).is_dir())
    }

    /// Opens a data directory of the service `S`.
    ///
    /// # Errors
    /// If its node is running, if it has another service, or if its identity file is unusable.
    pub fn open<S: StateMachine>(data: &Path) -> Result<Self, StartError> {
        let _lock = DirectoryLock::acquire_to_read(data)?;
        let (identity, state) = read_any_identity(&mut Directory::new(data))?;
        let node = identity.node;
        let service = AnyService::of::<S>();
        service.check_runs(&identity.genesis.service, identity.genesis.service_version)?;
        let forks = ForkCheck::new(node, &state.ancestry.forks);
        let mut options = GateOptions::new(node, state.ancestry.runs.life().initial_incarnation());
        // A failure that has not become a [hold](paxos_core::internal::SlotHold) yet has promised
        // nothing.
        options.consents = false;
        let stored = StoredGate::read(&mut Directory::new(data), options);
        let gate = stored.map(|stored| stored.gate().clone()).map_err(|error| error.to_string());
        // A disk that cannot read these files may still have the rest.
        let results = ResultFiles::read(&mut Directory::new(data)).unwrap_or_default();
        Ok(StoppedNode {
            results,
            service,
            data: data.to_owned(),
            identity,
            key: state.key,
            forks,
            gate,
            _lock,
        })
    }

    /// Lets [`salvage`](Self::salvage) accept other results than the node has recorded.
    pub fn allow_differences(&mut self) {
        self.results.clear();
    }

    /// The cluster and the node.
    pub fn identity(&self) -> &DataIdentity {
        &self.identity
    }

    /// Applies the log to the newest intact state, up to the first slot that is unreadable or not
    /// known to be chosen, and not beyond `last`. Writes the result into the folder `scratch`.
    ///
    /// # Errors
    /// If no state is intact, or if the service, its database or the disk fails.
    pub fn salvage(
        &self,
        last: Option<Slot>,
        scratch: &Path,
    ) -> Result<SalvagedState, LogReplayError> {
        if !self.identity.role.learns() {
            return Err(failed("a witness stores no state: use the directory of another node"));
        }
        let end = Slot(last.map_or(u64::MAX, |last| last.0.saturating_add(1)));
        let mut damage = Vec::new();
        damage.extend(self.gate.as_ref().err().cloned());
        let log = salvage(
            &mut Directory::new(&self.data),
            &self.identity,
            self.key.as_ref(),
            &mut damage,
        );
        let (log, highest) = log.map_err(failed)?;
        let names = match Directory::new(self.data.join(SNAPSHOTS)).list() {
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed.map_err(failed)?,
        };
        let ends = || names.iter().filter_map(|name| snapshot_end(name));
        let intact = ends()
            .filter(|candidate| *candidate <= end)
            .rfind(|end| self.check_snapshot(*end).map_err(|why| damage.push(why)).is_ok());
        let known = ends().fold(highest.next(), Slot::max);
        let of_snapshot = || self.replay_from(intact, &log, end, scratch);
        // A snapshot and the log have checksums, so the database counts only if it is newer.
        let (replay, database) = match self.open_database(scratch) {
            Some(Ok(mut live)) if live.next_slot() <= end => {
                let first = intact.unwrap_or(Slot::FIRST);
                let may_reach = first >= live.next_slot()
                    || log.accepted.contains_key(&first)
                    || !log.chosen(first).is_empty();
                let unusable = |error| damage.push(format!("the export is not used: {error}"));
                match may_reach.then(of_snapshot).and_then(|replay| replay.map_err(unusable).ok()) {
                    Some(checked) if checked.next_slot() >= live.next_slot() => (checked, None),
                    _ => self.apply_log(&mut live, &log, end).map(|()| (live, self.database()))?,
                }
            }
            Some(Err(error)) => match of_snapshot() {
                Err(changed) if changed.is_of_changed_results() => return Err(changed),
                Ok(checked) if damage.is_empty() && checked.next_slot() >= known.min(end) => {
                    damage.push(format!("the database cannot be opened, and is not used: {error}"));
                    (checked, None)
                }
                _ => return Err(self.with_advice(error)),
            },
            _ => (of_snapshot()?, None),
        };
        if replay.next_slot() == Slot::FIRST {
            damage.push("it has neither a usable state nor the first slot of the log".to_owned());
            return Err(failed(damage.join("; ")));
        }
        let last_known = Slot(known.max(replay.next_slot()).0 - 1);
        let advise = |error| if database.is_some() { self.with_advice(error) } else { error };
        let snapshot = replay.save(scratch).map_err(advise)?;
        Ok(SalvagedState { snapshot, last_known, damage, database })
    }

    fn open_database(&self, scratch: &Path) -> Option<Result<LogReplay, LogReplayError>> {
        let cluster = self.identity.cluster;
        let folder = self.database()?;
        Some(LogReplay::of_database(&self.service, cluster, self.genesis(), Some(&folder), scratch))
    }

    /// Applies the log to the snapshot with this end, or else to an empty state.
    fn replay_from(
        &self,
        snapshot: Option<Slot>,
        log: &Recovered,
        end: Slot,
        scratch: &Path,
    ) -> Result<LogReplay, LogReplayError> {
        let service = &self.service;
        let cluster = self.identity.cluster;
        let mut replay = match snapshot {
            Some(end) => LogReplay::of_snapshot(service, cluster, &self.snapshot(end), scratch),
            None => LogReplay::of_database(service, cluster, self.genesis(), None, scratch),
        }?;
        self.apply_log(&mut replay, log, end).map(|()| replay)
    }

    fn genesis(&self) -> Configurations {
        Configurations::genesis(self.identity.genesis.clone())
    }

    fn apply_log(
        &self,
        replay: &mut LogReplay,
        log: &Recovered,
        end: Slot,
    ) -> Result<(), LogReplayError> {
        let mut chosen = log.chosen(replay.next_slot());
        // Without the list of drops, any slot could run a dropped command.
        let Ok(mut gate) = self.gate.clone() else { return Ok(()) };
        for (slot, (_, value)) in &chosen {
            gate.on_chosen(*slot, value);
        }
        let known_end = chosen.last_key_value().map_or(Slot::FIRST, |(last, _)| last.next());
        replay.expect_results(self.results.clone(), known_end.min(end));
        loop {
            let slot = replay.next_slot();
            if chosen.is_empty() {
                chosen = log.chosen(slot);
            }
            // The record that a slot is chosen is not synced. A sole acceptor needs none.
            let quorums = &replay.replica.configurations().at(slot).quorums;
            let is_alone = quorums.acceptors().eq([self.identity.node]);
            let vote = || if is_alone { log.accepted.get(&slot).cloned() } else { None };
            match chosen.remove(&slot).or_else(vote) {
                Some((_, value)) if slot < end && self.forks.replays(slot) => {
                    let replica = &mut replay.replica;
                    if gate.admit(slot, replica.framework_version(), replica.configurations())
                        == GateDecision::Wait
                    {
                        return Ok(());
                    }
                    replica.plan_drops(&Vec::from_iter(gate.ledger().drops_in(slot, slot.next())));
                    replay.apply(&value)?;
                }
                _ => return Ok(()),
            }
        }
    }

    fn snapshot(&self, end: Slot) -> PathBuf {
        self.data.join(SNAPSHOTS).join(snapshot_name(end))
    }

    fn check_snapshot(&self, end: Slot) -> Result<(), String> {
        let path = self.snapshot(end);
        let read = |mut file: File| SnapshotContent::read(self.identity.cluster, &mut file);
        match File::open(&path).and_then(read) {
            Ok(Ok(content)) if content.end == end => Ok(()),
            Ok(Ok(_)) => Err(format!("{} has other slots than its name", path.display())),
            Ok(Err(why)) => Err(format!("{} is damaged: {why}", path.display())),
            Err(error) => Err(format!("{} cannot be read: {error}", path.display())),
        }
    }

    /// Beside a complete conversion, the old database may be half removed.
    fn database(&self) -> Option<PathBuf> {
        [CONVERTED, LIVE]
            .into_iter()
            .map(|name| self.data.join(name))
            .find(|folder| folder.is_dir())
    }

    /// A damaged database and a full disk fail alike, so an operator must choose an older state.
    fn with_advice(&self, error: LogReplayError) -> LogReplayError {
        let Some(database) = self.database() else { return error };
        let database = database.display();
        failed(format!("{error}. If {database} is damaged, move it away to use the last export"))
    }
}
