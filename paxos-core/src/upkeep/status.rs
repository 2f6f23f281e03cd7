//! What [`Upkeep`](super::Upkeep) knows, for the other parts of a node and for its operators.

use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use super::comparison::ComparisonStatus;
use super::replica_report::ReplicaSummary;
use super::routing::Duty;
use crate::base::ids::{Ballot, NodeId, Slot};
use crate::base::version::FrameworkVersion;
use crate::cluster::lease_setting::{LeaseChange, LeaseSetting};
use crate::cluster::measurements::Measurements;
use crate::drops::output::DropStatus;
use crate::protocol::entry::ClusterEntry;
use crate::protocol::key_limits::KeyUsage;
use crate::protocol::local::LocalMessage;
use crate::service::snapshot_schedule::Turn;

/// See [`Upkeep::status`](super::Upkeep::status).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpkeepStatus {
    me: NodeId,
    /// The ballot of the leader, as far as this node knows.
    pub leader: Option<Ballot>,
    /// While this node leads: the slot of the first batch of this leadership, once it is applied.
    pub first_batch: Option<Slot>,
    /// While this node leads: the fencing number of this leadership, once it has one.
    pub fencing_number: Option<u64>,
    /// The version that the program of every member must support.
    pub required: FrameworkVersion,
    /// The version that the data directory names.
    pub stored: FrameworkVersion,
    /// Whether this node keeps the cluster below the latest version of its program.
    pub holds_upgrade: bool,
    /// The newest measurements.
    pub links: Measurements,
    /// The length of leases that the roles know.
    pub lease: Duration,
    /// `None` on a witness.
    pub replica: Option<ReplicaSummary>,
    /// `None` on a witness.
    pub keys: Option<KeyUsage>,
    /// The group of this node among the followers with a state; `None` if it is not one of them.
    pub turn: Option<Turn>,
    /// Whether a call into the service does not return.
    pub is_blocked: bool,
    /// The alarms about the replica, as text.
    pub alarms: Vec<String>,
    /// Whether the live state differs from those of the peers.
    pub comparison: ComparisonStatus,
    pub(super) date_error: Option<DateError>,
    pub(super) drops: Arc<DropStatus>,
}

/// How far the replicated date is from the median of the clocks of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateError {
    /// The date stands still for this long.
    Ahead(Duration),
    /// No announcement has corrected the date yet.
    Behind(Duration),
}

impl DateError {
    /// The error of the date, if it is notable. Only a leader measures it, once per second.
    pub fn of(status: &UpkeepStatus) -> Option<Self> {
        status.date_error
    }
}

/// Why a node does not propose the change of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SettingRefusal {
    /// The change is invalid, or the cluster runs a release without this setting.
    #[error("the cluster does not support this change")]
    Unsupported,
    /// Another node leads.
    #[error("{0} leads")]
    NotLeader(NodeId),
    /// There is no leader, or its log is full.
    #[error("no node can propose now: try again")]
    Busy,
}

impl UpkeepStatus {
    /// The alarm while [`is_blocked`](Self::is_blocked). Clients recognise it by its text, which
    /// therefore stays. The finding of the node names the call and the remedy.
    pub const BLOCKED: &str = "a call into the service does not return, so this node applies no \
        commands. If that does not end, restart the node";

    /// The status of a node without a replica, before its first input.
    pub fn new(me: NodeId, stored: FrameworkVersion, lease: Duration) -> Self {
        UpkeepStatus {
            me,
            leader: None,
            first_batch: None,
            fencing_number: None,
            required: stored,
            stored,
            holds_upgrade: false,
            links: Measurements::default(),
            lease,
            replica: None,
            keys: None,
            turn: None,
            is_blocked: false,
            alarms: Vec::new(),
            comparison: ComparisonStatus::default(),
            date_error: None,
            drops: Arc::default(),
        }
    }

    /// The message for the proposer, if an operator asks this node to change a setting.
    ///
    /// # Errors
    /// The answer to the operator.
    pub fn propose_setting(
        &self,
        change: &ClusterEntry,
        is_log_full: bool,
    ) -> Result<LocalMessage, SettingRefusal> {
        let is_valid = match change {
            ClusterEntry::Lease(LeaseChange::Fix(length)) => {
                length.is_zero() || (LeaseSetting::MIN..=LeaseSetting::MAX).contains(length)
            }
            ClusterEntry::KeyLimits(change) => change.is_valid(),
            other => *other == ClusterEntry::Lease(LeaseChange::Follow),
        };
        if !is_valid || self.required < FrameworkVersion::V2 {
            return Err(SettingRefusal::Unsupported);
        }
        match self.leader.map(|ballot| ballot.node) {
            Some(leader) if leader != self.me => Err(SettingRefusal::NotLeader(leader)),
            Some(_) if !is_log_full => Ok(Duty::Setting.propose(change.encode())),
            _ => Err(SettingRefusal::Busy),
        }
    }

    /// What the replica has reported about drops.
    pub fn drops(&self) -> &DropStatus {
        &self.drops
    }
}
