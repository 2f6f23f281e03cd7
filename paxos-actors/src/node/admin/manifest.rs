//! The file that describes a backup.

use paxos_core::internal::ClusterId;
use serde::{Deserialize, Serialize};

/// The description of a backup.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupManifest {
    /// The format of the backup.
    pub version: u32,
    /// The cluster that was backed up.
    pub cluster: ClusterId,
    /// The last slot that the backup contains.
    pub slot: u64,
    /// The size of the state file.
    pub bytes: u64,
    /// Whether a quorum confirmed that the backup contains every command acknowledged before it
    /// began. Otherwise commands acknowledged after `slot` may be missing. Release 24bdc03 asked
    /// no quorum, and its backups lack the field.
    #[serde(default)]
    complete: bool,
}

impl BackupManifest {
    /// The format that this program reads and writes.
    pub const VERSION: u32 = 1;

    /// A description in that format.
    pub fn new(cluster: ClusterId, slot: u64, bytes: u64, complete: bool) -> Self {
        BackupManifest { version: Self::VERSION, cluster, slot, bytes, complete }
    }

    /// A warning if commands may be missing from the backup.
    pub fn warning(&self) -> Option<String> {
        let slot = self.slot;
        (!self.complete).then(|| {
            format!(
                "no quorum confirmed this backup: commands acknowledged after slot {slot} may be \
                 missing"
            )
        })
    }
}
