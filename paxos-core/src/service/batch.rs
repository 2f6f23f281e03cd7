//! Batches of client operations. A gateway encodes a batch once, and replicas decode it when they
//! apply it.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::base::ids::{IdempotencyKey, Origin, SessionId, Slot};
use crate::base::payload::{self, Payload};
use crate::encoding::compact;

/// The maximum size of a command in bytes. All other limits leave room for a batch with one such
/// command.
pub const COMMAND_MAX: usize = 1 << 20;

/// The maximum size of an encoded batch in bytes.
pub const BATCH_MAX: usize = COMMAND_MAX + (64 << 10);

/// A batch of client operations in the order in which they are applied. Replicas decode it without
/// copying the commands: `B` is then `&[u8]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "B: AsRef<[u8]>", deserialize = "B: Payload<'de>"))]
pub struct Commands<B = Bytes> {
    /// Identifies the batch, so that its gateway recognises it when it is applied.
    pub origin: Origin,
    /// The client identities that the entries refer to.
    pub identities: Vec<String>,
    /// The operations.
    pub entries: Vec<Entry<B>>,
}

/// One operation of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "B: AsRef<[u8]>", deserialize = "B: Payload<'de>"))]
pub struct Entry<B = Bytes> {
    /// The client: an index into [`Commands::identities`].
    pub identity: u32,
    /// The operation.
    pub operation: Operation<B>,
}

/// An operation that a client can add to the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound(serialize = "B: AsRef<[u8]>", deserialize = "B: Payload<'de>"))]
pub enum Operation<B = Bytes> {
    /// Opens a session.
    Open,
    /// Runs a command. The session makes it run once, even if the client sends it several times.
    Run {
        /// The session.
        session: SessionId,
        /// The number of the command in its session: 1, 2, 3, ...
        sequence: u64,
        /// The encoded command.
        #[serde(with = "payload")]
        command: B,
    },
    /// Ends a session.
    Close {
        /// The session.
        session: SessionId,
    },
    /// Runs a command in a session of its own, which ends with it. The key makes it run once, even
    /// if the client sends it several times within the lifetime of keys.
    RunOnce {
        /// Identifies the request of the client.
        key: IdempotencyKey,
        /// The encoded command.
        #[serde(with = "payload")]
        command: B,
    },
}

impl Operation {
    /// The encoded command, if the operation runs one.
    #[inline]
    pub fn command(&self) -> Option<&Bytes> {
        match self {
            Operation::Run { command, .. } | Operation::RunOnce { command, .. } => Some(command),
            Operation::Open | Operation::Close { .. } => None,
        }
    }

    /// The approximate size in a batch, in bytes; never less than the exact size.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Operation::Open | Operation::Close { .. } => 16,
            Operation::Run { command, .. } => command.len() + 32,
            Operation::RunOnce { key, command } => key.size() + command.len() + 32,
        }
    }

    /// The same operation, which borrows its command.
    pub fn borrowed(&self) -> Operation<&[u8]> {
        match *self {
            Operation::Open => Operation::Open,
            Operation::Run { session, sequence, ref command } => {
                Operation::Run { session, sequence, command }
            }
            Operation::Close { session } => Operation::Close { session },
            Operation::RunOnce { ref key, ref command } => {
                Operation::RunOnce { key: key.clone(), command }
            }
        }
    }
}

impl<B: AsRef<[u8]>> Commands<B> {
    /// Encodes the batch, as messages and log records contain it.
    pub fn encode(&self) -> Bytes {
        encode(self).into()
    }
}

impl<'a, B: Payload<'a>> Commands<B> {
    /// Decodes a batch; `None` if the bytes are not a valid one.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (commands, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let known = commands.identities.len();
        let valid = commands.entries.iter().all(|entry| (entry.identity as usize) < known);
        (rest.is_empty() && valid).then_some(commands)
    }
}

/// A chosen value that this program cannot apply, because it belongs to a newer version of the
/// service or the framework.
///
/// Other replicas may have applied the slot, so a replica that skipped it would diverge from them.
/// The node must stop. It continues from this slot once it runs a program that supports the
/// version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "this program cannot apply slot {slot}, which belongs to another version of the service or \
     the framework. Start this node with the program that the other nodes run; it continues from \
     there"
)]
pub struct Undecodable {
    /// The slot. Nothing of it is applied.
    pub slot: Slot,
}

/// An [`Operation`] with its command decoded.
pub(crate) enum Decoded<'a, C> {
    Open,
    Run { session: SessionId, sequence: u64, bytes: &'a [u8], command: C },
    Close { session: SessionId },
    RunOnce { key: IdempotencyKey, bytes: &'a [u8], command: C },
}

impl<'a, C> Decoded<'a, C> {
    pub(crate) fn of(
        operation: Operation<&'a [u8]>,
        decode: impl Fn(&[u8]) -> Option<C>,
    ) -> Option<Self> {
        Some(match operation {
            Operation::Open => Decoded::Open,
            Operation::Close { session } => Decoded::Close { session },
            Operation::Run { session, sequence, command: bytes } => {
                let command = decode(bytes)?;
                Decoded::Run { session, sequence, bytes, command }
            }
            Operation::RunOnce { key, command } => {
                Decoded::RunOnce { key, bytes: command, command: decode(command)? }
            }
        })
    }
}

/// Encodes data of the framework. Values of a service can fail to encode.
pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    compact::encode_checked(value).expect("plain data always encodes")
}

/// Decodes a command or a query; `None` if the bytes are not valid or if some are left over. These
/// may belong to a field that a newer version added, and ignoring it could change the meaning.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::NodeId;

    #[test]
    fn a_batch_has_the_expected_encoding() {
        let commands = Commands {
            origin: Origin { node: NodeId(2), incarnation: 3, number: 4 },
            identities: vec!["client/ada".to_owned()],
            entries: vec![
                Entry { identity: 0, operation: Operation::Open },
                Entry {
                    identity: 0,
                    operation: Operation::Run {
                        session: SessionId(7),
                        sequence: 1,
                        command: Bytes::from_static(b"hi"),
                    },
                },
            ],
        };
        let golden = b"\x02\x03\x04\x01\x0aclient/ada\x02\x00\x00\x00\x01\x07\x01\x02hi";
        assert_eq!(commands.encode(), &golden[..]);
        assert_eq!(Commands::decode(golden), Some(commands));
    }

    #[test]
    fn the_approximate_size_of_an_operation_is_not_too_small() {
        let run = |bytes: usize| Operation::Run {
            session: SessionId(u64::MAX),
            sequence: u64::MAX,
            command: vec![7; bytes].into(),
        };
        let close = Operation::Close { session: SessionId(u64::MAX) };
        let key = IdempotencyKey::new("k1", b"");
        let once = Operation::RunOnce { key, command: vec![7; 100].into() };
        for operation in [Operation::Open, close, run(0), run(100), run(COMMAND_MAX), once] {
            let identity = u32::MAX;
            let entry = postcard::to_stdvec(&Entry { identity, operation: operation.clone() });
            let exact = entry.unwrap().len();
            let approximate = operation.size();
            let close = (exact..=exact + 32).contains(&approximate);
            assert!(close, "{exact} bytes, not {approximate}");
        }
        const { assert!(BATCH_MAX >= COMMAND_MAX + 1024 && BATCH_MAX <= 2 * COMMAND_MAX) }
        assert_eq!(SessionId(7).to_string(), "7");
    }

    #[test]
    fn invalid_bytes_are_not_decoded_as_a_batch() {
        assert_eq!(Commands::<Bytes>::decode(b""), None);
        let unknown_identity: Commands = Commands {
            origin: Origin { node: NodeId(1), incarnation: 1, number: 1 },
            identities: vec![],
            entries: vec![Entry { identity: 0, operation: Operation::Open }],
        };
        assert_eq!(Commands::<Bytes>::decode(&unknown_identity.encode()), None);
    }
}
