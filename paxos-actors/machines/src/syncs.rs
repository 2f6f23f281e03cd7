//! The simulated duration of disk syncs.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::Random;

/// On average, one sync out of this many starts a slow period.
const SLOW_ONE_IN: u64 = 50;

/// The maximum number of syncs in a slow period.
const SLOW_SYNCS: u64 = 20;

/// How one disk differs from the others.
#[derive(Default)]
pub struct DiskDelays {
    /// The duration of the next write, if the disk stalls.
    pub next_stall: Option<Duration>,
    /// Replaces the durations of the run.
    pub durations: Option<Range<Duration>>,
}

/// Generates the durations of syncs for all disks of a run.
#[derive(Clone)]
pub struct Syncs {
    durations: Range<Duration>,
    slow: Arc<AtomicBool>,
    slowed: Arc<AtomicU64>,
}

impl Syncs {
    /// A sync takes one of these durations. With `slow`, several in a row sometimes take ten times
    /// as long.
    pub fn new(durations: Range<Duration>, slow: bool) -> Self {
        Syncs { durations, slow: Arc::new(AtomicBool::new(slow)), slowed: Arc::default() }
    }

    /// The generator for one disk.
    pub fn for_disk(
        &self,
        seed: u64,
        delays: Arc<Mutex<DiskDelays>>,
    ) -> Box<dyn FnMut() -> Duration> {
        let mut random = Random::new(seed);
        let mut slow_syncs_left = 0;
        let durations = self.durations.clone();
        let slow = self.slow.clone();
        let slowed = self.slowed.clone();
        Box::new(move || {
            let mut delays = delays.lock();
            let Range { start, end } = *delays.durations.as_ref().unwrap_or(&durations);
            let duration = start + random.duration_below(end - start);
            if let Some(stall) = delays.next_stall.take() {
                return stall;
            }
            if slow_syncs_left == 0 && random.below(SLOW_ONE_IN) == 0 {
                slow_syncs_left = 1 + random.below(SLOW_SYNCS);
            }
            if slow_syncs_left == 0 || !slow.load(Ordering::Relaxed) {
                return duration;
            }
            slow_syncs_left -= 1;
            slowed.fetch_add(1, Ordering::Relaxed);
            duration * 10
        })
    }

    /// Ends all slow periods.
    pub fn heal(&self) {
        self.slow.store(false, Ordering::Relaxed);
    }

    /// The number of slow syncs.
    pub fn slowed(&self) -> u64 {
        self.slowed.load(Ordering::Relaxed)
    }
}
