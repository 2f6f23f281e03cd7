//! What a route has read before a command with an idempotency key.
//!
//! A repeated request runs its route again, which may send another command. If its *basis* is the
//! same, the commands differ only in a value such as a timestamp, and the repeat gets the stored
//! reply. If the basis differs too, the route may have decided otherwise, and the repeat is
//! rejected. The rule holds from [`FrameworkVersion::V4`](crate::FrameworkVersion::V4) on.
//!
//! The layout of a key is frozen, so the basis travels in its hash of the request:
//!
//! | bits | content |
//! |---|---|
//! | 0 to 15 | those of the plain hash |
//! | 16 to 31 | a mark |
//! | 32 to 63 | a hash of the request and the basis |
//!
//! The table of keys compares bits 0 to 31, so a release that replays a backup runs the same
//! commands. Another request with another command is rejected unless 48 bits are equal.
//!
//! One plain hash in 65,536 has the mark by chance. Its keys take a second entry in the table, but
//! their repeats always pass, because the hash is equal in all attempts.

use twox_hash::XxHash3_64;

use crate::base::ids::IdempotencyKey;

const REQUEST_MASK: u64 = 0xffff;
const MARK_MASK: u64 = 0xffff << 16;
const MARK: u64 = 0x9de7 << 16;
const BASIS_MASK: u64 = !(REQUEST_MASK | MARK_MASK);

/// A hash of the inputs from which a route derives its commands.
///
/// Invariant: the hash never changes, because a repeat may arrive at a node of another release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandBasis {
    inputs: u64,
    hash: u64,
}

impl CommandBasis {
    /// Whether no input has begun.
    pub fn is_empty(&self) -> bool {
        self.inputs == 0
    }

    /// The number of a new input.
    pub fn begin(&mut self) -> u64 {
        self.inputs += 1;
        self.inputs
    }

    /// Adds the value of an input. Concurrent reads may complete in any order.
    pub fn complete(&mut self, number: u64, value: &[u8]) {
        self.hash = self.hash.wrapping_add(XxHash3_64::oneshot_with_seed(number, value));
    }

    /// The same key with this basis.
    pub fn attach_to(&self, key: &IdempotencyKey) -> IdempotencyKey {
        let basis = XxHash3_64::oneshot_with_seed(key.request(), &self.hash.to_le_bytes());
        key.with_request((basis & BASIS_MASK) | MARK | (key.request() & REQUEST_MASK))
    }
}

/// The bytes of a key that contain its basis, if it has one.
pub(super) fn basis_in(key: &IdempotencyKey) -> Option<[u8; 4]> {
    let [_, _, _, _, high @ ..] = key.request().to_le_bytes();
    (key.request() & MARK_MASK == MARK).then_some(high)
}
