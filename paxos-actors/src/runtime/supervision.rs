//! What the runs of one node in one process share.

use std::sync::Arc;

use parking_lot::Mutex;
use paxos_core::Slot;
use paxos_core::internal::{EventBuffer, rewind_events};

use crate::runtime::service::current_call::CurrentCall;
use crate::runtime::stuck_call::StuckCall;

/// Invariant: a run begins only after the last one has ended, so they never write at the same time.
#[derive(Clone, Default)]
pub(crate) struct NodeSupervision {
    pub(crate) call: Arc<CurrentCall>,
    pub(crate) events: KeptEvents,
    /// The call in which the present start hangs. Only the watch of that start writes it.
    pub(crate) blocked_start: Arc<Mutex<Option<StuckCall>>>,
    /// Whether something starts the node again after a failure of its service. Only then does a
    /// start wait before a hook that keeps failing, instead of returning that error.
    pub(crate) expects_restarts: bool,
}

/// The newest events of the last run. A start replays only the slots after its snapshot or commit,
/// so watchers would otherwise lag after each restart.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeptEvents(Arc<Mutex<Option<EventBuffer>>>);

impl KeptEvents {
    pub(crate) fn store(&self, events: EventBuffer) {
        *self.0.lock() = Some(events);
    }

    /// The events of the slots below `next`; `None` if the last ones are missing.
    pub(crate) fn take_before(&self, next: Slot) -> Option<EventBuffer> {
        rewind_events(self.0.lock().take()?, next)
    }
}
