//! What a continuous backup and a node send to each other.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::payload;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{Slot, Value};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

/// About the bytes that the encoding adds to a value.
const VALUE_HEADER: usize = 32;

const SILENT_AFTER: Duration = Duration::from_secs(10);

/// Asks for chosen values. The node then keeps its log from `first` on for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LogPageRequest {
    /// A random number that identifies the backup.
    pub backup: u64,
    /// The first slot.
    pub first: Slot,
    /// The bytes of its value that earlier pages have had.
    pub offset: usize,
}

/// Values of consecutive slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// One value after the other. The last one may be cut, because a value can exceed a frame.
    #[serde(with = "payload")]
    pub(crate) bytes: Bytes,
    /// The first slot that the node does not know to be chosen.
    pub(crate) end: Slot,
}

/// A page on a connection. Other enveloped responses are JSON, which would add a third to its size.
#[derive(Serialize, Deserialize)]
pub(crate) struct LogPageFrame {
    pub(crate) id: u64,
    pub(crate) page: LogPage,
}

/// The condition of a continuous backup. Nodes keep the log for it, and show it in their metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupProgress {
    /// See [`LogPageRequest::backup`].
    pub backup: u64,
    /// The first slot that it may still read.
    pub needs: Slot,
    /// It has all commands that were acknowledged this long ago; `None` until it has caught up.
    pub lag: Option<Duration>,
    /// The number of places at which its log lacks slots.
    pub gaps: u64,
    /// The number of attempts at a new base that have failed in a row.
    pub failed_bases: u64,
    /// The clock of its host, since 1970; `None` before release 0.4.0.
    pub clock: Option<Duration>,
    /// The number under which release 0.3.0 has reported the same folder.
    pub replaces: Option<u64>,
}

/// JSON omits the absent fields that release 0.3.0 lacks. The binary codec needs every field.
impl Serialize for BackupProgress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let BackupProgress { backup, needs, lag, gaps, failed_bases, clock, replaces } = self;
        let is_short = serializer.is_human_readable() && clock.is_none() && replaces.is_none();
        let count = if is_short { 5 } else { 7 };
        let mut fields = serializer.serialize_struct("BackupProgress", count)?;
        fields.serialize_field("backup", backup)?;
        fields.serialize_field("needs", needs)?;
        fields.serialize_field("lag", lag)?;
        fields.serialize_field("gaps", gaps)?;
        fields.serialize_field("failed_bases", failed_bases)?;
        if !is_short {
            fields.serialize_field("clock", clock)?;
            fields.serialize_field("replaces", replaces)?;
        }
        fields.end()
    }
}

/// What a node knows about a continuous backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupCondition {
    /// Its last report; `None` if it has sent none since the start of the node.
    pub progress: Option<BackupProgress>,
    /// The time since that report, or else since that start.
    pub silence: Duration,
    /// By how much its clock has differed from that of the node.
    pub clock_difference: Duration,
    /// Whether its program is too old for the latest version of the framework.
    pub is_outdated: bool,
}

impl BackupCondition {
    /// Whether the backup has missed several reports, for 10 s.
    pub fn is_silent(&self) -> bool {
        self.silence >= SILENT_AFTER
    }
}

impl LogPage {
    /// A node reads values up to the one that reaches this size. Most pages then need no cut.
    pub const VALUE_BYTES: usize = COMMAND_MAX / 2;

    /// The answer to a request. `end` is the first slot that is not known to be chosen.
    pub fn new(request: &LogPageRequest, values: &[Value], end: Slot) -> Self {
        let append = |bytes, value| postcard::to_extend(value, bytes).expect("a value encodes");
        let room = values.iter().map(|value| value.size() + VALUE_HEADER).sum();
        let all = Bytes::from(values.iter().fold(Vec::with_capacity(room), append));
        let mut bytes = all.slice(request.offset.min(all.len())..);
        bytes.truncate(COMMAND_MAX);
        LogPage { bytes, end }
    }
}
