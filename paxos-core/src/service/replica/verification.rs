//! Checks that a snapshot restores the state that it was made from. serde can encode types that it
//! cannot decode, so a driver must run both checks before a snapshot allows a trim.

use super::Replica;
use super::snapshot::Snapshot;
use crate::service::skipped_fields::skipped_field;
use crate::service::state_machine::{RestoreError, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// Checks that a snapshot of this replica would contain every field of the state.
    ///
    /// # Errors
    /// [`RestoreError`] with the name of a field that `skip_serializing_if` omits.
    pub fn verify_encoding(&self) -> Result<(), RestoreError> {
        match skipped_field(&self.machine) {
            Some(field) if self.is_default_encoding(&self.encoded_machine()) => {
                Err(RestoreError(format!("it omits the field `{field}`")))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Replica::restore`], and also checks that the service has decoded its whole state.
    ///
    /// # Errors
    /// [`RestoreError`] if the service cannot decode its state, or decodes another one.
    pub fn restore_verified(bytes: &[u8]) -> Result<Self, RestoreError> {
        let stored = Snapshot::decode(bytes)?.1.machine.len();
        let replica = Self::restore(bytes)?;
        let again = replica.encoded_machine();
        // The order of a `HashMap` changes the bytes, and with compression also their number.
        if again.len() != stored && replica.is_default_encoding(&again) {
            let decoded = again.len();
            return Err(RestoreError(format!(
                "a state of {stored} bytes decodes as one of {decoded}"
            )));
        }
        Ok(replica)
    }

    fn is_default_encoding(&self, bytes: &[u8]) -> bool {
        postcard::to_stdvec(&self.machine).is_ok_and(|default| default == bytes)
    }
}
