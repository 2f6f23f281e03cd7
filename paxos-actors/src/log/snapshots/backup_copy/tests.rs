use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::service::batch::{Commands, Entry, Operation};
use paxos_core::{
    Ballot, Configurations, ExtendedEntry, Life, Membership, NodeId, Origin, Proposal, Reconfigure,
    Replica, SessionId, Slot, Time, Value,
};

use super::*;
use crate::actors::gateway::tests::sum::Sum;
use crate::log::snapshot_file::manifest_of;
use crate::log::{MemoryDisk, SnapshotContent};

const CLUSTER: ClusterId = ClusterId(7);
const NODE: NodeId = NodeId(1);
const EXPORTS: [Option<&[u8]>; 2] = [None, Some(b"the rows of a database")];

/// A replica with the sum 5 and this number of sessions. Its only member has rejoined.
fn rejoined(version: FrameworkVersion, sessions: usize) -> Replica<Sum> {
    let membership = Membership::of_voters([(NODE, "n1:1".to_owned())]).unwrap();
    let mut replica = Replica::new(Configurations::genesis(membership.clone()));
    let origin = Origin { node: NODE, incarnation: 1, number: 1 };
    let command = Bytes::from_static(&[5]);
    let mut operations = vec![Operation::Open; sessions];
    operations.push(Operation::Run { session: SessionId(1), sequence: 1, command });
    let entries = operations.into_iter().map(|operation| Entry { identity: 0, operation });
    let identities = vec!["client/ada".to_owned()];
    let commands = Commands { origin, identities, entries: entries.collect() };
    for bytes in [ExtendedEntry::Upgrade(version).encode(), commands.encode()] {
        let value = Proposal::Commands(bytes).stamped(Time(1), Ballot::ZERO);
        replica.apply(replica.next(), &value).unwrap();
    }
    let by = Reconfigure::by_rejoin_of(NODE);
    let rejoin = Reconfigure { base: Slot::FIRST, membership, origin, by };
    replica.apply(replica.next(), &Value::Reconfigure(rejoin.into())).unwrap();
    assert_ne!(replica.configurations().newest_life(NODE), Life::FIRST);
    replica
}

struct Node {
    disk: Arc<Mutex<MemoryDisk>>,
    snapshots: Snapshots,
    stored: Manifest,
}

impl Node {
    fn with_snapshot(replica: &Replica<Sum>, export: Option<&[u8]>) -> Self {
        let disk = MemoryDisk::new().shared();
        let snapshots = Mutex::new(Snapshots::open(Box::new(disk.clone()), CLUSTER, 1).unwrap());
        let state = replica.snapshot();
        let saved = match export {
            Some(export) => Snapshots::save_export(&snapshots, replica.next(), &state, |file| {
                file.write_all(export)
            }),
            None => snapshots.lock().save(replica.next(), &state),
        };
        saved.unwrap();
        let snapshots = snapshots.into_inner();
        let stored = snapshots.stored()[0].clone();
        Node { disk, snapshots, stored }
    }

    /// The file as a peer receives it.
    fn file(&mut self) -> Vec<u8> {
        self.snapshots.read_chunk(&self.stored, 0, self.stored.bytes).unwrap().unwrap()
    }

    fn chunk(
        &mut self,
        offset: usize,
        bytes: u64,
        reader: FrameworkVersion,
    ) -> (Manifest, Vec<u8>) {
        let read = self.snapshots.read_for_backup(&self.stored, offset as u64, bytes, reader);
        read.unwrap().unwrap()
    }

    /// Downloads the file as the `backup` of a program with this version does.
    fn backup(&mut self, chunk_bytes: u64, reader: FrameworkVersion) -> (Manifest, Vec<u8>) {
        let (manifest, mut copy) = self.chunk(0, chunk_bytes, reader);
        while (copy.len() as u64) < manifest.bytes {
            let (_, chunk) = self.chunk(copy.len(), chunk_bytes, reader);
            if chunk.is_empty() {
                break;
            }
            copy.extend(chunk);
        }
        (manifest, copy)
    }
}

fn read(file: &[u8]) -> Result<SnapshotContent, &'static str> {
    SnapshotContent::read(CLUSTER, &mut &*file).unwrap()
}

/// The versions in which `backup` decodes its copy.
fn decoding_readers() -> impl Iterator<Item = FrameworkVersion> {
    FrameworkVersion::supported().filter(|reader| *reader >= FrameworkVersion::V2)
}

fn assert_is_readable(copy: &[u8], reader: FrameworkVersion, original: &Replica<Sum>) {
    let restored = Replica::<Sum>::restore_verified(&read(copy).unwrap().state).unwrap();
    assert_eq!(restored.framework_version(), reader.min(original.framework_version()));
    assert_eq!(restored.machine().0, 5);
    assert_eq!(restored.sessions(), original.sessions());
    assert_eq!(restored.log_digest().values(), original.log_digest().values());
    if reader == FrameworkVersion::V2 {
        // Release 0.2.0 decodes the memberships as this type.
        let encoded = postcard::to_stdvec(restored.configurations()).unwrap();
        let memberships: Vec<(Slot, Membership)> = postcard::from_bytes(&encoded).unwrap();
        assert_eq!(memberships.last(), Some(original.configurations().newest()));
    } else {
        assert_eq!(restored.configurations(), original.configurations());
    }
}

#[test]
fn every_release_decodes_its_copy_after_a_rejoin() {
    // The lives follow the sessions, so the second snapshot needs several reads.
    for (sessions, chunk_sizes) in [(1, [1, 7, 1 << 20]), (1000, [1000, 4096, 1 << 20])] {
        for version in [FrameworkVersion::V3, FrameworkVersion::LATEST] {
            let replica = rejoined(version, sessions);
            assert_eq!(replica.snapshot().len() as u64 > 2 * FIRST_READ, sessions > 1);
            for export in EXPORTS {
                let mut node = Node::with_snapshot(&replica, export);
                for reader in decoding_readers() {
                    let (manifest, copy) = node.backup(u64::MAX, reader);
                    assert_eq!(manifest_of(&copy[..HEADER]), Some(manifest));
                    assert_is_readable(&copy, reader, &replica);
                    let offset = read(&copy).unwrap().export_offset;
                    assert_eq!(offset.map(|offset| &copy[offset as usize..]), export);
                    for chunk_bytes in chunk_sizes {
                        assert_eq!(node.backup(chunk_bytes, reader).1, copy);
                    }
                }
            }
        }
    }
}

#[test]
fn peers_and_the_first_release_get_the_stored_file() {
    let replica = rejoined(FrameworkVersion::LATEST, 1);
    for export in EXPORTS {
        let mut node = Node::with_snapshot(&replica, export);
        node.chunk(0, 40, FrameworkVersion::V2);
        let file = node.file();
        assert_eq!(read(&file).unwrap().state, replica.snapshot());
        for reader in [FrameworkVersion::V1, FrameworkVersion::LATEST] {
            assert_eq!(node.backup(40, reader).1, file);
        }
        assert_eq!(node.snapshots.take_damaged(), None);
    }
}

#[test]
fn backups_of_several_releases_run_at_the_same_time() {
    let replica = rejoined(FrameworkVersion::LATEST, 1);
    let mut node = Node::with_snapshot(&replica, None);
    let mut copies: Vec<_> = decoding_readers().map(|reader| (reader, Vec::new())).collect();
    for _ in 0..node.stored.bytes.div_ceil(20) {
        for (reader, copy) in &mut copies {
            copy.extend(node.chunk(copy.len(), 20, *reader).1);
        }
    }
    for (reader, copy) in copies {
        assert_is_readable(&copy, reader, &replica);
    }
}

#[test]
fn the_reader_and_the_node_notice_damage_in_any_byte() {
    let replica = rejoined(FrameworkVersion::LATEST, 1);
    for export in EXPORTS {
        let mut node = Node::with_snapshot(&replica, export);
        let name = name_of(node.stored.end);
        let intact = node.file();
        for reader in decoding_readers() {
            for offset in 0..intact.len() {
                for bit in [0, 7] {
                    node.disk.lock().overwrite(&name, intact.clone());
                    node.disk.lock().flip(&name, offset, bit);
                    let (_, copy) = node.backup(64, reader);
                    assert!(read(&copy).is_err(), "byte {offset} for version {reader}");
                    assert!(node.snapshots.take_damaged().is_some(), "byte {offset}");
                }
            }
            for length in 0..intact.len() {
                node.disk.lock().overwrite(&name, intact[..length].to_vec());
                assert!(read(&node.backup(64, reader).1).is_err(), "{length} bytes");
                node.snapshots.backup_copy = None;
            }
        }
    }
}
