//! Remembers the refusals of hooks, which have no client to receive them.

use std::collections::BTreeMap;

use super::refusal::ServiceRefusal;

/// A hook keeps failing from this number of refusals on.
const REFUSALS_MIN: u32 = 3;

/// A hook that has returned a refusal in one of its last 32 calls.
#[derive(Clone, Debug)]
pub struct FailedHook {
    /// Its name, such as `on_timer`.
    pub hook: &'static str,
    /// Its last refusal.
    pub reason: ServiceRefusal,
    /// One bit for each call, set for a refusal. The lowest bit is the last call.
    calls: u32,
}

/// The failed hooks of one database. They are no part of the replicated state.
#[derive(Default)]
pub(crate) struct HookFailures {
    by_name: BTreeMap<&'static str, FailedHook>,
    untaken: Option<FailedHook>,
}

impl FailedHook {
    /// Whether the last few calls have all failed.
    pub(crate) fn fails_always(&self) -> bool {
        self.calls.trailing_ones() >= REFUSALS_MIN
    }

    /// Whether several calls have failed, perhaps with successes between them.
    pub(crate) fn fails_often(&self) -> bool {
        self.calls.count_ones() >= REFUSALS_MIN
    }
}

impl HookFailures {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &FailedHook> {
        self.by_name.values()
    }

    /// The first failure since the last call of this method.
    pub(super) fn take(&mut self) -> Option<FailedHook> {
        self.untaken.take()
    }

    pub(super) fn on_success(&mut self, hook: &'static str) {
        if let Some(failed) = self.by_name.get_mut(hook) {
            failed.calls <<= 1;
            if failed.calls == 0 {
                self.by_name.remove(hook);
            }
        }
    }

    pub(super) fn on_refusal(&mut self, hook: &'static str, reason: ServiceRefusal) {
        let earlier = self.by_name.get(hook);
        // A timer fails again in every batch, which would flood the log.
        if !earlier.is_some_and(|earlier| earlier.fails_always() && earlier.reason == reason) {
            reason.log(hook);
        }
        let calls = earlier.map_or(0, |earlier| earlier.calls << 1) | 1;
        let failed = FailedHook { hook, reason, calls };
        self.untaken.get_or_insert_with(|| failed.clone());
        self.by_name.insert(hook, failed);
    }
}
