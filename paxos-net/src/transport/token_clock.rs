//! The clock by which the tokens in retry packets expire.

use std::time::{SystemTime, UNIX_EPOCH};

use quinn::TimeSource;
use tokio::time::Instant;

/// Follows the clock of the runtime, which can be virtual. By default, quinn reads the date of the
/// host. The start does not matter: only the configuration that made a token can read it.
pub(crate) struct TokenClock {
    since: Instant,
}

impl TokenClock {
    pub(crate) fn new() -> Self {
        TokenClock { since: Instant::now() }
    }
}

impl TimeSource for TokenClock {
    fn now(&self) -> SystemTime {
        UNIX_EPOCH + self.since.elapsed()
    }
}
