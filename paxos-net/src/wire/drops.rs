//! What nodes report about commands at which their replicas fail.

use paxos_core::Slot;
use serde::{Deserialize, Serialize};

/// A command at which a replica has failed. Only admins can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedCommand {
    /// Its slot.
    pub slot: Slot,
    /// Its number within the slot.
    pub index: u32,
    /// The identity of its caller.
    pub identity: String,
    /// The command as JSON text; `None` if it has no such form.
    pub command: Option<String>,
    /// The message of the panic, or the error of the database. `None` if the process has ended
    /// without one: after an abort, a stack overflow, a failed allocation or a kill.
    pub cause: Option<String>,
}

impl FailedCommand {
    /// A report without the command and the cause.
    pub fn new(slot: Slot, index: u32, identity: String) -> Self {
        FailedCommand { slot, index, identity, command: None, cause: None }
    }
}
