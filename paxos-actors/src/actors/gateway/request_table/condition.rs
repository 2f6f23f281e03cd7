//! What a request table knows about its node.

use paxos_core::NodeId;
use paxos_core::internal::AcceptedEncodings;
use paxos_net::internal::Unavailable;

use crate::runtime::admission::LogCapacity;

/// The condition of a node, as far as it affects requests. The default is a healthy replica.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GatewayCondition {
    /// What the logs of the cluster accept.
    pub(crate) log_capacity: LogCapacity,
    /// While the database lacks space, this node proposes no command that adds data.
    pub(crate) is_database_short: bool,
    /// Whether the replica encodes a large live state, and so answers no query.
    pub(crate) is_encoding: bool,
    /// Whether the replica runs no slot, so that this node learns no outcomes.
    pub(crate) is_replica_stuck: bool,
    /// After a fork, a node only answers requests about itself, which include those of a backup.
    pub(crate) has_forked: bool,
    /// A replica that differs from others refuses commands, queries and watches.
    pub(crate) differs: bool,
    /// A cluster that has yet to promote its listed peers refuses commands, queries and watches.
    pub(crate) is_forming: bool,
    /// The nodes that store the state, if this node does not. It then refuses the requests for its
    /// local state, and relays all others to the leader.
    pub(crate) remote_replicas: Option<Vec<NodeId>>,
    /// The version of the service in the next slot that this node applies.
    ///
    /// Invariant: the version never decreases, so a command that passes the check now can be
    /// applied in every later slot.
    pub(crate) service_version: u32,
    pub(crate) encodings: Option<AcceptedEncodings>,
    /// Whether every replica can apply an order about pending entries. It never becomes false.
    pub(crate) has_pending_entries: bool,
    /// While their table is full, this node proposes no command that adds data.
    pub(crate) is_pending_full: bool,
    /// The ticket of the reads that the state machine started to answer last.
    pub(crate) answering: u64,
    /// The leader, if it may answer reads in the place of this node.
    pub(crate) substitute: Option<NodeId>,
    /// How many nodes this node reaches. Refusals include these numbers.
    pub(crate) reach: Unavailable,
}

impl Default for GatewayCondition {
    fn default() -> Self {
        GatewayCondition {
            log_capacity: LogCapacity::Open,
            is_database_short: false,
            is_encoding: false,
            is_replica_stuck: false,
            has_forked: false,
            differs: false,
            is_forming: false,
            remote_replicas: None,
            service_version: 1,
            encodings: None,
            has_pending_entries: false,
            is_pending_full: false,
            answering: 0,
            substitute: None,
            reach: Unavailable::default(),
        }
    }
}
