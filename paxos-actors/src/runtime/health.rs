//! The condition of a node's replica, and the alarms about it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use paxos_core::{AcceptedEncodings, DiskCondition, DivergenceCheck, KeyUsage};

/// The alarm while [`ReplicaHealth::is_blocked`].
pub(crate) const BLOCKED: &str = "a call into the service does not return, so this node applies \
    no commands. If that does not end, restart the node";

/// What the apply actor, the snapshot store and the log report about themselves.
pub(crate) struct ReplicaHealth {
    pub(crate) divergence: Mutex<DivergenceCheck>,
    /// Why the last snapshot was discarded, if it was.
    pub(crate) unreadable_snapshot: Mutex<Option<String>>,
    /// `None` on a witness.
    pub(crate) encodings: Mutex<Option<AcceptedEncodings>>,
    /// `None` on a witness.
    pub(crate) keys: Mutex<Option<KeyUsage>>,
    pub(crate) disk: Mutex<DiskCondition>,
    /// Counts the steps of the apply actor. It is odd while the actor works.
    steps: AtomicU64,
    is_blocked: AtomicBool,
}

impl ReplicaHealth {
    pub(crate) fn new(divergence: DivergenceCheck) -> Self {
        ReplicaHealth {
            divergence: Mutex::new(divergence),
            unreadable_snapshot: Mutex::default(),
            encodings: Mutex::default(),
            keys: Mutex::default(),
            disk: Mutex::default(),
            steps: AtomicU64::new(0),
            is_blocked: AtomicBool::new(false),
        }
    }

    /// The apply actor begins an input, a slot or a query. No other thread writes the counter.
    pub(crate) fn begin_step(&self) {
        self.steps.store((self.steps.load(Ordering::Relaxed) | 1) + 2, Ordering::Relaxed);
    }

    /// The apply actor has handled an input.
    pub(crate) fn become_idle(&self) {
        self.steps.store(self.steps.load(Ordering::Relaxed) & !1, Ordering::Relaxed);
    }

    /// The number of the step that the apply actor is in; `None` if it is idle.
    pub(crate) fn step(&self) -> Option<u64> {
        Some(self.steps.load(Ordering::Relaxed)).filter(|steps| steps & 1 == 1)
    }

    /// Whether one step has lasted for [`NodeSettings::blocked_after`](crate::NodeSettings).
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
    }

    /// Returns whether this is a change.
    pub(crate) fn set_blocked(&self, is_blocked: bool) -> bool {
        self.is_blocked.swap(is_blocked, Ordering::Relaxed) != is_blocked
    }

    /// The condition for the election role. A blocked replica counts as a stalled disk: in both
    /// cases the node completes no commands, and another one should lead.
    pub(crate) fn condition(&self) -> DiskCondition {
        match *self.disk.lock() {
            DiskCondition::Healthy if self.is_blocked() => DiskCondition::Stalled,
            disk => disk,
        }
    }

    pub(crate) fn alarms(&self) -> Vec<String> {
        let mut alarms: Vec<_> = self.divergence.lock().found().map(ToString::to_string).collect();
        alarms.extend(self.unreadable_snapshot.lock().clone());
        alarms.extend(self.is_blocked().then(|| BLOCKED.to_owned()));
        alarms
    }
}
