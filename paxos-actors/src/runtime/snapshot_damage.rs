//! What a running node knows about damage to its own snapshots.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use paxos_net::Symptom;

/// A node replaces a damaged snapshot from its live state. The finding stays, because the disk may
/// be failing.
#[derive(Debug, Default)]
pub(crate) struct SnapshotDamage {
    file: Mutex<Option<PathBuf>>,
    needs_repair: AtomicBool,
}

impl SnapshotDamage {
    /// The newest snapshot is damaged. Returns false if that was known.
    pub(crate) fn on_found(&self, file: &Path) -> bool {
        *self.file.lock() = Some(file.to_owned());
        !self.needs_repair.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn on_stored(&self) {
        self.needs_repair.store(false, Ordering::Relaxed);
    }

    pub(crate) fn needs_repair(&self) -> bool {
        self.needs_repair.load(Ordering::Relaxed)
    }

    pub(crate) fn finding(&self) -> Option<(Symptom, String)> {
        let file = self.file.lock().clone()?;
        let state = if self.needs_repair() {
            "is damaged: keep the node running until it has saved a new one"
        } else {
            "was damaged, and it has saved a new one: check its disk, then restart it"
        };
        Some((Symptom::SnapshotDamaged, format!("its snapshot {} {state}", file.display())))
    }
}
