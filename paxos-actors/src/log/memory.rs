//! A disk in memory for simulations and tests. It tracks which data is synced, so that a test can
//! simulate a power failure, and it can inject faults. It is not optimized for speed.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_core::Random;

use super::disk::{Disk, DiskError, DiskOperation, Preparation};

/// The size of a sector in bytes. A disk writes a sector completely or not at all.
pub const SECTOR: usize = 512;

/// The faults that a disk injects from now on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The next sync of a file fails. As on a real system, later syncs succeed without the bytes of
    /// the failed one. The flag resets itself.
    pub fail_next_sync: bool,
    /// The disk is full. No file can be prepared. Files that were prepared earlier can still be
    /// written, because their space is allocated; other files cannot.
    pub no_space: bool,
    /// Syncs of files report success and do nothing.
    pub lying_sync: bool,
    /// Files cannot be read.
    pub unreadable: bool,
    /// The number of changes (preparations, writes, syncs, renames, removals) that still succeed.
    /// Every later one fails.
    pub stop_after: Option<u64>,
}

/// A disk in memory. A clone is a copy of all its files.
///
/// A log uses it as `Arc<Mutex<MemoryDisk>>` ([`MemoryDisk::shared`]), so that a test can inject
/// faults meanwhile.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    /// The active faults.
    pub faults: Faults,
    files: BTreeMap<u64, Content>,
    names: BTreeMap<String, u64>,
    durable: BTreeMap<String, u64>,
    /// Changes of file names that are not synced, in order.
    pending: Vec<Change>,
    prepared: Option<Result<(), (String, io::ErrorKind)>>,
    directory_error: Option<io::ErrorKind>,
    next: u64,
    changes: u64,
    power_losses: u64,
}

/// A file. For each sector that is not durable, `dirty` lists its earlier contents since the last
/// sync, oldest first.
#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    /// Whether the file was created by [`Disk::prepare`], so that all of its space is allocated.
    allocated: bool,
    dirty: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Sectors with a failed sync. Later syncs skip them.
    unsynced: BTreeMap<usize, Vec<Vec<u8>>>,
}

#[derive(Clone)]
enum Change {
    Make(String, u64),
    Rename(String, String, u64),
    Remove(String),
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        MemoryDisk::default()
    }

    /// Wraps the disk, so that a log and a test can share it.
    pub fn shared(self) -> Arc<Mutex<MemoryDisk>> {
        Arc::new(Mutex::new(self))
    }

    /// Simulates a power failure. Synced sectors and names survive. Each sector changed since its
    /// last sync ends in any of the states that it has had since, and each change of a name
    /// survives or not. `rng(n)` returns a number below `n`. The faults stay active.
    pub fn crash(&mut self, mut rng: impl FnMut(u64) -> u64) {
        self.power_losses += 1;
        for content in self.files.values_mut() {
            content.crash(&mut rng);
        }
        for change in std::mem::take(&mut self.pending) {
            if rng(2) == 1 {
                change.apply(&mut self.durable);
            }
        }
        self.names = self.durable.clone();
        self.prepared = None;
        let named: Vec<u64> = self.names.values().copied().collect();
        self.files.retain(|id, _| named.contains(id));
    }

    /// Makes the next sync of the directory fail with this error.
    pub fn fail_next_directory_sync(&mut self, kind: io::ErrorKind) {
        self.directory_error = Some(kind);
    }

    /// The number of changes attempted so far: see [`Faults::stop_after`].
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The names of all files.
    pub fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    /// The content of a file.
    pub fn contents(&self, name: &str) -> Option<&[u8]> {
        Some(&self.files.get(self.names.get(name)?)?.bytes)
    }

    /// Replaces the content of a file, or creates the file, durably.
    pub fn overwrite(&mut self, name: &str, bytes: Vec<u8>) {
        let id = self.names.get(name).copied().unwrap_or_else(|| self.new_id());
        self.files.insert(id, Content { bytes, allocated: true, ..Content::default() });
        self.names.insert(name.to_owned(), id);
        self.durable.insert(name.to_owned(), id);
    }

    /// Removes a file, durably.
    pub fn delete(&mut self, name: &str) {
        self.names.remove(name);
        self.durable.remove(name);
    }

    /// Flips one bit of a file, durably. Bit 0 is the lowest of a byte. An offset beyond the end of
    /// the file has no effect.
    pub fn flip(&mut self, name: &str, offset: usize, bit: u32) {
        let Some(content) = self.names.get(name).and_then(|id| self.files.get_mut(id)) else {
            return;
        };
        if let Some(byte) = content.bytes.get_mut(offset) {
            *byte ^= 1 << (bit % 8);
        }
    }

    fn new_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn id(&self, operation: DiskOperation, name: &str) -> Result<u64, DiskError> {
        let found = self.names.get(name).copied();
        found.ok_or_else(|| error(operation, name, io::ErrorKind::NotFound))
    }

    /// Counts a change and fails if the disk has stopped.
    fn change(&mut self, operation: DiskOperation, name: &str) -> Result<(), DiskError> {
        self.changes += 1;
        match &mut self.faults.stop_after {
            Some(0) => return Err(error(operation, name, io::ErrorKind::Other)),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(())
    }

    fn check_space(&self, operation: DiskOperation, name: &str) -> Result<(), DiskError> {
        if self.faults.no_space {
            Err(error(operation, name, io::ErrorKind::StorageFull))
        } else {
            Ok(())
        }
    }

    fn make(&mut self, name: &str, size: u64, allocated: bool) -> Result<(), DiskError> {
        self.change(DiskOperation::Prepare, name)?;
        if allocated {
            self.check_space(DiskOperation::Prepare, name)?;
        }
        if let Some(content) = self.names.get(name).and_then(|id| self.files.get_mut(id)) {
            content.allocated = allocated;
            // The file is overwritten. Until the preparation is complete, a crash can restore any
            // of the old content.
            content.resize(size as usize);
            content.write(0, &vec![0; size as usize]);
            return Ok(());
        }
        let id = self.new_id();
        let bytes = vec![0; size as usize];
        self.files.insert(id, Content { bytes, allocated, ..Content::default() });
        self.names.insert(name.to_owned(), id);
        self.pending.push(Change::Make(name.to_owned(), id));
        Ok(())
    }

    /// Completes a preparation, which includes a sync.
    fn complete_preparation(&mut self, name: &str) -> Result<(), DiskError> {
        let id = self.id(DiskOperation::Prepare, name)?;
        if let Some(content) = self.files.get_mut(&id)
            && !self.faults.lying_sync
        {
            content.dirty.clear();
            content.unsynced.clear();
        }
        Ok(())
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.change(DiskOperation::Write, name)?;
        let id = self.id(DiskOperation::Write, name)?;
        if !self.files.get(&id).is_some_and(|content| content.allocated) {
            self.check_space(DiskOperation::Write, name)?;
        }
        let content = self.files.entry(id).or_default();
        let fits = offset + bytes.len() as u64 <= content.bytes.len() as u64;
        if !fits {
            return Err(error(DiskOperation::Write, name, io::ErrorKind::InvalidInput));
        }
        content.write(offset as usize, bytes);
        Ok(())
    }

    fn sync_file(&mut self, name: &str) -> Result<(), DiskError> {
        self.change(DiskOperation::Sync, name)?;
        let id = self.id(DiskOperation::Sync, name)?;
        let content = self.files.entry(id).or_default();
        if std::mem::take(&mut self.faults.fail_next_sync) {
            content.unsynced.append(&mut content.dirty);
            return Err(error(DiskOperation::Sync, name, io::ErrorKind::Other));
        }
        if !self.faults.lying_sync {
            content.dirty.clear();
        }
        Ok(())
    }
}

impl Content {
    /// Drops the earlier contents of sectors beyond the new end.
    fn resize(&mut self, size: usize) {
        self.bytes.resize(size, 0);
        let kept = |sector: &usize| (*sector + 1) * SECTOR <= size;
        self.dirty.retain(|sector, _| kept(sector));
        self.unsynced.retain(|sector, _| kept(sector));
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        for sector in offset / SECTOR..=(offset + bytes.len() - 1) / SECTOR {
            let range = sector * SECTOR..self.bytes.len().min((sector + 1) * SECTOR);
            let states = self.dirty.entry(sector).or_default();
            states.extend(self.unsynced.remove(&sector).unwrap_or_default());
            states.push(self.bytes[range].to_vec());
        }
        self.bytes[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    fn crash(&mut self, rng: &mut impl FnMut(u64) -> u64) {
        self.dirty.append(&mut self.unsynced);
        for (sector, states) in std::mem::take(&mut self.dirty) {
            let choice = rng(states.len() as u64 + 1) as usize;
            if let Some(state) = states.get(choice) {
                let at = sector * SECTOR;
                self.bytes[at..at + state.len()].copy_from_slice(state);
            }
        }
    }
}

impl Change {
    fn apply(self, names: &mut BTreeMap<String, u64>) {
        match self {
            Change::Make(name, id) => {
                names.insert(name, id);
            }
            Change::Rename(from, to, id) => {
                names.remove(&from);
                names.insert(to, id);
            }
            Change::Remove(name) => {
                names.remove(&name);
            }
        }
    }
}

impl Disk for Arc<Mutex<MemoryDisk>> {
    fn path(&self) -> &Path {
        Path::new(ROOT)
    }

    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        Ok(self.lock().names())
    }

    fn prepare(&mut self, name: &str, size: u64) {
        let mut disk = self.lock();
        let made = disk.make(name, size, true);
        disk.prepared = Some(made.map_err(|error| (name.to_owned(), error.source.kind())));
    }

    fn create(&mut self, name: &str, size: u64) -> Result<(), DiskError> {
        self.lock().make(name, size, false)
    }

    fn preparation(&mut self) -> Preparation {
        match &self.lock().prepared {
            None => Preparation::Nothing,
            Some(Err((_, io::ErrorKind::StorageFull))) => Preparation::NoSpace,
            Some(_) => Preparation::Ended,
        }
    }

    fn ready(&mut self, name: &str) -> Result<(), DiskError> {
        let mut disk = self.lock();
        match disk.prepared.take() {
            Some(Err((name, kind))) => Err(error(DiskOperation::Prepare, &name, kind)),
            _ => disk.complete_preparation(name),
        }
    }

    fn read(&mut self, name: &str) -> Result<Vec<u8>, DiskError> {
        let disk = self.lock();
        if disk.faults.unreadable {
            return Err(error(DiskOperation::Read, name, io::ErrorKind::Other));
        }
        let bytes = disk.contents(name).map(<[u8]>::to_vec);
        bytes.ok_or_else(|| error(DiskOperation::Read, name, io::ErrorKind::NotFound))
    }

    fn read_at(&mut self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        let bytes = self.read(name)?;
        let from = bytes.len().min(offset as usize);
        Ok(bytes[from..bytes.len().min(from.saturating_add(length))].to_vec())
    }

    fn write_at(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.lock().write(name, offset, bytes)
    }

    fn append(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let mut disk = self.lock();
        let id = disk.id(DiskOperation::Write, name)?;
        disk.files.entry(id).or_default().bytes.resize(offset as usize + bytes.len(), 0);
        disk.write(name, offset, bytes)
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.lock().sync_file(name)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut disk = self.lock();
        disk.change(DiskOperation::Rename, from)?;
        let id = disk.id(DiskOperation::Rename, from)?;
        let change = Change::Rename(from.to_owned(), to.to_owned(), id);
        change.clone().apply(&mut disk.names);
        disk.pending.push(change);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        let mut disk = self.lock();
        disk.change(DiskOperation::Remove, name)?;
        disk.id(DiskOperation::Remove, name)?;
        let change = Change::Remove(name.to_owned());
        change.clone().apply(&mut disk.names);
        disk.pending.push(change);
        Ok(())
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        let mut disk = self.lock();
        disk.change(DiskOperation::SyncDirectory, ".")?;
        if let Some(kind) = disk.directory_error.take() {
            return Err(error(DiskOperation::SyncDirectory, ".", kind));
        }
        disk.durable = disk.names.clone();
        disk.pending.clear();
        Ok(())
    }

    fn for_reading(&self) -> Option<Box<dyn Disk + Send>> {
        Some(Box::new(self.clone()))
    }

    fn for_replica(&self) -> Option<Box<dyn Disk + Send>> {
        self.for_reading()
    }

    fn cache_id(&self) -> Option<u64> {
        Some(self.lock().power_losses)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.lock().faults.no_space.then_some(0)
    }

    fn fill_secret(&self, secret: &mut [u8]) -> Result<(), DiskError> {
        let mut random = Random::new(1);
        secret.fill_with(|| random.draw() as u8);
        Ok(())
    }
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sizes = self.names.iter().map(|(name, id)| (name, self.files[id].bytes.len()));
        let sizes: BTreeMap<_, _> = sizes.collect();
        f.debug_struct("MemoryDisk").field("files", &sizes).field("faults", &self.faults).finish()
    }
}

const ROOT: &str = "memory";

fn error(operation: DiskOperation, name: &str, kind: io::ErrorKind) -> DiskError {
    DiskError::new(operation, PathBuf::from(ROOT).join(name), io::Error::from(kind))
}
