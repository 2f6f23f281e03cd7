//! Reads and changes the length of leader leases.

use std::time::Duration;

use paxos_core::{FrameworkVersion, LeaseChange, Slot, format_duration};
use tokio::time::{Instant, sleep};

use super::Client;
use super::calls::{Boxed, ask_extended_over};
use super::cluster::{details_over, members_over};
use super::error::ClientError;
use super::wire::Wire;
use crate::wire::extension::{ExtendedCall, ExtendedResponse};
use crate::wire::protocol::Refused;

/// The delay before a node is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// A leader gets at least this long for one attempt, unless the timeout is shorter.
const ATTEMPT_MIN: Duration = Duration::from_secs(2);

/// On a slow network it gets the time of this many linearizable reads.
const ATTEMPT_READS: u32 = 8;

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
    /// Whether the cluster has switched to a release in which the length can change.
    pub can_change: bool,
}

/// A read or a change of the lease, through all its attempts.
struct LeaseCall<'a> {
    client: &'a Client,
    change: Option<LeaseChange>,
    may_be_proposed: bool,
}

impl Client {
    /// The lease after every change that was acknowledged before. A quorum confirms it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn lease(&self) -> Result<LeaseStatus, ClientError> {
        self.call_lease(None).await
    }

    /// Sets the length of leases: 20 ms to 10 s, or zero for none. Returns once the leader has
    /// applied the change. Leases that are granted already keep their length. Needs an admin's
    /// certificate.
    ///
    /// # Errors
    /// [`ClientError::Configuration`] if the length is outside the limits, or if the cluster has
    /// not switched to this release. After [`ClientError::ChangeOutcomeUnknown`], repeat the call.
    pub async fn fix_lease(&self, length: Duration) -> Result<LeaseStatus, ClientError> {
        self.call_lease(Some(LeaseChange::Fix(length))).await
    }

    /// Undoes [`Client::fix_lease`]: the length follows the network again, starting from
    /// [`LeaseStatus::initial`]. A cluster that was created without leases then has none.
    ///
    /// # Errors
    /// As for [`Client::fix_lease`].
    pub async fn reset_lease(&self) -> Result<LeaseStatus, ClientError> {
        self.call_lease(Some(LeaseChange::Follow)).await
    }

    fn call_lease(
        &self,
        change: Option<LeaseChange>,
    ) -> Boxed<'_, Result<LeaseStatus, ClientError>> {
        Box::pin(async move {
            let mut call = LeaseCall { client: self, change, may_be_proposed: false };
            call.repeat().await.map_err(|error| match call.may_be_proposed {
                true => ClientError::ChangeOutcomeUnknown(error.reason()),
                false => error,
            })
        })
    }
}

impl LeaseCall<'_> {
    /// A proposal is lost if the leader changes, and a second one has no further effect.
    async fn repeat(&mut self) -> Result<LeaseStatus, ClientError> {
        let deadline = self.client.deadline();
        loop {
            let began = Instant::now();
            let next = self.client.read_index().await?;
            let limit = ATTEMPT_MIN.max(ATTEMPT_READS * began.elapsed());
            let error = match self.attempt(next, limit.min(self.client.timeout())).await {
                Ok(status) => return Ok(status),
                Err(error) => error,
            };
            if Instant::now() >= self.client.extended(deadline) || self.is_final(&error) {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Waits until the leader has applied the slots below `next` and the change.
    async fn attempt(&mut self, next: Slot, limit: Duration) -> Result<LeaseStatus, ClientError> {
        let nodes = &self.client.inner.nodes;
        let node = if nodes.is_pinned() { nodes.callable().pop() } else { nodes.leader() };
        let node = node.ok_or(ClientError::Behind { next })?;
        let wire = self.client.dial(node, Instant::now() + limit).await?;
        let deadline = Instant::now() + limit;
        if let Some(change) = self.change {
            self.propose(&wire, change, deadline).await?;
        }
        while Instant::now() < deadline {
            match lease_at(&wire, next, deadline).await? {
                Some(status) if self.is_applied(status) => return Ok(status),
                _ => sleep(RETRY_DELAY).await,
            }
        }
        Err(ClientError::Busy)
    }

    async fn propose(
        &mut self,
        wire: &Wire,
        change: LeaseChange,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        match ask_extended_over(wire, ExtendedCall::ChangeLease(change), deadline).await {
            Ok(ExtendedResponse::Refused(Refused::Unsupported)) => {
                let versions = details_over(wire, deadline).await?.versions;
                Err(unsupported(change, versions.cluster_framework))
            }
            Ok(ExtendedResponse::Refused(refused)) => Err(refused.into()),
            answer => {
                self.may_be_proposed = true;
                answer.map(drop)
            }
        }
    }

    fn is_applied(&self, status: LeaseStatus) -> bool {
        match self.change {
            Some(LeaseChange::Fix(length)) => status.is_fixed && status.length == length,
            Some(_) => !status.is_fixed,
            None => true,
        }
    }

    fn is_final(&self, error: &ClientError) -> bool {
        match error {
            ClientError::Refused(Refused::NotAllowed { .. }) => true,
            ClientError::Refused(Refused::NotLeader { .. }) => self.client.inner.nodes.is_pinned(),
            error => !error.may_be_temporary(),
        }
    }
}

/// The lease of a node, if it reflects the slots below `next`.
async fn lease_at(
    wire: &Wire,
    next: Slot,
    deadline: Instant,
) -> Result<Option<LeaseStatus>, ClientError> {
    let (members, details) =
        tokio::join!(members_over(wire, deadline), details_over(wire, deadline));
    let membership = members?.membership;
    let details = details?;
    let node = wire.welcome().node;
    if membership.witnesses().any(|witness| witness == node) {
        let text = format!("node {} is a witness and does not know the lease: ask another", node.0);
        return Err(ClientError::Configuration(text));
    }
    let initial = membership.lease;
    let can_change = details.versions.cluster_framework >= FrameworkVersion::V2;
    let unchanged = LeaseStatus { length: initial, initial, is_fixed: false, can_change };
    let Some(network) = details.network else { return Ok(Some(unchanged)) };
    let length = network.lease.filter(|_| network.lease_next >= next);
    Ok(length.map(|length| LeaseStatus { length, is_fixed: network.has_fixed_lease, ..unchanged }))
}

fn unsupported(change: LeaseChange, cluster: FrameworkVersion) -> ClientError {
    ClientError::Configuration(match change {
        LeaseChange::Fix(length) if cluster >= FrameworkVersion::V2 => format!(
            "a leader lease of {} is outside the limits: choose one from 20ms to 10s, or none",
            format_duration(length)
        ),
        _ => "the lease cannot change until the cluster has switched to this release: upgrade \
              all nodes, and remove `hold_upgrade` from their settings"
            .to_owned(),
    })
}
