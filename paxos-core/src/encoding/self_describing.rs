//! The self-describing encoding: a prefix, a table of [`WrappedNil`] in postcard, and MessagePack.
//!
//! Values take their human-readable form. serde buffers the content of `tag`, `untagged` and
//! `flatten`, and expects that form there.
//!
//! The library rmp-serde is faster than ciborium and `serde_json`. It is also the only one of them
//! that keeps integer keys and addresses within `tag`.
//!
//! The bytes have a prefix, and a reply has the encoding of its command. So clients need not know
//! whether the cluster has switched.

use std::io::Write;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::guard::{DecodeGuard, Ignored, Seen};
use super::stream::{DecoderInput, EncoderOutput};
use super::survey::{Survey, WrappedNil};
use super::{DEPTH_MAX, Encoding, EncodingError, borrowing, marks};

/// The maximum nesting of a state, a reply, an answer or an event.
pub(crate) const STATE_DEPTH_MAX: usize = 2 * DEPTH_MAX;

/// A variant with fields is one level for the encoder, and two for the decoder.
const DECODED_DEPTH_MAX: usize = 2 * STATE_DEPTH_MAX + 1;

/// Room for the header, names and numbers of a small value, so that its vector need not grow.
const FRAMING_BYTES: usize = 64;

type Header = ([u8; 10], Vec<WrappedNil>);

pub(crate) fn encode<T: Serialize + ?Sized>(
    value: &T,
    depth_max: usize,
) -> Result<Vec<u8>, EncodingError> {
    encode_checked(value, &Survey::check(value, Encoding::SelfDescribing, depth_max)?)
}

pub(crate) fn encode_checked<T: Serialize + ?Sized>(
    value: &T,
    survey: &Survey,
) -> Result<Vec<u8>, EncodingError> {
    let mut bytes = Vec::with_capacity(survey.string_bytes + FRAMING_BYTES);
    // postcard would write the prefix byte by byte.
    bytes.extend_from_slice(&marks::SELF_DESCRIBING);
    let mut bytes = postcard::to_extend(&survey.wrapped_nils, bytes).map_err(EncodingError::new)?;
    write_body(value, &mut bytes)?;
    Ok(bytes)
}

/// Like [`encode_checked`], into a stream.
pub(crate) fn write<T: Serialize>(
    value: &T,
    survey: &Survey,
    to: &mut EncoderOutput<'_>,
) -> Result<(), EncodingError> {
    let header = (marks::SELF_DESCRIBING, &survey.wrapped_nils);
    write_body(value, postcard::to_io(&header, to).map_err(EncodingError::new)?)
}

/// Like [`decode_all`], from a stream. `None` also if the type must borrow, or ignores any field.
pub(crate) fn read<T: DeserializeOwned>(from: DecoderInput<'_>) -> Option<T> {
    let (value, seen) = borrowing::unless_needed(|| decode_stream(from))?;
    (seen.ignored.count == 0).then_some(value)
}

/// The content that [`check_nothing_dropped`] compares.
pub(crate) fn read_content(from: DecoderInput<'_>) -> Option<u64> {
    Some(decode_stream::<IgnoredAny>(from)?.1.content)
}

pub(crate) fn decode_known<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
    Ok(decode(bytes, DECODED_DEPTH_MAX)?.0)
}

/// Refuses a field that serde reports as unknown. See also [`check_nothing_dropped`].
pub(crate) fn decode_all<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, EncodingError> {
    let (value, seen) = decode(bytes, DECODED_DEPTH_MAX)?;
    check_ignored(&value, seen, |seen| seen.ignored)?;
    Ok(value)
}

/// Decodes a state that a later program may have written in the version of this one. A field that
/// `T` lacks must be empty. Unlike in a command, it must have no entry: a key alone can be data.
pub(crate) fn decode_with_empty_fields<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, EncodingError> {
    let (value, seen) = decode(bytes, DECODED_DEPTH_MAX)?;
    check_ignored(&value, seen, |seen| seen.ignored_with_entries)?;
    Ok(value)
}

/// Whether `later` has more numbers, strings or collections that are not zero or empty. False
/// unless both are values in this encoding.
pub(crate) fn has_more_content(later: &[u8], earlier: &[u8]) -> bool {
    let content = |bytes: &[u8]| {
        let is_own = Encoding::of(bytes) == Encoding::SelfDescribing;
        let (_, seen) = is_own.then(|| decode::<IgnoredAny>(bytes, DECODED_DEPTH_MAX).ok())??;
        // The state itself may have had no field.
        Some(seen.content + seen.collections.max(1))
    };
    content(later).zip(content(earlier)).is_some_and(|(later, earlier)| later > earlier)
}

/// Only the MessagePack of an encoded value.
pub(super) fn body_of(bytes: &[u8]) -> Option<&[u8]> {
    Some(split_header(bytes).ok()?.1)
}

/// The table of a value, and its MessagePack.
#[inline]
fn split_header(bytes: &[u8]) -> postcard::Result<(Vec<WrappedNil>, &[u8])> {
    match bytes.get(marks::SELF_DESCRIBING.len()..).unwrap_or_default() {
        // Nearly all tables are empty.
        [0, body @ ..] => Ok((Vec::new(), body)),
        rest => postcard::take_from_bytes(rest),
    }
}

/// What happens to a field of the outermost variant that the type lacks.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum UnknownArguments {
    IgnoredIfEmpty,
    Refused,
}

/// Decodes a command or a query. A field that `T` lacks must be empty: `None`, zero, false, or
/// without elements. So a newer program can use an older one as long as it needs no new field.
pub(crate) fn decode_request<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    arguments: UnknownArguments,
) -> Result<T, EncodingError> {
    let (value, seen) = decode::<T>(bytes, DEPTH_MAX)?;
    if arguments == UnknownArguments::Refused && seen.ignored_argument.is_some() {
        return Err(unknown::<T>(seen.ignored_argument));
    }
    check_ignored(&value, seen, |seen| seen.ignored_with_content)?;
    if seen.has_buffered {
        check_nothing_dropped::<T>(bytes, &encode(&value, STATE_DEPTH_MAX)?)?;
    }
    Ok(value)
}

/// Within `tag`, `untagged` and `flatten`, serde drops unknown fields without a report. That shows
/// only if the decoded value is encoded `again`: it then has less content than `stored`.
pub(crate) fn check_nothing_dropped<T>(stored: &[u8], again: &[u8]) -> Result<(), EncodingError> {
    let content =
        |bytes| decode::<IgnoredAny>(bytes, DECODED_DEPTH_MAX).map(|(_, seen)| seen.content);
    if stored.len() != again.len() && content(again)? < content(stored)? {
        return Err(unknown::<T>(None));
    }
    Ok(())
}

/// A type may ignore the fields that it writes itself, such as the `tag` of a struct.
fn check_ignored<T: Serialize + DeserializeOwned>(
    value: &T,
    seen: Seen<'_>,
    select: fn(Seen<'_>) -> Ignored<'_>,
) -> Result<(), EncodingError> {
    let ignored = select(seen);
    if ignored.count == 0 {
        return Ok(());
    }
    let again = encode(value, STATE_DEPTH_MAX)?;
    let own = decode::<T>(&again, DECODED_DEPTH_MAX)?.1.ignored;
    if ignored.count > own.count {
        return Err(unknown::<T>(Some(ignored.last).filter(|name| *name != own.last)));
    }
    Ok(())
}

fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    depth_max: usize,
) -> Result<(T, Seen<'_>), EncodingError> {
    let (nils, body) = split_header(bytes).map_err(EncodingError::about::<T>)?;
    let guard = DecodeGuard::new(depth_max, &nils);
    let mut decoder = rmp_serde::Deserializer::from_read_ref(body).with_human_readable();
    let value = T::deserialize(guard.around(&mut decoder)).map_err(EncodingError::about::<T>)?;
    Ok((value, guard.seen()))
}

fn decode_stream<T: DeserializeOwned>(from: DecoderInput<'_>) -> Option<(T, Seen<'static>)> {
    let ((_, nils), (body, _)) = postcard::from_io::<Header, _>((from, &mut [])).ok()?;
    let guard = DecodeGuard::new(DECODED_DEPTH_MAX, &nils);
    let mut decoder = rmp_serde::Deserializer::new(body).with_human_readable();
    let value = T::deserialize(guard.around(&mut decoder)).ok()?;
    Some((value, guard.seen()))
}

/// Only the MessagePack of a value.
pub(crate) fn write_body<T: Serialize + ?Sized>(
    value: &T,
    to: impl Write,
) -> Result<(), EncodingError> {
    let mut encoder = rmp_serde::Serializer::new(to).with_struct_map().with_human_readable();
    value.serialize(&mut encoder).map_err(EncodingError::about::<T>)
}

fn unknown<T>(field: Option<&str>) -> EncodingError {
    let field = field.map_or("a field".to_owned(), |name| format!("the field `{name}`"));
    EncodingError::about::<T>(format!("the data has {field}, which this program does not know"))
}
