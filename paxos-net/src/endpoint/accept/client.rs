//! The node's side of a client connection.

use std::sync::Arc;

use bytes::Bytes;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{FrameworkVersion, IdempotencyKey, Operation, Rejection, VersionEnvelope};
use quinn::{Connection, ConnectionError, SendStream};
use serde::Deserialize;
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
use crate::wire::close::Close;
use crate::wire::codec::Codec;
use crate::wire::extension::{EARLY_OPEN_ID, ExtendedFrame, ExtendedResponse};
use crate::wire::frame::{CLIENT_FRAME_MAX, Ended, FrameReader, Outbox};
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
    let outbox = Outbox::within(shared.limits.client_queue_bytes, &shared.clients.queues);
    let client = Arc::new(ClientConnection::new(codec, outbox));
    let hello_result = timeout_at(deadline, exchange_hello(&shared, &connection, &client)).await;
    drop(half_open);
    let (send, mut reader) = match hello_result.unwrap_or(Err(Close::NO_HELLO)) {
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
        replies: client.replies(shared.counts.clone()),
    };
    let replies = caller.replies.clone();
    let reason = serve_requests(&shared, &client, caller, send, reader).await;
    replies.close();
    client.outbox.clear();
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
) -> Result<(SendStream, FrameReader), Close> {
    let (send, receive) = connection.accept_bi().await.map_err(|_| Close::NO_HELLO)?;
    let mut reader = FrameReader::new(receive, CLIENT_FRAME_MAX);
    let frame = reader.next().await.map_err(|_| Close::NO_HELLO)?;
    let hello: ClientHello = client.codec.decode(&frame).map_err(|_| Close::NO_HELLO)?;
    let Some(version) = FrameworkVersion::negotiate(hello.version) else {
        Close::TOO_OLD.apply_with(connection, &legacy::client_is_too_old(hello.version));
        return Err(Close::TOO_OLD);
    };
    let welcome = shared.welcome(version.protocol());
    client.send_welcome(welcome).map_err(|_| Close::NO_HELLO)?;
    Ok((send, reader))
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
    writing.spawn(async move { writer.outbox.drain_into(&mut send, patience).await });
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
    let in_flight_max = shared.limits.requests_per_connection;
    let mut accepted = Vec::with_capacity(frames.len());
    let mut answered = Vec::new();
    for frame in frames {
        let mut request: ClientRequest = match client.codec.decode_frame(frame) {
            Ok(request) => request,
            Err(_) if answer_other_call(shared, client, caller, frame) => continue,
            Err(error) => {
                shared.counts.undecodable.warn(&caller.identity, &error);
                return Err(Close::UNDECODABLE);
            }
        };
        if request.id == EARLY_OPEN_ID
            && request.call == Call::Ping
            && shared.service.leader() == Some(shared.hello.node)
        {
            request.call = Call::Operate(Operation::Open);
        }
        if request.call == Call::Ping {
            answered.push(ClientResponse {
                id: request.id,
                leader: None,
                response: Response::Pong,
            });
            continue;
        }
        let refusal = match request.call.payload_size() {
            size if size > COMMAND_MAX => {
                Some(Refused::TooLarge { size: size as u64, limit: COMMAND_MAX as u64 })
            }
            _ if has_long_key(&request.call) => Some(Refused::Rejected(Rejection::InvalidKey)),
            _ if client.in_flight() >= in_flight_max => {
                shared.counts.busy.add();
                Some(Refused::Busy)
            }
            _ => None,
        };
        match refusal {
            Some(refusal) => {
                let response = Response::Refused(refusal);
                answered.push(ClientResponse { id: request.id, leader: None, response });
            }
            None => {
                client.request_started();
                accepted.push(request);
            }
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

/// Such a key could carry invented reads, which a route would later take for its own.
fn has_long_key(call: &Call) -> bool {
    let Call::Operate(Operation::RunOnce { key, .. }) = call else { return false };
    key.size() > IdempotencyKey::BYTES_MAX
}

/// Answers an extended or unknown call. Returns false if the frame is no request at all.
fn answer_other_call(
    shared: &Shared,
    client: &Arc<ClientConnection>,
    caller: &Caller,
    frame: &[u8],
) -> bool {
    if let Ok(VersionEnvelope { body, .. }) =
        client.codec.decode::<VersionEnvelope<ExtendedFrame>>(frame)
    {
        let client = client.clone();
        let id = body.id;
        let answer = move |response| client.respond_extended(id, &response);
        match body.content() {
            Some(call) => shared.service.begin_extended_call(caller, call, Box::new(answer)),
            None => answer(ExtendedResponse::Refused(Refused::Unsupported)),
        }
        return true;
    }
    let Some(id) = id_of_unknown_call(client.codec, frame) else { return false };
    let response = Response::Refused(Refused::Unsupported);
    client.respond(&[ClientResponse { id, leader: None, response }]);
    true
}

/// The id of a well-formed request with a call that cannot be decoded.
fn id_of_unknown_call(codec: Codec, frame: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Head {
        id: u64,
    }
    // serde reports an unknown variant as a custom error.
    let is_well_formed = codec == Codec::Json
        || postcard::from_bytes::<ClientRequest>(frame) == Err(postcard::Error::SerdeDeCustom);
    let head = codec.decode_start::<Head>(frame)?;
    is_well_formed.then_some(head.id)
}
