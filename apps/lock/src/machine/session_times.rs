//! The time limits of a lock session, session numbers, and fencing tokens.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::machine::error::LockServiceError;
use crate::machine::limits;

pub use crate::machine::ids::{LockSession, Token};

/// How much faster one clock may run than another, in percent. This is the default drift bound of a
/// membership.
const DRIFT_PERCENT: u32 = 5;

/// The time limits of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionTimes {
    /// The session expires if it is not renewed for this long. Measured on the holder's clock from
    /// the moment the last acknowledged renewal was sent. All work under the lock must have stopped
    /// by then.
    pub ttl: Duration,
    /// How long before the end of the ttl the holder must begin to stop its work.
    pub grace: Duration,
}

impl SessionTimes {
    /// The shortest ttl. With a shorter one, a change of leader would cost locks.
    pub const TTL_MIN: Duration = limits::TTL_MIN;
    /// The longest ttl.
    pub const TTL_MAX: Duration = limits::TTL_MAX;

    /// Returns the times if they are within the limits.
    ///
    /// # Errors
    /// [`LockServiceError::BadTimes`].
    pub fn checked(self) -> Result<SessionTimes, LockServiceError> {
        let valid = (Self::TTL_MIN..=Self::TTL_MAX).contains(&self.ttl) && self.grace < self.ttl;
        if valid { Ok(self) } else { Err(LockServiceError::BadTimes) }
    }

    /// How long the service waits for a renewal before it grants the session's locks again. This is
    /// longer than the ttl on the holder's clock, for any two clocks within the drift bound.
    /// From version 3 on, the service waits at most 1.75 times the ttl.
    pub fn span(self) -> Duration {
        self.ttl.saturating_add(self.ttl * DRIFT_PERCENT / 100).saturating_add(self.grace)
    }
}

impl Default for SessionTimes {
    fn default() -> Self {
        SessionTimes { ttl: Duration::from_secs(10), grace: Duration::from_secs(3) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_waits_longer_than_the_ttl_on_the_slowest_clock() {
        let times = SessionTimes::default();
        assert_eq!(times.span(), Duration::from_millis(13_500));
        assert!(times.checked().is_ok());
    }

    #[test]
    fn times_out_of_range_are_rejected() {
        let times = |ttl, grace| {
            SessionTimes { ttl: Duration::from_millis(ttl), grace: Duration::from_millis(grace) }
                .checked()
        };
        assert!(times(500, 0).is_ok());
        assert_eq!(times(499, 0), Err(LockServiceError::BadTimes));
        assert_eq!(times(1_000, 1_000), Err(LockServiceError::BadTimes));
        assert_eq!(times(24 * 3_600_000 + 1, 0), Err(LockServiceError::BadTimes));
        let forever = SessionTimes { ttl: Duration::MAX, grace: Duration::ZERO };
        assert_eq!(forever.checked(), Err(LockServiceError::BadTimes));
    }
}
