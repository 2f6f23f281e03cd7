//! Limits the search for fewer steps, and shows its progress.

use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The time for shrinking the steps of one seed.
pub(super) struct ShrinkBudget {
    seed: u64,
    limit: Duration,
    began: Instant,
    last_shown: Instant,
    runs: usize,
    is_spent: bool,
}

impl ShrinkBudget {
    pub(super) fn new(seed: u64, limit: Duration) -> Self {
        let began = Instant::now();
        ShrinkBudget { seed, limit, began, last_shown: began, runs: 0, is_spent: false }
    }

    /// Whether another run may begin. The simplest failure so far has this many steps.
    pub(super) fn take_run(&mut self, steps: usize) -> bool {
        if self.is_spent {
            return false;
        }
        self.is_spent = self.began.elapsed() >= self.limit;
        if self.is_spent || self.last_shown.elapsed() >= PROGRESS_INTERVAL {
            self.show_progress(steps);
        }
        self.runs += 1;
        !self.is_spent
    }

    /// Whether a run was refused.
    pub(super) fn is_spent(&self) -> bool {
        self.is_spent
    }

    fn show_progress(&mut self, steps: usize) {
        self.last_shown = Instant::now();
        let line = format!(
            "{}: seed {} fails; shrunk to {steps} steps in {} runs, {} of {} s\n",
            thread::current().name().unwrap_or("check"),
            self.seed,
            self.runs,
            self.began.elapsed().as_secs(),
            self.limit.as_secs(),
        );
        // The test harness would hold back the output of `eprintln!` until the test ends.
        io::stderr().write_all(line.as_bytes()).ok();
    }
}
