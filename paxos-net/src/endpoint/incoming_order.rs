//! An order to found a cluster, at the node that has received it.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::pki::identity::IdentityRole;
use crate::transport::limits::Limits;
use crate::transport::tls;
use crate::wire::founding::{FoundingOrder, MESSAGE_BYTES_MAX, ORDER_IDLE_TIMEOUT, OrderAnswer};

/// The node waits this long for the command to read its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The order of an admin. It is never stored, and ends with its connection.
pub struct IncomingOrder {
    /// What the admin has ordered.
    pub order: FoundingOrder,
    connection: Connection,
    send: SendStream,
    receive: RecvStream,
    /// Invariant: an endpoint has one order at a time.
    turn: Option<OwnedSemaphorePermit>,
}

impl IncomingOrder {
    /// Reads the order of a new connection. Returns `None` if it is malformed, or was refused.
    pub(super) async fn accept(connection: Connection, turns: Arc<Semaphore>) -> Option<Self> {
        let role = tls::identity_of(&connection)?.role;
        let (send, mut receive) = connection.accept_bi().await.ok()?;
        let order = read_order(&mut receive).await?;
        let mut incoming = IncomingOrder { order, connection, send, receive, turn: None };
        if !matches!(role, IdentityRole::Admin(_)) {
            let reason = format!(
                "only an admin founds a cluster, and not {role}: use PAXOS_SECRET, or the \
                 credential of an admin"
            );
            incoming.answer(&OrderAnswer::Refused { reason, exit_code: 77 }).await;
            return None;
        }
        incoming.turn = turns.try_acquire_owned().ok();
        if incoming.turn.is_none() {
            let reason = format!(
                "another `init` or `restore` is at work. If it was interrupted, repeat this \
                 command in {} s",
                ORDER_IDLE_TIMEOUT.as_secs()
            );
            incoming.answer(&OrderAnswer::Refused { reason, exit_code: 75 }).await;
            return None;
        }
        Limits::raise_for_peer(&incoming.connection);
        Some(incoming)
    }

    /// Copies the snapshot file that follows the order. Only its checksum shows that it is whole.
    ///
    /// # Errors
    /// Those of `file`, and the end of the connection.
    pub async fn receive_snapshot(&mut self, file: &mut (dyn Write + Send)) -> io::Result<()> {
        while let Some(chunk) = self.receive.read_chunk(usize::MAX, true).await? {
            file.write_all(&chunk.bytes)?;
        }
        Ok(())
    }

    /// Whether the connection has ended, so that the order no longer stands.
    pub fn has_ended(&self) -> bool {
        self.connection.close_reason().is_some()
    }

    /// Sends the answer, and waits for a short time until the command has read it.
    pub async fn answer(self, answer: &OrderAnswer) {
        let IncomingOrder { connection, mut send, receive, turn, .. } = self;
        // This tells a command that still sends its file to read the answer.
        drop(receive);
        drop(turn);
        let text = serde_json::to_vec(answer).expect("an answer is plain data");
        let delivered = async {
            if send.write_all(&text).await.is_ok() && send.finish().is_ok() {
                connection.closed().await;
            }
        };
        timeout(ANSWER_TIMEOUT, delivered).await.ok();
    }
}

async fn read_order(receive: &mut RecvStream) -> Option<FoundingOrder> {
    let mut length = [0; 4];
    receive.read_exact(&mut length).await.ok()?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return None;
    }
    let mut text = vec![0; length];
    receive.read_exact(&mut text).await.ok()?;
    serde_json::from_slice(&text).ok()
}
