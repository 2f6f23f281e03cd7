//! Lets all replicas take the state of one node. That needs an admin's certificate.

use std::time::Duration;

use paxos_core::internal::KeepProgress;
use paxos_core::{NodeId, Slot};
use tokio::time::{Instant, sleep};

use crate::client::calls::ask_over;
use crate::client::error::ClientError;
use crate::client::wire::Wire;
use crate::client::{Client, unexpected};
use crate::wire::protocol::{Call, Response};

/// The pause between two questions whether the node has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An order to keep the state of a node. The node ends it after 3 s without a repeat, or when the
/// copies that it has begun are complete.
pub struct KeepCall<'a> {
    client: &'a Client,
    wire: Wire,
    from: Slot,
}

impl<'a> KeepCall<'a> {
    /// Connects to the node, and waits until it has applied all acknowledged commands.
    ///
    /// # Errors
    /// See [`ClientError`]; [`ClientError::Behind`] if the node does not catch up in time.
    pub async fn prepare(client: &'a Client, node: NodeId) -> Result<Self, ClientError> {
        let from = client.read_index().await?;
        let wire = client.dial(node, client.deadline()).await?;
        let deadline = client.deadline();
        while client.status(node).await?.next < from {
            if Instant::now() >= deadline {
                return Err(ClientError::Behind { next: from });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(KeepCall { client, wire, from })
    }

    /// Gives or repeats the order, and returns how far each replica is. The result is empty while
    /// the node does not have the order.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn send(&self) -> Result<Vec<(NodeId, KeepProgress)>, ClientError> {
        match ask_over(&self.wire, Call::KeepState(self.from), self.client.deadline()).await? {
            Response::Keeping(progress) => Ok(progress),
            _ => Err(unexpected()),
        }
    }
}
