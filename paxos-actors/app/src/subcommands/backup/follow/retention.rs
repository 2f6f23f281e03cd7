//! Decides when a base is due, and which files have expired.
//!
//! Invariant: a file expires only if two independent clocks agree. Replicated time follows the
//! monotonic clocks of the leaders, which cannot be set. The other one is the clock of this host.
//! One time server can set all wall clocks wrong at once, and a date far in the future would make
//! every base look old. Replicated time does not count an outage, so files can stay longer than
//! `--keep`, but never shorter.

use std::time::Duration;

use paxos_core::Slot;
use paxos_core::internal::{LogClocks, LogCursor};

use crate::subcommands::backup::folder::BackupFolder;

/// The age of the last slot of a base.
pub(super) struct BaseAge {
    by_log: Duration,
    by_host: Duration,
}

impl BaseAge {
    /// The log has reached `newest`, and the clock of this host shows `now`.
    pub(super) fn of(base: &LogCursor, newest: &LogCursor, now: Duration) -> Self {
        let base = LogClocks::at(base);
        BaseAge {
            by_log: LogClocks::at(newest).time.since(base.time),
            by_host: now.saturating_sub(base.wall.unwrap_or(now)),
        }
    }

    /// An early base costs no data, so one clock is enough for it.
    pub(super) fn longest(&self) -> Duration {
        self.by_log.max(self.by_host)
    }
}

/// The newest intact base before the base `newest` that covers the time `keep`, if it makes older
/// bases superfluous.
pub(super) fn oldest_needed(
    folder: &BackupFolder,
    newest: &LogCursor,
    keep: Duration,
    now: Duration,
) -> Option<Slot> {
    let mut oldest = None;
    for end in folder.bases.range(..newest.next_slot()).skip(1) {
        let Ok((base, _)) = folder.read_base(*end) else { continue };
        let age = BaseAge::of(&base, newest, now);
        if age.by_log < keep {
            break;
        }
        if age.by_host >= keep {
            oldest = Some(*end);
        }
    }
    oldest
}

/// Like [`oldest_needed`], for the newest base of the folder. `keep` may have become shorter.
pub(super) fn oldest_at_start(
    folder: &BackupFolder,
    keep: Duration,
    now: Duration,
) -> Option<Slot> {
    let (newest, _) = folder.read_base(*folder.bases.iter().skip(2).next_back()?).ok()?;
    oldest_needed(folder, &newest, keep, now)
}
