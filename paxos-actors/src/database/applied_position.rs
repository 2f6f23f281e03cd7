//! The bytes that a database stores with each commit: a checksum, and the head of its replica.
//!
//! Many pending entries are left out of that head, and stored in a [journal](super::journal). The
//! checksum is then inverted, and the end of the journal follows it.

use std::io;
use std::path::Path;

use bytes::Bytes;
use paxos_core::internal::{ClusterId, snapshot_with_journal};

use super::journal::JournalEnd;

pub(crate) fn applied_position_of(cluster: ClusterId, head: &[u8]) -> Vec<u8> {
    [&checksum(cluster, head).to_le_bytes(), head].concat()
}

pub(crate) fn applied_position_beside(
    journal: JournalEnd,
    cluster: ClusterId,
    head: &[u8],
) -> Vec<u8> {
    let mut body = postcard::to_allocvec(&journal).expect("plain data always encodes");
    body.extend_from_slice(head);
    [&(!checksum(cluster, &body)).to_le_bytes(), &body[..]].concat()
}

/// The whole head of the database in `folder`. `None` if the applied position is damaged, or
/// belongs to another cluster.
pub(crate) fn head_of(
    cluster: ClusterId,
    position: &[u8],
    folder: &Path,
) -> io::Result<Option<Bytes>> {
    let Some((stored, body)) = position.split_first_chunk() else { return Ok(None) };
    let stored = u32::from_le_bytes(*stored);
    let expected = checksum(cluster, body);
    if stored != !expected {
        return Ok((stored == expected).then(|| Bytes::copy_from_slice(body)));
    }
    let (journal, head) =
        postcard::take_from_bytes::<JournalEnd>(body).map_err(io::Error::other)?;
    snapshot_with_journal(head, &journal.read(folder)?).map(Some).map_err(io::Error::other)
}

fn checksum(cluster: ClusterId, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&cluster.0.to_le_bytes()), body)
}
