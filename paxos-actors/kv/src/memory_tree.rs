//! Replaces the tree outside of a node. fjall syncs each table, and has no option against that.

use std::io;

use parking_lot::Mutex;
use paxos_actors::database::SyncCallback;

use crate::changes::Changes;
use crate::files::ChangeBatch;
use crate::layers::OlderEntries;
use crate::tree::AnyTree;

/// It outlives its store in a simulated crash, so a batch counts as durable at once.
#[derive(Default)]
pub(crate) struct MemoryTree(Mutex<MergedBatches>);

#[derive(Default)]
struct MergedBatches {
    entries: Changes,
    applied_position: Option<Vec<u8>>,
}

impl MemoryTree {
    pub(crate) fn applied_position(&self) -> Option<Vec<u8>> {
        self.0.lock().applied_position.clone()
    }
}

impl AnyTree for MemoryTree {
    fn layers(&self) -> OlderEntries {
        OlderEntries::InMemory(self.0.lock().entries.clone())
    }

    fn add(&self, batch: ChangeBatch) -> io::Result<()> {
        let mut merged = self.0.lock();
        for (key, value) in batch.changes {
            match value {
                Some(value) => merged.entries.insert(key, Some(value)),
                None => merged.entries.remove(&key),
            };
        }
        if let Some(position) = batch.applied_position {
            merged.applied_position = Some(position.to_vec());
        }
        Ok(())
    }

    fn when_durable(&self, done: SyncCallback) {
        done(Ok(()));
    }

    fn await_durable(&self) -> io::Result<()> {
        Ok(())
    }

    fn check(&self) -> io::Result<()> {
        Ok(())
    }

    fn bytes(&self) -> u64 {
        let merged = self.0.lock();
        let entries = merged.entries.iter();
        entries
            .filter_map(|(key, value)| Some((key.bytes().len() + value.as_ref()?.len()) as u64))
            .sum()
    }

    fn takes_deletions(&self, _: u64) -> bool {
        false
    }

    fn preview(&self, _: Changes) {}

    fn wants_batch(&self) -> bool {
        false
    }

    fn request_rewrite(&self) {}
}
