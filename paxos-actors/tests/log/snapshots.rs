//! Snapshots on disk: a crash leaves each one complete or absent.

use std::assert_matches;
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::internal::{ChunkResult, Directory, MemoryDisk, SnapshotError, Snapshots};
use paxos_core::internal::{ClusterId, Manifest};
use paxos_core::{Random, Slot};

use crate::support::cut_power;

const CLUSTER: ClusterId = ClusterId(7);

type Shared = Arc<Mutex<MemoryDisk>>;

fn open(disk: &Shared, keep: usize) -> Result<Snapshots, SnapshotError> {
    Snapshots::open(Box::new(disk.clone()), CLUSTER, keep)
}

fn state(end: u64) -> Vec<u8> {
    (0..3000).map(|byte| (byte * end) as u8).collect()
}

/// The slots of the stored snapshots. Checks that the newest one has the saved state.
fn found(disk: &Shared) -> Vec<u64> {
    let mut snapshots = open(disk, 2).unwrap();
    let stored: Vec<_> = snapshots.stored().iter().map(|stored| stored.end.0).collect();
    let newest = snapshots.newest().unwrap();
    assert_eq!(newest, stored.last().map(|end| state(*end)));
    stored
}

#[test]
fn the_newest_snapshots_are_kept_and_readable() {
    let disk = MemoryDisk::new().shared();
    assert_eq!(found(&disk), [] as [u64; 0]);
    let mut snapshots = open(&disk, 2).unwrap();
    for (end, kept) in [(5, vec![5]), (9, vec![5, 9]), (30, vec![9, 30])] {
        snapshots.save(Slot(end), &state(end)).unwrap();
        let stored: Vec<_> = snapshots.stored().iter().map(|stored| stored.end.0).collect();
        assert_eq!(stored, kept);
    }
    assert_eq!(found(&disk), [9, 30]);
}

#[test]
fn an_inspection_skips_the_snapshots_that_a_running_node_deletes() {
    let disk = MemoryDisk::new().shared();
    let mut snapshots = open(&disk, 2).unwrap();
    snapshots.save(Slot(1), &state(1)).unwrap();
    let node = std::thread::spawn(move || {
        (2..2000).for_each(|end| snapshots.save(Slot(end), &state(end)).unwrap());
    });
    let inspect = || Snapshots::inspect(Box::new(disk.clone()), CLUSTER, true).unwrap();
    while !node.is_finished() {
        assert!(inspect().iter().all(|report| report.trouble.is_none()));
    }
    node.join().unwrap();
    assert_eq!(inspect().len(), 2);
}

#[test]
fn clus4_a_crash_at_every_step_keeps_the_old_or_the_new_snapshot() {
    let mut random = Random::new(1);
    let mut seen_both = [false; 2];
    for steps in 0.. {
        let disk = MemoryDisk::new().shared();
        open(&disk, 2).unwrap().save(Slot(5), &state(5)).unwrap();
        disk.lock().faults.stop_after = Some(steps);
        let saved = open(&disk, 2).and_then(|mut snapshots| snapshots.save(Slot(9), &state(9)));
        cut_power(&disk, random.draw());
        let stored = found(&disk);
        assert!(stored == [5] || stored == [5, 9], "after {steps} steps: {stored:?}");
        seen_both[stored.len() - 1] = true;
        if saved.is_ok() {
            assert_eq!(stored, [5, 9], "a saved snapshot must survive");
            break;
        }
    }
    assert_eq!(seen_both, [true, true]);
}

#[test]
fn a_snapshot_that_a_peer_reads_is_kept() {
    let disk = MemoryDisk::new().shared();
    let mut snapshots = open(&disk, 2).unwrap();
    snapshots.save(Slot(5), &state(5)).unwrap();
    let fetched = snapshots.stored()[0].clone();
    for (end, kept) in [(7, vec![5, 7]), (9, vec![5, 7, 9]), (11, vec![5, 9, 11])] {
        assert!(snapshots.read_chunk(&fetched, 0, 700).unwrap().is_some());
        snapshots.save(Slot(end), &state(end)).unwrap();
        let stored: Vec<_> = snapshots.stored().iter().map(|stored| stored.end.0).collect();
        assert_eq!(stored, kept);
    }
    // No peer has read the oldest snapshot since the last save.
    snapshots.save(Slot(13), &state(13)).unwrap();
    assert_eq!(found(&disk), [11, 13]);
}

/// Copies a snapshot in chunks. `corrupt` can change each chunk.
fn copy(from: &Shared, to: &Shared, corrupt: impl Fn(u64, &mut Vec<u8>)) -> ChunkResult {
    let (mut source, mut target) = (open(from, 2).unwrap(), open(to, 2).unwrap());
    let manifest = source.stored().last().unwrap().clone();
    let mut offset = 0;
    loop {
        let mut chunk = source.read_chunk(&manifest, offset, 700).unwrap().unwrap();
        corrupt(offset, &mut chunk);
        match target.write_chunk(&manifest, offset, &chunk).unwrap() {
            ChunkResult::Written(kept) => offset = kept,
            ChunkResult::Complete(_) => {
                target.store().unwrap();
                return ChunkResult::Complete(Vec::new());
            }
            ChunkResult::Damaged => return ChunkResult::Damaged,
        }
    }
}

#[test]
fn a_copied_snapshot_has_the_same_bytes() {
    let (from, to) = (MemoryDisk::new().shared(), MemoryDisk::new().shared());
    open(&from, 2).unwrap().save(Slot(9), &state(9)).unwrap();
    assert_eq!(copy(&from, &to, |_, _| {}), ChunkResult::Complete(Vec::new()));
    assert_eq!(found(&to), [9]);
    let name = "snapshot-00000000000000000009.snap";
    assert_eq!(from.lock().contents(name), to.lock().contents(name));
}

#[test]
fn d4_chunks_of_two_snapshots_are_never_mixed() {
    let (from, to) = (MemoryDisk::new().shared(), MemoryDisk::new().shared());
    let (mut source, mut target) = (open(&from, 2).unwrap(), open(&to, 2).unwrap());
    source.save(Slot(9), &state(9)).unwrap();
    source.save(Slot(11), &state(11)).unwrap();
    let [older, newer] = &source.stored().to_vec()[..] else { panic!("two are kept") };
    let first = source.read_chunk(older, 0, 700).unwrap().unwrap();
    let second = source.read_chunk(newer, 700, 700).unwrap().unwrap();
    assert_eq!(target.write_chunk(older, 0, &first).unwrap(), ChunkResult::Written(700));
    // The offset is right, but the chunk belongs to another snapshot: nothing is written.
    assert_eq!(target.write_chunk(newer, 700, &second).unwrap(), ChunkResult::Written(700));
    let rest = source.read_chunk(older, 700, older.bytes).unwrap().unwrap();
    assert_matches!(target.write_chunk(older, 700, &rest).unwrap(), ChunkResult::Complete(_));
}

#[test]
fn a_snapshot_corrupted_in_transfer_is_removed() {
    let (from, to) = (MemoryDisk::new().shared(), MemoryDisk::new().shared());
    open(&from, 2).unwrap().save(Slot(9), &state(9)).unwrap();
    let spoiled = copy(&from, &to, |offset, chunk| {
        if offset == 1400 {
            chunk[3] ^= 1;
        }
    });
    assert_eq!(spoiled, ChunkResult::Damaged);
    assert_eq!(found(&to), [] as [u64; 0]);
    assert_eq!(to.lock().names(), [] as [&str; 0]);
}

#[test]
fn clus4_an_incomplete_fetch_is_not_a_snapshot() {
    let (from, to) = (MemoryDisk::new().shared(), MemoryDisk::new().shared());
    open(&from, 2).unwrap().save(Slot(9), &state(9)).unwrap();
    let manifest = open(&from, 2).unwrap().stored()[0].clone();
    let chunk = open(&from, 2).unwrap().read_chunk(&manifest, 0, 700).unwrap().unwrap();
    let mut target = open(&to, 2).unwrap();
    assert_eq!(target.write_chunk(&manifest, 0, &chunk).unwrap(), ChunkResult::Written(700));
    // A chunk at a wrong offset or of another snapshot is not written.
    assert_eq!(target.write_chunk(&manifest, 1400, &chunk).unwrap(), ChunkResult::Written(700));
    let other = Manifest { end: Slot(10), ..manifest.clone() };
    assert_eq!(target.write_chunk(&other, 700, &chunk).unwrap(), ChunkResult::Written(700));
    // The fetch starts over.
    assert_eq!(target.write_chunk(&manifest, 0, &chunk).unwrap(), ChunkResult::Written(700));
    assert_eq!(found(&to), [] as [u64; 0]);
    // Without its marks, a partial snapshot can only start over.
    to.lock().delete("fetched.marks");
    assert_eq!(
        open(&to, 2).unwrap().write_chunk(&manifest, 700, &chunk).unwrap(),
        ChunkResult::Damaged
    );
    assert!(to.lock().names().is_empty());
}

#[test]
fn a17_disk4_every_flipped_bit_is_detected_and_no_file_is_removed() {
    let disk = MemoryDisk::new().shared();
    open(&disk, 2).unwrap().save(Slot(9), &state(9)).unwrap();
    let name = "snapshot-00000000000000000009.snap";
    let length = disk.lock().contents(name).unwrap().len();
    for offset in (0..40).chain((40..length).step_by(97)) {
        for bit in 0..8 {
            disk.lock().flip(name, offset, bit);
            let read = open(&disk, 2).and_then(|mut snapshots| snapshots.newest());
            let words = read.unwrap_err().to_string();
            assert!(words.contains(name), "byte {offset}, bit {bit}: {words}");
            disk.lock().flip(name, offset, bit);
        }
    }
    assert_eq!(found(&disk), [9]);
}

#[test]
fn disk15_a_snapshot_of_another_cluster_is_rejected() {
    let disk = MemoryDisk::new().shared();
    let mut others = Snapshots::open(Box::new(disk.clone()), ClusterId(8), 2).unwrap();
    others.save(Slot(9), &state(9)).unwrap();
    let refused = open(&disk, 2).and_then(|mut snapshots| snapshots.newest());
    assert!(refused.unwrap_err().to_string().contains("another cluster"));
}

#[test]
fn disk6_a_missing_snapshot_is_detected() {
    let disk = MemoryDisk::new().shared();
    let mut snapshots = open(&disk, 2).unwrap();
    assert!(snapshots.reaches(Slot(1)).is_ok(), "nothing is trimmed");
    assert!(snapshots.reaches(Slot(5)).unwrap_err().to_string().contains("below 5"));
    snapshots.save(Slot(5), &state(5)).unwrap();
    assert!(snapshots.reaches(Slot(5)).is_ok());
    assert!(snapshots.reaches(Slot(6)).is_err());
}

#[test]
fn snapshots_in_a_real_directory_are_readable() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("snapshots");
    let of = |keep| Snapshots::open(Box::new(Directory::new(&path)), CLUSTER, keep);
    assert!(of(2).unwrap().stored().is_empty(), "no directory, no snapshots");
    assert!(!path.exists());
    of(2).unwrap().save(Slot(5), &state(5)).unwrap();
    let mut snapshots = of(2).unwrap();
    let manifest = snapshots.stored()[0].clone();
    let all = snapshots.read_chunk(&manifest, 0, 1 << 20).unwrap().unwrap();
    assert_eq!(all.len() as u64, manifest.bytes);
    assert_eq!(snapshots.read_chunk(&manifest, 100, 10).unwrap().unwrap(), all[100..110]);
    assert_eq!(snapshots.read_chunk(&manifest, u64::MAX, 0).unwrap(), None);
    assert_eq!(snapshots.newest().unwrap().unwrap(), state(5));
    snapshots.save(Slot(7), &state(7)).unwrap();
    snapshots.save(Slot(9), &state(9)).unwrap();
    assert_eq!(
        snapshots.read_chunk(&manifest, 0, 10).unwrap(),
        None,
        "the snapshot must be removed"
    );
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 2);
    // An invalid length in the header must not allocate memory.
    let newest = path.join("snapshot-00000000000000000009.snap");
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[23] ^= 0x40;
    std::fs::write(&newest, bytes).unwrap();
    let refused = of(2).unwrap().newest().unwrap_err().to_string();
    assert!(refused.contains("its length is wrong"), "{refused}");
}

#[test]
fn a_snapshot_shorter_than_its_header_is_removed() {
    let disk = MemoryDisk::new().shared();
    let invalid = Manifest { end: Slot(9), bytes: 3, crc32c: 0 };
    let mut snapshots = open(&disk, 2).unwrap();
    assert_eq!(snapshots.write_chunk(&invalid, 0, &[1, 2, 3]).unwrap(), ChunkResult::Damaged);
    assert!(disk.lock().names().is_empty());
}

/// The process crashes at every possible step of saving a snapshot. Its next run reports the
/// snapshots in the directory as stored, so a later power failure must not remove them.
#[test]
fn a_snapshot_found_after_a_process_crash_survives_a_power_failure() {
    for steps in 0.. {
        for seed in 0..8 {
            let disk = MemoryDisk::new().shared();
            open(&disk, 2).unwrap().save(Slot(5), &state(5)).unwrap();
            disk.lock().faults.stop_after = Some(steps);
            let saved = open(&disk, 2).and_then(|mut snapshots| snapshots.save(Slot(9), &state(9)));
            disk.lock().faults.stop_after = None;
            let reported = found(&disk);
            cut_power(&disk, seed);
            assert_eq!(found(&disk), reported, "after {steps} steps");
            if saved.is_ok() {
                return;
            }
        }
    }
}

#[test]
fn a_fetch_starts_over_if_a_power_failure_has_shortened_its_file() {
    let (from, to) = (MemoryDisk::new().shared(), MemoryDisk::new().shared());
    let mut source = open(&from, 2).unwrap();
    source.save(Slot(9), &state(9)).unwrap();
    let manifest = source.stored()[0].clone();
    let chunk = source.read_chunk(&manifest, 0, 700).unwrap().unwrap();
    open(&to, 2).unwrap().write_chunk(&manifest, 0, &chunk).unwrap();
    assert!(open(&to, 2).unwrap().partial().is_some());
    to.lock().overwrite("fetched.tmp", chunk);
    assert_eq!(open(&to, 2).unwrap().partial(), None);
    assert_matches!(copy(&from, &to, |_, _| {}), ChunkResult::Complete(_));
}
