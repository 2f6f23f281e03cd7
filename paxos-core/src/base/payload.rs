//! Bytes for serde: raw in binary formats, a base64 string in human-readable ones.

use std::borrow::Cow;
use std::cell::RefCell;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

thread_local! {
    /// The input of [`decode_sharing`]. serde has no way to pass it to a field.
    static SHARED_INPUT: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Serializes the bytes.
///
/// # Errors
/// Those of the serializer.
pub fn serialize<S: Serializer>(
    bytes: &impl AsRef<[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        STANDARD.encode(bytes).serialize(serializer)
    } else {
        serializer.serialize_bytes(bytes.as_ref())
    }
}

/// Deserializes the bytes.
///
/// # Errors
/// Those of the deserializer, and text that is not valid base64.
pub fn deserialize<'de, B: Payload<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<B, D::Error> {
    B::deserialize_payload(deserializer)
}

/// Decodes `input` with a format that can borrow from it. A payload of [`Bytes`] that takes at
/// least 15/16 of the input is not copied, and keeps the memory of the input instead.
#[doc(hidden)]
pub fn decode_sharing<T>(input: &Bytes, decode: impl FnOnce(&[u8]) -> T) -> T {
    let _outer = OuterInput(SHARED_INPUT.replace(Some(input.clone())));
    decode(input)
}

/// Bytes that can be deserialized: [`Bytes`], or a slice of the input.
pub trait Payload<'de>: Sized {
    /// Deserializes the bytes.
    ///
    /// # Errors
    /// See [`deserialize`].
    fn deserialize_payload<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

impl<'de> Payload<'de> for Bytes {
    fn deserialize_payload<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            STANDARD.decode(text).map(Bytes::from).map_err(serde::de::Error::custom)
        } else if let Some(input) = SHARED_INPUT.with_borrow(Clone::clone) {
            let payload = <&[u8]>::deserialize(deserializer)?;
            let whole = input.as_ptr_range();
            let part = payload.as_ptr_range();
            let is_inside = whole.start <= part.start && part.end <= whole.end;
            if is_inside && input.len() - payload.len() <= input.len() / 16 {
                Ok(input.slice_ref(payload))
            } else {
                Ok(Bytes::copy_from_slice(payload))
            }
        } else {
            Bytes::deserialize(deserializer)
        }
    }
}

impl<'de> Payload<'de> for Cow<'_, [u8]> {
    fn deserialize_payload<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize_payload(deserializer).map(|bytes| Cow::Owned(bytes.into()))
    }
}

/// Only for binary formats.
impl<'de> Payload<'de> for &'de [u8] {
    fn deserialize_payload<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&'de [u8]>::deserialize(deserializer)
    }
}

/// Ends [`decode_sharing`], also after a panic.
struct OuterInput(Option<Bytes>);

impl Drop for OuterInput {
    fn drop(&mut self) {
        SHARED_INPUT.set(self.0.take());
    }
}
