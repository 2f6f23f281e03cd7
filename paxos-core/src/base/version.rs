//! Versions of the framework, and the envelope for everything that a version adds.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A version of the framework's messages, log entries, snapshot layout and replay rules. A release
/// that changes any of them has the next version. It reads the data of all earlier ones, and speaks
/// its own protocol and that of its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FrameworkVersion(u32);

impl FrameworkVersion {
    /// Release 24bdc03. No cluster of this program runs it: its data is migrated.
    pub const V0: Self = Self(0);
    /// Release 056cc99. The log of every cluster begins in this version.
    pub const V1: Self = Self(1);
    /// Release 0.2.0. It adds [`VersionEnvelope`].
    pub const V2: Self = Self(2);
    /// Release 0.3.0. It adds the `Lineage` of the log, and refuses unknown idempotency keys in a
    /// batch that others have overtaken.
    pub const V3: Self = Self(3);
    /// Releases 0.4.0 and 0.5.0. Nodes send each other their memberships and the condition of their
    /// links. The store on SQLite has further rules for commands. The cluster drops a command at
    /// which every replica fails. It rejects a repeat in which a route has decided otherwise.
    pub const V4: Self = Self(4);
    /// Release 0.6.0. Leaders announce a secret seed for random bytes, and their fencing numbers
    /// follow the date. A node sends the types of its service to each client.
    pub const V5: Self = Self(5);
    /// The highest version that this program supports.
    pub const LATEST: Self = Self::V5;
    /// The oldest data that this program opens without a migration. Every log that begins
    /// empty begins in it.
    #[doc(hidden)]
    pub const OLDEST_DATA: Self = Self::V1;
    /// Nodes and clients need at least this version to connect to this program.
    #[doc(hidden)]
    pub const OLDEST_PEER: Self = Self::V4;

    /// The number of its network protocol.
    pub const fn protocol(self) -> u32 {
        self.counted_from(13)
    }

    /// The format number of its data directories.
    #[doc(hidden)]
    pub const fn data_format(self) -> u32 {
        self.counted_from(8)
    }

    /// The format number of its snapshots.
    pub(crate) const fn snapshot_format(self) -> u32 {
        self.counted_from(4)
    }

    /// The versions of data that this program opens, lowest first.
    #[doc(hidden)]
    pub fn readable() -> impl Iterator<Item = Self> {
        (Self::OLDEST_DATA.0..=Self::LATEST.0).map(Self)
    }

    /// The version for a connection to a program with this protocol; `None` if it is too old.
    #[doc(hidden)]
    pub fn negotiate(protocol: u32) -> Option<Self> {
        let common = Self::readable().filter(|version| version.protocol() <= protocol).last();
        common.filter(|common| *common >= Self::OLDEST_PEER)
    }

    /// Each format has the number 2 in `V0` and `in_v1` in `V1`, and rises with each version.
    const fn counted_from(self, in_v1: u32) -> u32 {
        match self.0 {
            0 => 2,
            version => in_v1.saturating_add(version - 1),
        }
    }
}

impl fmt::Display for FrameworkVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The envelope of a message, log entry or snapshot that [`FrameworkVersion::V1`] does not have. It
/// names the version that its reader needs.
///
/// Invariant: no program misreads an envelope. Every message, batch and snapshot of `V1` begins
/// with a varint, and an envelope begins with 10 bytes that are no varint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VersionEnvelope<T> {
    /// The lowest version that can read the body.
    #[serde(serialize_with = "write_header", deserialize_with = "read_header")]
    pub version: FrameworkVersion,
    /// The content.
    pub body: T,
}

impl<T> VersionEnvelope<T> {
    /// An envelope with this content.
    pub fn new(version: FrameworkVersion, body: T) -> Self {
        VersionEnvelope { version, body }
    }
}

impl<'a> VersionEnvelope<&'a [u8]> {
    /// Splits binary data into its version and its encoded body; `None` if it is no envelope.
    pub fn split(bytes: &'a [u8]) -> Option<Self> {
        let (version, body) = postcard::take_from_bytes(bytes.strip_prefix(&MARKER)?).ok()?;
        Some(VersionEnvelope { version, body })
    }

    /// The reverse of [`VersionEnvelope::split`].
    pub fn join(&self) -> Vec<u8> {
        let header = postcard::to_stdvec(&(MARKER, self.version));
        [&header.expect("plain data always encodes"), self.body].concat()
    }
}

const MARKER: [u8; 10] = [0xff; 10];

/// In JSON, the names of the fields identify an envelope, so it needs no marker.
fn write_header<S: Serializer>(version: &FrameworkVersion, to: S) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() { version.serialize(to) } else { (MARKER, version).serialize(to) }
}

fn read_header<'de, D: Deserializer<'de>>(from: D) -> Result<FrameworkVersion, D::Error> {
    if from.is_human_readable() {
        return FrameworkVersion::deserialize(from);
    }
    match Deserialize::deserialize(from)? {
        (MARKER, version) => Ok(version),
        _ => Err(D::Error::custom("not an envelope")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    #[test]
    fn a_connection_uses_the_highest_common_version() {
        assert_eq!(FrameworkVersion::negotiate(12), None);
        assert_eq!(FrameworkVersion::negotiate(15), None);
        assert_eq!(FrameworkVersion::negotiate(16), Some(FrameworkVersion::V4));
        assert_eq!(FrameworkVersion::negotiate(u32::MAX), Some(FrameworkVersion::LATEST));
    }

    #[test]
    fn envelopes_and_varints_are_never_confused() {
        let mut random = Random::new(1);
        for _ in 0..10_000 {
            let version = FrameworkVersion(random.draw() as u32 >> random.below(32));
            let number = random.draw() >> random.below(64);
            let plain = postcard::to_stdvec(&(number, MARKER)).unwrap();
            assert_eq!(VersionEnvelope::split(&plain), None);

            let envelope = VersionEnvelope::new(version, (number, MARKER));
            let bytes = postcard::to_stdvec(&envelope).unwrap();
            assert!(postcard::from_bytes::<u32>(&bytes).is_err());
            assert!(postcard::from_bytes::<u64>(&bytes).is_err());
            assert_eq!(postcard::from_bytes(&bytes), Ok(envelope));
            let parts = VersionEnvelope::split(&bytes).unwrap();
            assert_eq!(parts, VersionEnvelope::new(version, plain.as_slice()));
            assert_eq!(parts.join(), bytes);
        }
    }
}
