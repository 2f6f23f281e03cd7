//! What nodes report about commands at which their replicas fail.

use std::fmt;

use paxos_core::Slot;
use paxos_core::internal::{CommandPlace, DropRecord};
use serde::{Deserialize, Serialize};

/// The most bytes of a command in a [`FailurePage`]. The page fits into a frame even if the JSON
/// codec escapes each byte twice.
const PAGE_BYTES: usize = 256 << 10;

/// The commands that a cluster has dropped, because every replica had failed in them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DroppedCommands {
    /// Their number.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub count: u64,
    /// The newest 64 of them, oldest first.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub recent: Vec<DroppedCommand>,
}

impl DroppedCommands {
    /// Whether the cluster has never dropped a command.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// A command that the cluster has dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DroppedCommand {
    /// Its slot.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub slot: Slot,
    /// Its number within the slot.
    pub index: u32,
    /// The identity of its caller. Only admins and that caller get the name: others get `client/*`.
    pub identity: String,
    /// The date of its slot, in milliseconds since 1970.
    pub at_ms: Option<u64>,
}

#[doc(hidden)]
impl From<&DropRecord> for DroppedCommand {
    fn from(record: &DropRecord) -> Self {
        let CommandPlace { slot, index } = record.place;
        let at_ms = record.date.map(|date| date.as_millis() as u64);
        DroppedCommand { slot, index, identity: record.identity.clone(), at_ms }
    }
}

impl fmt::Display for DroppedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command {} of {} in slot {}", self.index, self.identity, self.slot.0)
    }
}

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

/// A [`FailedCommand`] with a part of its command. The JSON of a command can exceed a frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailurePage {
    pub(crate) part: FailedCommand,
    pub(crate) is_last: bool,
}

impl FailurePage {
    /// The page that begins at this byte of the command.
    pub fn new(mut report: FailedCommand, offset: usize) -> Self {
        let mut is_last = true;
        if let Some(command) = &mut report.command {
            let rest = command.get(offset..).unwrap_or_default();
            is_last = rest.len() <= PAGE_BYTES;
            *command = rest[..rest.floor_char_boundary(PAGE_BYTES)].to_owned();
        }
        FailurePage { part: report, is_last }
    }
}
