//! Gives a data directory of format 8, 9 or 10 the format of the oldest peer.
//!
//! Only the identity file changes, and at most one frame is appended. Votes and snapshots stay, and
//! so do the rules of their slots: the replica switches when the leader's `Upgrade` is chosen.
//!
//! Invariant: a running node requires at least that version, although its replica may run an older
//! one for long. So no replay rule, drop or rejoin may depend on the required version.
//!
//! If the directory has no key, the node syncs the log, and replaces `identity.json` with the new
//! format and the end of the log as `from`. It then appends a frame without records. If someone
//! later puts an `identity.json` without the key back, the version of that frame stops the start.
//! Otherwise the node would find wrong checksums in all keyed frames, and could discard them as a
//! torn tail.

use paxos_core::FrameworkVersion;

use crate::config::start_error::StartError;
use crate::log::Log;

/// Call it before the node sends anything, and never for a command that only reads the directory.
pub(crate) fn raise_to_oldest_peer(log: &mut Log) -> Result<(), StartError> {
    let stored = log.version();
    let floor = FrameworkVersion::OLDEST_PEER;
    if stored >= floor {
        return Ok(());
    }
    let from = stored.data_format();
    let to = floor.data_format();
    log.raise_format(floor).map_err(|cause| StartError::RaiseFormat { from, to, cause })?;
    tracing::info!(from, to, "raised the format of the data directory; older releases refuse it");
    Ok(())
}

/// Whether the program that wrote the directory reads only an
/// [outdated](crate::DiskStateMachine::is_outdated) database.
pub(crate) fn may_have_outdated_database(log: &Log) -> bool {
    log.version() < FrameworkVersion::V3
}
