//! The calls with which a node without data asks its cluster for a new life.

use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::{Life, Outcome};
use tokio::time::{Instant, timeout_at};

use crate::client::calls::{ask_over, no_answer_in_time};
use crate::client::cluster::members_over;
use crate::client::error::ClientError;
use crate::client::{Client, rejected, unexpected};
use crate::wire::protocol::{Call, MembersReport, MembershipRequest, Response};

/// With an adaptive timeout, a rejoin waits this long for the leader. The leader limits its own
/// checks, so this time passes only while a proposed change is not chosen.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(3600);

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
    /// Asks the leader for the plan of [`Client::rejoin`]. It changes nothing. `node` is that of
    /// the certificate of this client.
    ///
    /// # Errors
    /// See [`ClientError`]. Without a quorum, there is no leader to ask.
    #[doc(hidden)]
    pub async fn plan_rejoin(&self, node: NodeId) -> Result<RejoinPlan, ClientError> {
        let leader = self.leader().await?;
        let deadline = self.deadline();
        let wire = self.dial(leader, deadline).await?;
        let members = members_over(&wire, deadline).await?;
        match ask_over(&wire, Call::Life(node), deadline).await? {
            Response::Life { from, life } if from == members.from => {
                Ok(RejoinPlan { members, former: life })
            }
            // The membership has changed between the two answers.
            Response::Life { .. } => Err(ClientError::Busy),
            _ => Err(unexpected()),
        }
    }

    /// Replaces the node of this client's certificate by its next life, and returns that life. The
    /// caller may create one data directory for it. `NodeBuilder::rejoin` does all of this.
    ///
    /// Invariant: no two calls return the same life, because only one change of a membership
    /// succeeds.
    ///
    /// A life is lost if the answer comes too late. So with an
    /// [adaptive timeout](Client::with_adaptive_timeout), the call waits for up to an hour while
    /// the leader is connected.
    ///
    /// # Errors
    /// See [`ClientError`]. Then make a new plan. If the change was made nevertheless, its life
    /// must stay unused: another process may have received it.
    #[doc(hidden)]
    pub async fn rejoin(&self, plan: &RejoinPlan) -> Result<Life, ClientError> {
        let MembersReport { from, membership, .. } = &plan.members;
        let checked = MembershipRequest::checked(*from, membership.clone());
        let call = Call::Reconfigure(Box::new(MembershipRequest { is_rejoin: true, ..checked }));
        let wire = self.dial(self.leader().await?, self.deadline()).await?;
        let timeout = if self.has_adaptive_timeout() { REJOIN_TIMEOUT } else { self.timeout() };
        let unknown = ClientError::ChangeOutcomeUnknown;
        let answer = match timeout_at(Instant::now() + timeout, wire.call(call, timeout)).await {
            Ok(answer) => answer.map_err(|error| unknown(error.to_string()))?,
            Err(_) => return Err(unknown(no_answer_in_time(wire.welcome().node))),
        };
        match answer.response {
            Response::Done(Outcome::Reconfigured(_)) => plan.former.next().ok_or_else(unexpected),
            Response::Done(outcome) => Err(rejected(outcome)),
            Response::Refused(refused) => Err(refused.into()),
            Response::Unknown { why } => Err(unknown(why.to_string())),
            _ => Err(unexpected()),
        }
    }
}
