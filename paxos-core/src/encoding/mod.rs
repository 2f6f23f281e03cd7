//! How the state, commands, replies, queries and events of a service become bytes.
//!
//! serde can encode values that a format cannot decode, or decodes as other values. The functions
//! here return an error for those, which names the type.

mod borrowing;
pub(crate) mod compact;
pub(crate) mod enum_variant;
mod guard;
pub(crate) mod json;
pub(crate) mod layout;
pub mod marks;
mod probe;
pub(crate) mod self_describing;
mod stored_content;
pub(crate) mod stream;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod variants;

use std::any::type_name;
use std::fmt::Display;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The maximum nesting of a command or query. Each struct, enum, `Some`, sequence and map is one
/// level. Decoders are recursive, so a deeper value could overflow the stack of every node.
pub const DEPTH_MAX: usize = 256;

/// The encoding of a service: see [`StateMachine::ENCODING`](crate::StateMachine::ENCODING).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Encoding {
    /// postcard, which stores fields and variants by their position. It is the smallest and
    /// fastest. It does not support `serde_json::Value`, `flatten`, `tag`, `untagged` or
    /// `skip_serializing_if`.
    #[default]
    Compact,
    /// MessagePack with the names of fields and variants. It supports all these forms, new fields
    /// with `#[serde(default)]`, and any order of fields and variants.
    SelfDescribing,
}

/// A value could not be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{text}")]
pub struct EncodingError {
    text: String,
    is_foreign: bool,
}

impl Encoding {
    /// The encoding that these bytes have.
    pub fn of(bytes: &[u8]) -> Self {
        if bytes.starts_with(&marks::SELF_DESCRIBING) {
            Self::SelfDescribing
        } else {
            Self::Compact
        }
    }

    /// Whether this is [`Encoding::Compact`].
    #[doc(hidden)]
    pub const fn is_compact(self) -> bool {
        matches!(self, Self::Compact)
    }

    /// Encodes a value, for example in [`StateMachine::snapshot`](crate::StateMachine::snapshot).
    ///
    /// # Errors
    /// If this encoding does not support the value.
    pub fn encode<T: Serialize + ?Sized>(self, value: &T) -> Result<Vec<u8>, EncodingError> {
        match self {
            Self::Compact => compact::encode(value, compact::STATE_DEPTH_MAX),
            Self::SelfDescribing => {
                self_describing::encode(value, self_describing::STATE_DEPTH_MAX)
            }
        }
    }

    /// Decodes a value of either encoding, for example in
    /// [`StateMachine::restore`](crate::StateMachine::restore).
    ///
    /// # Errors
    /// If the bytes are no value of `T`, or contain more than `T` can hold.
    pub fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
        match Self::of(bytes) {
            Self::Compact => compact::decode_all(bytes, usize::MAX),
            Self::SelfDescribing => self_describing::decode_all(bytes),
        }
    }

    /// Decodes a reply, an answer or an event of either encoding. It ignores unknown fields, so
    /// that a client can be older than its cluster.
    ///
    /// # Errors
    /// If the bytes are no value of `T`, or if the node could not encode the value.
    pub fn decode_known<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EncodingError> {
        match Self::of(bytes) {
            Self::Compact => compact::decode_known(bytes),
            Self::SelfDescribing => self_describing::decode_known(bytes),
        }
    }
}

impl EncodingError {
    /// Whether the bytes are no value of the type, and nothing more is known. They may come from
    /// another version of the service.
    pub fn is_foreign(&self) -> bool {
        self.is_foreign
    }

    pub(crate) fn new(text: impl Display) -> Self {
        EncodingError { text: text.to_string(), is_foreign: false }
    }

    fn about<T: ?Sized>(problem: impl Display) -> Self {
        Self::new(format_args!("`{}`: {problem}", type_name::<T>()))
    }

    fn too_deep(limit: usize) -> Self {
        Self::new(format_args!("it is nested more than {limit} levels deep"))
    }

    /// `form` is a form of serde that needs the names in the data.
    fn needs_names(form: impl Display) -> Self {
        Self::new(format_args!(
            "the compact encoding does not support {form}. Give the service `ENCODING = \
             Encoding::SelfDescribing`, and raise its `VERSION` if a cluster exists"
        ))
    }
}

impl serde::ser::Error for EncodingError {
    fn custom<T: Display>(text: T) -> Self {
        Self::new(text)
    }
}
