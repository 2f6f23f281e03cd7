//! Reads and changes a setting that is part of the replicated state.

use std::time::Duration;

use paxos_core::{Membership, Slot};
use tokio::time::{Instant, sleep};

use super::Client;
use super::calls::{Boxed, ask_over};
use super::cluster::{details_over, members_over};
use super::error::ClientError;
use super::wire::Wire;
use crate::wire::protocol::Call;
use crate::wire::protocol::Refused;
use crate::wire::protocol::status::NodeStatus;

/// The delay before a node is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// A leader gets at least this long for one attempt, unless the timeout is shorter.
const ATTEMPT_MIN: Duration = Duration::from_secs(2);

/// On a slow network it gets the time of this many linearizable reads.
const ATTEMPT_READS: u32 = 8;

/// The change of a setting. A second one has no further effect.
pub(crate) trait ReplicatedSetting: Copy + Send + Sync + 'static {
    /// The name in messages.
    const NAME: &'static str;
    type Status: Send;

    fn call(self) -> Call;
    /// The setting at a node; `None` if the node does not report it yet.
    fn status(membership: &Membership, details: NodeStatus) -> Option<Self::Status>;
    fn is_applied(self, status: &Self::Status) -> bool;
    /// The message if a node refuses the value.
    fn why_invalid(self) -> String;
}

/// A read or a change, through all its attempts.
struct SettingCall<'a, C> {
    client: &'a Client,
    change: Option<C>,
    may_be_proposed: bool,
}

impl Client {
    pub(crate) fn call_setting<C: ReplicatedSetting>(
        &self,
        change: Option<C>,
    ) -> Boxed<'_, Result<C::Status, ClientError>> {
        Box::pin(async move {
            let mut call = SettingCall { client: self, change, may_be_proposed: false };
            call.repeat().await.map_err(|error| {
                if call.may_be_proposed {
                    ClientError::ChangeOutcomeUnknown(error.reason())
                } else {
                    error
                }
            })
        })
    }
}

impl<C: ReplicatedSetting> SettingCall<'_, C> {
    /// A proposal is lost if the leader changes.
    async fn repeat(&mut self) -> Result<C::Status, ClientError> {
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
    async fn attempt(&mut self, next: Slot, limit: Duration) -> Result<C::Status, ClientError> {
        let nodes = &self.client.inner.nodes;
        let node = if nodes.is_pinned() { nodes.callable().pop() } else { nodes.leader() };
        let node = node.ok_or(ClientError::Behind { next })?;
        let wire = self.client.dial(node, Instant::now() + limit).await?;
        let deadline = Instant::now() + limit;
        if let Some(change) = self.change {
            self.propose(&wire, change, deadline).await?;
        }
        while Instant::now() < deadline {
            let status = status_at::<C>(&wire, next, deadline).await?;
            match status.filter(|status| self.change.is_none_or(|change| change.is_applied(status)))
            {
                Some(status) => return Ok(status),
                None => sleep(RETRY_DELAY).await,
            }
        }
        Err(ClientError::Busy)
    }

    async fn propose(
        &mut self,
        wire: &Wire,
        change: C,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        match ask_over(wire, change.call(), deadline).await {
            Err(ClientError::Refused(Refused::Unsupported)) => {
                Err(ClientError::Configuration(change.why_invalid()))
            }
            answer @ (Ok(_) | Err(ClientError::Unreachable { .. })) => {
                self.may_be_proposed = true;
                answer.map(drop)
            }
            Err(refusal) => Err(refusal),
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

/// The setting at a node, if it reflects the slots below `next`.
async fn status_at<C: ReplicatedSetting>(
    wire: &Wire,
    next: Slot,
    deadline: Instant,
) -> Result<Option<C::Status>, ClientError> {
    let (members, details) =
        tokio::join!(members_over(wire, deadline), details_over(wire, deadline));
    let membership = members?.membership;
    let details = details?;
    let node = wire.welcome().node;
    if membership.witnesses().any(|witness| witness == node) {
        let text =
            format!("node {} is a witness and does not know {}: ask another", node.0, C::NAME);
        return Err(ClientError::Configuration(text));
    }
    let is_current = details.network.lease_next >= next;
    Ok(if is_current { C::status(&membership, details) } else { None })
}
