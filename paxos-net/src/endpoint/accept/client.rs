//! The node's side of a client connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_core::{FrameworkVersion, NodeId, VersionEnvelope};
use quinn::{Connection, SendStream};
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::endpoint::accept::half_open::HalfOpen;
use crate::endpoint::state::counts::Counts;
use crate::endpoint::state::service::{Caller, Replies};
use crate::endpoint::{ClientPermit, Shared};
use crate::pki::identity::IdentityRole;
use crate::wire::close::Close;
use crate::wire::codec::Codec;
use crate::wire::extension::{ExtendedFrame, ExtendedResponse};
use crate::wire::frame::{CLIENT_FRAME_MAX, Ended, FrameReader, NotQueued, Outbox};
use crate::wire::protocol::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, NOTIFICATION_ID, Refused,
    Response, Unavailable,
};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::clients";

/// The state of a client connection.
pub(crate) struct ClientConnection {
    codec: Codec,
    outbox: Outbox,
    in_flight: AtomicUsize,
    overflow: Notify,
    /// The addresses that were last sent to the client.
    sent_addresses: Mutex<BTreeMap<NodeId, String>>,
}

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
    let Some(permit) = shared.count_client(&identity) else {
        shared.counts.handshakes_refused.warn(&identity, &Close::TOO_MANY);
        return Close::TOO_MANY.apply(&connection);
    };
    let client = Arc::new(ClientConnection {
        codec,
        outbox: Outbox::within(shared.limits.client_queue_bytes, &shared.client_queues),
        in_flight: AtomicUsize::new(0),
        overflow: Notify::new(),
        sent_addresses: Mutex::default(),
    });
    let hello_result = timeout_at(deadline, exchange_hello(&shared, &connection, &client)).await;
    drop(half_open);
    let (send, reader) = match hello_result.unwrap_or(Err(Close::NO_HELLO)) {
        Ok(streams) => streams,
        Err(reason) => {
            shared.counts.handshakes_refused.warn(&identity, &reason);
            return reason.apply(&connection);
        }
    };
    shared.register_client(&client);
    // The addresses may have changed since the welcome message.
    client.send_addresses(&shared);
    debug!(target: LOG_TARGET, identity, "client connected");
    let caller = Caller {
        identity: identity.into(),
        connection: shared.next_connection(),
        peer: matches!(role, IdentityRole::Peer(_)),
        replies: client.replies(shared.counts.clone()),
    };
    let replies = caller.replies.clone();
    let reason = serve_requests(&shared, &client, caller, send, reader).await;
    replies.close();
    client.outbox.clear();
    reason.apply(&connection);
    drop::<ClientPermit>(permit);
}

impl Shared {
    /// The first message to a client, with the negotiated protocol version.
    pub(crate) fn welcome(&self, version: u32) -> ClientWelcome {
        let (from, addresses) = self.addresses();
        ClientWelcome {
            version,
            cluster: self.hello.cluster,
            service: self.service_name.clone(),
            node: self.hello.node,
            leader: self.service.leader(),
            from,
            addresses,
            requests: self.limits.requests_per_connection as u64,
        }
    }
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
    let version = FrameworkVersion::negotiate(hello.version).ok_or(Close::TOO_OLD)?;
    let welcome = shared.welcome(version.protocol());
    client.sent_addresses.lock().clone_from(&welcome.addresses);
    client.outbox.push(client.codec, &[welcome], CLIENT_FRAME_MAX).map_err(|_| Close::NO_HELLO)?;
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
    reader.limit_incomplete(shared.limits.request_deadline, &shared.incomplete_requests);
    let reading = async {
        loop {
            match reader.batch().await {
                Ok(frames) => {
                    if let Err(reason) = client.accept_requests(shared, &caller, &frames) {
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
    let (writer, patience) = (client.clone(), shared.limits.response_deadline);
    let mut writing = JoinSet::new();
    writing.spawn(async move { writer.outbox.drain_into(&mut send, patience).await });
    let reason = tokio::select! {
        biased;
        reason = reading => reason,
        written = writing.join_next() => match written {
            Some(Ok(Err(_))) => Close::DONE,
            _ => Close::SLOW,
        },
        () = client.overflow.notified() => Close::SLOW,
    };
    writing.shutdown().await;
    if reason == Close::SLOW {
        shared.counts.slow_clients.warn(&caller.identity, &reason);
    }
    reason
}

impl ClientConnection {
    /// The size of the responses that wait for the client, in bytes.
    pub(crate) fn queue_size(&self) -> usize {
        self.outbox.size()
    }

    /// Closes the connection, because the client reads too slowly.
    pub(crate) fn close_as_slow(&self) {
        self.overflow.notify_one();
    }

    /// Sends the addresses of the nodes if they differ from those sent last.
    pub(crate) fn send_addresses(&self, shared: &Shared) {
        let (from, addresses) = shared.addresses();
        let mut sent_addresses = self.sent_addresses.lock();
        if *sent_addresses != addresses {
            sent_addresses.clone_from(&addresses);
            let response = Response::AddressesChanged { from, addresses };
            self.respond(&[ClientResponse { id: NOTIFICATION_ID, leader: None, response }]);
        }
    }

    fn replies(self: &Arc<Self>, counts: Arc<Counts>) -> Replies {
        let client = self.clone();
        Replies::to(move |responses| {
            counts.add_busy(&responses);
            client.requests_done(responses.len());
            client.respond(&responses);
        })
    }

    fn requests_done(&self, count: usize) {
        let subtract = |in_flight: usize| Some(in_flight.saturating_sub(count));
        self.in_flight.fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract).ok();
    }

    /// Passes requests to the service. Requests that are too large or exceed the limit are refused
    /// immediately.
    fn accept_requests(
        &self,
        shared: &Shared,
        caller: &Caller,
        frames: &[Bytes],
    ) -> Result<(), Close> {
        let in_flight_max = shared.limits.requests_per_connection;
        let (mut accepted, mut answered) = (Vec::with_capacity(frames.len()), Vec::new());
        for frame in frames {
            let request: ClientRequest = match self.codec.decode(frame) {
                Ok(request) => request,
                Err(_) if self.answer_other_call(shared, caller, frame) => continue,
                Err(error) => {
                    shared.counts.undecodable.warn(&caller.identity, &error);
                    return Err(Close::UNDECODABLE);
                }
            };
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
                _ if self.in_flight.load(Ordering::Relaxed) >= in_flight_max => {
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
                    self.in_flight.fetch_add(1, Ordering::Relaxed);
                    accepted.push(request);
                }
            }
        }
        if !answered.is_empty() {
            self.respond(&answered);
        }
        if !accepted.is_empty() {
            shared.service.requests(caller.clone(), accepted);
        }
        Ok(())
    }

    /// Answers an extended or unknown call. Returns false if the frame is no request at all.
    fn answer_other_call(&self, shared: &Shared, caller: &Caller, frame: &[u8]) -> bool {
        if let Ok(VersionEnvelope { body, .. }) =
            self.codec.decode::<VersionEnvelope<ExtendedFrame>>(frame)
        {
            let response = match body.content() {
                Some(call) => shared.service.extended_call(caller, call),
                None => ExtendedResponse::Refused(Refused::Unsupported),
            };
            let response = ExtendedFrame::wrap(body.id, &response);
            if self.outbox.push(self.codec, &[response], CLIENT_FRAME_MAX).is_err() {
                self.overflow.notify_one();
            }
            return true;
        }
        let Some(id) = id_of_unknown_call(self.codec, frame) else { return false };
        let response = Response::Refused(Refused::Unsupported);
        self.respond(&[ClientResponse { id, leader: None, response }]);
        true
    }

    fn respond(&self, responses: &[ClientResponse]) {
        let push = |responses: &[_]| self.outbox.push(self.codec, responses, CLIENT_FRAME_MAX);
        let queued = match push(responses) {
            Err(NotQueued::TooLarge) => responses.iter().try_for_each(|response| {
                match push(std::slice::from_ref(response)) {
                    Err(NotQueued::TooLarge) => push(&[too_large(response)]),
                    queued => queued,
                }
            }),
            queued => queued,
        };
        if queued.is_err() {
            self.overflow.notify_one();
        }
    }
}

/// The id of a request that is well formed, but whose call cannot be decoded.
fn id_of_unknown_call(codec: Codec, frame: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Head {
        id: u64,
    }
    // serde reports an unknown variant as a custom error.
    let is_well_formed = codec == Codec::Json
        || postcard::from_bytes::<ClientRequest>(frame) == Err(postcard::Error::SerdeDeCustom);
    codec.decode_start::<Head>(frame).filter(|_| is_well_formed).map(|head| head.id)
}

/// The replacement for a response that does not fit into a frame. A command may have run
/// nevertheless.
fn too_large(response: &ClientResponse) -> ClientResponse {
    let replacement = match &response.response {
        Response::Answer { answer, .. } => Response::Refused(Refused::TooLarge {
            size: answer.len() as u64,
            limit: COMMAND_MAX as u64,
        }),
        _ => Response::Unknown { why: Unavailable::default() },
    };
    ClientResponse { response: replacement, ..*response }
}
