//! The durable log of a node. It stores promises and accepted values, and syncs them before any
//! message that depends on them is sent. It is not a general store: records are appended in
//! *groups* (batches that are written and synced together), read when the node starts or needs
//! old values, and trimmed at the beginning.
//!
//! [`format()`] creates a data directory and [`Log::open`] reads it. [`Log::append`] writes one
//! group and syncs it. [`Log::idle`] marks the last group as synced when there is nothing else to
//! write. [`Log::release`] removes trimmed segments from the log, so that their files can be
//! reused. [`Inspection`] reads a log without writing. All of them access the disk through
//! [`Disk`]: [`Directory`] is a real directory, [`MemoryDisk`] is a disk in memory that a simulator
//! can crash and damage.
//!
//! [`RetainedLog`] keeps trimmed segments for nodes that catch up, and [`ChosenReader`] reads them.
//!
//! `docs/internals/storage-format.md` in the repository describes the files.

mod checksum;
pub(crate) mod chosen_reader;
pub(crate) mod difference;
pub(crate) mod directory;
pub(crate) mod disk;
pub(crate) mod drop_files;
pub(crate) mod error;
pub(crate) mod evicted;
pub(crate) mod frame;
pub(crate) mod identity;
pub(crate) mod inspection;
pub(crate) mod known_commands;
pub(crate) mod known_methods;
pub(crate) mod lock;
pub(crate) mod memory;
mod own_files;
mod parallel;
mod partial;
mod pending_syncs;
mod read_check;
mod read_times;
mod recovery;
pub(crate) mod results;
pub(crate) mod retained;
mod salvage;
mod segment;
pub(crate) mod segment_report;
mod slot_index;
pub(crate) mod snapshot_content;
mod snapshot_file;
pub(crate) mod snapshots;
pub(crate) mod staging;
pub(crate) mod stored_gate;
mod system;
pub(crate) mod writer;

pub(crate) use checksum::FrameKey;
pub use chosen_reader::ChosenReader;
pub(crate) use chosen_reader::is_temporary;
pub use directory::Directory;
pub use disk::{Disk, DiskError, DiskOperation};
pub use error::{FormatError, LogError, OpenError};
pub use frame::FrameError;
pub use identity::{DataIdentity, format, format_for_rejoin};
pub(crate) use identity::{
    FormatHeader, belongs_to_log, read as read_identity, read_any as read_any_identity,
    replace_file, replace_identity,
};
pub use inspection::Inspection;
pub(crate) use lock::LOCK;
pub use lock::{DirectoryLock, LockError};
pub(crate) use own_files::{FileChange, FileChecks, IDENTITY, OwnFiles};
pub(crate) use pending_syncs::{PendingSync, SyncAges};
pub use retained::{LogReaderId, RetainedLog};
pub(crate) use salvage::salvage;
pub use segment::SEGMENT_BYTES_MAX;
pub(crate) use segment::{is_log_file, is_spare};
pub use snapshot_content::SnapshotContent;
pub(crate) use snapshot_content::split_export;
pub(crate) use snapshot_file::{end_of as snapshot_end, name_of as snapshot_name};
pub(crate) use snapshots::state_file::StateFile;
pub use snapshots::{
    ChunkResult, SNAPSHOTS, SnapshotError, SnapshotOptions, SnapshotReport, Snapshots,
};
pub use staging::Staging;
pub(crate) use system::is_in_memory;
pub use writer::{DiskSpace, Log, LogOptions};
