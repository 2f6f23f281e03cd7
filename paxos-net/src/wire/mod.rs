//! What travels over a connection: the messages, their two encodings, the frames that carry them,
//! and the codes with which a connection is closed.

pub(crate) mod backup;
pub(crate) mod call_frames;
pub(crate) mod close;
pub mod codec;
pub(crate) mod discovery;
pub(crate) mod drops;
pub(crate) mod finding;
pub(crate) mod founding;
pub mod frame;
mod large_frames;
mod peer_list;
pub mod protocol;
pub(crate) mod receipts;

pub use backup::{BackupCondition, BackupProgress, LogPage, LogPageRequest};
pub use discovery::PeerDetails;
pub use drops::{DroppedCommand, DroppedCommands, FailedCommand};
pub use finding::{CatchUpProgress, CatchUpStep, HealthFinding, Severity, Symptom};
pub use peer_list::PeerList;
pub use protocol::status::{
    CommandRate, HeartbeatPage, NetworkDetails, NodeStatus, ReceivedHeartbeat, Versions,
};
