//! A connection to one node, shared by many calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_core::{ClusterId, FrameworkVersion, NodeId, Slot, VersionEnvelope};
use quinn::{Connection, SendStream};
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::error::NoResponse;
use super::local::{LocalConnection, LocalNode};
use crate::transport::dial::{self, DialError};
use crate::transport::network::Network;
use crate::wire::close::{self, Close};
use crate::wire::codec::Codec;
use crate::wire::extension::{ExtendedCall, ExtendedFrame, ExtendedResponse};
use crate::wire::frame::{
    self, CLIENT_FRAME_MAX, Ended, FrameReader, FrameTooLarge, NotQueued, Outbox,
};
use crate::wire::protocol::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, NOTIFICATION_ID, Refused,
    Response, VERSION,
};

/// Maximum number of bytes of requests that wait to be sent.
const QUEUE_BYTES: usize = 16 << 20;

/// How many times per [`Dialer::patience`] a connection with pending calls checks that packets
/// arrive. If there were none, it sends a ping. Connections on which only watches are pending check
/// less often, by the same factor.
const CHECKS: u32 = 3;

/// If no packet arrives for this many times [`Dialer::patience`], the connection is closed.
const LOST_AFTER: u32 = 5;

/// Time to handle packets that arrived while this program did not run.
const LATE_PACKETS_TIME: Duration = Duration::from_millis(5);

/// The id of a ping. No call waits for the answer.
const PING_ID: u64 = NOTIFICATION_ID;

/// A connection. It closes when it is dropped.
pub(crate) struct Wire {
    calls: Arc<Calls>,
    transport: Transport,
    welcome: ClientWelcome,
    /// One permit for each request that the node accepts at the same time.
    requests: Semaphore,
    /// One permit for each 64 KiB of large requests. Smaller ones need none, so that they do not
    /// wait for the large ones.
    large: Semaphore,
}

/// How the node is reached.
enum Transport {
    Quic(Arc<QuicConnection>),
    /// The node is in this process.
    Local(LocalConnection),
}

struct QuicConnection {
    calls: Arc<Calls>,
    connection: Connection,
    codec: Codec,
    patience: Duration,
    outbox: Outbox,
}

/// The calls of a connection.
struct Calls {
    next_id: AtomicU64,
    waiting: Mutex<Waiting>,
    latest_addresses: LatestAddresses,
}

/// The unit in which large requests are counted, in bytes.
const LARGE_UNIT: usize = 64 << 10;
/// Maximum size of all large requests in flight on a connection: 2 MiB. More would not increase the
/// throughput, and the node would refuse them as busy after they were sent.
const LARGE_MAX: usize = (2 << 20) / LARGE_UNIT;

#[derive(Default)]
struct Waiting {
    calls: BTreeMap<u64, WaitingCall>,
    extended: BTreeMap<u64, oneshot::Sender<ExtendedFrame>>,
    /// The node has sent no packets for some time.
    silent: bool,
    closed: Option<String>,
}

struct WaitingCall {
    response: oneshot::Sender<ClientResponse>,
    /// Whether the call moves to another node if this one falls silent.
    can_move: bool,
    /// Whether the call waits for events, so that no answer is expected soon.
    is_watch: bool,
}

/// Everything that is needed to dial a node.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) quic: quinn::Endpoint,
    pub(crate) config: Arc<Mutex<quinn::ClientConfig>>,
    pub(crate) codec: Codec,
    pub(crate) cluster: ClusterId,
    /// The expected service; empty: any.
    pub(crate) service: String,
    /// After this time without a packet from the node, calls move to another node.
    pub(crate) patience: Duration,
    pub(crate) network: Network,
    /// The node in this process, if the client belongs to one.
    pub(crate) local: Option<LocalNode>,
    /// The latest addresses that a node has sent without a request.
    pub(crate) latest_addresses: LatestAddresses,
}

/// The latest addresses of the nodes, and the slot from which their membership governs; `None` once
/// they have been applied. Shared by all connections of a client.
pub(crate) type LatestAddresses = Arc<Mutex<(Slot, Option<BTreeMap<NodeId, String>>)>>;

impl Dialer {
    /// Connects to a node and waits until it has accepted the client.
    pub(crate) async fn dial(
        &self,
        node: NodeId,
        addresses: &[String],
        deadline: Instant,
    ) -> Result<Wire, DialError> {
        let calls = Arc::new(Calls {
            next_id: AtomicU64::new(1),
            waiting: Mutex::default(),
            latest_addresses: self.latest_addresses.clone(),
        });
        if let Some(local) = self.local.as_ref().filter(|local| local.node() == node) {
            let welcome = local.welcome()?;
            let weak_calls = Arc::downgrade(&calls);
            let connection = local.connect(move |responses| {
                if let Some(calls) = weak_calls.upgrade() {
                    responses.into_iter().for_each(|response| calls.complete(response));
                }
            });
            return Ok(Wire::new(calls, Transport::Local(connection), welcome));
        }
        let config = self.config.lock().clone();
        let sockets = &self.network.sockets;
        let connection =
            dial::connect(&self.quic, sockets, config, self.cluster, node, addresses, deadline)
                .await?;
        let address = connection.remote_address().to_string();
        let silent = || DialError::Silent { address: address.clone() };
        let handshake = handshake(&connection, self.codec, &address);
        let (send, reader, welcome) =
            timeout_at(deadline, handshake).await.map_err(|_| silent())??;
        if !self.service.is_empty() && welcome.service != self.service {
            let (runs, wanted) = (welcome.service, self.service.clone());
            return Err(DialError::OtherService { runs, wanted });
        }
        let quic = Arc::new(QuicConnection {
            calls: calls.clone(),
            connection,
            codec: self.codec,
            patience: self.patience,
            outbox: Outbox::new(QUEUE_BYTES),
        });
        tokio::spawn(quic.clone().run(send, reader));
        Ok(Wire::new(calls, Transport::Quic(quic), welcome))
    }
}

async fn handshake(
    connection: &Connection,
    codec: Codec,
    address: &str,
) -> Result<(SendStream, FrameReader, ClientWelcome), DialError> {
    let lost = |error| DialError::from_connection(&error, address);
    let (mut send, receive) = connection.open_bi().await.map_err(lost)?;
    let mut reader = FrameReader::new(receive, CLIENT_FRAME_MAX);
    let mut bytes = Vec::new();
    frame::append(&mut bytes, codec, &ClientHello { version: VERSION }, CLIENT_FRAME_MAX)
        .map_err(|error: FrameTooLarge| DialError::Failed(error.to_string()))?;
    if send.write_all(&bytes).await.is_err() {
        return Err(DialError::from_stream(connection, Ended::Lost, address).await);
    }
    match reader.next().await {
        Ok(frame) => Ok((send, reader, decode_welcome(codec, &frame)?)),
        Err(ended) => Err(DialError::from_stream(connection, ended, address).await),
    }
}

fn decode_welcome(codec: Codec, frame: &[u8]) -> Result<ClientWelcome, DialError> {
    // The welcome of every release begins like a hello.
    match codec.decode_start(frame) {
        Some(ClientHello { version }) if FrameworkVersion::negotiate(version).is_none() => {
            Err(DialError::OldNode(version))
        }
        _ => codec.decode(frame).map_err(|error| DialError::Failed(error.to_string())),
    }
}

impl Wire {
    fn new(calls: Arc<Calls>, transport: Transport, welcome: ClientWelcome) -> Self {
        let requests = Semaphore::new(welcome.requests.clamp(1, 1 << 20) as usize);
        Wire { calls, transport, welcome, requests, large: Semaphore::new(LARGE_MAX) }
    }

    /// The first message of the node.
    pub(crate) fn welcome(&self) -> &ClientWelcome {
        &self.welcome
    }

    /// Whether calls can still be sent.
    pub(crate) fn is_open(&self) -> bool {
        match &self.transport {
            Transport::Quic(_) => self.calls.waiting.lock().closed.is_none(),
            Transport::Local(local) => local.is_open(),
        }
    }

    /// Whether the node has sent no packets for some time.
    pub(crate) fn is_silent(&self) -> bool {
        self.calls.waiting.lock().silent
    }

    /// Returns when packets arrive again, or when the connection is closed.
    pub(crate) async fn end_of_silence(&self) {
        while let Transport::Quic(quic) = &self.transport
            && self.is_silent()
            && self.is_open()
        {
            sleep(quic.patience / CHECKS).await;
        }
    }

    /// Waits until the node can take another request on this connection.
    pub(crate) async fn reserve(&self, call: &Call) -> Option<[SemaphorePermit<'_>; 2]> {
        let size = match call {
            // It waits for events, and must not delay other requests meanwhile.
            Call::Watch { .. } => 0,
            _ => (call.payload_size() / LARGE_UNIT).min(LARGE_MAX),
        };
        let large = self.large.acquire_many(size as u32).await.ok()?;
        Some([large, self.requests.acquire().await.ok()?])
    }

    /// Sends a call and waits for the response. If the node falls silent, a call that can move to
    /// another node is given up at once.
    pub(crate) async fn call(
        &self,
        call: Call,
        timeout_ms: u64,
        can_move: bool,
    ) -> Result<ClientResponse, NoResponse> {
        let calls = &self.calls;
        let id = calls.next_id.fetch_add(1, Ordering::Relaxed);
        let (response, receiver) = oneshot::channel();
        let is_watch = matches!(call, Call::Watch { .. });
        calls.open()?.calls.insert(id, WaitingCall { response, can_move, is_watch });
        let _pending = PendingCall { calls, id };
        let request = ClientRequest { id, timeout_ms, call };
        match &self.transport {
            Transport::Quic(quic) => quic.send(request)?,
            Transport::Local(local) => local.send(request)?,
        }
        receiver.await.map_err(|_| calls.lost())
    }

    /// Sends an extended call and waits for the response. A node that is too old for the call does
    /// not receive it.
    pub(crate) async fn call_extended(
        &self,
        call: ExtendedCall,
    ) -> Result<ExtendedResponse, NoResponse> {
        if self.welcome.version < call.since().protocol() {
            return Ok(ExtendedResponse::Refused(Refused::Unsupported));
        }
        let quic = match &self.transport {
            Transport::Quic(quic) => quic,
            Transport::Local(local) => return local.call_extended(call),
        };
        let calls = &self.calls;
        let id = calls.next_id.fetch_add(1, Ordering::Relaxed);
        let (response, receiver) = oneshot::channel();
        calls.open()?.extended.insert(id, response);
        let _pending = PendingCall { calls, id };
        quic.send(ExtendedFrame::wrap(id, &call))?;
        let frame = receiver.await.map_err(|_| calls.lost())?;
        frame.content().ok_or_else(|| NoResponse::Lost("the response is invalid".to_owned()))
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        if let Transport::Quic(quic) = &self.transport {
            Close::DONE.apply(&quic.connection);
        }
    }
}

/// Removes a call from the pending ones when its future is dropped.
struct PendingCall<'a> {
    calls: &'a Calls,
    id: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut waiting = self.calls.waiting.lock();
        waiting.calls.remove(&self.id);
        waiting.extended.remove(&self.id);
    }
}

impl QuicConnection {
    fn send(&self, request: impl Serialize) -> Result<(), NoResponse> {
        let queued = self.outbox.push(self.codec, &[request], CLIENT_FRAME_MAX);
        queued.map_err(|error| match error {
            NotQueued::Full => NoResponse::NotSent("the send queue is full".to_owned()),
            NotQueued::TooLarge => NoResponse::TooLarge,
        })
    }

    async fn run(self: Arc<Self>, mut send: SendStream, mut reader: FrameReader) {
        let reading = async {
            loop {
                let frames = match reader.batch().await {
                    Ok(frames) => frames,
                    Err(Ended::TooLarge(error)) => return error.to_string(),
                    Err(_) => return close::describe(&self.connection.closed().await),
                };
                for frame in frames {
                    match self.codec.decode::<ClientResponse>(&frame) {
                        Ok(response) => self.calls.complete(response),
                        Err(error) => {
                            match self.codec.decode::<VersionEnvelope<ExtendedFrame>>(&frame) {
                                Ok(envelope) => self.calls.complete_extended(envelope.body),
                                Err(_) => return error.to_string(),
                            }
                        }
                    }
                }
            }
        };
        // The writer has its own task. Otherwise, every request would also wake the reader.
        let writer = self.clone();
        let mut writing = JoinSet::new();
        writing.spawn(async move { writer.outbox.drain_into(&mut send, Duration::MAX).await });
        let reason = tokio::select! {
            biased;
            reason = reading => reason,
            _ = writing.join_next() => close::describe(&self.connection.closed().await),
            reason = self.detect_silence() => reason,
        };
        writing.shutdown().await;
        Close::DONE.apply(&self.connection);
        let mut waiting = self.calls.waiting.lock();
        waiting.closed = Some(reason);
        waiting.calls.clear();
        waiting.extended.clear();
    }

    /// Returns when the node has sent no packets for some time although calls are pending. This
    /// detects a crashed node before the idle timeout of QUIC.
    async fn detect_silence(&self) -> String {
        let received = || self.connection.stats().udp_rx.datagrams;
        let mut before = received();
        let mut since = Instant::now();
        let mut pinged = None;
        loop {
            let (expects_packets, interval) = self.next_check();
            let start = Instant::now();
            sleep(interval).await;
            // While this program was suspended, it could not receive packets.
            let was_suspended = start.elapsed() > interval + self.patience;
            let now = received();
            if now != before || !expects_packets || was_suspended {
                before = now;
                since = Instant::now();
                pinged = None;
                self.calls.waiting.lock().silent = false;
                continue;
            }
            let silence = since.elapsed();
            let round_trip = self.connection.rtt();
            let unanswered = pinged.get_or_insert_with(Instant::now).elapsed();
            if unanswered >= self.patience && silence >= LOST_AFTER * self.patience.max(round_trip)
            {
                return format!("no packets from the node for {} ms", silence.as_millis());
            }
            if unanswered >= self.patience / 2 && silence >= self.patience.max(3 * round_trip) {
                sleep(LATE_PACKETS_TIME).await;
                if received() == before {
                    self.leave_node();
                }
            }
            let ping = ClientRequest { id: PING_ID, timeout_ms: 0, call: Call::Ping };
            // If the queue is full, the node must acknowledge other packets.
            self.outbox.push(self.codec, &[ping], CLIENT_FRAME_MAX).ok();
        }
    }

    /// Whether packets should arrive, and when to check it.
    fn next_check(&self) -> (bool, Duration) {
        let waiting = self.calls.waiting.lock();
        if waiting.silent || waiting.calls.values().any(|call| !call.is_watch) {
            (true, self.patience / CHECKS)
        } else if waiting.calls.is_empty() {
            (false, self.patience)
        } else {
            (true, self.patience * CHECKS)
        }
    }

    /// Gives up the calls that can move to another node, once for each silence.
    fn leave_node(&self) {
        let mut waiting = self.calls.waiting.lock();
        if !std::mem::replace(&mut waiting.silent, true) {
            waiting.calls.retain(|_, call| !call.can_move);
        }
    }
}

impl Calls {
    /// Passes a response to its call.
    fn complete(&self, response: ClientResponse) {
        if let Response::AddressesChanged { from, addresses } = response.response {
            let mut latest = self.latest_addresses.lock();
            if latest.0 <= from {
                *latest = (from, Some(addresses));
            }
            return;
        }
        // The call may have been dropped.
        if let Some(call) = self.waiting.lock().calls.remove(&response.id) {
            call.response.send(response).ok();
        }
    }

    fn complete_extended(&self, frame: ExtendedFrame) {
        if let Some(call) = self.waiting.lock().extended.remove(&frame.id) {
            call.send(frame).ok();
        }
    }

    /// The waiting calls, unless the connection is closed.
    fn open(&self) -> Result<MutexGuard<'_, Waiting>, NoResponse> {
        let waiting = self.waiting.lock();
        match &waiting.closed {
            Some(reason) => Err(NoResponse::NotSent(reason.clone())),
            None => Ok(waiting),
        }
    }

    /// The error for a call that was sent and given up.
    fn lost(&self) -> NoResponse {
        let closed = self.waiting.lock().closed.clone();
        NoResponse::Lost(closed.unwrap_or_else(|| "the node sends no packets".to_owned()))
    }
}
