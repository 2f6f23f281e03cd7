//! Why a node cannot use its database.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use paxos_core::Slot;
use thiserror::Error;

use crate::log::error::LOST_DATA_ADVICE;
use crate::shortage;

/// Why a node cannot use its database. The node stops, or does not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DatabaseError {
    /// A call has failed.
    #[error("the database in {} failed: {source}. {}", path.display(), advice(source))]
    Io {
        /// The folder of the database.
        path: PathBuf,
        /// The error of the service or the system.
        source: io::Error,
    },
    /// The database has no valid position of this cluster.
    #[error(
        "the database in {} belongs to another cluster, or its position is damaged: move that \
         folder away",
        path.display()
    )]
    Foreign {
        /// The folder of the database.
        path: PathBuf,
    },
    /// The folder of the database is a symbolic link.
    #[error(
        "{} is a link, but an import replaces this folder: put the database there, and the whole \
         data directory on the other disk",
        path.display()
    )]
    Linked {
        /// The link.
        path: PathBuf,
    },
    /// The log no longer has the slots that the database lacks.
    #[error(
        "the database in {} is missing or too old: it ends before slot {}, and the log begins \
         with slot {}. Put the right one back, or copy that of another node while it is stopped. \
         Otherwise the {LOST_DATA_ADVICE}",
        path.display(), next.0, trimmed.0
    )]
    Behind {
        /// The folder of the database.
        path: PathBuf,
        /// The first slot that the database lacks.
        next: Slot,
        /// The log is trimmed below this slot.
        trimmed: Slot,
    },
}

/// The files of a database are certainly damaged. Return it from
/// [`open`](crate::DiskStateMachine::open) with `.into()`: a node that may
/// [rejoin](crate::NodeBuilder::rejoin) then gives up its whole data directory.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct DatabaseDamage(String);

impl DatabaseDamage {
    /// Damage with this description.
    pub fn new(reason: impl ToString) -> Self {
        DatabaseDamage(reason.to_string())
    }

    pub(crate) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<DatabaseDamage>())
    }
}

impl From<DatabaseDamage> for io::Error {
    fn from(damage: DatabaseDamage) -> Self {
        io::Error::other(damage)
    }
}

/// A store reports an error of its disk without the number of the system.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct StoreDiskError(pub String);

/// An error of the service in a slot. Its text begins with that place.
#[derive(Debug, Error)]
#[error("{0}")]
struct SlotError(String);

impl DatabaseError {
    /// Whether the service may have caused it, and not the disk.
    pub(crate) fn is_of_service(&self) -> bool {
        matches!(self, DatabaseError::Io { source, .. } if !is_of_disk(source))
    }

    /// Whether the service has caused it in a slot.
    pub(crate) fn is_in_slot(&self) -> bool {
        let DatabaseError::Io { source, .. } = self else { return false };
        source.get_ref().is_some_and(|cause| cause.is::<SlotError>())
    }
}

/// The error with another text. An error of the disk remains one.
pub(crate) fn reworded(error: &io::Error, text: String) -> io::Error {
    if is_of_disk(error) {
        io::Error::new(error.kind(), StoreDiskError(text))
    } else {
        io::Error::new(error.kind(), text)
    }
}

/// The error with its place in the log.
pub(crate) fn located(error: &io::Error, place: &str) -> io::Error {
    let text = format!("{place}: {error}");
    if is_of_disk(error) {
        reworded(error, text)
    } else {
        io::Error::new(error.kind(), SlotError(text))
    }
}

/// After such an error the next command would fail too, so none is blamed for it.
pub fn is_of_disk(error: &io::Error) -> bool {
    use ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    let is_of_system = error.raw_os_error().is_some() && error.kind() != ErrorKind::OutOfMemory;
    is_of_system
        || matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem)
        || error.get_ref().is_some_and(|cause| cause.is::<StoreDiskError>())
        || DatabaseDamage::is_cause_of(error)
}

fn advice(error: &io::Error) -> String {
    if shortage::is_cause_of(error) {
        return shortage::advice();
    }
    if DatabaseDamage::is_cause_of(error) {
        return "It is damaged: check the disk, move that folder away, and restart the node"
            .to_owned();
    }
    "Check the disk and its free space, and restart the node. If the database is damaged, move \
     that folder away first. If every replica fails twice in a new command, the cluster can drop \
     it. To avoid that outage, the service must return this error as a reply"
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_disk_is_no_fault_of_the_service_in_any_place() {
        let failed = |source| DatabaseError::Io { path: "database".into(), source };
        let of_disk = io::Error::from_raw_os_error(5);
        for error in [located(&of_disk, "in slot 7"), reworded(&of_disk, "in a commit".into())] {
            let error = failed(error);
            assert!(!error.is_of_service() && !error.is_in_slot(), "{error}");
        }
        let of_service = io::Error::other("no such table");
        assert!(failed(located(&of_service, "in slot 7")).is_in_slot());
        let elsewhere = failed(of_service);
        assert!(elsewhere.is_of_service() && !elsewhere.is_in_slot());
    }

    #[test]
    fn certain_damage_gets_no_advice_about_commands() {
        let text = |source| DatabaseError::Io { path: "database".into(), source }.to_string();
        assert!(text(DatabaseDamage::new("a wrong page").into()).ends_with("restart the node"));
        assert!(text(io::Error::other("no such table")).ends_with("as a reply"));
    }
}
