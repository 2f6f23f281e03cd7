//! The messages that nodes and clients exchange in addition to those of the consensus protocol.
//! Their encodings are frozen. A new call goes to the end of [`Call`], and travels in a JSON frame.

pub(crate) mod change;
pub(crate) mod client;
pub(crate) mod peer;
pub(crate) mod reports;
pub(crate) mod status;
mod status_parts;
mod substitutes;
pub(crate) mod unavailable;

use paxos_core::FrameworkVersion;

pub use self::change::MembershipRequest;
pub use self::client::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, NOTIFICATION_ID, Refused,
    Response,
};
pub use self::peer::{Hello, HelloAnswer, PeerRefusal, Relay};
pub use self::reports::{ChangeRecord, LinkReport, MembersReport};
pub use self::unavailable::Unavailable;

/// The highest version of the network protocol that this crate implements. A connection uses the
/// lower version of its two ends: see [`FrameworkVersion::negotiate`].
pub const VERSION: u32 = FrameworkVersion::LATEST.protocol();
