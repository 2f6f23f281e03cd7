//! The compact encoding: postcard.

use std::io::{BufRead, Read};

use postcard::Error::DeserializeUnexpectedEnd;
use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::borrowing::{self, NotedError};
use super::guard::DecodeGuard;
use super::stream::{DecoderInput, EncoderOutput};
use super::survey::Survey;
use super::{Encoding, EncodingError, marks};

/// The maximum nesting of a state, a reply, an answer or an event.
pub(crate) const STATE_DEPTH_MAX: usize = 4096;

/// Longer runs of bytes are copied in parts of this size. A large field usually moves from the
/// start of a page to just after the start of another. On AMD Zen, one such copy is 5 times slower.
const COPY_BYTES: usize = 256;

pub(crate) fn encode<T: Serialize + ?Sized>(
    value: &T,
    depth_max: usize,
) -> Result<Vec<u8>, EncodingError> {
    Survey::check(value, Encoding::Compact, depth_max)?;
    encode_checked(value)
}

/// Encodes a value that has passed a [`Survey`], into a vector of exactly the right capacity. A
/// vector that grows is slower, and needs up to three times as much memory.
pub(crate) fn encode_checked<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodingError> {
    let size = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
    size.and_then(|size| postcard::serialize_with_flavor(value, Encoded(Vec::with_capacity(size))))
        .map_err(EncodingError::about::<T>)
}

/// Bytes that are left over may belong to a field that a newer program has added, and ignoring it
/// would lose data.
pub(crate) fn decode_all<T: DeserializeOwned>(
    bytes: &[u8],
    depth_max: usize,
) -> Result<T, EncodingError> {
    match decode(bytes, depth_max)? {
        (value, 0) => Ok(value),
        (_, left) => Err(foreign::<T>(format!(
            "{left} bytes are left over, perhaps of a field that this program does not have"
        ))),
    }
}

pub(crate) fn decode_known<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    Ok(decode(bytes, usize::MAX)?.0)
}

/// Like [`encode_checked`], into a stream.
pub(crate) fn write<T: Serialize>(
    value: &T,
    to: &mut EncoderOutput<'_>,
) -> Result<(), EncodingError> {
    postcard::to_io(value, to).map(drop).map_err(EncodingError::about::<T>)
}

/// Like [`decode_all`], from a stream. `None` also if the type must borrow.
pub(crate) fn read<T: DeserializeOwned>(from: DecoderInput<'_>) -> Option<T> {
    let guard = DecodeGuard::new(usize::MAX, &[]).with_copies();
    let mut decoder = postcard::Deserializer::from_flavor(Streamed { from, part: Vec::new() });
    let value = borrowing::unless_needed(|| T::deserialize(guard.around(&mut decoder)).ok())?;
    decoder.finalize().ok()?.fill_buf().ok()?.is_empty().then_some(value)
}

/// Returns the value and the number of bytes after it.
fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    depth_max: usize,
) -> Result<(T, usize), EncodingError> {
    if let Some(reason) = marks::failure_in(bytes) {
        return Err(EncodingError::new(reason));
    }
    let guard = DecodeGuard::new(depth_max, &[]);
    let mut decoder = postcard::Deserializer::from_bytes(bytes);
    match T::deserialize(guard.around(&mut decoder)) {
        Ok(value) => Ok((value, decoder.finalize().map_or(0, <[u8]>::len))),
        Err(_) if guard.was_too_deep() => {
            Err(EncodingError::about::<T>(EncodingError::too_deep(depth_max)))
        }
        Err(NotedError(postcard::Error::WontImplement)) => {
            let part = guard.failed_type().map(|name| format!(" in `{name}`")).unwrap_or_default();
            let form = format!("`serde_json::Value`, `tag`, `untagged` or `flatten`{part}");
            Err(EncodingError::about::<T>(EncodingError::needs_names(form)))
        }
        Err(error) => Err(foreign::<T>(error.to_string())),
    }
}

fn foreign<T>(problem: String) -> EncodingError {
    EncodingError { is_foreign: true, ..EncodingError::about::<T>(problem) }
}

/// The input of the decoder. postcard's own one for readers needs a buffer of a fixed size.
struct Streamed<'a> {
    from: DecoderInput<'a>,
    /// The last string, bytes or float.
    part: Vec<u8>,
}

impl<'a> postcard::de_flavors::Flavor<'a> for Streamed<'a> {
    type Remainder = DecoderInput<'a>;
    type Source = DecoderInput<'a>;

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        let mut byte = [0];
        self.from.read_exact(&mut byte).map_err(|_| DeserializeUnexpectedEnd)?;
        Ok(byte[0])
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        usize::try_from(self.from.get_ref().limit() + self.from.buffer().len() as u64).ok()
    }

    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'a [u8]> {
        Err(postcard::Error::WontImplement)
    }

    #[inline]
    fn try_take_n_temp<'b>(&'b mut self, count: usize) -> postcard::Result<&'b [u8]>
    where
        'a: 'b,
    {
        if self.size_hint().is_some_and(|left| count > left) {
            return Err(DeserializeUnexpectedEnd);
        }
        self.part.resize(count, 0);
        self.from.read_exact(&mut self.part).map_err(|_| DeserializeUnexpectedEnd)?;
        Ok(&self.part)
    }

    fn finalize(self) -> postcard::Result<DecoderInput<'a>> {
        Ok(self.from)
    }
}

/// The output of the encoder.
struct Encoded(Vec<u8>);

impl Encoded {
    #[inline(never)]
    fn extend_in_parts(&mut self, bytes: &[u8]) {
        for part in bytes.chunks(COPY_BYTES) {
            self.0.extend_from_slice(part);
        }
    }
}

impl Flavor for Encoded {
    type Output = Vec<u8>;

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if bytes.len() > COPY_BYTES {
            self.extend_in_parts(bytes);
        } else {
            self.0.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.0)
    }
}
