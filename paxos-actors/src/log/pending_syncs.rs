//! The syncs and commits of a node that have begun and not ended, on any thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The pending syncs. Clones share them, and each thread adds and removes only its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingSyncs(Arc<Mutex<SyncNumbers>>);

#[derive(Debug, Default)]
struct SyncNumbers {
    pending: BTreeSet<u64>,
    last: u64,
}

/// A sync is pending until this is dropped.
#[must_use]
pub(crate) struct PendingSync {
    all: PendingSyncs,
    number: u64,
}

/// For how long each pending sync has lasted, oldest first.
#[derive(Default)]
pub(crate) struct SyncAges(BTreeMap<u64, Duration>);

impl PendingSyncs {
    pub(crate) fn begin(&self) -> PendingSync {
        let mut numbers = self.lock();
        numbers.last += 1;
        let number = numbers.last;
        numbers.pending.insert(number);
        PendingSync { all: self.clone(), number }
    }

    fn lock(&self) -> MutexGuard<'_, SyncNumbers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PendingSync {
    fn drop(&mut self) {
        self.all.lock().pending.remove(&self.number);
    }
}

impl SyncAges {
    /// Adds a step of time, and returns the age of the oldest sync. A clock would also count a
    /// pause of the whole process.
    pub(crate) fn advance(&mut self, syncs: &PendingSyncs, step: Duration) -> Duration {
        let pending = syncs.lock().pending.clone();
        self.0.retain(|number, _| pending.contains(number));
        for number in pending {
            *self.0.entry(number).or_default() += step;
        }
        self.0.values().next().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sync_has_its_own_age() {
        let syncs = PendingSyncs::default();
        let mut ages = SyncAges::default();
        let mut age = || ages.advance(&syncs, Duration::from_secs(1)).as_secs();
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
