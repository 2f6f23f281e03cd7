//! Decides when and where a node starts again after a failure of its service.
//!
//! An embedded node and `dev` restart within their process, where a poisoned lock would make valid
//! commands fail. So after its first panic, such a process gives up at a panic that names a
//! poisoned lock, or in a slot that it has completed. It first clears the blame in its note, or the
//! next process would drop that command. No rule detects a half-updated static.

use std::io;
use std::time::Duration;

use paxos_core::Slot;
use serde::{Deserialize, Serialize};

use crate::runtime::service::panics::POISON_TEXTS;

/// The pause before a restart doubles from the first to the second value, while the service fails
/// in the same slot.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pause after a failure of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPause {
    /// The highest slot in which the service has failed.
    pub(super) slot: Slot,
    pub(super) length: Duration,
}

/// Restarts a node as a new process. Nothing that a panic has left in a static outlasts that.
pub struct ProcessRestart {
    /// The pause with which this process begins, if it has replaced another one.
    pub inherited: Option<RestartPause>,
    /// Replaces this process by one that inherits the pause. It returns only if that fails.
    pub replace: Box<dyn Fn(RestartPause) -> io::Error + Send + Sync>,
}

impl RestartPause {
    /// The pause after a failure in `slot`. A failure in a higher slot than the `last` one shows
    /// that the earlier slots have completed.
    pub(super) fn after(last: Option<Self>, slot: Slot) -> Self {
        match last {
            Some(last) if slot <= last.slot => {
                RestartPause { length: PAUSE_MAX.min(2 * last.length), ..last }
            }
            _ => RestartPause { slot, length: PAUSE_MIN },
        }
    }

    /// Whether a further panic in the same process stems from something that an earlier one has
    /// broken. A restart within that process would then blame valid commands.
    ///
    /// The first panic never counts, whatever its text. So each new process gets as far as a
    /// [hold](paxos_core::internal::SlotHold), and a command that only quotes such a text is still
    /// dropped.
    pub(super) fn explains(self, slot: Slot, panic: &str) -> bool {
        // This process has completed each slot below that of the earlier failure.
        slot < self.slot || POISON_TEXTS.iter().any(|text| panic.contains(text))
    }

    /// The reason for any caller. It omits the message of the failure, which can quote the state.
    pub(super) fn reason(self) -> String {
        format!(
            "it restarts, because its service has failed in or after slot {}: if this lasts, read \
             its log, and correct the service",
            self.slot.0
        )
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::{LazyLock, Mutex, Once, RwLock};

    use super::*;

    #[test]
    fn the_pause_doubles_within_a_slot_and_begins_anew_in_a_later_one() {
        let mut last = None;
        let slots = [7, 7, 7, 5, 7, 7, 7, 7, 8, 8];
        let millis = slots.map(|slot| {
            let pause = RestartPause::after(last, Slot(slot));
            last.insert(pause).length.as_millis()
        });
        assert_eq!(millis, [100, 200, 400, 800, 1600, 3200, 5000, 5000, 100, 200]);
    }

    /// The message of the second panic of a call.
    fn second_panic(call: impl Fn()) -> String {
        catch_unwind(AssertUnwindSafe(&call)).unwrap_err();
        let panic = catch_unwind(AssertUnwindSafe(&call)).unwrap_err();
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or(panic.downcast_ref().copied()).unwrap().to_owned()
    }

    #[test]
    fn an_earlier_panic_explains_poison_and_a_failure_in_a_completed_slot() {
        let first = RestartPause::after(None, Slot(7));
        assert!(first.explains(Slot(6), "a bug"));
        assert!(!first.explains(Slot(7), "a bug") && !first.explains(Slot(8), "a bug"));

        let mutex = Mutex::new(None::<u8>);
        let lock = RwLock::new(None::<u8>);
        let once = Once::new();
        let lazy = LazyLock::<u8>::new(|| panic!("a bug"));
        for panic in [
            second_panic(|| assert_eq!(mutex.lock().unwrap().expect("a bug"), 1)),
            second_panic(|| {
                let held = lock.write().unwrap_or_else(|why| panic!("{why}"));
                assert!(held.is_some(), "a bug");
            }),
            second_panic(|| once.call_once(|| panic!("a bug"))),
            second_panic(|| assert_eq!(*lazy, 1)),
        ] {
            assert!(first.explains(Slot(8), &panic), "{panic}");
        }
    }
}
