//! Hashes the results of a replica, so that a later replay can be compared with them.

use std::io::Read;

use twox_hash::XxHash3_64;

use super::Replica;
use crate::base::ids::Slot;
use crate::encoding::layout::TypeLayout;
use crate::encoding::survey::{ContentHash, Survey};
use crate::protocol::results::{ResultTypes, SlotEvidence, SlotResult, StateHash};
use crate::service::batch::encode;
use crate::service::default_methods;
use crate::service::state_machine::StateMachine;
use crate::service::state_stream::{depth_max, read_state};

/// An encoded state. Its hash takes longer than the encoding, so another thread can compute it.
#[derive(Debug)]
pub struct StateCopy {
    /// The first slot that the state has not applied.
    pub next: Slot,
    version: u32,
    bytes: Vec<u8>,
    hash: fn(&StateCopy) -> Option<StateHash>,
}

impl StateCopy {
    /// The size of the encoding in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Decodes the state and hashes it; `None` if the service cannot decode it.
    ///
    /// A replay begins with a decoded snapshot. A type may change when it is decoded, for example
    /// by resetting a counter, so only decoded states can be compared.
    pub fn hash(&self) -> Option<StateHash> {
        (self.hash)(self)
    }

    fn hash_as<S: StateMachine>(&self) -> Option<StateHash> {
        let restore = || S::restore(&self.bytes, self.version);
        let (decoded, default_layout) = default_methods::observe(&self.bytes, restore);
        Some(StateHash {
            bytes: XxHash3_64::oneshot(&self.bytes),
            content: ContentHash::of_named_fields(&decoded.ok()?).ok()?,
            has_own_form: default_layout.is_none(),
        })
    }
}

impl<S: StateMachine> Replica<S> {
    /// The types to which the hashes of this program belong.
    pub fn result_types() -> ResultTypes {
        let slots = if S::DIGESTS_ALL_WRITES {
            SlotEvidence::Writes(S::DIGEST_VERSION)
        } else {
            SlotEvidence::Replies(TypeLayout::of::<S::Reply>())
        };
        ResultTypes { version: S::VERSION, state: TypeLayout::of::<S>(), slots }
    }

    /// A number that two programs share if other hashes of their states prove a difference.
    pub fn program_hash() -> u64 {
        XxHash3_64::oneshot(&encode(&(Self::types(), Self::result_types())))
    }

    /// Like [`StateCopy::hash`], for the bytes of [`Replica::write_state`]. `None` also if the
    /// state cannot be decoded from a stream.
    pub fn hash_stream(from: &mut dyn Read) -> Option<StateHash> {
        let content = ContentHash::of_named_fields(&read_state::<S>(from, u64::MAX)?).ok()?;
        // Without an own form, equal bytes have equal content, so they need no hash of their own.
        Some(StateHash { bytes: content.exact, content, has_own_form: false })
    }

    /// The result of the slot that was applied last.
    pub fn slot_result(&self) -> SlotResult {
        let sum = self.result_sum().wrapping_sub(self.sum_before_slot);
        SlotResult { values: self.extension.values as u32, hash: (sum ^ sum >> 32) as u32 }
    }

    /// Encodes the state, unless it is in a database or certainly exceeds `bytes_max`. The copy
    /// can still be larger than that.
    pub fn copy_state(&mut self, bytes_max: usize) -> Option<StateCopy> {
        let is_in_memory = self.machine.external_state().is_none();
        let is_small = || Survey::may_fit(&self.machine, depth_max::<S>(), bytes_max);
        if !is_in_memory || !is_small() {
            return None;
        }
        let version = self.version_in(self.next);
        let bytes = self.machine.snapshot(version);
        Some(StateCopy { next: self.next, version, bytes, hash: StateCopy::hash_as::<S> })
    }

    pub(super) fn result_sum(&self) -> u64 {
        if const { S::DIGESTS_ALL_WRITES } { self.writes } else { self.replies.unordered }
    }
}
