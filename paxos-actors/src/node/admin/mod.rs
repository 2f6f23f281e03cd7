//! What an operator does to a running cluster: changes of its members, and backups. The handle of a
//! node and the operator commands of `paxos-app` share this code.

pub(crate) mod backup;
pub(crate) mod download;
pub(crate) mod error;
pub(crate) mod manifest;
pub(crate) mod members;
pub(crate) mod snapshot;
pub(crate) mod spool;

pub use self::error::AdminError;
pub use self::members::{ClusterAdmin, MemberChange};
