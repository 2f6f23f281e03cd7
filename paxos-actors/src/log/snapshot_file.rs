//! The file of a snapshot: its name, its header and its checksum.

use paxos_core::internal::{ClusterId, Manifest, VersionEnvelope};
use paxos_core::{FrameworkVersion, Slot};

/// The size of a chunk in bytes. Snapshots are written and synced chunk by chunk.
pub(super) const CHUNK: usize = 1 << 20;

/// The size of the header in bytes: magic number and version, slot, length of the state, checksum.
pub(super) const HEADER: usize = 32;
/// The header has not changed since format 4, and `backup` of release 056cc99 accepts no other
/// number. Later formats name their version in an envelope around the state.
const MAGIC: [u8; 8] = *b"paxsnap\x04";
/// Release 24bdc03 has the same header with another number.
pub(super) const MAGIC_V0: [u8; 8] = *b"paxsnap\x02";
const CRC: std::ops::Range<usize> = 24..28;

/// The state of a snapshot with an export begins with these bytes. They are no valid varint, so no
/// other state does. The length of the head follows in 8 bytes, then the head, then the export.
pub(super) const EXPORT_PREFIX: [u8; 10] = [0xfe; 10];

/// The size of a snapshot with an export before its head, in bytes.
pub(super) const HEAD_OFFSET: usize = HEADER + EXPORT_PREFIX.len() + 8;

pub(super) const OLDER_RELEASE: &str = "it has the format of release 24bdc03: run `migrate` first";
pub(super) const NEWER_RELEASE: &str = "it has the format of a newer release: use a newer program";

pub(super) fn header(cluster: ClusterId, end: Slot, state: &[u8]) -> [u8; HEADER] {
    let mut header = header_without_crc(end, state.len() as u64);
    let crc = crc(cluster, &header, state);
    header[CRC].copy_from_slice(&crc.to_le_bytes());
    header
}

/// The header of a state of which only the length and the CRC-32C are known.
pub(super) fn header_of(
    cluster: ClusterId,
    end: Slot,
    length: u64,
    state_crc: u32,
) -> [u8; HEADER] {
    let mut header = header_without_crc(end, length);
    let crc = crc32c::crc32c_combine(crc(cluster, &header, &[]), state_crc, length as usize);
    header[CRC].copy_from_slice(&crc.to_le_bytes());
    header
}

fn header_without_crc(end: Slot, length: u64) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[0..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&end.0.to_le_bytes());
    header[16..24].copy_from_slice(&length.to_le_bytes());
    header
}

/// The checksum covers the cluster, the slot and the state, not the node: all nodes of a cluster
/// may store the same snapshot.
pub(super) fn crc(cluster: ClusterId, header: &[u8], state: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&cluster.0.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c_append(crc, &header[..CRC.start]), state)
}

pub(super) fn check(
    cluster: ClusterId,
    manifest: &Manifest,
    header: &[u8],
    state: &[u8],
) -> Result<(), &'static str> {
    if manifest_of(header).as_ref() != Some(manifest) {
        return Err("its header is not that of this snapshot");
    }
    check_content(cluster, manifest, header, state)
}

pub(super) fn check_content(
    cluster: ClusterId,
    manifest: &Manifest,
    header: &[u8],
    state: &[u8],
) -> Result<(), &'static str> {
    check_sums(manifest, (HEADER + state.len()) as u64, crc(cluster, header, state))
}

pub(super) fn check_sums(manifest: &Manifest, bytes: u64, crc: u32) -> Result<(), &'static str> {
    if bytes != manifest.bytes {
        return Err("its length is wrong");
    }
    if crc != manifest.crc32c {
        return Err("its checksum is wrong, or it is that of another cluster");
    }
    Ok(())
}

/// Checks the bytes of a snapshot. Returns the first slot that it does not cover, and the state.
pub(super) fn state_of(
    cluster: ClusterId,
    mut bytes: Vec<u8>,
) -> Result<(Slot, Vec<u8>), &'static str> {
    let (header, state) = bytes.split_at(bytes.len().min(HEADER));
    if let Some(manifest) = manifest_with(MAGIC_V0, header) {
        check_content(cluster, &manifest, header, state)?;
        return Ok((manifest.end, VersionEnvelope::new(FrameworkVersion::V0, state).join()));
    }
    let trouble = other_release(header).unwrap_or("it does not begin like a snapshot");
    let manifest = manifest_of(header).ok_or(trouble)?;
    check_content(cluster, &manifest, header, state)?;
    bytes.drain(..HEADER);
    Ok((manifest.end, bytes))
}

/// Which release wrote a header that this program does not read; `None` if no release did.
pub(super) fn other_release(header: &[u8]) -> Option<&'static str> {
    let [name @ .., known] = MAGIC;
    match header.strip_prefix(&name)? {
        _ if manifest_with(MAGIC_V0, header).is_some() => Some(OLDER_RELEASE),
        [version, ..] if *version > known => Some(NEWER_RELEASE),
        _ => None,
    }
}

pub(super) fn check_version(state: &[u8]) -> Result<(), &'static str> {
    match VersionEnvelope::split(state) {
        Some(envelope) if envelope.version > FrameworkVersion::LATEST => Err(NEWER_RELEASE),
        _ => Ok(()),
    }
}

pub(crate) fn name_of(end: Slot) -> String {
    format!("snapshot-{:020}.snap", end.0)
}

pub(crate) fn end_of(name: &str) -> Option<Slot> {
    let digits = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?;
    let valid = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if valid { digits.parse().ok().map(Slot) } else { None }
}

pub(super) fn crc_of(header: &[u8]) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|byte| header[CRC.start + byte]))
}

/// Parses a header; `None` if it is invalid.
pub(super) fn manifest_of(header: &[u8]) -> Option<Manifest> {
    manifest_with(MAGIC, header)
}

pub(super) fn manifest_with(magic: [u8; 8], header: &[u8]) -> Option<Manifest> {
    let number = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| header[at + byte]));
    let valid = header.len() == HEADER && header[..8] == magic && header[CRC.end..] == [0; 4];
    valid.then(|| Manifest {
        end: Slot(number(8)),
        bytes: number(16).saturating_add(HEADER as u64),
        crc32c: crc_of(header),
    })
}
