//! The file of a snapshot: its name, its header and its checksum.

use paxos_core::{ClusterId, FrameworkVersion, Manifest, Slot, VersionEnvelope};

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

pub(super) const OLDER_RELEASE: &str = "it has the format of release 24bdc03: run `migrate` first";
pub(super) const NEWER_RELEASE: &str = "it has the format of a newer release: use a newer program";

pub(super) fn header(cluster: ClusterId, end: Slot, state: &[u8]) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[0..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&end.0.to_le_bytes());
    header[16..24].copy_from_slice(&(state.len() as u64).to_le_bytes());
    let crc = crc(cluster, &header, state);
    header[CRC].copy_from_slice(&crc.to_le_bytes());
    header
}

/// The checksum covers the cluster, the slot and the state, not the node: all nodes of a cluster
/// may store the same snapshot.
fn crc(cluster: ClusterId, header: &[u8], state: &[u8]) -> u32 {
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
    if (HEADER + state.len()) as u64 != manifest.bytes {
        return Err("its length is wrong");
    }
    if crc(cluster, header, state) != manifest.crc32c {
        return Err("its checksum is wrong, or it is that of another cluster");
    }
    Ok(())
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

pub(super) fn name_of(end: Slot) -> String {
    format!("snapshot-{:020}.snap", end.0)
}

pub(super) fn end_of(name: &str) -> Option<Slot> {
    let digits = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?;
    let valid = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| valid).map(Slot)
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
