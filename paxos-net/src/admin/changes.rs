//! Changes of the leader and of the membership.

use paxos_core::internal::Outcome;
use paxos_core::{Membership, NodeId, Slot};
use tokio::time::Instant;

use crate::client::error::ClientError;
use crate::client::pace::measured_timeout;
use crate::client::retries::{CallResult, FailedCall};
use crate::client::{Client, rejected, unexpected};
use crate::wire::protocol::{Call, MembershipRequest, Response};

impl Client {
    /// Transfers leadership, and returns the new leader as [`Client::leader`] does: `to`, or the
    /// first voter that has caught up. If `from` no longer leads, nothing happens. Needs an admin's
    /// certificate.
    ///
    /// # Errors
    /// See [`ClientError`]; [`crate::protocol::Refused::TransferFailed`] if the transfer failed.
    pub async fn transfer(&self, from: NodeId, to: Option<NodeId>) -> Result<NodeId, ClientError> {
        match self.ask_with_growing_timeout(&Call::Transfer { from, to }).await {
            // A node that was disconnected answers immediately if it believes that another node
            // leads.
            Ok((Response::Leader { .. }, _)) => self.leader().await,
            Ok(_) => Err(unexpected()),
            Err(FailedCall { error, .. }) => Err(error),
        }
    }

    /// Changes the membership, and returns the first slot that the new one governs. Needs an
    /// admin's certificate.
    ///
    /// # Errors
    /// See [`ClientError`]. After [`ClientError::ChangeOutcomeUnknown`] the change may have been
    /// made: check the membership. [`UnsafeChange`](crate::protocol::Refused::UnsafeChange) if the
    /// nodes that work now would lack a quorum or a leader afterwards.
    pub async fn reconfigure(
        &self,
        base: Slot,
        membership: Membership,
    ) -> Result<Slot, ClientError> {
        self.change_members(MembershipRequest::checked(base, membership)).await
    }

    /// Like [`Client::reconfigure`], even if the change stops the cluster. Only the return of the
    /// missing nodes then makes it work again.
    ///
    /// # Errors
    /// See [`Client::reconfigure`].
    pub async fn force_reconfigure(
        &self,
        base: Slot,
        membership: Membership,
    ) -> Result<Slot, ClientError> {
        let checked = MembershipRequest::checked(base, membership);
        self.change_members(MembershipRequest { is_forced: true, ..checked }).await
    }

    async fn change_members(&self, request: MembershipRequest) -> Result<Slot, ClientError> {
        let call = Call::Reconfigure(Box::new(request));
        match self.ask_with_growing_timeout(&call).await {
            Ok((Response::Done(Outcome::Reconfigured(from)), _)) => Ok(from),
            // An earlier attempt of this call may have made the change that caused the rejection.
            Ok((Response::Done(Outcome::Rejected(why)), Some(_))) => {
                Err(ClientError::ChangeOutcomeUnknown(why.to_string()))
            }
            Ok((Response::Done(outcome), _)) => Err(rejected(outcome)),
            Ok(_) => Err(unexpected()),
            Err(FailedCall { doubt: Some(why), .. }) => Err(ClientError::ChangeOutcomeUnknown(why)),
            Err(FailedCall { error, doubt: None }) => Err(error),
        }
    }

    /// Sends a change of the membership or a transfer. If it fails, and the cluster turns out to be
    /// much slower than known, an adaptive timeout grows and the call is repeated.
    async fn ask_with_growing_timeout(&self, call: &Call) -> CallResult {
        let mut earlier_doubt = None;
        loop {
            let began = Instant::now();
            let allowed = self.timeout();
            let FailedCall { error, doubt } = match self.ask(call, self.deadline()).await {
                Ok((response, doubt)) => return Ok((response, doubt.or(earlier_doubt))),
                Err(failed) => failed,
            };
            earlier_doubt = doubt.or(earlier_doubt);
            let has_waited = began.elapsed() >= allowed / 4;
            if !has_waited || measured_timeout(self).await < 2 * allowed {
                return Err(FailedCall { error, doubt: earlier_doubt });
            }
        }
    }
}
