//! The wait of a restored service. The old cluster may have granted any lock after the backup, and
//! such a holder works until its ttl ends. So the service grants nothing for that long.
//!
//! The wait does not depend on the version of the service, because a restored cluster begins in the
//! version of its backup. No slot of an earlier release has such a wait: only
//! [`on_restore`](paxos_actors::StateMachine::on_restore) begins one.

use std::time::Duration;

use paxos_actors::Time;

use crate::machine::locks::{LockTable, Note};
use crate::machine::session_times::SessionTimes;

/// The shortest wait is the default ttl: sessions from after the backup are not known.
const WAIT_MIN: Duration = Duration::from_secs(10);

/// A ttl can be a day, and such a wait would be an outage. Only the token protects a longer grant.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A change of leader loses the time since the last step of the service, so the wait has a step at
/// least this often.
const STEP_INTERVAL: Duration = Duration::from_secs(1);

/// Remembers a ttl for the next restore, if it is the longest so far.
pub(crate) fn note_ttl(locks: &mut LockTable, ttl: Duration) {
    let micros = ttl.min(WAIT_MAX).as_micros() as u64;
    if locks.note(Note::LongestTtl) < Some(micros) {
        locks.set_note(Note::LongestTtl, Some(micros));
    }
}

/// Begins the wait. `of_sessions` is the longest ttl of the open sessions, which is all that a
/// version before 5 knows.
pub(crate) fn begin(locks: &mut LockTable, now: Time, of_sessions: Duration) {
    let noted = Duration::from_micros(locks.note(Note::LongestTtl).unwrap_or_default());
    let times = SessionTimes { ttl: noted.max(of_sessions), grace: Duration::ZERO };
    let end = now.after(times.span().clamp(WAIT_MIN, WAIT_MAX));
    locks.set_note(Note::WaitEnd, Some(end.0));
}

/// Extends the wait by a time that must not count, because two leaders have measured it.
pub(crate) fn postpone(locks: &mut LockTable, by: Duration) {
    if let Some(end) = locks.note(Note::WaitEnd) {
        locks.set_note(Note::WaitEnd, Some(Time(end).after(by).0));
    }
}

/// When the wait needs its next step; `None` if the service does not wait.
pub(crate) fn next_deadline(locks: &LockTable, last_step: Time) -> Option<Time> {
    locks.note(Note::WaitEnd).map(|end| Time(end).min(last_step.after(STEP_INTERVAL)))
}

/// Ends the wait if it is over. Returns the locks for which sessions have queued.
pub(crate) fn end_if_over(locks: &mut LockTable, now: Time) -> Vec<String> {
    if locks.note(Note::WaitEnd).is_none_or(|end| now < Time(end)) {
        return Vec::new();
    }
    locks.set_note(Note::WaitEnd, None);
    let wanted = locks.with_prefix_after("", "").filter(|(_, lock)| !lock.queue.is_empty());
    wanted.map(|(name, _)| name.clone()).collect()
}
