//! The limits on idempotency keys. The repeats of a command need their lifetime.

use std::time::Duration;

use paxos_core::{KeyLimits, KeyLimitsChange, KeyUsage, Membership};
use tokio::time::sleep;

use super::Client;
use super::error::ClientError;
use super::retries::RETRY_DELAY_MAX;
use super::setting::ReplicatedSetting;
use crate::wire::protocol::Call;
use crate::wire::protocol::status::NodeStatus;

impl Client {
    /// How long the cluster keeps a key. Asks until it answers; `None` if it never will.
    pub(super) async fn key_lifetime(&self) -> Option<Duration> {
        loop {
            match self.call_setting::<KeyLimitsChange>(None).await {
                Ok(usage) => return Some(usage.limits.lifetime),
                // This client can call only a witness.
                Err(ClientError::Configuration(_)) => return Some(KeyLimits::default().lifetime),
                Err(error) if error.may_be_temporary() => sleep(RETRY_DELAY_MAX).await,
                Err(_) => return None,
            }
        }
    }
}

impl ReplicatedSetting for KeyLimitsChange {
    const NAME: &'static str = "the table of idempotency keys";
    type Status = KeyUsage;

    fn call(self) -> Call {
        Call::ChangeKeyLimits(self)
    }

    fn status(_: &Membership, details: NodeStatus) -> Option<KeyUsage> {
        Some(*details.keys?)
    }

    fn is_applied(self, usage: &KeyUsage) -> bool {
        usage.limits.changed(self) == usage.limits
    }

    fn why_invalid(self) -> String {
        "choose a lifetime from 10s to 30 days, and a size from 64KiB to 2GiB".to_owned()
    }
}
