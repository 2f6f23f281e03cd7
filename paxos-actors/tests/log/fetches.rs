//! Fetching a snapshot from a peer: the received part survives a restart, and only its valid part
//! is used.

use std::assert_matches;
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::internal::{ChunkResult, MemoryDisk, SnapshotError, Snapshots};
use paxos_core::internal::{ClusterId, Manifest};
use paxos_core::{Random, Slot};

use crate::repetitions::short_or_full;
use crate::support::{POLYNOMIAL, cut_power};

const PARTIAL: &str = "fetched.tmp";
const MARKS: &str = "fetched.marks";

type Shared = Arc<Mutex<MemoryDisk>>;

fn open(disk: &Shared) -> Result<Snapshots, SnapshotError> {
    Snapshots::open(Box::new(disk.clone()), ClusterId(7), 2)
}

/// A peer with a snapshot of every slot below `end`. The size of the state is an argument.
struct Peer {
    snapshots: Snapshots,
    manifest: Manifest,
    chunk: u64,
}

impl Peer {
    fn new(end: u64, bytes: u64, chunk: u64) -> Self {
        let mut snapshots = open(&MemoryDisk::new().shared()).unwrap();
        let state: Vec<u8> = (0..bytes).map(|byte| (byte * (end + byte / 251)) as u8).collect();
        snapshots.save(Slot(end), &state).unwrap();
        let manifest = snapshots.stored()[0].clone();
        Peer { snapshots, manifest, chunk }
    }

    fn bytes(&mut self, offset: u64, length: u64) -> Vec<u8> {
        self.snapshots.read_chunk(&self.manifest, offset, length).unwrap().unwrap()
    }

    /// Sends up to `chunks` chunks from the current offset on.
    fn send(&mut self, to: &mut Snapshots, chunks: u64) -> Result<ChunkResult, SnapshotError> {
        let mut kept = ChunkResult::Written(received(to, &self.manifest));
        for _ in 0..chunks {
            let ChunkResult::Written(offset) = kept else { break };
            let chunk = self.bytes(offset, self.chunk);
            kept = to.write_chunk(&self.manifest, offset, &chunk)?;
        }
        if let ChunkResult::Complete(_) = kept {
            to.store()?;
        }
        Ok(kept)
    }
}

/// The number of bytes of a snapshot received so far.
fn received(snapshots: &Snapshots, manifest: &Manifest) -> u64 {
    snapshots.partial().filter(|(fetched, _)| *fetched == manifest).map_or(0, |(_, offset)| offset)
}

fn names(disk: &Shared) -> Vec<String> {
    disk.lock().names()
}

#[test]
fn clus4_a_fetch_resumes_after_a_restart() {
    let (mut peer, disk) = (Peer::new(9, 3000, 700), MemoryDisk::new().shared());
    for restarts in 1..=4 {
        let mut target = open(&disk).unwrap();
        assert_eq!(peer.send(&mut target, 1).unwrap(), ChunkResult::Written(restarts * 700));
    }
    // Another peer has the same bytes.
    let mut other = Peer::new(9, 3000, 50);
    assert_matches!(other.send(&mut open(&disk).unwrap(), 100).unwrap(), ChunkResult::Complete(_));
    let stored = open(&disk).unwrap().newest().unwrap();
    assert_eq!(stored, peer.snapshots.newest().unwrap());
    assert_eq!(names(&disk), ["snapshot-00000000000000000009.snap"], "no other file is left");
}

/// Fetches a snapshot while the disk stops after every possible number of changes. Then the power
/// fails, or only the process crashes. The received part must be the beginning of the snapshot, and
/// the fetch must be able to complete it. Returns how often the fetch could resume.
fn crash_at_every_step(peer: &mut Peer, power: bool) -> u64 {
    let (mut random, mut resumed) = (Random::new(3), 0);
    for steps in 0.. {
        let disk = MemoryDisk::new().shared();
        disk.lock().faults.stop_after = Some(steps);
        let whole = open(&disk).and_then(|mut target| peer.send(&mut target, u64::MAX));
        let mut left = disk.lock();
        left.faults.stop_after = None;
        if power {
            left.crash(|bound| random.below(bound));
        }
        drop(left);
        let mut target = open(&disk).unwrap();
        let offset = received(&target, &peer.manifest);
        if offset > 0 {
            let fetched = disk.lock().contents(PARTIAL).unwrap().to_vec();
            assert_eq!(fetched[..offset as usize], peer.bytes(0, offset), "after {steps} steps");
            resumed += 1;
        } else {
            assert!(!names(&disk).iter().any(|name| name.starts_with("fetched")), "{steps} steps");
        }
        if whole.is_ok() {
            assert_eq!(
                target.stored().last(),
                Some(&peer.manifest),
                "a stored snapshot must survive"
            );
            return resumed;
        }
        if target.stored().is_empty() {
            assert_matches!(peer.send(&mut target, u64::MAX).unwrap(), ChunkResult::Complete(_));
        }
        assert_eq!(open(&disk).unwrap().newest().unwrap(), peer.snapshots.newest().unwrap());
    }
    unreachable!("every fetch ends")
}

#[test]
fn clus4_a_fetch_survives_a_crash_at_every_step() {
    // Only the process crashes: every chunk covered by a mark is kept.
    assert!(crash_at_every_step(&mut Peer::new(9, 3000, 700), false) >= 4);
    // The power fails: bytes that are not synced can be lost.
    crash_at_every_step(&mut Peer::new(9, 3000, 700), true);
    // After each MiB the received bytes are synced and survive a power failure.
    assert!(crash_at_every_step(&mut Peer::new(9, 3 << 20, 600 << 10), true) >= 4);
}

#[test]
fn disk4_a_fetch_does_not_resume_from_damaged_files() {
    let mut peer = Peer::new(9, 3000, 700);
    for (name, offset) in [(PARTIAL, 0), (PARTIAL, 9), (PARTIAL, 1399), (MARKS, 512), (MARKS, 520)]
    {
        let disk = MemoryDisk::new().shared();
        peer.send(&mut open(&disk).unwrap(), 2).unwrap();
        disk.lock().flip(name, offset, 3);
        assert!(open(&disk).unwrap().partial().is_none(), "{name} at {offset}");
        assert!(names(&disk).is_empty(), "the damaged files must be removed");
    }
    // Damage after the marked bytes does not matter, since they are fetched again.
    let disk = MemoryDisk::new().shared();
    peer.send(&mut open(&disk).unwrap(), 2).unwrap();
    disk.lock().flip(PARTIAL, 1400, 3);
    assert_matches!(peer.send(&mut open(&disk).unwrap(), 9).unwrap(), ChunkResult::Complete(_));
}

#[test]
fn a_crafted_state_does_not_hide_a_lost_sector() {
    let (mut state, disk) = (vec![0; 3000], MemoryDisk::new().shared());
    state[600..][..POLYNOMIAL.len()].copy_from_slice(&POLYNOMIAL);
    let mut snapshots = open(&MemoryDisk::new().shared()).unwrap();
    snapshots.save(Slot(9), &state).unwrap();
    let mut peer = Peer { manifest: snapshots.stored()[0].clone(), snapshots, chunk: 700 };
    peer.send(&mut open(&disk).unwrap(), 2).unwrap();
    let mut torn = disk.lock().contents(PARTIAL).unwrap().to_vec();
    torn[512..1024].fill(0);
    disk.lock().overwrite(PARTIAL, torn);
    peer.send(&mut open(&disk).unwrap(), 9).unwrap();
    assert_eq!(open(&disk).unwrap().newest().unwrap(), Some(state));
}

#[test]
fn clus4_a_newer_snapshot_replaces_the_fetched_one() {
    let (mut older, mut newer) = (Peer::new(9, 3000, 700), Peer::new(11, 3000, 700));
    let disk = MemoryDisk::new().shared();
    let mut target = open(&disk).unwrap();
    older.send(&mut target, 3).unwrap();
    newer.send(&mut target, 1).unwrap();
    assert_eq!(open(&disk).unwrap().partial(), Some((&newer.manifest, 700)));
    // The node stores a snapshot of its own, but an older one than it fetches.
    target.save(Slot(10), b"state").unwrap();
    assert_eq!(open(&disk).unwrap().partial(), Some((&newer.manifest, 700)));
    target.save(Slot(11), b"state").unwrap();
    assert_eq!(target.partial(), None);
    assert!(names(&disk).iter().all(|name| name.ends_with(".snap")), "{:?}", names(&disk));
}

#[test]
fn clus4_a_partial_snapshot_is_removed_if_a_stored_one_covers_it() {
    let (mut peer, disk) = (Peer::new(9, 3000, 700), MemoryDisk::new().shared());
    peer.send(&mut open(&disk).unwrap(), 2).unwrap();
    let keep = |name: &str| disk.lock().contents(name).unwrap().to_vec();
    let (fetched, marks) = (keep(PARTIAL), keep(MARKS));
    open(&disk).unwrap().save(Slot(12), b"state").unwrap();
    // A power failure has restored the removed files, both or one of them.
    for (name, bytes) in [(PARTIAL, fetched), (MARKS, marks)] {
        disk.lock().overwrite(name, bytes);
        assert_eq!(open(&disk).unwrap().partial(), None);
        assert_eq!(names(&disk), ["snapshot-00000000000000000012.snap"]);
    }
}

/// A sync fails while a snapshot is fetched, and the node stops. Its next run on the same machine
/// reads the bytes back from the page cache, completes the fetch and stores the snapshot. The
/// snapshot must then survive a power failure, since other nodes trim their logs because of it.
#[test]
fn a_snapshot_completed_after_a_failed_sync_survives_a_power_failure() {
    let mut peer = Peer::new(9, 5 << 20, 600 << 10);
    for chunks in (0..9).step_by(short_or_full(2, 1)) {
        let disk = MemoryDisk::new().shared();
        let mut target = open(&disk).unwrap();
        peer.send(&mut target, chunks).unwrap();
        disk.lock().faults.fail_next_sync = true;
        assert!(peer.send(&mut target, u64::MAX).is_err(), "after {chunks} chunks");
        drop(target);
        assert_matches!(
            peer.send(&mut open(&disk).unwrap(), 99).unwrap(),
            ChunkResult::Complete(_)
        );
        cut_power(&disk, chunks);
        let stored = open(&disk).unwrap().newest();
        assert_eq!(stored.unwrap(), peer.snapshots.newest().unwrap(), "after {chunks} chunks");
    }
}
