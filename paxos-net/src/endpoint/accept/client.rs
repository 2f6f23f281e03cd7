//! The node's side of a client connection.

use std::sync::Arc;

use bytes::Bytes;
use paxos_core::internal::Operation;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{FrameworkVersion, IdempotencyKey, Rejection};
use quinn::{Connection, ConnectionError, SendStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::endpoint::accept::half_open::HalfOpen;
use crate::endpoint::state::Shared;
use crate::endpoint::state::client_connection::ClientConnection;
use crate::endpoint::state::service::Caller;
use crate::legacy;
use crate::pki::identity::IdentityRole;
use crate::transport::congestion;
use crate::wire::call_frames::ReceivedCall;
use crate::wire::close::Close;
use crate::wire::codec::Codec;
use crate::wire::frame::{CLIENT_FRAME_MAX, Ended, FrameReader, RESULT_FRAME_MAX, SendQueue};
use crate::wire::protocol::client::EARLY_OPEN_ID;
use crate::wire::protocol::{Call, ClientHello, ClientRequest, ClientResponse, Refused, Response};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::clients";

/// The rest of a request gets at least this number of round trips. A new connection needs about
/// half of them to reach the rate of its link.
const REQUEST_ROUND_TRIPS: u32 = 16;

/// Serves a client connection from its hello to its end.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    connection: Connection,
    codec: Codec,
    role: IdentityRole,
    deadline: Instant,
    half_open: HalfOpen,
) {
    let identity = role.to_string();
    let Some(permit) = shared.clients.permit(&identity) else {
        shared.counts.handshakes_refused.warn(&identity, &Close::TOO_MANY);
        return Close::TOO_MANY.apply(&connection);
    };
    let send_queue = SendQueue::within(shared.limits.client_queue_bytes, &shared.clients.queues);
    let client = Arc::new(ClientConnection::new(codec, send_queue));
    let hello_result = timeout_at(deadline, exchange_hello(&shared, &connection, &client)).await;
    drop(half_open);
    let (send, mut reader, framework) = match hello_result.unwrap_or(Err(Close::NO_HELLO)) {
        Ok(streams) => streams,
        // A client dials several nodes, and may be done before all of them have answered.
        Err(_) if has_left(&connection) => {
            return debug!(target: LOG_TARGET, identity, "client left before its hello");
        }
        Err(reason) => {
            shared.counts.handshakes_refused.warn(&identity, &reason);
            return reason.apply(&connection);
        }
    };
    let round_trips = REQUEST_ROUND_TRIPS * congestion::measure(&connection).timeout();
    let request_time = shared.limits.request_deadline.max(round_trips);
    reader.limit_incomplete(request_time, &shared.clients.incomplete_requests);
    shared.clients.register(&client);
    // The addresses may have changed since the welcome message.
    shared.clients.send_addresses(&client);
    debug!(target: LOG_TARGET, identity, "client connected");
    let caller = Caller {
        identity: identity.into(),
        connection: shared.clients.next_connection(),
        peer: matches!(role, IdentityRole::Peer(_)),
        framework,
        replies: client.replies(shared.counts.clone()),
    };
    let replies = caller.replies.clone();
    let reason = serve_requests(&shared, &client, caller, send, reader).await;
    replies.close();
    client.send_queue.clear();
    reason.apply(&connection);
    drop(permit);
}

fn has_left(connection: &Connection) -> bool {
    matches!(connection.close_reason(), Some(ConnectionError::ApplicationClosed(_)))
}

async fn exchange_hello(
    shared: &Shared,
    connection: &Connection,
    client: &ClientConnection,
) -> Result<(SendStream, FrameReader, FrameworkVersion), Close> {
    let (send, receive) = connection.accept_bi().await.map_err(|_| Close::NO_HELLO)?;
    let mut reader = FrameReader::new(receive, CLIENT_FRAME_MAX);
    let frame = reader.next().await.map_err(|_| Close::NO_HELLO)?;
    let hello: ClientHello = client.codec.decode(&frame).map_err(|_| Close::NO_HELLO)?;
    let Some(version) = FrameworkVersion::negotiate(hello.version) else {
        Close::TOO_OLD.apply_with(connection, &legacy::client_is_too_old(hello.version));
        return Err(Close::TOO_OLD);
    };
    let welcome = shared.welcome(version.protocol());
    let sends_types = welcome.precedes_types();
    client.send_welcome(welcome).map_err(|_| Close::NO_HELLO)?;
    if sends_types {
        let types = [shared.service.types()];
        client
            .send_queue
            .push(client.codec, &types, RESULT_FRAME_MAX)
            .map_err(|_| Close::NO_HELLO)?;
    }
    Ok((send, reader, version))
}

/// Reads requests and writes responses until the connection must be closed. Returns the reason.
async fn serve_requests(
    shared: &Shared,
    client: &Arc<ClientConnection>,
    caller: Caller,
    mut send: SendStream,
    mut reader: FrameReader,
) -> Close {
    let reading = async {
        loop {
            match reader.batch().await {
                Ok(frames) => {
                    if let Err(reason) = accept_requests(shared, client, &caller, &frames) {
                        return reason;
                    }
                }
                Err(Ended::TooLarge(error)) => {
                    shared.counts.too_large.warn(&caller.identity, &error);
                    return Close::TOO_LARGE;
                }
                Err(Ended::Stalled) => return Close::STALLED,
                Err(Ended::Overloaded) => {
                    shared.counts.incomplete.warn(&caller.identity, &Close::OVERLOADED);
                    return Close::OVERLOADED;
                }
                Err(Ended::Finished | Ended::Lost) => return Close::DONE,
            }
        }
    };
    // The writer has its own task. Otherwise, every response would also wake the reader.
    let writer = client.clone();
    let patience = shared.limits.response_deadline;
    let mut writing = JoinSet::new();
    writing.spawn(async move { writer.send_queue.drain_into(&mut send, patience).await });
    let reason = tokio::select! {
        biased;
        reason = reading => reason,
        written = writing.join_next() => match written {
            Some(Ok(Err(_))) => Close::DONE,
            _ => Close::SLOW,
        },
        () = client.overflowed() => Close::SLOW,
    };
    writing.shutdown().await;
    if reason == Close::SLOW {
        shared.counts.slow_clients.warn(&caller.identity, &reason);
    }
    reason
}

/// Passes requests to the service. Requests that are too large or exceed the limit are refused
/// immediately.
fn accept_requests(
    shared: &Shared,
    client: &Arc<ClientConnection>,
    caller: &Caller,
    frames: &[Bytes],
) -> Result<(), Close> {
    let mut accepted = Vec::with_capacity(frames.len());
    let mut answered = Vec::new();
    for frame in frames {
        let ReceivedCall { id, timeout_ms, call, is_json } =
            ReceivedCall::decode(client.codec, frame).map_err(|error| {
                shared.counts.undecodable.warn(&caller.identity, &error);
                Close::UNDECODABLE
            })?;
        match admit(shared, client, id, call) {
            Ok(call) if is_json => {
                let caller = Caller { replies: client.enveloped_replies(), ..caller.clone() };
                shared.service.requests(caller, vec![ClientRequest { id, timeout_ms, call }]);
            }
            Ok(call) => accepted.push(ClientRequest { id, timeout_ms, call }),
            Err(response) if is_json => {
                client.respond_enveloped(ClientResponse { id, leader: None, response });
            }
            Err(response) => answered.push(ClientResponse { id, leader: None, response }),
        }
    }
    if !answered.is_empty() {
        client.respond(&answered);
    }
    if !accepted.is_empty() {
        shared.service.requests(caller.clone(), accepted);
    }
    Ok(())
}

/// Counts a call as in flight, or returns the response with which the endpoint answers it.
fn admit(
    shared: &Shared,
    client: &ClientConnection,
    id: u64,
    call: Option<Call>,
) -> Result<Call, Response> {
    let call = match call.ok_or(Response::Refused(Refused::Unsupported))? {
        Call::Ping if id == EARLY_OPEN_ID && shared.service.leader() == Some(shared.hello.node) => {
            Call::Operate(Operation::Open)
        }
        Call::Ping => return Err(Response::Pong),
        call => call,
    };
    let size = call.payload_size();
    let refusal = if size > COMMAND_MAX {
        Refused::TooLarge { size: size as u64, limit: COMMAND_MAX as u64 }
    } else if has_long_key(&call) {
        Refused::Rejected(Rejection::InvalidKey)
    } else if !call.bypasses_gateway()
        && client.in_flight() >= shared.limits.requests_per_connection
    {
        shared.counts.busy.add();
        Refused::Busy
    } else {
        client.request_started();
        return Ok(call);
    };
    Err(Response::Refused(refusal))
}

/// Such a key could carry invented reads, which a route would later take for its own.
fn has_long_key(call: &Call) -> bool {
    let Call::Operate(Operation::RunOnce { key, .. }) = call else { return false };
    key.size() > IdempotencyKey::BYTES_MAX
}
