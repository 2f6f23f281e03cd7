//! Applies chosen values to a stored state without a node, and saves the result as a snapshot.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufReader, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use paxos_core::internal::{
    ChangedResults, ClusterId, LoggedVerdicts, ReplayCheck, ResultRecord, drops_in_snapshot,
    original_snapshot, original_value,
};
use paxos_core::{Configurations, Slot, StateMachine, Value};
use tempfile::TempDir;
use thiserror::Error;

use crate::actors::state::database::folder::database_of;
use crate::applier::results::hash_state;
use crate::config::start_error::StartError;
use crate::database::Opener;
use crate::database::{applied_position_of, head_of};
use crate::log::staging::private_folder;
use crate::log::{Directory, SnapshotContent, Snapshots, snapshot_name};
use crate::runtime::service::{AnyService, ApplyError, BoxedReplica, panics};

/// A database commits after this many bytes of values, or as many as the head of its replica has.
const COMMIT_BYTES: usize = 1 << 20;

/// A replica outside of a node. A database is opened with its default configuration.
pub struct LogReplay {
    pub(super) replica: BoxedReplica,
    cluster: ClusterId,
    /// The bytes of values until the next commit.
    commit_in: usize,
    verdicts: LoggedVerdicts,
    check: ReplayCheck,
    /// The folder of the database. It is dropped after the replica.
    folder: TempDir,
}

/// Why a stored state cannot be read, continued or saved.
#[derive(Debug, Error)]
#[error("{message}")]
pub struct LogReplayError {
    message: String,
    exit_code: u8,
}

impl From<ChangedResults> for LogReplayError {
    fn from(changed: ChangedResults) -> Self {
        LogReplayError { message: changed.to_string(), exit_code: 78 }
    }
}

impl LogReplayError {
    /// The exit code for a program: 70 after a panic of the service, 78 if the program changes
    /// results, and otherwise 74.
    pub fn exit_code(&self) -> u8 {
        self.exit_code
    }

    pub(super) fn is_of_changed_results(&self) -> bool {
        self.exit_code == 78
    }

    fn of_apply(error: ApplyError) -> Self {
        let ApplyError::Panicked(panic) = error else { return failed(StartError::from(error)) };
        LogReplayError { message: panic.to_string(), exit_code: 70 }
    }
}

impl LogReplay {
    /// Begins with a snapshot file of the service `S`. Its database is imported below `scratch`.
    ///
    /// # Errors
    /// If the file is damaged or does not fit the service, or if the import fails.
    pub fn open<S: StateMachine>(
        cluster: ClusterId,
        snapshot: &Path,
        scratch: &Path,
    ) -> Result<Self, LogReplayError> {
        Self::of_snapshot(&AnyService::of::<S>(), cluster, snapshot, scratch)
    }

    /// The first slot that is not applied.
    pub fn next_slot(&self) -> Slot {
        self.replica.next()
    }

    /// Looks for a verdict that drops a command of an earlier slot. Pass all known values from the
    /// next slot on, in order, before the first [`apply`](Self::apply). That includes the values
    /// after the last one to apply.
    pub fn look_ahead(&mut self, value: &Value) {
        self.verdicts.add(&original_value(value));
    }

    /// Takes the drops from the [state](SnapshotContent::state) of a later snapshot. Its slots then
    /// need no [`look_ahead`](Self::look_ahead).
    ///
    /// # Errors
    /// If the bytes are not a valid state.
    pub fn take_drops_from(&mut self, state: Vec<u8>) -> Result<(), LogReplayError> {
        self.replica.plan_drops(&drops_in_snapshot(&original_snapshot(state)).map_err(failed)?);
        Ok(())
    }

    /// Adds first results, which the replay must reach. It will apply all slots below `end`.
    pub fn expect_results(&mut self, records: Vec<ResultRecord>, end: Slot) {
        for record in records {
            self.check.expect(record, self.replica.next());
        }
        self.check.will_reach(end);
    }

    /// Applies the value of the next slot.
    ///
    /// # Errors
    /// If the service or its database fails, or if the results differ from the first ones. The
    /// replay must not be used again.
    pub fn apply(&mut self, value: &Value) -> Result<(), LogReplayError> {
        let value = &*original_value(value);
        let slot = self.next_slot();
        self.replica.plan_drops(&Vec::from_iter(self.verdicts.drops_in(slot)));
        panics::offline(|| self.replica.apply(slot, value, None))
            .map_err(LogReplayError::of_apply)?;
        if let Some(error) = self.replica.database().and_then(|database| database.take_error()) {
            return Err(failed(error));
        }
        let result = self.replica.slot_result();
        self.check.on_slot(slot, result, || hash_state(&mut *self.replica))?;
        let Some(database) = self.replica.database() else { return Ok(()) };
        self.commit_in = self.commit_in.saturating_sub(value.size().max(1));
        if self.commit_in == 0 || database.usable().is_ok_and(|database| database.wants_commit()) {
            self.commit().map_err(failed)?;
        }
        Ok(())
    }

    /// Writes a snapshot into a folder that has none, and returns its file.
    ///
    /// # Errors
    /// If the results differ from the first ones, or the state cannot be encoded or written.
    pub fn save(mut self, folder: &Path) -> Result<PathBuf, LogReplayError> {
        self.check.finish()?;
        let end = self.next_slot();
        let version = self.version();
        let disk = Box::new(Directory::new(folder));
        let mut snapshots = Snapshots::open(disk, self.cluster, 1).map_err(failed)?;
        self.replica.verify_encoding().map_err(failed)?;
        let saved = if self.replica.database().is_some() {
            let head = self.commit().map_err(failed)?;
            let view = database_of(&mut *self.replica).view(version).map_err(failed)?;
            Snapshots::save_export(&snapshots.into(), end, &head, |to| view.export(to))
        } else {
            snapshots.save(end, &self.replica.into_snapshot())
        };
        saved.map(|()| folder.join(snapshot_name(end))).map_err(failed)
    }

    pub(super) fn of_snapshot(
        service: &AnyService,
        cluster: ClusterId,
        snapshot: &Path,
        scratch: &Path,
    ) -> Result<Self, LogReplayError> {
        let mut file = BufReader::new(File::open(snapshot).map_err(failed)?);
        let content = SnapshotContent::read(cluster, &mut file).map_err(failed)?.map_err(failed)?;
        let state = original_snapshot(content.state);
        let replica = (service.restore_verified)(&state).map_err(failed)?;
        let folder = private_folder(scratch, "replay-").map_err(failed)?;
        let mut replay = LogReplay::new(replica, cluster, folder);
        match ((service.opener)(), content.export_offset) {
            (None, None) => {}
            (Some(opener), Some(offset)) => {
                let version = replay.version();
                let database = database_of(&mut *replay.replica);
                database.attach(opener.open(replay.folder.path(), false).map_err(failed)?.0);
                file.seek(SeekFrom::Start(offset)).map_err(failed)?;
                database.import(version, &mut file).map_err(failed)?;
                database.commit(&applied_position_of(cluster, &state)).map_err(failed)?;
            }
            _ => return Err(failed("only one of the programs has a database")),
        }
        Ok(replay)
    }

    /// Gives a replica with an empty state a new database below `scratch`. Without an `opener`, it
    /// has the default configuration.
    pub(super) fn with_new_database(
        mut replica: BoxedReplica,
        opener: Option<&Opener>,
        cluster: ClusterId,
        scratch: &Path,
    ) -> io::Result<Self> {
        let folder = private_folder(scratch, "replay-")?;
        let database = replica.database().ok_or(io::ErrorKind::Unsupported)?;
        database.attach(opener.unwrap_or(&database.opener()).open(folder.path(), false)?.0);
        Ok(LogReplay::new(replica, cluster, folder))
    }

    /// Creates the tables of a new database.
    pub(super) fn create_schema(&mut self) -> io::Result<()> {
        database_of(&mut *self.replica).usable()?.create_schema()
    }

    /// Begins with the last commit of a database, or else with an empty state. It uses a copy,
    /// because a database writes to its files when it opens.
    pub(super) fn of_database(
        service: &AnyService,
        cluster: ClusterId,
        genesis: Configurations,
        database: Option<&Path>,
        scratch: &Path,
    ) -> Result<Self, LogReplayError> {
        let folder = private_folder(scratch, "replay-").map_err(failed)?;
        database.map_or(Ok(()), |from| copy_folder(from, folder.path())).map_err(failed)?;
        let opened = (service.opener)().map(|opener| opener.open(folder.path(), false));
        let (opened, position) = opened.transpose().map_err(failed)?.unzip();
        let head = match position.as_ref().and_then(Option::as_deref) {
            Some(position) => {
                let head = head_of(cluster, position, folder.path()).map_err(failed)?;
                Some(head.ok_or(failed("its position is damaged"))?)
            }
            // Data without an applied position would get its commands twice.
            None if database.is_some() => {
                return Self::of_database(service, cluster, genesis, None, scratch);
            }
            None => None,
        };
        let mut replica = service.recover(head.as_deref(), genesis).map_err(failed)?;
        if let Some(opened) = opened {
            database_of(&mut *replica).attach(opened);
        }
        Ok(LogReplay::new(replica, cluster, folder))
    }

    pub(super) fn new(replica: BoxedReplica, cluster: ClusterId, folder: TempDir) -> Self {
        LogReplay {
            check: ReplayCheck::new(replica.result_types(), replica.next()),
            replica,
            cluster,
            commit_in: COMMIT_BYTES,
            verdicts: LoggedVerdicts::default(),
            folder,
        }
    }

    fn version(&self) -> u32 {
        self.replica.configurations().at(self.next_slot()).service_version
    }

    fn commit(&mut self) -> io::Result<Bytes> {
        let head = self.replica.snapshot();
        let next = self.next_slot();
        self.commit_in = COMMIT_BYTES.max(head.len());
        let database = database_of(&mut *self.replica).usable()?;
        if database.commit_unsynced(next, &applied_position_of(self.cluster, &head))? {
            Ok(head)
        } else {
            Err(io::ErrorKind::StorageFull.into())
        }
    }
}

pub(super) fn failed(why: impl Display) -> LogReplayError {
    LogReplayError { message: why.to_string(), exit_code: 74 }
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let from = entry.path();
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&from, &to)?;
        } else {
            // Unlike `fs::copy`, this makes a writable copy of a read-only file.
            io::copy(&mut File::open(from)?, &mut File::create(to)?)?;
        }
    }
    Ok(())
}
