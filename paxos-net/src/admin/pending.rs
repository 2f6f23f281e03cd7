//! Reads and changes the scheduled messages and the effects of a cluster. That needs an admin's
//! certificate, or the client of a node.

use paxos_core::ReadLevel;
use paxos_core::internal::{PendingOrder, PendingPage, PendingQuery};

use crate::client::error::ClientError;
use crate::client::{Client, unexpected};

/// Some pending entries.
///
/// # Errors
/// See [`ClientError`].
pub async fn read_pending(
    client: &Client,
    query: &PendingQuery,
    level: ReadLevel,
) -> Result<PendingPage, ClientError> {
    let read = client.query(query.encode(), level).await?;
    postcard::from_bytes(&read.answer).map_err(|_| unexpected())
}

/// Applies an order once. Returns the number of entries that it has affected.
///
/// # Errors
/// See [`ClientError`].
pub async fn order_pending(client: &Client, order: &PendingOrder) -> Result<u64, ClientError> {
    postcard::from_bytes(&client.execute(order.encode()).await?).map_err(|_| unexpected())
}
