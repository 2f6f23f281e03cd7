//! What the snapshot store and the export actor publish.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use paxos_core::{Slot, Time};
use paxos_net::Symptom;
use tokio::sync::watch;
use tokio::time::Instant;

/// Only the snapshot store writes it.
#[derive(Debug, Default)]
pub(crate) struct SnapshotStatus {
    is_creating: AtomicBool,
    is_saving: AtomicBool,
    newest: Mutex<NewestSnapshot>,
}

#[derive(Debug, Default)]
struct NewestSnapshot {
    stored_at: Option<Instant>,
    needs_repair: bool,
    /// It stays after the repair, because the disk may be failing.
    damaged_file: Option<PathBuf>,
    /// The same for a file of the log that a snapshot has needed.
    unreadable_log: Option<PathBuf>,
}

/// The commits and exports of a database. Only the export actor writes it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExportStatus {
    /// The number of requests for an export so far.
    pub(crate) requested: u64,
    /// How many of them have got an export, or have found the disk full.
    pub(crate) answered: u64,
    /// The number of the last view that the snapshot store has used to its end.
    pub(crate) ended_view: u64,
    /// The first slot after the newest export; 0 if there is none.
    pub(crate) end: Slot,
    /// The size of that export.
    pub(crate) bytes: u64,
    /// The first slot after the oldest export on disk, which may be damaged.
    pub(crate) oldest_end: Option<Slot>,
    /// The live database has every slot below this one durably.
    pub(crate) durable_end: Slot,
    /// How many removals of exports the snapshot store has completed.
    pub(crate) removals: u64,
    /// When an export was last offered as new, or a chunk of one was sent.
    pub(crate) used_at: Time,
    /// Whether further chunks follow the one that was sent last.
    pub(crate) is_partly_sent: bool,
    /// When the last export has found the disk full, unless a later one has succeeded.
    pub(crate) failed_at: Option<Time>,
    /// When a peer or a client has last asked for a chunk.
    pub(crate) served_at: Option<Time>,
    /// When a commit has last allowed a trim.
    pub(crate) committed_at: Option<Instant>,
}

impl ExportStatus {
    /// The ends for the writer and for the readers. No task waits for a change.
    pub(crate) fn channel() -> (watch::Sender<Self>, watch::Receiver<Self>) {
        watch::channel(ExportStatus::default())
    }

    /// Whether an export is wanted or being written.
    pub(crate) fn is_pending(&self) -> bool {
        self.answered < self.requested
    }
}

impl SnapshotStatus {
    pub(crate) fn set_creating(&self, is_creating: bool) {
        self.is_creating.store(is_creating, Ordering::Relaxed);
    }

    pub(crate) fn is_creating(&self) -> bool {
        self.is_creating.load(Ordering::Relaxed)
    }

    pub(crate) fn set_saving(&self, is_saving: bool) {
        self.is_saving.store(is_saving, Ordering::Relaxed);
    }

    /// Whether a snapshot is being written. A log without space then leaves the rest to it.
    pub(crate) fn is_saving(&self) -> bool {
        self.is_saving.load(Ordering::Relaxed)
    }

    pub(crate) fn on_stored(&self) {
        let mut newest = self.newest.lock();
        newest.stored_at = Some(Instant::now());
        newest.needs_repair = false;
    }

    /// When this process has last stored a snapshot.
    #[cfg(feature = "metrics")]
    pub(crate) fn stored_at(&self) -> Option<Instant> {
        self.newest.lock().stored_at
    }

    /// The newest snapshot is damaged. Returns false if that was known.
    pub(crate) fn on_damage(&self, file: &Path) -> bool {
        let mut newest = self.newest.lock();
        newest.damaged_file = Some(file.to_owned());
        !std::mem::replace(&mut newest.needs_repair, true)
    }

    /// The log after the newest snapshot is unreadable. Returns false if a repair was due already.
    pub(crate) fn on_unreadable_log(&self, file: &Path) -> bool {
        let mut newest = self.newest.lock();
        newest.unreadable_log = Some(file.to_owned());
        !std::mem::replace(&mut newest.needs_repair, true)
    }

    /// Whether the next snapshot must come from the live state.
    pub(crate) fn needs_repair(&self) -> bool {
        self.newest.lock().needs_repair
    }

    pub(crate) fn finding(&self) -> Option<(Symptom, String)> {
        let newest = self.newest.lock();
        if let Some(file) = &newest.unreadable_log {
            let text = format!(
                "it could not read {} for a snapshot: check its disk, and keep the node running \
                 until it has trimmed that part of its log",
                file.display()
            );
            return Some((Symptom::SnapshotDamaged, text));
        }
        let file = newest.damaged_file.as_ref()?;
        let state = if newest.needs_repair {
            "is damaged: keep the node running until it has saved a new one"
        } else {
            "was damaged, and it has saved a new one: check its disk, then restart it"
        };
        Some((Symptom::SnapshotDamaged, format!("its snapshot {} {state}", file.display())))
    }
}
