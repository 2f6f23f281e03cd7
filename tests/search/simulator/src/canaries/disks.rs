//! Bugs between a node and its disk.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::internal::{
    Disk, DiskError, Log, LogOptions, MemoryDisk, Preparation, SECTOR, SnapshotError, Snapshots,
};
use paxos_core::internal::{Record, Recovered};
use paxos_core::{NodeId, Slot};

use super::Detection::{Scenario, Seeds};
use super::plans::{frequent_faults, with_frequent};
use super::{Canary, Property};
use crate::simulation::{CLUSTER, FaultKind, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "sync-errors-ignored",
        property: Property::Safety,
        rule: "a failed sync stops the node",
        source: "A10",
        detected_by: Seeds(|plan| with_frequent(plan, FaultKind::SyncError)),
        bug: || Box::new(DiskBug::SyncErrors),
    },
    Canary {
        id: "write-errors-ignored",
        property: Property::Safety,
        rule: "a failed write stops the node",
        source: "DISK7",
        detected_by: Seeds(|plan| with_frequent(plan, FaultKind::DiskFull)),
        bug: || Box::new(DiskBug::WriteErrors),
    },
    Canary {
        id: "full-disk-stops-the-node",
        property: Property::Progress,
        rule: "a node with a full disk keeps running and retries later",
        source: "DISK7",
        detected_by: Seeds(|plan| with_frequent(plan, FaultKind::DiskFull)),
        bug: || Box::new(DiskBug::FullIsFatal),
    },
    Canary {
        id: "never-syncs",
        property: Property::Safety,
        rule: "written data is synced before anything depends on it",
        source: "DISK1",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(DiskBug::NoSync),
    },
    Canary {
        id: "never-syncs-the-directory",
        property: Property::Safety,
        rule: "a file name is durable only after its directory is synced",
        source: "DISK3",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(DiskBug::NoDirectorySync),
    },
    Canary {
        id: "torn-tail-is-kept",
        property: Property::Safety,
        rule: "a torn tail is zeroed before the next append",
        source: "A13",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(DiskBug::TornTail),
    },
    Canary {
        id: "fetch-trusts-the-page-cache",
        property: Property::Safety,
        rule: "after a restart, fetched chunks are written again before they count as synced",
        source: "A10",
        detected_by: Scenario(fetch_with_a_failed_sync),
        bug: || Box::new(DiskBug::NoWriteBack),
    },
    Canary {
        id: "lost-disk-is-reformatted",
        property: Property::Safety,
        rule: "a node without its disk does not start",
        source: "A8, PROC8",
        detected_by: Seeds(|plan| with_frequent(plan, FaultKind::DiskLost)),
        bug: || Box::new(Reformats { when: is_empty, formatted: BTreeMap::new() }),
    },
    Canary {
        id: "damaged-log-is-reformatted",
        property: Property::Safety,
        rule: "a node with a damaged log does not start",
        source: "A11",
        detected_by: Seeds(|plan| with_frequent(plan, FaultKind::BitFlip)),
        bug: || Box::new(Reformats { when: is_damaged, formatted: BTreeMap::new() }),
    },
    Canary {
        id: "restart-forgets-acceptances",
        property: Property::Safety,
        rule: "accepted values survive every restart",
        source: "PROC1",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(ChangesRecovery(|recovered| recovered.accepted.clear())),
    },
    Canary {
        id: "restart-treats-accepted-as-chosen",
        property: Property::Safety,
        rule: "a recovered value counts as chosen only if the log says so",
        source: "PROC1",
        detected_by: Seeds(frequent_faults),
        bug: || Box::new(ChangesRecovery(accepted_is_chosen)),
    },
];

/// The disk operation that does not do what the log expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskBug {
    SyncErrors,
    WriteErrors,
    NoSync,
    NoDirectorySync,
    TornTail,
    NoSnapshotSync,
    NoWriteBack,
    FullIsFatal,
    SameCacheId,
}

impl PlantedBug for DiskBug {
    fn disk(&mut self, _: NodeId, disk: &Arc<Mutex<MemoryDisk>>) -> Box<dyn Disk + Send> {
        Box::new(FaultyDisk { disk: disk.clone(), bug: *self, written: false })
    }
}

#[derive(Debug)]
struct FaultyDisk {
    disk: Arc<Mutex<MemoryDisk>>,
    bug: DiskBug,
    written: bool,
}

impl FaultyDisk {
    fn full(&self, done: Result<(), DiskError>) -> Result<(), DiskError> {
        done.map_err(|error| match self.bug {
            DiskBug::FullIsFatal if error.is_no_space() => {
                DiskError { source: io::ErrorKind::Other.into(), ..error }
            }
            _ => error,
        })
    }
}

impl Disk for FaultyDisk {
    fn path(&self) -> &Path {
        self.disk.path()
    }

    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }

    fn prepare(&mut self, name: &str, size: u64) {
        self.disk.prepare(name, size);
    }

    fn create(&mut self, name: &str, size: u64) -> Result<(), DiskError> {
        let created = self.disk.create(name, size);
        self.full(created)
    }

    fn preparation(&mut self) -> Preparation {
        self.disk.preparation()
    }

    fn ready(&mut self, name: &str) -> Result<(), DiskError> {
        let ready = self.disk.ready(name);
        self.full(ready)
    }

    fn read(&mut self, name: &str) -> Result<Vec<u8>, DiskError> {
        self.disk.read(name)
    }

    fn read_at(&mut self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        self.disk.read_at(name, offset, length)
    }

    fn write_at(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        // The first write after a start repairs the end of the log.
        let is_first = !std::mem::replace(&mut self.written, true);
        if is_first && self.bug == DiskBug::TornTail {
            return Ok(());
        }
        let repeats = || self.disk.clone().read_at(name, offset, bytes.len());
        if self.bug == DiskBug::NoWriteBack && repeats().is_ok_and(|found| found == bytes) {
            return Ok(());
        }
        let done = self.disk.write_at(name, offset, bytes);
        if self.bug == DiskBug::WriteErrors { Ok(()) } else { self.full(done) }
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        match self.bug {
            DiskBug::NoSync => Ok(()),
            DiskBug::NoSnapshotSync if name.ends_with(".tmp") => Ok(()),
            DiskBug::SyncErrors => self.disk.sync(name).or(Ok(())),
            _ => self.disk.sync(name),
        }
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.disk.remove(name)
    }

    fn fill_secret(&self, secret: &mut [u8]) -> Result<(), DiskError> {
        self.disk.fill_secret(secret)
    }

    fn for_replica(&self) -> Option<Box<dyn Disk + Send>> {
        Some(Box::new(FaultyDisk { disk: self.disk.clone(), bug: self.bug, written: true }))
    }

    fn cache_id(&self) -> Option<u64> {
        if self.bug == DiskBug::SameCacheId { Some(0) } else { self.disk.cache_id() }
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        match self.bug {
            DiskBug::NoDirectorySync => Ok(()),
            _ => self.disk.sync_dir(),
        }
    }
}

/// The last sync of a fetched snapshot fails, and the process exits. It restarts on the same
/// machine and finishes the fetch. Then the power fails.
fn fetch_with_a_failed_sync(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let to_text = |error: SnapshotError| error.to_string();
    let end = Slot(9);
    let state = vec![7; 20 * SECTOR];
    let source = MemoryDisk::new().shared();
    let mut source = Snapshots::open(Box::new(source), CLUSTER, 1).map_err(to_text)?;
    source.save(end, &state).map_err(to_text)?;
    let manifest = source.stored()[0].clone();
    let disk = MemoryDisk::new().shared();
    for sync_fails in [true, false] {
        let opened = bug.disk(NodeId(1), &disk);
        let mut fetched = Snapshots::open(opened, CLUSTER, 1).map_err(to_text)?;
        let mut offset = fetched.partial().map_or(0, |(_, offset)| offset);
        while offset < manifest.bytes {
            let chunk = source.read_chunk(&manifest, offset, 5 * SECTOR as u64).map_err(to_text)?;
            let chunk = chunk.unwrap_or_default();
            fetched.write_chunk(&manifest, offset, &chunk).map_err(to_text)?;
            offset += chunk.len() as u64;
        }
        disk.lock().faults.fail_next_sync = sync_fails;
        if fetched.store().is_err() != sync_fails {
            return Err("storing the snapshot did not return the result of the sync".to_owned());
        }
    }
    // The crash reverts everything that was not synced.
    disk.lock().crash(|_| 0);
    let mut remaining = Snapshots::open(Box::new(disk), CLUSTER, 1).map_err(to_text)?;
    let remaining = remaining.newest().map_err(to_text)?;
    (remaining == Some(state)).then_some(()).ok_or_else(|| "the snapshot is lost".to_owned())
}

/// Formats a disk that the node should reject.
struct Reformats {
    when: fn(NodeId, &MemoryDisk) -> bool,
    /// The initial content of each disk.
    formatted: BTreeMap<NodeId, MemoryDisk>,
}

impl PlantedBug for Reformats {
    fn disk(&mut self, node: NodeId, disk: &Arc<Mutex<MemoryDisk>>) -> Box<dyn Disk + Send> {
        let mut current = disk.lock();
        let new = self.formatted.entry(node).or_insert_with(|| current.clone());
        if (self.when)(node, &current) {
            *current = new.clone();
        }
        drop(current);
        Box::new(disk.clone())
    }
}

fn is_empty(_: NodeId, disk: &MemoryDisk) -> bool {
    disk.names().is_empty()
}

fn is_damaged(node: NodeId, disk: &MemoryDisk) -> bool {
    let copy = Box::new(disk.clone().shared());
    !is_empty(node, disk) && Log::open(copy, CLUSTER, node, LogOptions::default()).is_err()
}

/// Changes the recovered log before the roles get it.
pub(super) struct ChangesRecovery(pub(super) fn(&mut Recovered));

impl PlantedBug for ChangesRecovery {
    fn recovered(&mut self, _: NodeId, recovered: &mut Recovered) {
        (self.0)(recovered);
    }
}

fn accepted_is_chosen(recovered: &mut Recovered) {
    for (slot, (ballot, value)) in recovered.accepted.clone() {
        recovered.absorb(Record::Chosen { slot, ballot, value: Some(value) });
    }
}
