//! The log on a real file system.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use paxos_actors::internal::{
    Directory, DirectoryLock, Disk, DiskError, LockError, Log, LogOptions, OpenError, format,
};
use paxos_core::FrameworkVersion;
use paxos_core::internal::Recovered;

use crate::support::*;

fn open(path: &Path) -> Result<(Log, Recovered), OpenError> {
    let options = LogOptions { segment_bytes: 8192, ..LogOptions::default() };
    let (log, recovered, _) = Log::open(Box::new(Directory::new(path)), CLUSTER, NODE, options)?;
    Ok((log, recovered))
}

#[test]
fn a_log_in_a_real_directory_reads_back() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path().join("data");
    let mut disk = Directory::create(&path).unwrap();
    let _lock = DirectoryLock::acquire(&path).unwrap();
    format(&mut disk, &identity(), FrameworkVersion::OLDEST_DATA).unwrap();
    let mut groups = Vec::new();
    for run in 1..=3 {
        let (mut log, recovered) = open(&path).unwrap();
        assert_eq!(recovered, fold(&groups, run));
        for _ in 0..20 {
            let number = groups.len() as u64 + 1;
            let length = if number.is_multiple_of(7) { 20_000 } else { 900 };
            groups.push(vec![accepted(number, number, &"v".repeat(length)), chosen(number, 1)]);
            log.append(&groups[groups.len() - 1]).unwrap();
        }
        assert!(log.idle().unwrap());
        assert!(log.segments() > run as u32);
    }
    assert_eq!(open(&path).unwrap().1, fold(&groups, 4));
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&path), 0o700);
    for entry in fs::read_dir(&path).unwrap() {
        assert_eq!(mode(&entry.unwrap().path()), 0o600);
    }
}

#[test]
fn released_segments_are_removed_from_the_real_directory() {
    let place = tempfile::tempdir().unwrap();
    format(&mut Directory::new(place.path()), &identity(), FrameworkVersion::OLDEST_DATA).unwrap();
    let (mut log, _) = open(place.path()).unwrap();
    for slot in 1..=60 {
        log.append(&[accepted(slot, 1, &"v".repeat(1000))]).unwrap();
    }
    log.append(&[paxos_core::internal::Record::Trimmed(paxos_core::Slot(61))]).unwrap();
    let segments = || {
        let entries = fs::read_dir(place.path()).unwrap().map(|entry| entry.unwrap().file_name());
        entries.filter(|name| name.to_string_lossy().ends_with(".seg")).count()
    };
    let before = segments();
    let released = log.release().unwrap() as usize;
    // Two segments become spare files and one is removed. Each further call removes one more.
    assert!(released > 4 && segments() == before - 3, "{released} of {before}");
    for left in (1..before - 3).rev() {
        assert_eq!(log.release().unwrap(), 0);
        assert_eq!(segments(), left);
    }
    drop(log);
    assert_eq!(open(place.path()).unwrap().1.trimmed, paxos_core::Slot(61));
}

#[test]
fn proc8_a_missing_directory_is_reported_as_lost_data() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path().join("data");
    assert_matches!(open(&path), Err(OpenError::MissingData { .. }));
    assert!(!path.exists(), "opening must not create the directory");
    assert_matches!(DirectoryLock::acquire(&path), Err(LockError::NoDirectory { .. }));
    Directory::create(&path).unwrap();
    let _lock = DirectoryLock::acquire(&path).unwrap();
    assert_matches!(open(&path), Err(OpenError::MissingData { .. }), "a lock file is no data");
}

#[test]
fn proc10_only_one_process_can_lock_a_directory_for_writing() {
    let place = tempfile::tempdir().unwrap();
    let lock = DirectoryLock::acquire(place.path()).unwrap();
    let second = DirectoryLock::acquire(place.path()).unwrap_err();
    assert_matches!(second, LockError::Held { .. }, "{second}");
    assert!(second.to_string().contains("another process is using"), "{second}");
    assert_matches!(DirectoryLock::acquire_to_read(place.path()), Err(LockError::Held { .. }));
    drop(lock);
    let readers: Vec<_> =
        (0..2).map(|_| DirectoryLock::acquire_to_read(place.path()).unwrap()).collect();
    assert!(readers.iter().all(Option::is_some));
    assert_matches!(DirectoryLock::acquire(place.path()), Err(LockError::Held { .. }));
    drop(readers);
    DirectoryLock::acquire(place.path()).unwrap();
}

#[test]
fn reading_creates_no_lock_file() {
    let place = tempfile::tempdir().unwrap();
    assert!(DirectoryLock::acquire_to_read(place.path()).unwrap().is_none());
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
    let missing = DirectoryLock::acquire_to_read(place.path().join("data"));
    assert_matches!(missing, Err(LockError::NoDirectory { .. }));
}

#[test]
fn files_of_a_real_directory_are_reused() {
    use std::os::unix::fs::MetadataExt;
    let place = tempfile::tempdir().unwrap();
    format(&mut Directory::new(place.path()), &identity(), FrameworkVersion::OLDEST_DATA).unwrap();
    let mut inodes = std::collections::BTreeSet::new();
    let mut segments = 0;
    for run in 0..3 {
        let (mut log, _) = open(place.path()).unwrap();
        for slot in 1 + run * 60..=(run + 1) * 60 {
            log.append(&[accepted(slot, 1, &"v".repeat(1000))]).unwrap();
            if slot % 10 == 0 {
                log.append(&[trimmed(slot - 5)]).unwrap();
            }
            segments += log.release().unwrap();
        }
        drop(log);
        for entry in fs::read_dir(place.path()).unwrap() {
            let entry = entry.unwrap();
            let (name, file) = (entry.file_name(), entry.metadata().unwrap());
            if name != "identity.json" && name != "lock" {
                inodes.insert(file.ino());
                assert!(file.len() <= 8192, "{name:?}");
            }
        }
        assert_eq!(open(place.path()).unwrap().1.accepted.len(), 6);
    }
    assert!(segments > 15, "{segments}");
    assert!(inodes.len() < 12, "{} files for {segments} segments", inodes.len());
}

#[test]
fn special_files_in_the_directory_are_refused() {
    let place = tempfile::tempdir().unwrap();
    let (secret, name) = (place.path().join("secret"), place.path().join("data/x"));
    fs::write(&secret, "of another program").unwrap();
    let mut disk = Directory::create(place.path().join("data")).unwrap();
    symlink(&secret, &name).unwrap();
    let refused = |result: Result<(), DiskError>| {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("not a regular file"), "{error}");
    };
    refused(disk.read("x").map(drop));
    refused(disk.write_at("x", 0, b"!"));
    refused(disk.create("x", 1));
    assert_eq!(fs::read(&secret).unwrap(), b"of another program");
    fs::remove_file(&name).unwrap();
    // Opening a named pipe would block until there is a writer.
    assert!(Command::new("mkfifo").arg(&name).status().unwrap().success());
    refused(disk.read("x").map(drop));
}

#[test]
fn a_huge_segment_is_not_read() {
    let (place, name) = (tempfile::tempdir().unwrap(), "log-0000000007.seg");
    fs::File::create(place.path().join(name)).unwrap().set_len(20 << 30).unwrap();
    let error = Directory::new(place.path()).read(name).unwrap_err().to_string();
    assert!(error.contains("larger than any segment"), "{error}");
}

#[test]
fn a_directory_that_others_can_write_is_refused() {
    let place = tempfile::tempdir().unwrap();
    fs::set_permissions(place.path(), fs::Permissions::from_mode(0o777)).unwrap();
    let error = DirectoryLock::acquire(place.path()).unwrap_err().to_string();
    assert!(error.contains("mode 777") && error.contains("chmod go-w"), "{error}");
    fs::set_permissions(place.path(), fs::Permissions::from_mode(0o755)).unwrap();
    DirectoryLock::acquire(place.path()).unwrap();
}

#[test]
fn a_reused_file_has_only_zeros_after_small_and_large_writes() {
    const SIZE: usize = 1 << 20;
    let place = tempfile::tempdir().unwrap();
    let mut disk = Directory::new(place.path());
    disk.create("current", SIZE as u64).unwrap();
    for (write_bytes, old_bytes) in [(100, SIZE), (SIZE, SIZE), (SIZE, 2 * SIZE), (SIZE, 5000)] {
        fs::write(place.path().join("next"), vec![7; old_bytes]).unwrap();
        disk.write_at("current", 0, &vec![7; write_bytes]).unwrap();
        disk.prepare("next", SIZE as u64);
        disk.ready("next").unwrap();
        assert!(disk.read("next").unwrap() == vec![0; SIZE], "{write_bytes}, {old_bytes}");
    }
}
