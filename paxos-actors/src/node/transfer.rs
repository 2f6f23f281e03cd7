//! Moves a state into a temporary database or out of one, without a node. Each such database has
//! the default configuration, and lives below the folder `scratch`.

use std::any::TypeId;
use std::fs::{self, DirEntry, File};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use paxos_core::internal::{
    ClusterId, Replica, change_service, keeps_messages, service_of_snapshot,
};
use paxos_core::{Configurations, Membership, NodeId, Slot, StateMachine, Value};
use tempfile::TempDir;
use thiserror::Error;

use super::replay::LogReplay;
use crate::actors::state::database::folder::{FreeSpace, database_of, is_database};
use crate::config::start_error::StartError;
use crate::database::state_machine::PlainFileCounts;
use crate::database::{AnyDatabase, DiskStateMachine, OnDisk, applied_position_of};
use crate::legacy;
use crate::log::staging::private_folder;
use crate::log::{SNAPSHOTS, SnapshotContent};
use crate::methods::names::MethodNames;
use crate::runtime::clock::Clock;
use crate::runtime::service::{AnyService, BoxedReplica};

/// An import checks the free space after this many bytes.
const READ_BYTES: usize = 1 << 20;

/// Why the database of a snapshot was not imported.
#[derive(Debug, Error)]
pub enum TrialFailure {
    /// This machine or this program cannot try it. The snapshot may be fine.
    #[error("{0}")]
    Untried(String),
    /// No node could start with the snapshot.
    #[error("{0}")]
    Failed(io::Error),
}

struct ImportedDatabase {
    database: Box<dyn AnyDatabase>,
    /// It is dropped after the database.
    _folder: TempDir,
}

/// Fails before an import takes the reserve of a disk, which a node may share.
struct SpaceCheck<'a, R> {
    file: R,
    folder: &'a Path,
}

/// Does what each node of a restored cluster does at its first start, and drops the result. A state
/// in memory needs no import.
///
/// # Errors
/// See [`TrialFailure`].
pub fn try_import<S: StateMachine>(
    content: &SnapshotContent,
    file: impl Read + Seek,
    scratch: &Path,
) -> Result<(), TrialFailure> {
    if content.export_offset.is_none() {
        return Ok(());
    }
    let mut imported = import::<S>(content, file, scratch)?;
    let database = &mut imported.database;
    database
        .on_restore(Clock::Machine.date().as_micros() as u64)
        .and_then(|()| database.commit(&applied_position_of(ClusterId(0), &content.state)))
        .map_err(|error| TrialFailure::of(error, scratch))
}

/// Whether a service keeps its state in a database.
pub fn uses_database<S: StateMachine>() -> bool {
    (AnyService::of::<S>().opener)().is_some()
}

/// Writes the database of a snapshot into the new file `to`, which is on the disk of `scratch`.
///
/// # Errors
/// See [`TrialFailure`].
pub fn write_plain_file<S: StateMachine>(
    content: &SnapshotContent,
    file: impl Read + Seek,
    scratch: &Path,
    to: &Path,
) -> Result<(), TrialFailure> {
    let imported = import::<S>(content, file, scratch)?;
    imported.database.write_plain_file(to).map_err(|error| TrialFailure::of(error, scratch))
}

/// Makes a snapshot of `cluster` from a plain file. Returns its path, and how much it has taken.
///
/// # Errors
/// See [`DiskStateMachine::read_plain_file`].
pub fn read_plain_file<S: StateMachine>(
    cluster: ClusterId,
    file: &Path,
    version: Option<u32>,
    scratch: &Path,
) -> io::Result<(PathBuf, Option<PlainFileCounts>)> {
    let replica = empty_replica(&AnyService::of::<S>(), S::VERSION)?;
    let mut replay = LogReplay::with_new_database(replica, None, cluster, scratch)?;
    let counts = database_of(&mut *replay.replica).usable()?.read_plain_file(file, version)?;
    Ok((replay.save(scratch).map_err(io::Error::other)?, counts))
}

/// A replica with the empty state of a service, from which a cluster can be restored.
pub(super) fn empty_replica(service: &AnyService, version: u32) -> io::Result<BoxedReplica> {
    // A restore replaces the members, and needs at least one slot.
    let membership = Membership::of_voters([(NodeId(1), "localhost:1".to_owned())]);
    let membership = membership.map_err(io::Error::other)?.with_service(service.name, version);
    let replica = service.recover(None, Configurations::genesis(membership));
    let mut replica = replica.map_err(io::Error::other)?;
    replica
        .apply(Slot::FIRST, &Value::Noop, None)
        .map_err(StartError::from)
        .map_err(io::Error::other)?;
    Ok(replica)
}

/// Makes a snapshot with a database from the state of a service in memory, and returns its path.
/// Sessions and idempotency keys stay, with their replies.
///
/// # Errors
/// If `Old` cannot decode the state, or if `convert` or the disk fails.
pub fn convert_state<Old: StateMachine, D: DiskStateMachine>(
    cluster: ClusterId,
    state: Vec<u8>,
    convert: impl FnOnce(Old, &mut D) -> io::Result<()>,
    scratch: &Path,
) -> io::Result<PathBuf> {
    check_replies::<Old, D>().map_err(io::Error::other)?;
    if D::ENCODING.is_compact() && !Old::ENCODING.is_compact() {
        let text = "the stored replies are self-describing: give the new service that `ENCODING`";
        return Err(io::Error::other(text));
    }
    let current = legacy::current_state::<Old>(&state).map_err(io::Error::other)?;
    let replica = Replica::<Old>::restore_verified(&current).map_err(io::Error::other)?;
    drop(state);
    let (old, replica) = change_service::<Old, OnDisk<D>>(replica);
    if !keeps_messages::<Old, _>(&replica) {
        let text = "the scheduled messages stay: give both services the same type of commands";
        return Err(io::Error::other(text));
    }
    let mut replay = LogReplay::with_new_database(Box::new(replica), None, cluster, scratch)?;
    convert(old, database_of(&mut *replay.replica).typed()?)?;
    replay.save(scratch).map_err(io::Error::other)
}

/// Checks that the service `D` can read the stored replies of `Old`. Two actors have two types of
/// replies, so their names must fit.
fn check_replies<Old: StateMachine, D: DiskStateMachine>() -> Result<(), String> {
    let is_described = !Old::ENCODING.is_compact() && !D::ENCODING.is_compact();
    match Old::ACTOR.zip(D::ACTOR) {
        _ if TypeId::of::<Old::Reply>() == TypeId::of::<D::Reply>() => Ok(()),
        Some((old, new)) if is_described => {
            MethodNames::of(old).lost_in(&MethodNames::of(new), new.removed).map_or(Ok(()), Err)
        }
        _ => Err("the stored replies stay: give both services the same type of replies".to_owned()),
    }
}

/// Whether a data directory has a database, or the export of one.
pub fn has_database(data: &Path) -> bool {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_export =
        |entry: DirEntry| File::open(entry.path()).is_ok_and(SnapshotContent::has_export);
    entries(data).any(|entry| is_database(&entry.file_name().to_string_lossy()))
        || entries(&data.join(SNAPSHOTS)).any(is_export)
}

fn import<S: StateMachine>(
    content: &SnapshotContent,
    mut file: impl Read + Seek,
    scratch: &Path,
) -> Result<ImportedDatabase, TrialFailure> {
    let failed = |error| TrialFailure::of(error, scratch);
    let service = AnyService::of::<S>();
    let written = service_of_snapshot(&content.state);
    let (name, version) = written.map_err(io::Error::other).map_err(failed)?;
    service.check_runs(&name, version).map_err(|error| TrialFailure::Untried(error.to_string()))?;
    let (Some(opener), Some(offset)) = ((service.opener)(), content.export_offset) else {
        return Err(TrialFailure::Untried("only one of the programs has a database".to_owned()));
    };
    if lacks_space(scratch, file.seek(SeekFrom::End(0)).map_err(failed)?) {
        return Err(failed(ErrorKind::StorageFull.into()));
    }
    let unopened = |error| {
        TrialFailure::Untried(format!("no database opens in {}: {error}", scratch.display()))
    };
    let folder = private_folder(scratch, "import-").map_err(unopened)?;
    let (mut database, _) = opener.open(folder.path(), false).map_err(unopened)?;
    file.seek(SeekFrom::Start(offset)).map_err(failed)?;
    let mut export = BufReader::with_capacity(READ_BYTES, SpaceCheck { file, folder: scratch });
    database.import(version, &mut export).map_err(failed)?;
    Ok(ImportedDatabase { database, _folder: folder })
}

fn lacks_space(folder: &Path, bytes: u64) -> bool {
    FreeSpace::of(folder).is_some_and(|space| space.lacks(bytes))
}

impl TrialFailure {
    /// Not every database reports a full disk with the right kind of error.
    fn of(error: io::Error, scratch: &Path) -> Self {
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        if is_full || lacks_space(scratch, 0) {
            TrialFailure::Untried(format!("{} has too little free space", scratch.display()))
        } else {
            TrialFailure::Failed(error)
        }
    }
}

impl<R: Read> Read for SpaceCheck<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if lacks_space(self.folder, 0) {
            return Err(ErrorKind::StorageFull.into());
        }
        self.file.read(buffer)
    }
}
