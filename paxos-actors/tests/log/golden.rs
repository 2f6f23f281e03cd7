//! Checks the format on disk against a data directory in the repository: the current code must read
//! it and write the same bytes.
//!
//! `UPDATE_GOLDEN=1 cargo test --test log golden` rewrites the directory. If the
//! bytes differ, the format has changed: it needs a new version number, and the old files must
//! remain readable.

use std::collections::BTreeMap;
use std::env;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use paxos_actors::internal::{Inspection, MemoryDisk};
use paxos_core::internal::{Origin, PeerRun, Reconfigure, Record, Recovered, Synced};
use paxos_core::{Membership, NodeId, Slot, Value};

use crate::support::*;

/// The file that lists the records of the log, one per line.
const RECORDS: &str = "records.txt";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("log/golden")
}

/// Two runs of a node with every kind of record, several segments, and a trimmed log.
fn script() -> (Machine, Recovered) {
    let machine = Machine::with_format_8();
    let mut log = machine.start();
    let mut written = Recovered::default();
    let mut group = |log: &mut paxos_actors::internal::Log, records: &[Record]| {
        records.iter().for_each(|record| written.absorb(record.clone()));
        log.append(records).unwrap();
        log.release().unwrap();
    };
    let synced = Synced { promised: ballot(2), next: Slot(300) };
    let address = "10.0.0.2:7400".to_owned();
    let peer = PeerRun { incarnation: 4, nonce: 0x0123_4567_89ab_cdef, synced, address };
    group(&mut log, &[promised(3), Record::Peer { node: NodeId(2), run: peer }]);
    for slot in 1..=13 {
        group(&mut log, &[accepted(slot, 3, &"golden".repeat(100)), chosen(slot - 1, 3)]);
    }
    group(&mut log, &[trimmed(9)]);
    assert!(log.idle().unwrap());
    drop(log);
    let mut log = machine.start();
    let membership: Membership = identity().genesis;
    let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
    let change = Reconfigure { base: Slot(1), membership, origin, by: "admin/ada".to_owned() };
    let records = [
        Record::Accepted { slot: Slot(14), ballot: ballot(u64::MAX >> 2), value: Value::Noop },
        Record::Accepted {
            slot: Slot(15),
            ballot: ballot(300),
            value: Value::Reconfigure(Box::new(change)),
        },
    ];
    group(&mut log, &records);
    group(
        &mut log,
        &[Record::Chosen { slot: Slot(13), ballot: ballot(5), value: Some(Value::Noop) }],
    );
    assert!(log.idle().unwrap());
    (machine, written)
}

/// The files that hold data.
fn files(disk: &MemoryDisk) -> BTreeMap<String, Vec<u8>> {
    let named = |name: String| {
        let bytes = disk.contents(&name).unwrap().to_vec();
        (name, bytes)
    };
    disk.names().into_iter().filter(|name| !name.ends_with(".tmp")).map(named).collect()
}

fn golden() -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let named = |path: PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        (name, fs::read(path).unwrap())
    };
    entries.map(named).collect()
}

fn list_records(machine: &Machine) -> String {
    let disk = Box::new(machine.disk.clone());
    let mut log = Inspection::begin(disk, None, CLUSTER, NODE).unwrap();
    let mut text = String::new();
    while let Some(segment) = log.next_segment().unwrap() {
        for found in &segment.found {
            let (number, record) = (segment.number, found.record.to_string());
            let record = record.replace(&"golden".repeat(100), "golden x 100");
            writeln!(text, "{number}:{} {} {record}", found.offset, found.group).unwrap();
        }
    }
    text
}

#[test]
fn golden_the_log_writes_the_same_bytes() {
    let (machine, _) = script();
    let mut written = files(&machine.at());
    written.insert(RECORDS.to_owned(), list_records(&machine).into_bytes());
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::create_dir_all(folder()).unwrap();
        golden().keys().for_each(|name| fs::remove_file(folder().join(name)).unwrap());
        for (name, bytes) in &written {
            fs::write(folder().join(name), bytes).unwrap();
        }
    }
    let golden = golden();
    assert_eq!(golden.keys().collect::<Vec<_>>(), written.keys().collect::<Vec<_>>());
    for (name, bytes) in &golden {
        let differs = bytes.iter().zip(&written[name]).position(|(one, other)| one != other);
        assert_eq!(
            (differs, bytes.len()),
            (None, written[name].len()),
            "{name} differs at this offset"
        );
    }
}

#[test]
fn golden_the_directory_in_the_repository_is_readable() {
    let mut disk = MemoryDisk::new();
    let mut files = golden();
    let records = String::from_utf8(files.remove(RECORDS).unwrap()).unwrap();
    assert!(files.len() >= 3, "{:?}", files.keys());
    files.into_iter().for_each(|(name, bytes)| disk.overwrite(&name, bytes));
    let machine = Machine::with(disk);
    assert_eq!(list_records(&machine), records);
    let (mut log, recovered) = machine.open().unwrap();
    let mut expected = script().1;
    expected.incarnation = 3;
    assert_eq!(recovered, expected);
    log.append(&[promised(4)]).unwrap();
}
