//! Checks that a snapshot restores the state that it was made from. serde can encode types that it
//! cannot decode, so a driver must run both checks before a snapshot allows a trim.

use twox_hash::XxHash3_64;

use super::Replica;
use super::snapshot::Snapshot;
use super::streams::streamed_digest;
use crate::encoding::survey::Survey;
use crate::encoding::{Encoding, compact, marks, self_describing};
use crate::protocol::digests::StateDigest;
use crate::service::state_machine::{RestoreError, StateMachine};
use crate::service::state_stream::StateEncoder;

impl<S: StateMachine> Replica<S> {
    /// Checks that a snapshot of this replica would contain the whole state.
    ///
    /// # Errors
    /// [`RestoreError`] with the name of a type that the encoding does not support.
    pub fn verify_encoding(&self) -> Result<(), RestoreError> {
        let Err(error) = Survey::check(&self.machine, Encoding::Compact, compact::STATE_DEPTH_MAX)
        else {
            return Ok(());
        };
        if self.state_encoder().is_some_and(|encoder| encoder.length().is_some()) {
            return Ok(());
        }
        let bytes = self.encoded_machine();
        // The service may call postcard itself.
        let is_postcard =
            || compact::encode_checked(&self.machine).is_ok_and(|encoded| encoded == bytes);
        match marks::failure_in(&bytes) {
            Some(reason) => Err(RestoreError(reason.to_owned())),
            None if Encoding::of(&bytes).is_compact() && is_postcard() => {
                Err(RestoreError(error.to_string()))
            }
            None => Ok(()),
        }
    }

    /// Like [`Replica::restore`], and also checks that the service has decoded its whole state.
    ///
    /// # Errors
    /// [`RestoreError`] if the service cannot decode its state, or decodes another one.
    pub fn restore_verified(bytes: &[u8]) -> Result<Self, RestoreError> {
        let stored = Snapshot::decode(bytes)?.machine;
        let replica = Self::restore(bytes)?;
        if !Encoding::of(stored).is_compact() || Self::keeps_length(&replica.machine, stored) {
            return Ok(replica);
        }
        let again = replica.encoded_machine();
        // The order of a `HashMap` changes the bytes, and with compression also their number.
        if again.len() != stored.len()
            && Self::is_default_form(&replica.machine, &again, Encoding::Compact)
        {
            let stored = stored.len();
            let decoded = again.len();
            return Err(RestoreError(format!(
                "a state of {stored} bytes decodes as one of {decoded}"
            )));
        }
        Ok(replica)
    }

    /// The hashes of the state machine. This takes about as long as two snapshots.
    pub fn state_digest(&self) -> StateDigest {
        if let Some(digest) = streamed_digest(self) {
            return digest;
        }
        let encoded = self.encoded_machine();
        let bytes = XxHash3_64::oneshot(&encoded);
        let encoding = Encoding::of(&encoded);
        drop(encoded);
        let is_default = Self::default_form(&self.machine, encoding)
            .is_some_and(|default| XxHash3_64::oneshot(&default) == bytes);
        let survey = is_default.then(|| Survey::with_hash(&self.machine, encoding, usize::MAX));
        StateDigest {
            next: self.next,
            bytes,
            content: survey.and_then(Result::ok).map(|survey| survey.hash),
        }
    }

    /// Checks that decoding has dropped no field of a self-describing state.
    pub(super) fn verify_fields(
        machine: &S,
        stored: &[u8],
        version: u32,
    ) -> Result<(), RestoreError> {
        if Self::keeps_length(machine, stored) {
            return Ok(());
        }
        let again = machine.snapshot(version);
        // An older form can have fields that the `restore` of the service removes on purpose.
        if version < S::VERSION || Encoding::of(&again).is_compact() {
            return Ok(());
        }
        self_describing::check_nothing_dropped::<S>(stored, &again)
            .map_err(|error| RestoreError(error.to_string()))
    }

    /// Whether these bytes are the state in this encoding, and no own form of the service.
    pub(super) fn is_default_form(machine: &S, bytes: &[u8], encoding: Encoding) -> bool {
        Self::default_form(machine, encoding).is_some_and(|default| default == bytes)
    }

    /// Whether a count shows that the state has the stored length. That saves a second encoding.
    fn keeps_length(machine: &S, stored: &[u8]) -> bool {
        let length = || StateEncoder::new(machine)?.length();
        Encoding::of(stored) == S::ENCODING
            && S::has_default_snapshots()
            && length() == Some(stored.len() as u64)
    }

    fn default_form(machine: &S, encoding: Encoding) -> Option<Vec<u8>> {
        if const { S::ENCODING.is_compact() } {
            compact::encode(machine, compact::STATE_DEPTH_MAX).ok()
        } else {
            encoding.encode(machine).ok()
        }
    }
}
