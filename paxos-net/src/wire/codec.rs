//! The two encodings of messages: a compact binary one, and JSON for debugging.

use std::io;

use bytes::Bytes;
use paxos_core::internal::decode_sharing;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// From this size on, a payload and its frame share their memory, so the leader sends one batch to
/// all peers without a copy. A smaller one is copied: it could keep a much larger buffer alive.
pub(crate) const SHARED_BYTES_MIN: usize = 16 << 10;

/// The encoding of messages. The dialing side chooses it through the protocol name in TLS, and the
/// other side accepts both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Codec {
    /// postcard.
    #[default]
    Binary,
    /// JSON, for debugging. Payload bytes are base64.
    Json,
}

/// The kind of connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// Node to node.
    Peer,
    /// Client to node.
    Client,
}

/// Every protocol name (ALPN) that a node accepts, with its meaning. The number is the version.
pub const ALPNS: [(&str, Protocol, Codec); 4] = [
    ("paxos-peer/1", Protocol::Peer, Codec::Binary),
    ("paxos-peer-json/1", Protocol::Peer, Codec::Json),
    ("paxos-client/1", Protocol::Client, Codec::Binary),
    ("paxos-client-json/1", Protocol::Client, Codec::Json),
];

/// The bytes are not a valid message of the expected type.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("not a message of this protocol ({0}): do both ends have the same version?")]
pub struct DecodeError(String);

impl Codec {
    /// Encodes a value.
    ///
    /// # Panics
    /// If the value has no encoding, such as a message between the roles of one node. Sending it is
    /// a bug.
    pub fn encode<T: Serialize>(self, value: &T) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.append(value, &mut bytes);
        bytes
    }

    /// Appends an encoded value to `bytes`.
    ///
    /// # Panics
    /// See [`Codec::encode`].
    pub fn append<T: Serialize>(self, value: &T, bytes: &mut Vec<u8>) {
        let expected = "every value that is sent has an encoding";
        match self {
            Codec::Binary => {
                // Without optimisation, `to_extend` would copy a large payload byte by byte.
                postcard::to_io(value, bytes).expect(expected);
            }
            Codec::Json => serde_json::to_writer(bytes, value).expect(expected),
        }
    }

    /// Decodes a value, which must use all of the bytes.
    ///
    /// # Errors
    /// [`DecodeError`]. Allocates no more than a small multiple of the bytes given.
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        match self {
            Codec::Binary => match postcard::take_from_bytes(bytes) {
                Ok((value, [])) => Ok(value),
                Ok((_, rest)) => Err(DecodeError(format!("{} unexpected bytes", rest.len()))),
                Err(error) => Err(DecodeError(error.to_string())),
            },
            Codec::Json => {
                serde_json::from_slice(bytes).map_err(|error| DecodeError(error.to_string()))
            }
        }
    }

    /// Like [`Codec::decode`], for a received frame. A large payload is not copied.
    pub(crate) fn decode_frame<T: DeserializeOwned>(self, frame: &Bytes) -> Result<T, DecodeError> {
        if frame.len() >= SHARED_BYTES_MIN {
            decode_sharing(frame, |bytes| self.decode(bytes))
        } else {
            self.decode(frame)
        }
    }

    /// The encoding of a value up to `payload`; `None` unless that is large, and ends the encoding.
    pub(crate) fn encode_before(self, value: &impl Serialize, payload: &[u8]) -> Option<Vec<u8>> {
        if self != Codec::Binary || payload.len() < SHARED_BYTES_MIN {
            return None;
        }
        let start = BeforePayload { bytes: Vec::with_capacity(64), payload, is_complete: false };
        let start = postcard::to_io(value, start).ok()?;
        start.is_complete.then_some(start.bytes)
    }

    /// Decodes the first fields of a struct, and ignores the others.
    pub(crate) fn decode_start<T: DeserializeOwned>(self, bytes: &[u8]) -> Option<T> {
        match self {
            Codec::Binary => postcard::from_bytes(bytes).ok(),
            Codec::Json => serde_json::from_slice(bytes).ok(),
        }
    }
}

impl Protocol {
    /// The protocol name for this kind of connection and a codec.
    pub fn alpn(self, codec: Codec) -> &'static str {
        let found = ALPNS.iter().find(|(_, protocol, its)| (*protocol, *its) == (self, codec));
        found.expect("the table has every pair").0
    }

    /// The meaning of a protocol name.
    pub(crate) fn of_alpn(name: &[u8]) -> Option<(Protocol, Codec)> {
        let found = ALPNS.iter().find(|(alpn, ..)| alpn.as_bytes() == name);
        found.map(|(_, protocol, codec)| (*protocol, *codec))
    }
}

/// Collects the bytes before a payload, which it recognises by its address. Later bytes fail.
struct BeforePayload<'a> {
    bytes: Vec<u8>,
    payload: &'a [u8],
    is_complete: bool,
}

impl io::Write for BeforePayload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_complete {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.is_complete = std::ptr::eq(bytes, self.payload);
        if !self.is_complete {
            self.bytes.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
