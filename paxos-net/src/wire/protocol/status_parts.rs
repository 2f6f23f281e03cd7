//! The protocol carries a [`NodeStatus`] in the responses to two calls.
//!
//! `Call::Status` gets the fields of [`FrozenPart`], in the codec of the connection.
//! `Call::Details` gets all others as JSON, which is the encoding that `NodeStatus` derives. So a
//! new field needs no change here.

use std::collections::BTreeMap;

use paxos_core::{MemberRole, NodeId, RoleKind, Slot, Status};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::reports::LinkReport;
use super::status::NodeStatus;
use crate::pki::credentials::CertificateReport;

#[derive(Serialize, Deserialize)]
struct FrozenPart {
    node: NodeId,
    address: String,
    role: Option<MemberRole>,
    hosts: Vec<RoleKind>,
    status: Status,
    next: Slot,
    links: BTreeMap<NodeId, LinkReport>,
    certificate: CertificateReport,
    service_version: u32,
    clock_ms: u64,
    write_us: u64,
    creating_snapshot: bool,
    http: Option<String>,
}

impl NodeStatus {
    /// Joins the responses to `Call::Details` and to `Call::Status`.
    #[must_use]
    pub(crate) fn with_frozen_part(self, other: NodeStatus) -> Self {
        FrozenPart::of(other).add_to(self)
    }
}

impl FrozenPart {
    fn of(whole: NodeStatus) -> Self {
        FrozenPart {
            node: whole.node,
            address: whole.address,
            role: whole.role,
            hosts: whole.hosts,
            status: whole.status,
            next: whole.next,
            links: whole.links,
            certificate: whole.certificate,
            service_version: whole.service_version,
            clock_ms: whole.clock_ms,
            write_us: whole.write_us,
            creating_snapshot: whole.creating_snapshot,
            http: whole.http,
        }
    }

    fn add_to(self, rest: NodeStatus) -> NodeStatus {
        NodeStatus {
            node: self.node,
            address: self.address,
            role: self.role,
            hosts: self.hosts,
            status: self.status,
            next: self.next,
            links: self.links,
            certificate: self.certificate,
            service_version: self.service_version,
            clock_ms: self.clock_ms,
            write_us: self.write_us,
            creating_snapshot: self.creating_snapshot,
            http: self.http,
            ..rest
        }
    }
}

pub(super) fn serialize<S: Serializer>(status: &NodeStatus, to: S) -> Result<S::Ok, S::Error> {
    FrozenPart::of(status.clone()).serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Box<NodeStatus>, D::Error> {
    Ok(Box::new(FrozenPart::deserialize(from)?.add_to(NodeStatus::default())))
}
