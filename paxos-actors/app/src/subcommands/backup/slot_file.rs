//! A file with the values of consecutive slots: a frame with a head, then frames with values.
//!
//! The body of a frame can end with an addition, which release 0.3.0 ignores and never writes. In
//! a frame with values, that is their receipt. A frame without values has hashes of results there.

use std::time::Duration;

use paxos_core::internal::{ClusterId, HistoryMark, ResultRecord};
use paxos_core::{Slot, Value};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The length of the body, its hash, and a checksum of both. With the last one, a damaged
/// length does not look like an unfinished write.
const FRAME_HEADER: usize = 24;
const HASH_END: usize = 20;

/// Fewer zeros at the end of a file are no sign of a lost write.
const LOST_BYTES_MIN: usize = 12;

#[derive(Serialize, Deserialize)]
pub(super) struct SlotFileHead {
    pub(super) cluster: ClusterId,
    pub(super) first: Slot,
    /// The ends of the bases that the folder had when this file began.
    pub(super) bases: Vec<Slot>,
}

/// When the backup has received some values, by its own clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SlotReceipt {
    /// Since 1970.
    pub(super) clock: Duration,
    /// The longest time since their acknowledgement; `None` until the backup has caught up.
    pub(super) age_max: Option<Duration>,
}

/// The intact beginning of a file.
#[derive(Default)]
pub(super) struct SlotFile {
    pub(super) bases: Vec<Slot>,
    /// Identifies the log before the first value.
    pub(super) history: Option<HistoryMark>,
    pub(super) values: Vec<Value>,
    /// One for each value.
    pub(super) receipts: Vec<Option<SlotReceipt>>,
    /// The first results of slots in this file, or in the one before it.
    pub(super) results: Vec<ResultRecord>,
    /// What is wrong with the rest.
    pub(super) flaw: Option<FileFlaw>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FileFlaw {
    #[error("is cut")]
    Cut,
    #[error("is damaged")]
    Damaged,
    #[error("belongs to another cluster or to other slots")]
    Foreign,
    #[error("cannot be read ({0})")]
    Unreadable(String),
}

impl SlotFileHead {
    pub(super) fn encode(&self, history: Option<&HistoryMark>) -> Vec<u8> {
        frame(self, history)
    }
}

impl SlotFile {
    /// The frame for the values from slot `first` on.
    pub(super) fn encode(first: Slot, values: &[Value], receipt: Option<SlotReceipt>) -> Vec<u8> {
        frame(&(first, values), receipt)
    }

    /// The frame for results. The values in the file end before slot `next`.
    pub(super) fn encode_results(next: Slot, results: &[ResultRecord]) -> Vec<u8> {
        frame(&(next, <&[Value]>::default()), Some(results))
    }

    /// A whole file with this content, under another head.
    pub(super) fn encode_with(&self, head: &SlotFileHead) -> Vec<u8> {
        let mut bytes = head.encode(self.history.as_ref());
        let mut done = 0;
        for receipts in self.receipts.chunk_by(PartialEq::eq) {
            let values = &self.values[done..][..receipts.len()];
            bytes.extend(Self::encode(head.first.plus(done as u64), values, receipts[0]));
            done += values.len();
        }
        if !self.results.is_empty() {
            bytes.extend(Self::encode_results(head.first.plus(done as u64), &self.results));
        }
        bytes
    }

    pub(super) fn decode(cluster: ClusterId, first: Slot, bytes: &[u8]) -> Self {
        let mut file = SlotFile::default();
        file.flaw = file.add_frames(cluster, first, bytes).err();
        // After a power loss, zeros can take the place of the last write.
        let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if file.flaw == Some(FileFlaw::Damaged)
            && bytes.len() - written >= LOST_BYTES_MIN
            && Self::decode(cluster, first, &bytes[..written]).flaw != file.flaw
        {
            file.flaw = Some(FileFlaw::Cut);
        }
        file
    }

    fn add_frames(
        &mut self,
        cluster: ClusterId,
        first: Slot,
        mut bytes: &[u8],
    ) -> Result<(), FileFlaw> {
        let (head, history): (SlotFileHead, _) = take_frame(&mut bytes)?;
        if (head.cluster, head.first) != (cluster, first) {
            return Err(FileFlaw::Foreign);
        }
        self.bases = head.bases;
        self.history = postcard::from_bytes(history).ok();
        while !bytes.is_empty() {
            let ((slot, values), addition): ((Slot, Vec<Value>), _) = take_frame(&mut bytes)?;
            if slot != first.plus(self.values.len() as u64) {
                return Err(FileFlaw::Damaged);
            }
            if values.is_empty() {
                self.results.extend(postcard::from_bytes::<Vec<_>>(addition).unwrap_or_default());
            } else {
                self.values.extend(values);
                self.receipts.resize(self.values.len(), postcard::from_bytes(addition).ok());
            }
        }
        Ok(())
    }
}

/// For the fuzzer: the values of a file that has this body in its second frame. The input is also
/// read as a whole file, but random bytes do not pass its checksums.
#[doc(hidden)]
pub fn decode_slot_frame(body: &[u8]) -> Option<Vec<Value>> {
    let cluster = ClusterId(1);
    let first = Slot::FIRST;
    let head = SlotFileHead { cluster, first, bases: Vec::new() }.encode(None);
    let frame = with_header([&[0; FRAME_HEADER][..], body].concat());
    let [.., file] = [body, &frame[..], &[&head[..], &frame[..]].concat()[..]]
        .map(|bytes| SlotFile::decode(cluster, first, bytes));
    file.flaw.is_none().then_some(file.values)
}

fn frame(body: &impl Serialize, addition: Option<impl Serialize>) -> Vec<u8> {
    let header = vec![0; FRAME_HEADER];
    let frame = match addition {
        Some(addition) => postcard::to_extend(&(body, addition), header),
        None => postcard::to_extend(body, header),
    };
    with_header(frame.expect("plain data always encodes"))
}

/// Fills the header at the start of a frame.
fn with_header(mut frame: Vec<u8>) -> Vec<u8> {
    let (header, body) = frame.split_at_mut(FRAME_HEADER);
    header[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    header[4..HASH_END].copy_from_slice(&hash(body));
    let crc = crc32c::crc32c(&header[..HASH_END]);
    header[HASH_END..].copy_from_slice(&crc.to_le_bytes());
    frame
}

/// A crafted command could keep its CRC although a power cut has lost a part of it.
fn hash(body: &[u8]) -> [u8; 16] {
    let whole = digest(&SHA256, body);
    std::array::from_fn(|at| whole.as_ref()[at])
}

/// Returns the content of the next frame, and its addition.
fn take_frame<'a, T: DeserializeOwned>(bytes: &mut &'a [u8]) -> Result<(T, &'a [u8]), FileFlaw> {
    let (header, rest) = bytes.split_first_chunk::<FRAME_HEADER>().ok_or(FileFlaw::Cut)?;
    let number = |at: usize| u32::from_le_bytes(std::array::from_fn(|byte| header[at + byte]));
    if crc32c::crc32c(&header[..HASH_END]) != number(HASH_END) {
        return Err(FileFlaw::Damaged);
    }
    let (body, rest) = rest.split_at_checked(number(0) as usize).ok_or(FileFlaw::Cut)?;
    if hash(body) != header[4..HASH_END] {
        return Err(FileFlaw::Damaged);
    }
    *bytes = rest;
    postcard::take_from_bytes(body).map_err(|_| FileFlaw::Damaged)
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::Batch;
    use paxos_core::{Ballot, Time};
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};
    use proptest::sample::Index;

    use super::*;

    proptest! {
        #[test]
        fn a_cut_or_changed_file_gives_exactly_the_frames_before_that_place(
            frames in vec(vec(any::<Vec<u8>>(), 0..4), 0..6),
            place in any::<Index>(),
            bits in 1..=u8::MAX,
        ) {
            let cluster = ClusterId(7);
            let first = Slot(5);
            let by = Ballot::ZERO;
            let mut bytes = SlotFileHead { cluster, first, bases: Vec::new() }.encode(None);
            let mut all = Vec::new();
            let mut ends = Vec::new();
            for batches in frames {
                let batch = |bytes: Vec<u8>| Batch { stamp: Time(1), by, bytes: bytes.into() };
                let values: Vec<_> = batches.into_iter().map(batch).map(Value::Commands).collect();
                bytes.extend(SlotFile::encode(first.plus(all.len() as u64), &values, None));
                all.extend(values);
                ends.resize(all.len(), bytes.len());
            }
            let values = |bytes: &[u8]| SlotFile::decode(cluster, first, bytes).values;
            assert_eq!(values(&bytes), all);
            let place = place.index(bytes.len());
            all.truncate(ends.partition_point(|end| *end <= place));
            assert_eq!(values(&bytes[..place]), all);
            bytes[place] ^= bits;
            assert_eq!(values(&bytes), all);
        }
    }

    #[test]
    fn a_crafted_command_does_not_hide_a_lost_write() {
        // Zeros in the place of these bytes change no CRC-32C.
        let bytes = vec![0xf1, 0x76, 0xec, 0x05, 0x01].into();
        let value = Value::Commands(Batch { stamp: Time(1), by: Ballot::ZERO, bytes });
        let cluster = ClusterId(7);
        let first = Slot(5);
        let mut file = SlotFileHead { cluster, first, bases: Vec::new() }.encode(None);
        file.extend(SlotFile::encode(first, &[value], None));
        file.last_chunk_mut::<5>().unwrap().fill(0);
        assert!(SlotFile::decode(cluster, first, &file).values.is_empty());
    }

    #[test]
    fn damage_never_looks_like_a_cut() {
        let cluster = ClusterId(7);
        let first = Slot(5);
        let head = SlotFileHead { cluster, first, bases: vec![first] }.encode(None);
        let values = SlotFile::encode(first, &[Value::Noop, Value::Noop], None);
        let intact = [&head[..], &values].concat();
        let flaw = |bytes: &[u8]| SlotFile::decode(cluster, first, bytes).flaw;
        assert_eq!(SlotFile::decode(cluster, first, &intact).values.len(), 2);
        for at in 0..intact.len() {
            assert_eq!(flaw(&intact[..at]), (at != head.len()).then_some(FileFlaw::Cut));
            assert_eq!(flaw(&[&intact[..at], &[0; 99]].concat()), Some(FileFlaw::Cut));
            let mut changed = intact.clone();
            changed[at] ^= 64;
            assert_eq!(flaw(&changed), Some(FileFlaw::Damaged));
        }
        assert_eq!(flaw(&[&intact[..], &values].concat()), Some(FileFlaw::Damaged));
        assert_eq!(SlotFile::decode(ClusterId(8), first, &intact).flaw, Some(FileFlaw::Foreign));
    }
}
