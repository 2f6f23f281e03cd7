//! Decides when a stored export gives its space back. A ready store reserves room for only one.

use std::time::Duration;

use paxos_core::{Slot, Time};

use crate::runtime::snapshot_status::ExportStatus;

/// An export has no reader after this time without a chunk.
const UNUSED_AFTER: Duration = Duration::from_secs(60);

/// A reader gets this long to ask for the first chunk of a new export, or for the last one again.
const READER_GRACE: Duration = Duration::from_secs(2);

/// How a new export gets its room on a disk that has none to spare.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ExportRoom {
    /// It takes the room of compactions, and fails if that is too small.
    Borrow,
    Wait,
    RemoveStored,
}

impl ExportRoom {
    pub(super) fn of(status: &ExportStatus, now: Time) -> Self {
        if !has_removable(status, status.durable_end) || is_being_copied(status, now) {
            ExportRoom::Borrow
        } else if now < status.used_at.after(READER_GRACE) {
            ExportRoom::Wait
        } else {
            ExportRoom::RemoveStored
        }
    }
}

pub(super) fn is_being_copied(status: &ExportStatus, now: Time) -> bool {
    status.is_partly_sent && now < status.used_at.after(UNUSED_AFTER)
}

/// The end up to which exports are due for removal. The newest one stays unless the disk is short:
/// a rewrite of the database then needs its room to free the space of deletions.
pub(super) fn unused_through(status: &ExportStatus, now: Time, is_short: bool) -> Option<Slot> {
    let through = if is_short { status.end } else { Slot(status.end.0.saturating_sub(1)) };
    let is_unused = !status.is_pending() && now >= status.used_at.after(UNUSED_AFTER);
    (is_unused && has_removable(status, through)).then_some(through)
}

fn has_removable(status: &ExportStatus, through: Slot) -> bool {
    status.oldest_end.is_some_and(|oldest| oldest <= through.min(status.durable_end))
}

#[cfg(test)]
mod tests {
    use super::ExportRoom::{Borrow, RemoveStored, Wait};
    use super::*;

    fn one_export() -> ExportStatus {
        let end = Slot(9);
        ExportStatus { end, oldest_end: Some(end), durable_end: end, ..ExportStatus::default() }
    }

    fn rooms(status: ExportStatus) -> [ExportRoom; 3] {
        [Duration::ZERO, READER_GRACE, UNUSED_AFTER]
            .map(|elapsed| ExportRoom::of(&status, Time(0).after(elapsed)))
    }

    #[test]
    fn a_new_export_takes_no_file_from_a_reader() {
        assert_eq!(rooms(one_export()), [Wait, RemoveStored, RemoveStored]);
        let copied = ExportStatus { is_partly_sent: true, ..one_export() };
        assert_eq!(rooms(copied), [Borrow, Borrow, RemoveStored]);
    }

    #[test]
    fn a_fetched_export_stays_until_the_database_has_its_slots() {
        let fetched = ExportStatus { durable_end: Slot(8), ..one_export() };
        assert_eq!(rooms(fetched), [Borrow, Borrow, Borrow]);
        assert_eq!(unused_through(&fetched, Time(0).after(UNUSED_AFTER), true), None);
    }

    #[test]
    fn the_newest_export_stays_unless_the_disk_is_short() {
        let later = Time(0).after(UNUSED_AFTER);
        assert_eq!(unused_through(&one_export(), later, false), None);
        assert_eq!(unused_through(&one_export(), later, true), Some(Slot(9)));
        assert_eq!(unused_through(&one_export(), Time(0), true), None);
    }
}
