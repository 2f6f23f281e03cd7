//! Reads and changes the limits on idempotency keys.

use paxos_core::{FrameworkVersion, KeyLimitsChange, KeyUsage, Membership};

use super::Client;
use super::error::ClientError;
use super::setting::ReplicatedSetting;
use crate::wire::extension::{ExtendedCall, NodeDetails};

impl Client {
    /// The limits on idempotency keys after every change that was acknowledged before, and how
    /// much of them was used up to a second ago.
    ///
    /// # Errors
    /// [`ClientError::Configuration`] if the cluster has not switched to this release.
    pub async fn key_usage(&self) -> Result<KeyUsage, ClientError> {
        self.call_setting::<KeyLimitsChange>(None).await?.ok_or_else(not_switched)
    }

    /// Changes the limits on idempotency keys. Returns once the leader has applied the change.
    /// Needs an admin's certificate.
    ///
    /// # Errors
    /// As for [`Client::fix_lease`].
    pub async fn limit_keys(&self, change: KeyLimitsChange) -> Result<KeyUsage, ClientError> {
        self.call_setting(Some(change)).await?.ok_or_else(not_switched)
    }
}

impl ReplicatedSetting for KeyLimitsChange {
    const NAME: &'static str = "the table of idempotency keys";
    /// `None` before the switch.
    type Status = Option<KeyUsage>;

    fn call(self) -> ExtendedCall {
        ExtendedCall::ChangeKeyLimits(self)
    }

    fn status(_: &Membership, details: NodeDetails) -> Option<Option<KeyUsage>> {
        if details.versions.cluster_framework < FrameworkVersion::V2 {
            return Some(None);
        }
        Some(Some(*details.keys?))
    }

    fn is_applied(self, status: &Option<KeyUsage>) -> bool {
        status.as_ref().is_some_and(|usage| usage.limits.changed(self) == usage.limits)
    }

    fn why_invalid(self) -> String {
        "choose a lifetime from 10s to 30 days, and a size from 64KiB to 2GiB".to_owned()
    }
}

fn not_switched() -> ClientError {
    ClientError::Configuration(
        "until the cluster has switched to this release, it keeps up to 1,000,000 idempotency keys \
         for an hour, and does not report their number"
            .to_owned(),
    )
}
