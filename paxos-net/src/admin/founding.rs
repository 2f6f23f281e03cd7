//! Sends the order to found a cluster to a waiting node.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::printable;
use quinn::{Connection, SendStream, WriteError};
use thiserror::Error;
use tokio::time::{Instant, timeout};

use crate::client::bind;
use crate::client::discovery::describe_silence;
use crate::pki::credentials::Credentials;
use crate::pki::identity::ANY_CLUSTER;
use crate::transport::congestion::CongestionControl;
use crate::transport::connection_ids::seed_first_ids;
use crate::transport::dial;
use crate::transport::limits::Limits;
use crate::transport::network::Network;
use crate::transport::packets::DialConfig;
use crate::transport::tls;
use crate::wire::close::{self, Close};
use crate::wire::founding::{FoundingOrder, MESSAGE_BYTES_MAX, ORDER_IDLE_TIMEOUT, OrderAnswer};

/// The snapshot file is read in chunks of this size.
const CHUNK_BYTES: usize = 256 << 10;

/// The notice that the connection has ended gets this long to leave, before the process may exit.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

/// Why an order has no answer.
#[derive(Debug, Error)]
pub enum SendOrderError {
    /// The node has not received the whole order, so nothing has changed.
    #[error("{0}")]
    Incomplete(String),
    /// The snapshot file cannot be read. Nothing has changed.
    #[error("cannot read the backup: {0}")]
    Unreadable(io::Error),
    /// The node may have founded the cluster.
    #[error("{0}")]
    Unanswered(String),
}

/// Sends an order to the first of its peers, once. `limit` applies to the dial, and to each chunk
/// of the snapshot file. The answer may take as long as the connection lives: the time to check and
/// write a state grows with its size, and an end of the connection would discard that work.
///
/// # Errors
/// See [`SendOrderError`].
pub async fn send_order(
    order: &FoundingOrder,
    snapshot: &mut (dyn Read + Send),
    credentials: &Credentials,
    network: &Network,
    limit: Duration,
) -> Result<OrderAnswer, SendOrderError> {
    let unsent = |error: &dyn ToString| SendOrderError::Incomplete(error.to_string());
    let quic = bind(network).map_err(|error| unsent(&error))?;
    let config = dial_config(credentials, network).map_err(|error| unsent(&error))?;
    let founder = &order.peers.addresses()[..1];
    let deadline = Instant::now() + limit;
    let connection =
        dial::connect(&quic, &network.sockets, config, ANY_CLUSTER, NodeId(0), founder, deadline);
    let connection =
        connection.await.map_err(|error| unsent(&describe_silence(&founder[0], &error)))?;
    let answer = exchange(&connection, order, snapshot, limit).await;
    Close::DONE.apply(&connection);
    timeout(CLOSE_TIMEOUT, quic.wait_idle()).await.ok();
    answer
}

fn dial_config(credentials: &Credentials, network: &Network) -> Result<DialConfig, tls::TlsError> {
    let mut config = quinn::ClientConfig::new(Arc::new(tls::ordering(credentials)?));
    seed_first_ids(&mut config, &network.entropy);
    let limits = Limits { peer_idle: ORDER_IDLE_TIMEOUT, ..Limits::default() };
    Ok(DialConfig::new(config, || limits.link(CongestionControl::default())))
}

async fn exchange(
    connection: &Connection,
    order: &FoundingOrder,
    snapshot: &mut (dyn Read + Send),
    limit: Duration,
) -> Result<OrderAnswer, SendOrderError> {
    let opened = connection.open_bi().await;
    let (mut send, mut receive) =
        opened.map_err(|error| SendOrderError::Incomplete(close::describe(&error)))?;
    let text = serde_json::to_vec(order).expect("an order is plain data");
    let mut chunk = [&(text.len() as u32).to_be_bytes()[..], &text].concat();
    while !chunk.is_empty() && write(&mut send, &chunk, limit).await? {
        chunk.clear();
        let read = snapshot.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        read.map_err(SendOrderError::Unreadable)?;
    }
    send.finish().ok();
    let answer = match receive.read_to_end(MESSAGE_BYTES_MAX).await {
        Ok(text) => serde_json::from_slice(&text).map_err(printable),
        Err(error) => Err(error.to_string()),
    };
    answer.map_err(SendOrderError::Unanswered)
}

/// Returns false if the node reads no more, because it has an answer already.
async fn write(
    send: &mut SendStream,
    chunk: &[u8],
    limit: Duration,
) -> Result<bool, SendOrderError> {
    match timeout(limit, send.write_all(chunk)).await {
        Ok(Ok(())) => Ok(true),
        Ok(Err(WriteError::Stopped(_))) => Ok(false),
        Ok(Err(error)) => Err(SendOrderError::Incomplete(error.to_string())),
        Err(_) => Err(SendOrderError::Incomplete("it has stopped reading".to_owned())),
    }
}
