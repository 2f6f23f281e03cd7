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
pub(crate) mod peer_list;
pub(crate) mod pending;
pub mod protocol;
pub(crate) mod receipts;
pub use peer_list::PeerList;
