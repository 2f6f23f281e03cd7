//! The syncs and commits of a node that have begun and not ended, on any thread.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// For how long each pending sync has lasted, oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingSyncs(Arc<Mutex<BTreeMap<u64, Duration>>>);

/// A sync is pending until this is dropped.
#[must_use]
pub(crate) struct PendingSync {
    all: PendingSyncs,
    number: u64,
}

impl PendingSyncs {
    pub(crate) fn begin(&self) -> PendingSync {
        let mut pending = self.lock();
        let number = pending.last_key_value().map_or(0, |(last, _)| last + 1);
        pending.insert(number, Duration::ZERO);
        PendingSync { all: self.clone(), number }
    }

    /// Adds a step of time, and returns the age of the oldest sync. A clock would also count a
    /// pause of the whole process.
    pub(crate) fn advance(&self, step: Duration) -> Duration {
        let mut pending = self.lock();
        for lasted in pending.values_mut() {
            *lasted += step;
        }
        pending.values().next().copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PendingSync {
    fn drop(&mut self) {
        self.all.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sync_has_its_own_age() {
        let syncs = PendingSyncs::default();
        let age = || syncs.advance(Duration::from_secs(1)).as_secs();
        let first = syncs.begin();
        assert_eq!(age(), 1);
        drop(syncs.begin());
        assert_eq!(age(), 2);
        let second = syncs.begin();
        drop(first);
        assert_eq!(age(), 1);
        drop(second);
        assert_eq!(age(), 0);
    }
}
