//! Writes and reads the snapshot of a replica without holding its encoded state in memory.
//!
//! The bytes are those of [`Replica::snapshot`]. Where a function returns `None`, the driver uses
//! the methods for whole snapshots. Only they refuse a state, and give the reason.
//!
//! A node has the live state, and a second one while it builds, checks or installs a snapshot. In
//! these cases, whole encodings are in memory too:
//!
//! - The service has its own `snapshot` or `restore`, or the cluster is switching its encoding.
//! - `STREAMS_SNAPSHOTS` is false, which is the default with `panic = "abort"`.
//! - A type in the state borrows while it is decoded, as with `<&str>::deserialize`, or is a struct
//!   with `tag`.
//! - A type refuses a string or bytes, or creates its own error, even if the decoding succeeds.
//!   That looks like a need to borrow. An `untagged` enum does so if it tries a string as a number
//!   or a struct: put the variant for strings first.
//! - Most of the state is one string, or lies within one `flatten`, `tag` or `untagged`. serde
//!   buffers those.
//! - `backup`, `restore` and `snapshot verify` load the snapshot into their own process.

use std::io::{self, Read, Seek, SeekFrom, Write};

use bytes::Bytes;

use super::Replica;
use super::snapshot::Snapshot;
use super::types::check_state_layout;
use crate::encoding::layout::TypeLayout;
use crate::encoding::stream::{self, HashingWriter};
use crate::encoding::{Encoding, marks, self_describing};
use crate::protocol::digests::StateDigest;
use crate::service::batch::encode;
use crate::service::state_machine::StateMachine;
use crate::service::state_stream::{StateEncoder, read_state};

/// The search for the state reads this many bytes first. It doubles them until they are enough.
const FIRST_READ: u64 = 4096;

/// The bytes of a snapshot, for example in a file.
pub trait SnapshotSource: Read + Seek {}

impl<T: Read + Seek> SnapshotSource for T {}

/// Writes the snapshot of a replica.
pub struct SnapshotEncoder<'a> {
    before: Vec<u8>,
    state: Box<WriteState<'a>>,
    state_bytes: u64,
    after: Bytes,
}

type WriteState<'a> = dyn Fn(&mut dyn Write) -> io::Result<u64> + 'a;

/// A stored snapshot, of which all but the state is in memory.
struct Outline {
    /// The same snapshot with a state of no bytes.
    rest: Vec<u8>,
    state_offset: u64,
    state_bytes: u64,
    encoding: Encoding,
}

impl<'a> SnapshotEncoder<'a> {
    /// A result implies that [`Replica::verify_encoding`] succeeds.
    pub fn new<S: StateMachine>(replica: &'a Replica<S>) -> Option<Self> {
        let encoder = replica.state_encoder()?;
        let state_bytes = encoder.length()?;
        let (start, after) = replica.snapshot_with(&[], S::ENCODING).encode_around_machine();
        Some(SnapshotEncoder {
            before: [&start[..], &encode(&state_bytes)].concat(),
            state: Box::new(move |to| encoder.write(to)),
            state_bytes,
            after,
        })
    }

    /// The size of the snapshot in bytes.
    pub fn bytes(&self) -> u64 {
        (self.before.len() + self.after.len()) as u64 + self.state_bytes
    }

    /// Writes the snapshot.
    ///
    /// # Errors
    /// If the writer fails, or if the service serializes its state differently each time.
    pub fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.before)?;
        if (self.state)(to)? != self.state_bytes {
            return Err(io::Error::other("two encodings of the same state differ in length"));
        }
        to.write_all(&self.after)
    }
}

/// The replica that [`Replica::restore_verified`] would return. `None` also after an error of the
/// source.
pub fn read_snapshot<S: StateMachine>(from: &mut dyn SnapshotSource) -> Option<Replica<S>> {
    if !S::has_default_snapshots() {
        return None;
    }
    let outline = Outline::read(from).filter(|outline| outline.encoding == S::ENCODING)?;
    let snapshot = Snapshot::decode(&outline.rest).ok()?;
    let version = Replica::<S>::version_of(&snapshot).ok()?;
    if let Some(stored) = &snapshot.layout {
        check_state_layout(stored, &TypeLayout::of::<S>()).ok()?;
    }
    from.seek(SeekFrom::Start(outline.state_offset)).ok()?;
    let machine = read_state::<S>(from, outline.state_bytes)?;

    let may_shrink = !S::ENCODING.is_compact() && version < S::VERSION;
    if !may_shrink && StateEncoder::new(&machine)?.length()? != outline.state_bytes {
        // A new field with a default changes the length, but a dropped one also loses content.
        let stored = outline.content(from)?;
        if StateEncoder::with_hash(&machine)?.survey.content < stored {
            return None;
        }
    }
    Some(Replica::assemble(snapshot, machine, S::ENCODING))
}

/// The result of [`Replica::state_digest`].
pub(super) fn streamed_digest<S: StateMachine>(replica: &Replica<S>) -> Option<StateDigest> {
    let encoder = StateEncoder::with_hash(replica.streamed_machine()?)?;
    let mut hash = HashingWriter::default();
    encoder.write(&mut hash).ok()?;
    let content = Some(encoder.survey.hash);
    Some(StateDigest { next: replica.next, bytes: hash.finish(), content })
}

impl<S: StateMachine> Replica<S> {
    pub(super) fn state_encoder(&self) -> Option<StateEncoder<'_, S>> {
        StateEncoder::new(self.streamed_machine()?)
    }

    /// Replaces the state of the service by an equal one.
    pub fn replace_state(&mut self, copy: S) {
        self.machine = copy;
    }

    /// Writes only the state of the service, for [`read_state`]. Returns whether it is complete.
    pub fn write_state(&self, to: &mut dyn Write) -> bool {
        self.state_encoder().is_some_and(|encoder| encoder.write(to).is_ok())
    }

    /// `None` if the service has its own form, or if the cluster does not use its encoding yet.
    fn streamed_machine(&self) -> Option<&S> {
        let encoding = self.encoding_in(self.version_in(self.next));
        (encoding == S::ENCODING && S::has_default_snapshots()).then_some(&self.machine)
    }
}

impl Outline {
    fn read(from: &mut dyn SnapshotSource) -> Option<Self> {
        from.rewind().ok()?;
        let mut rest = Vec::new();
        let (field, state_bytes) = loop {
            let more = FIRST_READ.max(rest.len() as u64);
            let added = from.take(more).read_to_end(&mut rest).ok()?;
            match Snapshot::find_machine(&rest) {
                Err(postcard::Error::DeserializeUnexpectedEnd) if added > 0 => {}
                found => break found.ok()?,
            }
        };
        let state_offset = field.end as u64;
        let state_end = state_offset.checked_add(state_bytes)?;
        if state_end > from.seek(SeekFrom::End(0)).ok()? {
            return None;
        }
        let mut mark = Vec::new();
        from.seek(SeekFrom::Start(state_offset)).ok()?;
        from.take(state_bytes.min(marks::BYTES)).read_to_end(&mut mark).ok()?;
        if marks::failure_in(&mark).is_some() {
            return None;
        }
        rest.truncate(field.start);
        rest.push(0);
        from.seek(SeekFrom::Start(state_end)).ok()?;
        from.read_to_end(&mut rest).ok()?;
        Some(Outline { rest, state_offset, state_bytes, encoding: Encoding::of(&mark) })
    }

    /// The content of the stored state, as a survey counts it; `None` if it is compact.
    fn content(&self, from: &mut dyn SnapshotSource) -> Option<u64> {
        if self.encoding.is_compact() {
            return None;
        }
        from.seek(SeekFrom::Start(self.state_offset)).ok()?;
        self_describing::read_content(stream::input(from, self.state_bytes))
    }
}
