//! The database in the data directory of a node: opens it, commits to it, and replaces it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::thread;

use paxos_core::internal::ClusterId;
use paxos_core::{Configurations, RestoreError, Slot};

use crate::config::start_error::StartError;
use crate::database::error::reworded;
use crate::database::{
    Database, DatabaseError, Opened, Opener, View, applied_position_of, head_of,
};
use crate::log::{
    DiskSpace, OwnFiles, PendingSync, RetainedLog, SNAPSHOTS, SnapshotContent, Snapshots,
};
use crate::runtime::service::{AnyReplica, AnyService, BoxedReplica};

/// The folder of the database that serves clients.
pub(crate) const LIVE: &str = "database";

/// The names of all other folders of databases begin with this. They can be removed at a start,
/// because an export is stored before its import replaces the live database.
const TEMPORARY: &str = "database.tmp-";

/// The name of an import ends with this while all of it is durable.
const COMPLETE: &str = "-complete";

/// A complete conversion of the live database, which has to take its place.
pub(crate) const CONVERTED: &str = "database.converted";

/// An export or an import leaves this many bytes of the disk free, or 5 % if that is less.
const RESERVE_BYTES: u64 = 256 << 20;

/// Whether this name in a data directory is that of a database.
pub(crate) fn is_database(name: &str) -> bool {
    [LIVE, CONVERTED].contains(&name) || name.starts_with(TEMPORARY)
}

/// The database of a node.
#[derive(Clone)]
pub(crate) struct DatabaseFolder {
    data: PathBuf,
    cluster: ClusterId,
    opener: Opener,
    /// Whether a new database is an outdated one. That holds only within a recovery.
    stays_outdated: bool,
    own: OwnFiles,
}

/// The free bytes of a disk, and how many of them are reserved for commits and the log.
pub(crate) struct FreeSpace {
    free: u64,
    reserve: u64,
}

impl FreeSpace {
    pub(crate) fn of(folder: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(folder).ok()?;
        let reserve = RESERVE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20);
        Some(FreeSpace { free: disk.f_bavail.saturating_mul(disk.f_frsize), reserve })
    }

    pub(crate) fn lacks(&self, bytes: u64) -> bool {
        self.free < self.reserve + bytes
    }
}

impl DatabaseFolder {
    pub(crate) fn new(data: PathBuf, cluster: ClusterId, opener: Opener, own: OwnFiles) -> Self {
        DatabaseFolder { data, cluster, opener, stays_outdated: false, own }
    }

    /// The replica of the last commit, or of a newer export. The log must have all slots after it.
    pub(crate) fn recover(
        &self,
        service: &AnyService,
        snapshots: &mut Snapshots,
        genesis: Configurations,
        trimmed: Slot,
        stays_outdated: bool,
    ) -> Result<BoxedReplica, StartError> {
        let folder = DatabaseFolder { stays_outdated, ..self.clone() };
        folder.open_newest(service, snapshots, genesis, trimmed)
    }

    /// Whether the database of a replica needs [`Self::convert_outdated`].
    pub(crate) fn is_outdated(replica: &mut dyn AnyReplica) -> bool {
        database_of(replica).usable().is_ok_and(|database| database.is_outdated())
    }

    /// Copies an outdated database into a new one, which replaces it.
    pub(crate) fn convert_outdated(
        &self,
        service: &AnyService,
        replica: &mut BoxedReplica,
        genesis: Configurations,
    ) -> Result<(), StartError> {
        let converted = service.recover(Some(&replica.snapshot()), genesis)?;
        self.convert(replica, converted)?;
        Ok(self.watch_files(&mut **replica)?)
    }

    fn open_newest(
        &self,
        service: &AnyService,
        snapshots: &mut Snapshots,
        genesis: Configurations,
        trimmed: Slot,
    ) -> Result<BoxedReplica, StartError> {
        let path = self.data.join(LIVE);
        if path.is_symlink() {
            return Err(DatabaseError::Linked { path }.into());
        }
        let exported = snapshots.stored().last().map(|newest| newest.end);
        let completed = self.remove_temporary(exported).and_then(|()| self.complete_conversion());
        completed.map_err(|error| self.failed(error))?;
        let is_missing = matches!(path.try_exists(), Ok(false));
        let opened = self.open_live(trimmed);
        let (database, position) = opened.map_err(|error| self.failed(error))?;
        let head = position.map(|position| {
            let head =
                head_of(self.cluster, &position, &path).map_err(|error| self.failed(error))?;
            head.ok_or_else(|| DatabaseError::Foreign { path: path.clone() })
        });
        let mut replica = service.recover(head.transpose()?.as_deref(), genesis.clone())?;
        database_of(&mut *replica).attach(database);
        // A refused start leaves no new, empty database. `cp -r` would copy the database of another
        // node into it, and `restore` would not convert the state of a service in memory.
        let refuse = |mut replica: BoxedReplica, error: StartError| {
            if is_missing {
                database_of(&mut *replica).close();
                remove(&path).map_err(|error| self.failed(error))?;
            }
            Err(error)
        };
        if let Some(end) = exported {
            if end > replica.next() && end >= trimmed {
                match self.import_stored(service, snapshots, end, genesis) {
                    Ok(imported) => self.replace(&mut replica, imported)?,
                    Err(error) => return refuse(replica, error),
                }
            } else {
                self.discard(end);
            }
        }
        if replica.next() < trimmed {
            let error = DatabaseError::Behind { path: path.clone(), next: replica.next(), trimmed };
            return refuse(replica, error.into());
        }
        self.watch_files(&mut *replica)?;
        Ok(replica)
    }

    /// Fails if the database has failed in a call of the replica.
    pub(crate) fn check(&self, replica: &mut dyn AnyReplica) -> Result<(), DatabaseError> {
        database_of(replica).take_error().map_or(Ok(()), |error| Err(self.failed(error)))
    }

    /// Commits all applied slots, without a sync. `write` returns the size of the applied position,
    /// or `None` if the disk has no room for the commit.
    pub(super) fn commit(
        &self,
        replica: &mut dyn AnyReplica,
        write: impl FnOnce(&mut dyn AnyReplica, ClusterId, &Path) -> io::Result<Option<u64>>,
    ) -> Result<Option<u64>, DatabaseError> {
        self.check(replica)?;
        let next = replica.next();
        // By default, a commit includes its sync.
        let _pending = self.begin_sync();
        write(replica, self.cluster, &self.data.join(LIVE))
            .map_err(|error| self.failed_in(&format!("the commit before slot {}", next.0), &error))
    }

    /// The node reports a stalled disk if the result lives too long.
    pub(crate) fn begin_sync(&self) -> PendingSync {
        self.own.syncs.begin()
    }

    /// The data of the commit that was just made.
    pub(crate) fn view(&self, replica: &mut dyn AnyReplica) -> Result<View, DatabaseError> {
        let version = version_of(replica);
        database_of(replica).view(version).map_err(|error| self.failed(error))
    }

    /// Creates the database of a replica that was restored from a head. It stays closed until
    /// [`DatabaseFolder::replace`].
    pub(crate) fn import(
        &self,
        replica: &mut dyn AnyReplica,
        export: &mut dyn BufRead,
    ) -> Result<(), DatabaseError> {
        let end = replica.next();
        let path = self.importing(end);
        let version = version_of(replica);
        let mut import = || {
            self.remove_import(end)?;
            database_of(replica).attach(self.open(&path)?.0);
            database_of(replica).import(version, export)?;
            let position = applied_position_of(self.cluster, &replica.snapshot());
            database_of(replica).commit(&position)?;
            database_of(replica).close();
            sync(&path)?;
            fs::rename(&path, self.imported(end))?;
            sync(&self.data)
        };
        let imported = import();
        database_of(replica).close();
        imported.map_err(|source| DatabaseError::Io { path, source })
    }

    /// Lets an imported replica take the place of the live one.
    pub(crate) fn replace(
        &self,
        live: &mut BoxedReplica,
        mut imported: BoxedReplica,
    ) -> Result<(), DatabaseError> {
        self.own.forget(&self.data.join(LIVE));
        database_of(&mut **live).close();
        let path = self.data.join(LIVE);
        let old = self.data.join(format!("{TEMPORARY}old"));
        let mut replace = || {
            fs::rename(&path, &old)?;
            fs::rename(self.imported(imported.next()), &path)?;
            database_of(&mut *imported).attach(self.open(&path)?.0);
            remove(&old)
        };
        replace().map_err(|error| self.failed(error))?;
        *live = imported;
        self.watch_files(&mut **live)
    }

    /// Removes an import that has failed, or that the log has overtaken.
    /// The next start removes what remains.
    pub(crate) fn discard(&self, end: Slot) {
        self.remove_import(end).ok();
    }

    /// Whether the disk has more than the reserve for commits and the log.
    pub(crate) fn has_space(&self) -> bool {
        self.has_space_for(0)
    }

    pub(crate) fn has_space_for(&self, bytes: u64) -> bool {
        self.space(bytes) == DiskSpace::Enough
    }

    /// The disk is short if it lacks `needed` bytes besides the reserve, and full if half of the
    /// reserve is gone too.
    pub(crate) fn space(&self, needed: u64) -> DiskSpace {
        match FreeSpace::of(&self.data) {
            Some(FreeSpace { free, reserve }) if free < reserve / 2 => DiskSpace::Full,
            Some(space) if space.lacks(needed) => DiskSpace::Short,
            _ => DiskSpace::Enough,
        }
    }

    /// Keeps the retained log out of the room that [`DatabaseFolder::space`] requires.
    pub(crate) fn report_size(&self, retained: &RetainedLog, needed: u64) {
        let reserve = FreeSpace::of(&self.data).map_or(0, |space| space.reserve);
        retained.set_state(self.bytes(), needed + reserve);
    }

    /// The size of the files of the live database.
    pub(crate) fn bytes(&self) -> u64 {
        bytes_in(&self.data.join(LIVE))
    }

    /// The size of the stored export, and of one that is being written.
    pub(crate) fn export_bytes(&self) -> u64 {
        bytes_in(&self.data.join(SNAPSHOTS))
    }

    pub(crate) fn failed(&self, source: io::Error) -> DatabaseError {
        DatabaseError::Io { path: self.data.join(LIVE), source }
    }

    pub(crate) fn failed_in(&self, place: &str, error: &io::Error) -> DatabaseError {
        self.failed(reworded(error, format!("in {place}: {error}")))
    }

    /// The replica of a stored export. The last run may have imported it already, because a
    /// snapshot that promotes a node also restarts it.
    fn import_stored(
        &self,
        service: &AnyService,
        snapshots: &mut Snapshots,
        end: Slot,
        genesis: Configurations,
    ) -> Result<BoxedReplica, StartError> {
        if self.imported(end).is_dir()
            && let Ok((_, Some(position))) = self.open(&self.imported(end))
            && let Ok(Some(head)) = head_of(self.cluster, &position, &self.imported(end))
            && let Ok(imported) = service.recover(Some(&head), genesis.clone())
            && imported.next() == end
        {
            tracing::info!(%end, "continuing with the import of the last run");
            return Ok(imported);
        }
        let SnapshotContent { state, export_offset, .. } = snapshots.content(end)?;
        tracing::warn!(%end, "the database is missing or old, importing this node's export");
        let mut imported = service.recover(Some(&state), genesis)?;
        let offset = export_offset.ok_or_else(|| RestoreError("it has no export".to_owned()))?;
        self.import(&mut *imported, &mut snapshots.reader(end, offset))?;
        Ok(imported)
    }

    /// From now on, the node stops if another program removes or replaces the live database.
    fn watch_files(&self, live: &mut dyn AnyReplica) -> Result<(), DatabaseError> {
        let folder = self.data.join(LIVE);
        self.own.forget(&folder);
        let watched = database_of(live).usable().and_then(|database| {
            let files = database.lasting_files().iter().map(|name| folder.join(name));
            files
                .filter(|file| file.exists())
                .try_for_each(|file| self.own.add_of_database(&file))?;
            self.own.add_of_database(&folder)
        });
        watched.map_err(|error| self.failed(error))
    }

    /// Replaces an outdated database by a new one with the same data. If that cannot be made, the
    /// node continues with the old one.
    fn convert(
        &self,
        live: &mut BoxedReplica,
        mut converted: BoxedReplica,
    ) -> Result<(), DatabaseError> {
        let next = live.next();
        let bytes = self.bytes();
        if !self.has_space_for(bytes) {
            tracing::warn!(bytes, "no space to convert the database, retrying at the next start");
            return Ok(());
        }
        tracing::info!(bytes, "converting the database");
        if let Err(error) = self.copy(&mut **live, &mut *converted) {
            tracing::warn!(%error, "cannot convert the database, retrying at the next start");
            self.discard(next);
            return Ok(());
        }
        database_of(&mut **live).close();
        let mut replace = || {
            fs::rename(self.imported(next), self.data.join(CONVERTED))?;
            self.complete_conversion()?;
            database_of(&mut *converted).attach(self.open(&self.data.join(LIVE))?.0);
            Ok(())
        };
        replace().map_err(|error| self.failed(error))?;
        *live = converted;
        Ok(())
    }

    /// Imports an export of a database that has not changed since its last commit.
    fn copy(
        &self,
        from: &mut dyn AnyReplica,
        to: &mut dyn AnyReplica,
    ) -> Result<(), DatabaseError> {
        let view = self.view(from)?;
        let (reader, writer) = io::pipe().map_err(|error| self.failed(error))?;
        let export = thread::Builder::new().name("export".to_owned()).spawn(move || {
            let mut writer = BufWriter::new(writer);
            view.export(&mut writer).and_then(|()| writer.flush())
        });
        let export = export.map_err(|error| self.failed(error))?;
        let imported = self.import(to, &mut BufReader::new(reader));
        // An export that fails between two entries looks complete to the import.
        let exported = export.join().unwrap_or_else(|_| Err(io::Error::other("it has panicked")));
        imported.and(exported.map_err(|error| self.failed(error)))
    }

    /// Invariant: after a crash at any point, either the old database or its conversion is whole.
    fn complete_conversion(&self) -> io::Result<()> {
        let converted = self.data.join(CONVERTED);
        let live = self.data.join(LIVE);
        if converted.try_exists()? {
            sync(&self.data)?;
            remove(&live)?;
            fs::rename(converted, live)?;
        }
        Ok(())
    }

    fn importing(&self, end: Slot) -> PathBuf {
        self.data.join(format!("{TEMPORARY}{}", end.0))
    }

    fn imported(&self, end: Slot) -> PathBuf {
        self.data.join(format!("{TEMPORARY}{}{COMPLETE}", end.0))
    }

    /// Invariant: a complete import loses its name before it loses a file.
    fn remove_import(&self, end: Slot) -> io::Result<()> {
        let importing = self.importing(end);
        remove(&importing)?;
        if self.imported(end).try_exists()? {
            fs::rename(self.imported(end), &importing)?;
            sync(&self.data)?;
            remove(&importing)?;
        }
        Ok(())
    }

    /// Opens the live database, or creates it.
    fn open_live(&self, trimmed: Slot) -> io::Result<Opened> {
        let path = self.data.join(LIVE);
        if path.try_exists()? {
            let (database, position) = self.open(&path)?;
            if position.is_some() || trimmed > Slot::FIRST {
                return Ok((database, position));
            }
            // The whole log is applied, so data without an applied position would get its commands
            // twice.
            drop(database);
            let old = self.data.join(format!("{TEMPORARY}old"));
            fs::rename(&path, &old)?;
            remove(&old)?;
        }
        // It gets its name when it is complete, because half of a database may not open.
        let new = self.data.join(format!("{TEMPORARY}new"));
        drop(self.open(&new)?);
        sync_all_in(&new)?;
        fs::rename(&new, &path)?;
        self.open(&path)
    }

    /// Invariant: the names of the folder and its files are durable before a commit allows a trim.
    fn open(&self, path: &Path) -> io::Result<Opened> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let opened = self.opener.open(path, self.stays_outdated)?;
        sync(path)?;
        sync(&self.data)?;
        Ok(opened)
    }

    /// Keeps a complete import of the export with this end.
    fn remove_temporary(&self, exported: Option<Slot>) -> io::Result<()> {
        let kept = exported.map(|end| self.imported(end));
        for entry in fs::read_dir(&self.data)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(TEMPORARY)
                && Some(entry.path()) != kept
            {
                remove(&entry.path())?;
            }
        }
        Ok(())
    }
}

pub(crate) fn database_of(replica: &mut dyn AnyReplica) -> &mut Database {
    replica.database().expect("only a service with a database has a folder for it")
}

fn version_of(replica: &dyn AnyReplica) -> u32 {
    replica.configurations().at(replica.next()).service_version
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn sync_all_in(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => sync_all_in(&entry.path())?,
            kind if kind.is_file() => sync(&entry.path())?,
            _ => {}
        }
    }
    sync(folder)
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

pub(crate) fn bytes_in(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        // A file may be sparse.
        found => found.map_or(0, |found| found.len().min(found.blocks() * 512)),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}
