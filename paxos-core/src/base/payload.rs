//! Bytes for serde: raw in binary formats, a base64 string in human-readable ones.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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
