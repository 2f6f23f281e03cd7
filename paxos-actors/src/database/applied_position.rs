//! The bytes that a database stores with each commit: a checksum, and the head of its replica.

use paxos_core::internal::ClusterId;

pub(crate) fn applied_position_of(cluster: ClusterId, head: &[u8]) -> Vec<u8> {
    [&checksum(cluster, head), head].concat()
}

/// `None` if the applied position is damaged, or belongs to another cluster.
pub(crate) fn head_of(cluster: ClusterId, position: &[u8]) -> Option<&[u8]> {
    let (stored, head) = position.split_first_chunk()?;
    (*stored == checksum(cluster, head)).then_some(head)
}

fn checksum(cluster: ClusterId, head: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&cluster.0.to_le_bytes()), head).to_le_bytes()
}
