//! Reads the intact frames of a damaged log. A node must never vote with the result.

use paxos_core::Slot;
use paxos_core::internal::{Record, Recovered};

use super::checksum::{Checksum, FrameKey};
use super::disk::{Disk, DiskError};
use super::error::OpenError;
use super::frame::{self, HEADER, Header};
use super::identity::DataIdentity;
use super::segment::{self, FRAMES_FROM};

/// The intact frames of a segment.
struct IntactFrames<'a> {
    frames: Vec<(usize, Header, &'a [u8])>,
    /// The offset at which each unreadable part begins.
    holes: Vec<usize>,
}

impl<'a> IntactFrames<'a> {
    fn of(checksum: &Checksum, number: u32, bytes: &'a [u8]) -> Self {
        const ZEROS: [u8; 512] = [0; 512];
        let zeros = bytes.rchunks(ZEROS.len()).take_while(|chunk| ZEROS.starts_with(chunk));
        let written = &bytes[..bytes.len().saturating_sub(zeros.count() * ZEROS.len())];
        let end = written.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut frames = Vec::new();
        let mut holes = Vec::new();
        let mut offset = FRAMES_FROM;
        let mut expected = FRAMES_FROM;
        while offset < end {
            if let Ok((header, body)) = frame::parse(checksum, number, bytes, offset) {
                frames.push((offset, header, body));
                offset += HEADER + body.len();
                expected = offset;
            } else {
                holes.extend((offset == expected).then_some(offset));
                offset += 1;
            }
        }
        IntactFrames { frames, holes }
    }
}

/// All votes and chosen values that can be read, even trimmed ones, and their highest slot. Adds a
/// line to `damage` for each segment that is missing or not intact.
pub(crate) fn salvage(
    disk: &mut dyn Disk,
    identity: &DataIdentity,
    key: Option<&FrameKey>,
    damage: &mut Vec<String>,
) -> Result<(Recovered, Slot), DiskError> {
    let checksum = &Checksum::new(identity.cluster, identity.node, key);
    let present: Vec<_> = disk.list()?.iter().filter_map(|name| segment::number(name)).collect();
    let folder = disk.path().to_owned();
    let path = |number| folder.join(segment::name(number)).display().to_string();
    let mut recovered = Recovered::default();
    let mut first = 1;
    let mut last = 1;
    let mut highest = Slot(0);
    for &number in &present {
        let read = disk.read(&segment::name(number));
        let Ok(bytes) = read.inspect_err(|error| damage.push(error.to_string())) else { continue };
        let seal = segment::read_seal(checksum, number, &bytes);
        let is_sealed = matches!(seal, Ok(Some(_)));
        let IntactFrames { frames, mut holes } = IntactFrames::of(checksum, number, &bytes);
        // The first segment is created with a frame, and a seal follows a frame in a later one.
        let needs_frame = number == last && present.last() == Some(&number);
        if seal.is_err() {
            holes.insert(0, 0);
        } else if needs_frame && frames.is_empty() {
            holes.push(FRAMES_FROM.min(bytes.len()));
        }
        last = number.saturating_add(is_sealed.into());
        for (offset, header, body) in frames {
            first = first.max(header.first);
            for record in
                frame::decode(body).inspect_err(|_| holes.push(offset)).unwrap_or_default()
            {
                if let Record::Accepted { slot, .. } | Record::Chosen { slot, .. } = record {
                    highest = highest.max(slot);
                    recovered.absorb(record);
                }
            }
        }
        if let Some(offset) = holes.first() {
            damage.push(format!("{} is damaged or cut at offset {offset}", path(number)));
        }
    }
    let missing = (first..=last).find(|number| !present.contains(number));
    damage.extend(missing.map(|number| format!("{} is missing", path(number))));
    Ok((recovered, highest))
}

/// The damage that hides the release of the segment `missing`, if there is any. Only the frames
/// after a release say that the log begins later.
pub(super) fn hidden_release(
    disk: &mut dyn Disk,
    checksum: &Checksum,
    present: &[u32],
    missing: u32,
) -> Option<OpenError> {
    for &number in present.iter().rev().take_while(|number| **number > missing) {
        let bytes = disk.read(&segment::name(number)).ok()?;
        let IntactFrames { frames, holes } = IntactFrames::of(checksum, number, &bytes);
        if frames
            .last()
            .is_some_and(|(at, header, _)| header.first <= missing && Some(at) > holes.last())
        {
            return None;
        }
        if let Some(&hole) = holes.first() {
            return Some(OpenError::Damaged {
                path: disk.path().join(segment::name(number)),
                offset: hole as u64,
                trouble: frame::parse(checksum, number, &bytes, hole).err()?,
                follows: frames.iter().map(|(at, ..)| *at as u64).find(|at| *at > hole as u64),
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::ClusterId;
    use paxos_core::{Ballot, FrameworkVersion, MemberRole, Membership, NodeId, Value};

    use super::*;
    use crate::log::memory::MemoryDisk;
    use crate::log::{Log, LogOptions, format};

    #[test]
    fn a_log_without_votes_shows_its_chosen_slots_after_a_hole() {
        let cluster = ClusterId(7);
        let node = NodeId(2);
        let mut disk = MemoryDisk::new().shared();
        let genesis = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
        let identity = DataIdentity { cluster, node, genesis, role: MemberRole::Learner };
        format(&mut disk, &identity, FrameworkVersion::OLDEST_DATA).unwrap();
        let options = LogOptions { segment_bytes: 65536, ..LogOptions::default() };
        let (mut log, ..) = Log::open(Box::new(disk.clone()), cluster, node, options).unwrap();
        let chosen = |slot| Record::Chosen { slot, ballot: Ballot::ZERO, value: Some(Value::Noop) };
        log.append(&[Slot(1), Slot(3)].map(chosen)).unwrap();
        log.idle().unwrap();
        let (recovered, highest) = salvage(&mut disk, &identity, None, &mut Vec::new()).unwrap();
        assert_eq!((recovered.chosen(Slot::FIRST).len(), highest), (1, Slot(3)));
    }

    #[test]
    fn a_damaged_seal_and_a_segment_of_zeros_are_named() {
        let genesis = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
        let role = MemberRole::Voter;
        let identity = DataIdentity { cluster: ClusterId(7), node: NodeId(1), genesis, role };
        let name = segment::name(1);
        let damage_after = |bytes: &[u8]| {
            let mut disk = MemoryDisk::new().shared();
            format(&mut disk, &identity, FrameworkVersion::OLDEST_DATA).unwrap();
            disk.write_at(&name, 0, bytes).unwrap();
            let mut damage = Vec::new();
            salvage(&mut disk, &identity, None, &mut damage).unwrap();
            damage.concat()
        };
        assert_eq!(damage_after(&[0; FRAMES_FROM]), "");
        assert!(damage_after(b"no seal").contains(&name));
        assert!(damage_after(&[0; 2 * FRAMES_FROM]).contains(&name));
    }
}
