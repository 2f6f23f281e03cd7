//! The names and bytes of the files with which a replica takes part in drops.

use paxos_core::internal::SlotNote;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) const NOTE: &str = "progress";
pub(super) const LEDGER: &str = "drops";
pub(super) const NEXT_LEDGER: &str = "drops.tmp";

/// The beginning of the names of the reports about failed commands.
pub(crate) const REPORT_PREFIX: &str = "failed-";

/// The hook in which the last run has failed. Release 0.4.0 takes it for one of the reports.
pub(crate) const HOOK_RECORD: &str = "failed-hook.json";

/// The size of the [note](SlotNote). It lies within one sector.
pub(super) const NOTE_BYTES: usize = 64;

const CHECKSUM_BYTES: usize = 4;

/// The content of the file with the [note](SlotNote).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NoteFile {
    pub(super) note: SlotNote,
    /// The node has shut down, and has synced the file.
    pub(super) is_closed: bool,
    /// See [`Disk::cache_id`](super::Disk::cache_id).
    pub(super) cache_id: Option<u64>,
    pub(super) has_ledger: bool,
}

pub(super) fn is_about_drops(name: &str) -> bool {
    [NOTE, LEDGER, NEXT_LEDGER].contains(&name) || name.starts_with(REPORT_PREFIX)
}

pub(super) fn encode_note(file: &NoteFile) -> [u8; NOTE_BYTES] {
    let mut bytes = [0; NOTE_BYTES];
    postcard::to_slice(file, &mut bytes[CHECKSUM_BYTES..]).expect("a note has at most 40 bytes");
    set_checksum(&mut bytes);
    bytes
}

/// A checksum, followed by the content.
pub(super) fn encode(content: &impl Serialize) -> Vec<u8> {
    let encoded = postcard::to_extend(content, vec![0; CHECKSUM_BYTES]);
    let mut bytes = encoded.expect("plain data always encodes");
    set_checksum(&mut bytes);
    bytes
}

/// `None` if the bytes are damaged.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (checksum, body) = bytes.split_first_chunk()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(body) {
        return None;
    }
    postcard::from_bytes(body).ok()
}

fn set_checksum(bytes: &mut [u8]) {
    let (checksum, body) = bytes.split_at_mut(CHECKSUM_BYTES);
    checksum.copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
}
