//! The state and the snapshots of a replica. The state is the list of the applied values, so that
//! every lost, repeated or foreign slot is visible in it.

use std::hash::BuildHasher;

use bytes::Bytes;
use paxos_core::internal::{Manifest, Restored};
use paxos_core::{Configurations, Effect, LocalMessage, Slot, Time, Value};
use rustc_hash::FxBuildHasher;

/// The number of bytes that each slot takes in a snapshot.
pub(crate) const SLOT_BYTES: usize = 1024;

/// What a replica stores besides its log. All of it except `applied` survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Store {
    /// The applied values, in the order in which they were applied.
    pub applied: Vec<(Slot, Value)>,
    /// The synced snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The received part of a peer's snapshot.
    pub partial: Option<(Manifest, Vec<u8>)>,
}

/// A synced snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// Its identity.
    pub manifest: Manifest,
    /// The state that it contains.
    pub values: Vec<(Slot, Value)>,
    /// Whether it came from a peer.
    pub is_fetched: bool,
}

impl Store {
    /// The first slot that is not applied.
    pub fn next(&self) -> Slot {
        self.applied.last().map_or(Slot::FIRST, |(slot, _)| slot.next())
    }

    /// The first slot that no snapshot covers.
    pub fn snapshot_end(&self) -> Slot {
        self.snapshots.last().map_or(Slot::FIRST, |newest| newest.manifest.end)
    }

    /// Performs an effect that changes the state, and ignores any other.
    pub(crate) fn apply(&mut self, effect: &Effect) {
        match effect {
            Effect::Apply { slot, value } => self.applied.push((*slot, value.clone())),
            Effect::Restore { next } => self.restore(*next),
            _ => {}
        }
    }

    /// Replaces the state by the slots below `next` in the newest snapshot.
    pub(crate) fn restore(&mut self, next: Slot) {
        self.applied = self.snapshots.last().map_or(Vec::new(), |newest| newest.values.clone());
        self.applied.retain(|(slot, _)| *slot < next);
    }

    /// A snapshot of the applied slots below `end`.
    pub(super) fn snapshot(&self, end: Slot) -> Snapshot {
        let values: Vec<_> = self.applied.iter().filter(|(slot, _)| *slot < end).cloned().collect();
        let bytes = encode(&values);
        let checksum = FxBuildHasher.hash_one(&bytes) as u32;
        let manifest = Manifest { end, bytes: bytes.len() as u64, crc32c: checksum };
        Snapshot { manifest, values, is_fetched: false }
    }

    /// Stores a snapshot, and removes all but the newest `keep`.
    pub(super) fn add(&mut self, snapshot: Snapshot, keep: usize) {
        self.snapshots.retain(|stored| stored.manifest.end != snapshot.manifest.end);
        self.snapshots.push(snapshot);
        self.snapshots.sort_by_key(|stored| stored.manifest.end);
        self.snapshots.drain(..self.snapshots.len().saturating_sub(keep));
        let end = self.snapshot_end();
        self.partial.take_if(|(manifest, _)| manifest.end <= end);
    }

    /// The report of the stored snapshots to the snapshot sync role.
    pub(super) fn stored(&self) -> LocalMessage {
        let snapshots = self.snapshots.iter().map(|stored| stored.manifest.clone()).collect();
        LocalMessage::SnapshotsStored { snapshots }
    }

    /// A chunk of a snapshot; `None` if the snapshot was removed.
    pub(super) fn read_chunk(&self, manifest: &Manifest, offset: u64, bytes: u64) -> Option<Bytes> {
        let snapshot = self.snapshots.iter().find(|stored| stored.manifest == *manifest)?;
        let range = offset as usize..(offset + bytes) as usize;
        Some(Bytes::from(encode(&snapshot.values)).slice(range))
    }

    /// Appends a chunk if it continues the received part. Returns the length of that part.
    pub(super) fn write_chunk(&mut self, manifest: &Manifest, offset: u64, chunk: &[u8]) -> u64 {
        if offset == 0 {
            self.partial = Some((manifest.clone(), Vec::new()));
        }
        let Some((begun, received)) = &mut self.partial else { return 0 };
        if begun == manifest && received.len() as u64 == offset {
            received.extend_from_slice(chunk);
        }
        received.len() as u64
    }

    /// Takes the received snapshot if it is complete.
    pub(super) fn take_received(&mut self) -> Option<Snapshot> {
        let (manifest, bytes) =
            self.partial.take_if(|(manifest, bytes)| bytes.len() as u64 >= manifest.bytes)?;
        let decode = |slot| serde_json::from_slice(slot).expect("chunks arrive unchanged");
        let values = bytes.chunks(SLOT_BYTES).map(decode).collect();
        Some(Snapshot { manifest, values, is_fetched: true })
    }
}

impl Snapshot {
    /// What a learner needs to continue after this snapshot.
    pub(crate) fn restored(&self, genesis: Configurations) -> Restored {
        let apply = |known: Configurations, (slot, value): &(Slot, Value)| match value {
            Value::Reconfigure(change) => known.changed(*slot, change).unwrap_or(known),
            Value::Noop | Value::Commands(_) => known,
        };
        let configurations = self.values.iter().fold(genesis, apply);
        Restored { next: self.manifest.end, clock: Time(0), configurations }
    }
}

fn encode(values: &[(Slot, Value)]) -> Vec<u8> {
    let padded = |slot| {
        let mut bytes = serde_json::to_vec(slot).expect("a value is plain data");
        assert!(bytes.len() <= SLOT_BYTES, "a value of the model takes {} bytes", bytes.len());
        bytes.resize(SLOT_BYTES, b' ');
        bytes
    };
    values.iter().flat_map(padded).collect()
}
