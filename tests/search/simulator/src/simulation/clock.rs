//! The clock of a simulated node, with its own epoch, rate and jumps.

use std::time::Duration;

use paxos_core::{Random, Time};

/// Converts simulated time to the time of a node's clock. The clock never runs backwards.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    offset: u64,
    /// Seconds on this clock per 1,000 simulated seconds.
    rate: u64,
}

impl Clock {
    /// A clock with a random epoch. With `drift`, its rate is between 0.5 and 1.5.
    pub fn draw(random: &mut Random, drift: bool) -> Self {
        let rate = if drift { 500 + random.below(1001) } else { 1000 };
        Clock { offset: random.below(1 << 40), rate }
    }

    /// The time on this clock at a simulated time.
    pub fn time_at(&self, simulated: Time) -> Time {
        Time(self.offset + simulated.0 * self.rate / 1000)
    }

    /// The simulated time that passes from `simulated` until this clock reaches `deadline`.
    pub fn until(&self, deadline: Time, simulated: Time) -> Duration {
        let remaining = deadline.since(self.time_at(simulated)).as_micros() as u64;
        Duration::from_micros((remaining * 1000).div_ceil(self.rate))
    }

    /// Changes the rate without changing the current time on this clock.
    pub fn set_rate(&mut self, rate: u64, simulated: Time) {
        let current = self.time_at(simulated).0;
        self.rate = rate;
        self.offset = current.saturating_sub(simulated.0 * rate / 1000);
    }

    /// Moves the clock back as if it had stopped for this simulated duration.
    pub fn stop_for(&mut self, duration: Duration) {
        self.offset = self.offset.saturating_sub(duration.as_micros() as u64 * self.rate / 1000);
    }

    /// Moves the clock forward.
    pub fn jump(&mut self, by: Duration) {
        self.offset += by.as_micros() as u64;
    }
}
