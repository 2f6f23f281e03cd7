//! How other parts of a node reach its `Upkeep`, and what they know of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::{Message, Recipient};
use parking_lot::Mutex;
use paxos_core::internal::{LinkMeasurement, Paths, UpkeepInput, UpkeepStatus};
use paxos_core::{FrameworkVersion, NodeId, Time};
use tokio::sync::watch;

use crate::runtime::service::current_call::CurrentCall;
use crate::runtime::stuck_call::StuckCall;

/// To the upkeep actor.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum ForUpkeep {
    Input(UpkeepInput),
    /// See [`Effect::Beat`](paxos_core::Effect::Beat).
    Beat {
        punctual: Vec<NodeId>,
    },
    Shutdown,
}

/// To the gateway, after each measurement of the links. With fixed timers it has no paths.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LinksMeasured(pub(crate) Option<Box<Paths>>);

/// To the log: see [`Effect::StoreLease`](paxos_core::Effect::StoreLease).
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StoreLease(pub(crate) Duration);

/// To the log: mark the data directory with the format of this version.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct RaiseFormat(pub(crate) FrameworkVersion);

/// The mailbox and the status of the upkeep actor.
pub(crate) struct UpkeepHandle {
    pub(crate) mailbox: Recipient<ForUpkeep>,
    /// It wakes its receivers only if the leader or its fencing number has changed.
    pub(crate) status: watch::Sender<UpkeepStatus>,
    /// Counts the steps of the apply actor. It is odd while the actor works.
    steps: AtomicU64,
    /// When the present call has first reported progress; 0 if it has not.
    advancing_since: AtomicU64,
    call: Arc<CurrentCall>,
    /// When the replica has last waited for a verdict in this run.
    held_at: Mutex<Option<Time>>,
}

impl UpkeepHandle {
    pub(crate) fn new(
        mailbox: Recipient<ForUpkeep>,
        status: UpkeepStatus,
        call: Arc<CurrentCall>,
    ) -> Self {
        UpkeepHandle {
            mailbox,
            status: watch::Sender::new(status),
            steps: AtomicU64::new(0),
            advancing_since: AtomicU64::new(0),
            call,
            held_at: Mutex::default(),
        }
    }

    pub(crate) fn send(&self, input: UpkeepInput) {
        self.mailbox.do_send(ForUpkeep::Input(input));
    }

    /// The status. The actor cannot replace it until the result is dropped.
    pub(crate) fn status(&self) -> watch::Ref<'_, UpkeepStatus> {
        self.status.borrow()
    }

    /// When the replica has last waited for a verdict in this run.
    pub(crate) fn held_at(&self) -> Option<Time> {
        *self.held_at.lock()
    }

    /// Call it before the status is replaced, so that the end of a wait counts too.
    pub(crate) fn note_hold(&self, now: Time) {
        if self.status().drops().wait.is_some() {
            *self.held_at.lock() = Some(now);
        }
    }

    /// Whether the replica awaits a slot, or is in a call that does not return.
    pub(crate) fn is_replica_stuck(&self) -> bool {
        let status = self.status();
        status.is_blocked || status.drops().awaits_slot()
    }

    /// The call that does not return, or the hook that keeps failing.
    pub(crate) fn stuck_call(&self) -> Option<StuckCall> {
        let status = self.status();
        if status.is_blocked {
            return Some(StuckCall::blocked(self.call.place()));
        }
        status.drops().failed_hook.as_ref().map(StuckCall::of_hook)
    }

    /// The slot and the call that the apply actor is in.
    pub(crate) fn call(&self) -> &Arc<CurrentCall> {
        &self.call
    }

    /// The link with the longest timeout.
    pub(crate) fn slowest_link(&self) -> LinkMeasurement {
        let measured = &self.status().links;
        measured.slowest(measured.links().keys().copied())
    }

    /// The apply actor begins an input, a slot or a query.
    pub(crate) fn begin_step(&self) {
        self.advancing_since.store(0, Ordering::Relaxed);
        self.steps.store((self.steps.load(Ordering::Relaxed) | 1) + 2, Ordering::Relaxed);
    }

    /// The present call has reported progress. That counts as a further step.
    pub(crate) fn advance_step(&self, now: impl FnOnce() -> Time) {
        if self.advancing_since.load(Ordering::Relaxed) == 0 {
            self.advancing_since.store(now().0, Ordering::Relaxed);
        }
        self.steps.store(self.steps.load(Ordering::Relaxed) + 2, Ordering::Relaxed);
    }

    /// When the present call has first reported progress.
    pub(crate) fn advancing_since(&self) -> Option<Time> {
        let since = self.advancing_since.load(Ordering::Relaxed);
        (since != 0 && self.step().is_some()).then_some(Time(since))
    }

    /// The apply actor has handled an input, or begins work that may take any time.
    pub(crate) fn become_idle(&self) {
        self.steps.store(self.steps.load(Ordering::Relaxed) & !1, Ordering::Relaxed);
    }

    /// The number of the step that the apply actor is in; `None` if it is idle.
    pub(crate) fn step(&self) -> Option<u64> {
        Some(self.steps.load(Ordering::Relaxed)).filter(|steps| steps & 1 == 1)
    }
}
