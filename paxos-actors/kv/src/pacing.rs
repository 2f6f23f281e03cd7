//! Makes compactions leave a part of a slow disk to the log.
//!
//! All nodes compact at about the same time, so no quorum is free of it. A compaction that outruns
//! its disk would queue a whole table before each sync of the log.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// After this many bytes, a compaction waits for the sync that is running.
const STEP_BYTES: usize = 2 << 20;

/// A sync that takes longer is followed by a pause as long as the excess.
const QUICK_SYNC: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// On a file system that discards freed blocks, syncs wait for removals.
const REMOVED_BYTES_PER_SECOND: f64 = 256e6;

#[derive(Default)]
pub(crate) struct CompactionPace {
    /// Held during a sync of the new tables, and the pause after it. fjall needs a mutex that is
    /// unwind safe.
    syncing: Mutex<()>,
    is_urgent: AtomicBool,
}

impl CompactionPace {
    /// While commands wait for compactions, those run at full speed.
    pub(crate) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    /// Runs a sync of the tables that a compaction is writing.
    pub(crate) fn sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        if self.is_urgent.load(Ordering::Relaxed) {
            return sync();
        }
        let _syncing = self.syncing.lock();
        let began = Instant::now();
        let result = sync();
        thread::sleep(began.elapsed().saturating_sub(QUICK_SYNC).min(PAUSE_MAX));
        result
    }

    /// May wait, and then resets the bytes that the compaction has written.
    pub(crate) fn on_written(&self, bytes: &mut usize) {
        if *bytes >= STEP_BYTES {
            *bytes = 0;
            drop(self.syncing.lock());
        }
    }

    pub(crate) fn pause_after_removal(&self, bytes: u64) -> Duration {
        if self.is_urgent.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        Duration::from_secs_f64(bytes as f64 / REMOVED_BYTES_PER_SECOND).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Whether a compaction gets past these bytes while a sync lasts for at most `patience`.
    fn passes_a_sync(pace: &CompactionPace, mut bytes: usize, patience: Duration) -> bool {
        let (report, passed) = mpsc::channel();
        thread::scope(|scope| {
            pace.sync(|| {
                scope.spawn(move || {
                    pace.on_written(&mut bytes);
                    report.send(()).unwrap();
                });
                passed.recv_timeout(patience).is_ok()
            })
        })
    }

    #[test]
    fn a_compaction_stays_one_step_ahead_of_its_syncs() {
        let pace = CompactionPace::default();
        assert!(passes_a_sync(&pace, STEP_BYTES - 1, Duration::from_secs(60)));
        assert!(!passes_a_sync(&pace, STEP_BYTES, Duration::from_millis(100)));
        assert_eq!(pace.pause_after_removal(32_000_000), Duration::from_millis(125));
    }

    #[test]
    fn an_urgent_compaction_never_waits() {
        let pace = CompactionPace::default();
        pace.set_urgent(true);
        assert!(passes_a_sync(&pace, STEP_BYTES, Duration::from_secs(60)));
        assert_eq!(pace.pause_after_removal(32_000_000), Duration::ZERO);
    }
}
