//! The limits of the service. The tables enforce them, and the errors name them.

use std::time::Duration;

/// Maximum length of a lock name, in bytes.
pub const NAME_MAX: usize = 200;
/// Maximum number of locks in the table: held locks, and free locks with a stored last token.
pub const LOCKS_MAX: usize = 65_536;
/// Maximum number of sessions in the queue of one lock.
pub const QUEUE_MAX: usize = 4_096;

/// Maximum number of open sessions.
pub const SESSIONS_MAX: usize = 16_384;
/// Maximum number of locks that one session holds or waits for.
pub const NAMES_MAX: usize = 64;
/// The shortest ttl of a session.
pub(crate) const TTL_MIN: Duration = Duration::from_millis(500);
/// The longest ttl of a session.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of commands with a start in their current period.
pub const STARTS_MAX: usize = 16_384;
/// The shortest period.
pub const PERIOD_MIN: Duration = Duration::from_secs(1);
/// The longest period.
pub const PERIOD_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
