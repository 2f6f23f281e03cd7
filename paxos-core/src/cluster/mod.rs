//! What describes a cluster: its members and quorums, its lease, its links and its status.

pub(crate) mod evidence;
pub(crate) mod formation;
pub(crate) mod lease_setting;
pub(crate) mod measurements;
pub mod membership;
pub mod quorums;
pub(crate) mod role_kind;
pub mod status;
