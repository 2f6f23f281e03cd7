//! The checksums of bytes that a power cut can tear.
//!
//! A CRC is linear, so a user can write a command that keeps its CRC without a sector, or that
//! contains a valid frame. These checksums depend on a secret, in the log from data format 10 on.

use std::cmp::Ordering;
use std::fmt;
use std::hash::Hasher;
use std::sync::{Arc, OnceLock};

use data_encoding::HEXLOWER;
use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::disk::{Disk, DiskError};

/// The version of the frames before [`FrameKey::from`].
const PLAIN_VERSION: u8 = 1;
pub(super) const KEYED_VERSION: u8 = 2;

/// The usual size of a secret of XXH3.
pub(super) const SECRET_BYTES: usize = 192;

/// The number of a segment, and an offset in it.
pub(super) type FramePosition = (u32, u64);

/// Computes the checksums of one log. They cover the cluster, the node and the position, so a
/// stale, misplaced or foreign frame never parses. Clones share the key, also if it is set later.
#[derive(Clone, Debug)]
pub(super) struct Checksum {
    owner: u32,
    /// The key, and the signature of its frames.
    key: Arc<OnceLock<(FrameKey, [u8; 4])>>,
}

/// The secret of a log, and the part of the log that uses it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FrameKey {
    pub(super) secret: ChecksumSecret,
    /// All later frames use the secret. A frame at this very position has no commands. It has their
    /// version but a CRC, so a reader without the key stops instead of assuming a torn tail.
    pub(super) from: FramePosition,
}

/// Invariant: neither a secret nor a hash with it leaves the data directory. XXH3 is no
/// cryptographic hash, so its results could reveal the secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct ChecksumSecret(pub(super) [u8; SECRET_BYTES]);

/// The keyed hash of a file that grows.
#[derive(Clone)]
pub(super) struct RunningHash {
    pub(super) secret: ChecksumSecret,
    hasher: XxHash3_64,
}

impl Checksum {
    pub(super) fn new(cluster: ClusterId, node: NodeId, key: Option<&FrameKey>) -> Self {
        let owner = crc32c::crc32c(&cluster.0.to_le_bytes());
        let owner = crc32c::crc32c_append(owner, &node.0.to_le_bytes());
        let checksum = Checksum { owner, key: Arc::default() };
        if let Some(key) = key {
            checksum.set_key(key.clone());
        }
        checksum
    }

    pub(super) fn set_key(&self, key: FrameKey) {
        let mut signature = (key.secret.hash(&[]) as u32).to_le_bytes();
        signature[0] = KEYED_VERSION;
        self.key.set((key, signature)).expect("the key of a log never changes");
    }

    /// Whether the log was synced beyond this position when it got its key.
    pub(super) fn precedes_key(&self, position: FramePosition) -> bool {
        self.key.get().is_some_and(|(key, _)| position < key.from)
    }

    /// The version of the frame at this position, and the three bytes after it. They are secret
    /// too, so that false headers in a command cannot make the search for frames hash much data.
    pub(super) fn signature(&self, position: FramePosition) -> [u8; 4] {
        match self.key.get().map(|(key, signature)| (position.cmp(&key.from), signature)) {
            None | Some((Ordering::Less, _)) => [PLAIN_VERSION, 0, 0, 0],
            Some((Ordering::Equal, _)) => [KEYED_VERSION, 0, 0, 0],
            Some((Ordering::Greater, signature)) => *signature,
        }
    }

    /// The checksum of a frame. `fields` are the 28 bytes of its header before the checksum.
    pub(super) fn of(&self, position: FramePosition, fields: &[u8], body: &[u8]) -> u32 {
        let mut covered = [0; 52];
        covered[..4].copy_from_slice(&position.0.to_le_bytes());
        covered[4..12].copy_from_slice(&position.1.to_le_bytes());
        covered[12..40].copy_from_slice(fields);
        let Some((key, _)) = self.key.get().filter(|(key, _)| position > key.from) else {
            return crc32c::crc32c_append(crc32c::crc32c_append(self.owner, &covered[..40]), body);
        };
        covered[40..44].copy_from_slice(&self.owner.to_le_bytes());
        covered[44..].copy_from_slice(&key.secret.hash(body).to_le_bytes());
        key.secret.hash(&covered) as u32
    }
}

impl ChecksumSecret {
    pub(super) fn draw(disk: &dyn Disk) -> Result<Self, DiskError> {
        let mut bytes = [0; SECRET_BYTES];
        disk.fill_secret(&mut bytes)?;
        Ok(ChecksumSecret(bytes))
    }

    fn hash(&self, bytes: &[u8]) -> u64 {
        XxHash3_64::oneshot_with_secret(&self.0, bytes).expect("the secret is long enough")
    }
}

impl RunningHash {
    pub(super) fn new(secret: ChecksumSecret) -> Self {
        // For up to 240 bytes, XXH3 uses the seed instead of the secret.
        let hasher = XxHash3_64::with_seed_and_secret(secret.hash(&[]), secret.0);
        RunningHash { secret, hasher: hasher.expect("the secret is long enough") }
    }

    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.hasher.write(bytes);
    }

    pub(super) fn value(&self) -> u64 {
        self.hasher.finish()
    }
}

impl fmt::Debug for RunningHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunningHash").finish_non_exhaustive()
    }
}

impl From<ChecksumSecret> for String {
    fn from(secret: ChecksumSecret) -> Self {
        HEXLOWER.encode(&secret.0)
    }
}

impl TryFrom<String> for ChecksumSecret {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        HEXLOWER
            .decode(text.as_bytes())
            .ok()
            .and_then(|bytes| bytes.try_into().ok())
            .map(ChecksumSecret)
            .ok_or("its secret is invalid")
    }
}

impl fmt::Debug for ChecksumSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChecksumSecret").finish_non_exhaustive()
    }
}
