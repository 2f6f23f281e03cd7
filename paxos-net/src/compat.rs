//! Deprecated names of release 24bdc03. `docs/reference/first-release.md` lists the needed edits.
//!
//! The root of the crate re-exports this module, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]
#![allow(non_upper_case_globals, reason = "constants replace renamed variants")]

use std::collections::BTreeMap;

use bytes::Bytes;
use paxos_core::{Manifest, NodeId, ReadLevel, Slot, StateMachine};

use crate::client::{Client, ClientError, Read};
use crate::endpoint::dial::link::Links;
use crate::wire::protocol::Call;

pub use crate::pki::identity::IdentityRole as Role;
pub use paxos_core::{format_duration, parse_duration};

#[deprecated]
pub mod duration {
    pub use paxos_core::duration::DurationError;
    pub use paxos_core::{format_duration, parse_duration};
}

#[deprecated]
pub mod links {
    pub use crate::endpoint::dial::link::Links;
}

pub(crate) mod in_certs {
    pub use crate::pki::authority::{AUTHORITY_LIFE, Authority, KeyKind, LEAF_LIFE};
}

pub(crate) mod in_identity {
    pub use crate::pki::identity::IdentityRole as Role;
}

pub(crate) mod in_protocol {
    pub use paxos_core::ReadLevel as Consistency;

    #[deprecated(note = "use `protocol::NOTIFICATION_ID`")]
    pub const NEWS: u64 = crate::wire::protocol::NOTIFICATION_ID;
}

impl Client {
    #[deprecated(note = "use `query`")]
    pub async fn read(&self, query: Bytes, level: ReadLevel) -> Result<Read<Bytes>, ClientError> {
        self.query(query, level).await
    }

    #[deprecated(note = "use `query_as`")]
    pub async fn read_as<S: StateMachine>(
        &self,
        query: &S::Query,
        level: ReadLevel,
    ) -> Result<Read<S::Answer>, ClientError> {
        self.query_as::<S>(query, level).await
    }

    #[deprecated(note = "use `take_snapshot`")]
    pub async fn save(&self, node: NodeId) -> Result<Slot, ClientError> {
        self.take_snapshot(node).await
    }

    #[deprecated(note = "use `snapshot_chunk`")]
    pub async fn piece(
        &self,
        node: NodeId,
        end: Option<Slot>,
        offset: u64,
    ) -> Result<(Manifest, Bytes), ClientError> {
        self.snapshot_chunk(node, end, offset).await
    }
}

impl ClientError {
    #[deprecated(note = "use `may_be_temporary`")]
    pub fn may_pass(&self) -> bool {
        self.may_be_temporary()
    }
}

impl Links {
    #[deprecated(note = "use `set_members`")]
    pub fn name(&self, from: Slot, members: &BTreeMap<NodeId, String>) {
        self.set_members(from, members);
    }

    #[deprecated(note = "use `remove`")]
    pub fn expel(&self, peer: NodeId) {
        self.remove(peer);
    }
}

impl Call {
    #[deprecated(note = "use `TakeSnapshot`")]
    pub const Save: Self = Self::TakeSnapshot;
}
