//! The default `snapshot` and `restore` of a service, on streams.

use std::io::{self, BufWriter, Read, Write};

use twox_hash::XxHash3_64;

use crate::encoding::stream::{self, BUFFER_BYTES, CountingWriter};
use crate::encoding::survey::Survey;
use crate::encoding::{compact, self_describing};
use crate::service::state_machine::StateMachine;

/// Longer strings bypass this buffer, so they are counted without being read.
const COUNT_BUFFER_BYTES: usize = 128;

/// Writes the bytes that the default [`StateMachine::snapshot`] returns.
pub(super) struct StateEncoder<'a, S> {
    state: &'a S,
    pub(super) survey: Survey,
}

impl<'a, S: StateMachine> StateEncoder<'a, S> {
    /// `None` if the encoding does not support the state.
    pub(super) fn new(state: &'a S) -> Option<Self> {
        let survey = Survey::check(state, S::ENCODING, depth_max::<S>()).ok()?;
        Some(StateEncoder { state, survey })
    }

    /// Like [`StateEncoder::new`], with a survey that has the hash and the content.
    pub(super) fn with_hash(state: &'a S) -> Option<Self> {
        let survey = Survey::with_hash(state, S::ENCODING, depth_max::<S>()).ok()?;
        Some(StateEncoder { state, survey })
    }

    /// The size of the encoding in bytes.
    pub(super) fn length(&self) -> Option<u64> {
        self.write_buffered(&mut io::sink(), COUNT_BUFFER_BYTES).ok()
    }

    /// Returns the number of bytes.
    pub(super) fn write(&self, to: &mut dyn Write) -> io::Result<u64> {
        self.write_buffered(to, BUFFER_BYTES)
    }

    fn write_buffered(&self, to: &mut dyn Write, buffer_bytes: usize) -> io::Result<u64> {
        let mut counter = CountingWriter { to, bytes: 0 };
        let mut output = BufWriter::with_capacity(buffer_bytes, &mut counter as &mut dyn Write);
        let written = if const { S::ENCODING.is_compact() } {
            compact::write(self.state, &mut output)
        } else {
            self_describing::write(self.state, &self.survey, &mut output)
        };
        written.map_err(io::Error::other)?;
        output.into_inner()?;
        Ok(counter.bytes)
    }
}

/// The deepest nesting of a state that the encoding of its service supports.
pub(super) const fn depth_max<S: StateMachine>() -> usize {
    if S::ENCODING.is_compact() {
        compact::STATE_DEPTH_MAX
    } else {
        self_describing::STATE_DEPTH_MAX
    }
}

/// A hash of the encoded state; `None` if that exceeds `bytes_max`. It takes no survey, which would
/// visit all of a large state.
pub(super) fn hash_if_small<S: StateMachine>(state: &S, bytes_max: usize) -> Option<u64> {
    let mut bytes = vec![0u8; bytes_max];
    let mut free = bytes.as_mut_slice();
    let mut output = BufWriter::new(&mut free as &mut dyn Write);
    let written = if const { S::ENCODING.is_compact() } {
        compact::write(state, &mut output)
    } else {
        self_describing::write_body(state, &mut output)
    };
    written.ok()?;
    output.into_inner().ok()?;
    let length = bytes_max - free.len();
    Some(XxHash3_64::oneshot(&bytes[..length]))
}

/// Decodes a state of at most `length` bytes, which has the encoding of its service. `None` if only
/// [`StateMachine::restore`] can decode it, or can say what is wrong with it.
pub fn read_state<S: StateMachine>(from: &mut dyn Read, length: u64) -> Option<S> {
    let input = stream::input(from, length);
    if const { S::ENCODING.is_compact() } {
        compact::read(input)
    } else {
        self_describing::read(input)
    }
}
