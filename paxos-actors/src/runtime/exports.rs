//! What the actors of a node with a database share: its commits, and the export in progress.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxos_core::{LocalMessage, Manifest, Slot, Time};

use crate::database::{Retention, View};

/// The commits and exports of a node. The snapshot store can be busy with an export for minutes, so
/// commits do not wait in its queue.
#[derive(Debug)]
pub(crate) struct Exports {
    pub(crate) retention: Retention,
    /// The exports that the roles offer to peers.
    pub(crate) offered: Vec<Manifest>,
    /// Whether an operator or a peer waits for an export that has not begun.
    pub(crate) is_wanted: bool,
    /// What the snapshot store does with a view, until it has ended.
    pub(crate) running: Option<ViewUse>,
    /// The apply actor leaves it here for the snapshot store.
    pub(crate) view: Option<(Slot, Bytes, View)>,
    /// When the last export has found the disk full, unless a later one has succeeded.
    pub(crate) failed_at: Option<Time>,
    /// When a peer or a client has last asked for a chunk.
    pub(crate) served_at: Option<Time>,
}

/// Keeps the apply actor from closing a database while the snapshot store uses a view of it.
#[derive(Debug, Default)]
pub(crate) struct ViewGate {
    in_use: Mutex<()>,
    is_closing: AtomicBool,
}

/// The purpose of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewUse {
    Export,
    /// Only the hash of the export is needed, to compare it with those of the peers.
    Comparison,
}

impl Exports {
    pub(crate) fn new(retention: Retention) -> Self {
        Exports {
            retention,
            offered: Vec::new(),
            is_wanted: false,
            running: None,
            view: None,
            failed_at: None,
            served_at: None,
        }
    }

    /// Whether an export is wanted or being written.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_wanted || self.running == Some(ViewUse::Export)
    }

    /// The view was not used to its end. An export is made again from the next one.
    pub(crate) fn cancel_view(&mut self) {
        self.view = None;
        self.is_wanted |= self.running.take() == Some(ViewUse::Export);
    }

    /// The message that tells the roles what is durable. Send it before the lock is released, so
    /// that the messages keep their order.
    pub(crate) fn stored(&self) -> LocalMessage {
        LocalMessage::SnapshotsStored { snapshots: self.retention.snapshots() }
    }
}

impl ViewGate {
    /// The user of a view holds the guard, and drops it as soon as the gate is closing.
    pub(crate) fn enter(&self) -> MutexGuard<'_, ()> {
        self.in_use.lock()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// Interrupts the use of a view, and waits for its end.
    pub(crate) fn close(&self) -> MutexGuard<'_, ()> {
        self.is_closing.store(true, Ordering::Relaxed);
        let guard = self.in_use.lock();
        self.is_closing.store(false, Ordering::Relaxed);
        guard
    }
}
