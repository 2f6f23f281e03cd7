//! What answers and errors report about a command that runs once per period.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The last start of a command in an answer, and in JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastStart {
    /// The time on the clock of its host, in milliseconds since 1970.
    pub at_ms: u64,
    /// The replicated time that has passed since then.
    pub passed_ms: u64,
    /// Whether the leader has changed since then. Replicated time stands still while there is no
    /// leader, so more time may have passed.
    pub leader_changed: bool,
    /// The state of the command.
    pub state: StartState,
}

/// The state of a command that runs once per period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum StartState {
    /// It holds its lock.
    Running,
    /// It has ended by itself.
    Ended,
    /// It lost its lock or was killed.
    Killed,
}
