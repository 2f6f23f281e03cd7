//! Reads and changes the replicated settings: the length of leases, and the limits on keys.

use std::time::Duration;

use paxos_core::internal::{LeaseChange, format_duration};
use paxos_core::{KeyLimitsChange, KeyUsage, Membership};

use crate::client::Client;
use crate::client::error::ClientError;
use crate::client::setting::ReplicatedSetting;
use crate::wire::protocol::Call;
use crate::wire::protocol::status::NodeStatus;

/// The leader leases of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseStatus {
    /// The current length; zero if there are no leases.
    pub length: Duration,
    /// The length with which the cluster was created. Measurements never lead to a shorter one.
    pub initial: Duration,
    /// Whether [`Client::fix_lease`] has set the length.
    pub is_fixed: bool,
}

impl Client {
    /// The lease after every change that was acknowledged before. A quorum confirms it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn lease(&self) -> Result<LeaseStatus, ClientError> {
        self.call_setting::<LeaseChange>(None).await
    }

    /// Sets the length of leases: 20 ms to 10 s, or zero for none. Returns once the leader has
    /// applied the change. Leases that are granted already keep their length. Needs an admin's
    /// certificate.
    ///
    /// # Errors
    /// [`ClientError::Configuration`] if the length is outside the limits, or if the cluster has
    /// not switched to this release. After [`ClientError::ChangeOutcomeUnknown`], repeat the call.
    pub async fn fix_lease(&self, length: Duration) -> Result<LeaseStatus, ClientError> {
        self.call_setting(Some(LeaseChange::Fix(length))).await
    }

    /// Undoes [`Client::fix_lease`]: the length follows the network again, starting from
    /// [`LeaseStatus::initial`]. A cluster that was created without leases then has none.
    ///
    /// # Errors
    /// As for [`Client::fix_lease`].
    pub async fn reset_lease(&self) -> Result<LeaseStatus, ClientError> {
        self.call_setting(Some(LeaseChange::Follow)).await
    }

    /// The limits on idempotency keys after every change that was acknowledged before, and how
    /// much of them was used up to a second ago.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn key_usage(&self) -> Result<KeyUsage, ClientError> {
        self.call_setting::<KeyLimitsChange>(None).await
    }

    /// Changes the limits on idempotency keys. Returns once the leader has applied the change.
    /// Needs an admin's certificate.
    ///
    /// # Errors
    /// As for [`Client::fix_lease`].
    pub async fn limit_keys(&self, change: KeyLimitsChange) -> Result<KeyUsage, ClientError> {
        self.call_setting(Some(change)).await
    }
}

impl ReplicatedSetting for LeaseChange {
    const NAME: &'static str = "the lease";
    type Status = LeaseStatus;

    fn call(self) -> Call {
        Call::ChangeLease(self)
    }

    fn status(membership: &Membership, details: NodeStatus) -> Option<LeaseStatus> {
        let network = details.network;
        let initial = membership.lease;
        Some(LeaseStatus { length: network.lease?, initial, is_fixed: network.has_fixed_lease })
    }

    fn is_applied(self, status: &LeaseStatus) -> bool {
        match self {
            LeaseChange::Fix(length) => status.is_fixed && status.length == length,
            _ => !status.is_fixed,
        }
    }

    fn why_invalid(self) -> String {
        let length = if let LeaseChange::Fix(length) = self { length } else { Duration::ZERO };
        format!(
            "a leader lease of {} is outside the limits: choose one from 20ms to 10s, or none",
            format_duration(length)
        )
    }
}
