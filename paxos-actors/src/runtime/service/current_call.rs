//! The call into the service that a replica is in. Other threads read it while the call does not
//! return, when the replica can send no message.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use paxos_core::Slot;

/// The hooks that a slot can call.
const HOOKS: [&str; 5] =
    ["on_leader_change", "on_session_end", "next_deadline", "on_timer", "on_upgrade"];

/// The values of [`CurrentCall::call`]. Hooks and commands add their index to the last two.
const OUTSIDE_SLOTS: u64 = 0;
const BEFORE_CALLS: u64 = 1;
const FIRST_HOOK: u64 = 2;
const FIRST_COMMAND: u64 = FIRST_HOOK + HOOKS.len() as u64;

thread_local! {
    /// Set while this thread applies a slot of a node.
    static PUBLISHED: RefCell<Option<Arc<CurrentCall>>> = const { RefCell::new(None) };
}

/// A call into the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceCall {
    /// The command with this index in its batch.
    Command(u32),
    Hook(&'static str),
}

/// A slot, and the last call that has begun in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallPlace {
    pub(crate) slot: Slot,
    pub(crate) call: Option<ServiceCall>,
}

/// Only the thread that applies slots writes it. The two values fit together once a call lasts.
#[derive(Debug, Default)]
pub(crate) struct CurrentCall {
    slot: AtomicU64,
    call: AtomicU64,
}

impl CurrentCall {
    /// Publishes this slot, and each call that `apply` begins.
    pub(crate) fn in_slot<T>(self: &Arc<Self>, slot: Slot, apply: impl FnOnce() -> T) -> T {
        self.slot.store(slot.0, Ordering::Relaxed);
        self.call.store(BEFORE_CALLS, Ordering::Relaxed);
        PUBLISHED.set(Some(self.clone()));
        let applied = apply();
        PUBLISHED.set(None);
        self.call.store(OUTSIDE_SLOTS, Ordering::Relaxed);
        applied
    }

    /// `None` outside of a slot, as during a query.
    pub(crate) fn place(&self) -> Option<CallPlace> {
        let call = match self.call.load(Ordering::Relaxed) {
            OUTSIDE_SLOTS => return None,
            BEFORE_CALLS => None,
            hook @ ..FIRST_COMMAND => Some(ServiceCall::Hook(HOOKS[(hook - FIRST_HOOK) as usize])),
            command => Some(ServiceCall::Command((command - FIRST_COMMAND) as u32)),
        };
        Some(CallPlace { slot: self.last_slot(), call })
    }

    /// The slot that has begun last, whether or not it has ended.
    pub(crate) fn last_slot(&self) -> Slot {
        Slot(self.slot.load(Ordering::Relaxed))
    }
}

/// Does nothing outside of [`CurrentCall::in_slot`].
pub(super) fn publish(call: ServiceCall) {
    PUBLISHED.with_borrow(|published| {
        let Some(published) = published else { return };
        let number = match call {
            ServiceCall::Command(index) => FIRST_COMMAND + u64::from(index),
            ServiceCall::Hook(name) => {
                let index = HOOKS.iter().position(|hook| *hook == name);
                FIRST_HOOK + index.expect("the table has every hook") as u64
            }
        };
        published.call.store(number, Ordering::Relaxed);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_is_visible_only_during_its_slot() {
        let current = Arc::<CurrentCall>::default();
        let commands = [0, u32::MAX].map(ServiceCall::Command);
        current.in_slot(Slot(7), || {
            assert_eq!(current.place(), Some(CallPlace { slot: Slot(7), call: None }));
            for call in HOOKS.map(ServiceCall::Hook).into_iter().chain(commands) {
                publish(call);
                assert_eq!(current.place().unwrap().call, Some(call));
            }
        });
        publish(commands[0]);
        assert_eq!((current.place(), current.last_slot()), (None, Slot(7)));
    }
}
