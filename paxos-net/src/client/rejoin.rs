//! The calls with which a node without data asks its cluster for a new life.

use paxos_core::{Life, NodeId};

use super::calls::ask_extended_over;
use super::cluster::members_over;
use super::error::ClientError;
use super::{Client, unexpected};
use crate::wire::extension::{ExtendedCall, ExtendedResponse};
use crate::wire::protocol::{Call, MembersReport};

/// The state of a cluster on which a rejoin is based.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RejoinPlan {
    /// The newest membership.
    pub members: MembersReport,
    /// The life of the node in that membership.
    pub former: Life,
}

impl Client {
    /// Asks the leader for the basis of [`Client::rejoin`]. It changes nothing. `node` is that of
    /// the certificate of this client.
    ///
    /// # Errors
    /// See [`ClientError`]. Without a quorum, there is no leader to ask.
    pub async fn plan_rejoin(&self, node: NodeId) -> Result<RejoinPlan, ClientError> {
        let leader = self.leader().await?;
        let deadline = self.deadline();
        let wire = self.dial(leader, deadline).await?;
        let members = members_over(&wire, deadline).await?;
        match ask_extended_over(&wire, ExtendedCall::Life(node), deadline).await? {
            ExtendedResponse::Life { from, life } if from == members.from => {
                Ok(RejoinPlan { members, former: life })
            }
            // The membership has changed between the two answers.
            ExtendedResponse::Life { .. } => Err(ClientError::Busy),
            ExtendedResponse::Refused(refused) => Err(refused.into()),
            _ => Err(unexpected()),
        }
    }

    /// Replaces the node of this client's certificate by its next life, and returns that life. The
    /// caller may create one data directory for it. `NodeBuilder::rejoin` does all of this.
    ///
    /// Invariant: no two calls return the same life, because only one change of a membership
    /// succeeds.
    ///
    /// # Errors
    /// See [`ClientError`]. Then make a new plan. If the change was made nevertheless, its life
    /// must stay unused: another process may have received it.
    pub async fn rejoin(&self, plan: &RejoinPlan) -> Result<Life, ClientError> {
        let MembersReport { from, membership, .. } = &plan.members;
        self.change_members(Call::rejoin(*from, membership.clone())).await?;
        plan.former.next().ok_or_else(unexpected)
    }
}
