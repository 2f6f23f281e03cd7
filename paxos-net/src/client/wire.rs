//! A connection to one node, shared by many calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{ClusterId, LinkMeasurement};
use paxos_core::{FrameworkVersion, NodeId, SessionId};
use quinn::{Connection, SendStream};
use serde::Serialize;
use tokio::sync::{Notify, Semaphore};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout, timeout_at};

use super::call_table::{CallTable, DeadlineWatch, Expected, LatestAddresses, SentCall};
use super::delays::{Delays, SharedDuration};
use super::error::NoResponse;
use super::local::{LocalConnection, LocalNode};
use super::type_check::{Greeting, NodeTypes};
use crate::transport::congestion;
use crate::transport::dial::{self, DialError};
use crate::transport::network::Network;
use crate::transport::packets::DialConfig;
use crate::wire::call_frames::{JsonFrame, decode_response};
use crate::wire::close::{self, Close};
use crate::wire::codec::Codec;
use crate::wire::frame::{
    self, CLIENT_FRAME_MAX, Ended, FrameReader, FrameTooLarge, NotQueued, RESULT_FRAME_MAX,
    SendQueue,
};
use crate::wire::protocol::client::EARLY_OPEN_ID;
use crate::wire::protocol::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, NOTIFICATION_ID, VERSION,
};

/// Maximum number of bytes of requests that wait to be sent.
const QUEUE_BYTES: usize = 16 << 20;

/// How many times per [`Dialer::patience`] or round trip a connection with pending calls checks
/// that packets arrive. If there were none, it sends a ping. Connections on which only watches are
/// pending check less often, by the same factor.
const CHECKS: u32 = 3;

/// If no packet arrives for this many times [`Dialer::patience`] or round trips, the connection is
/// closed.
const LOST_AFTER: u32 = 5;

/// Time to handle packets that arrived while this program did not run.
const LATE_PACKETS_TIME: Duration = Duration::from_millis(5);

/// A session that was opened with the hello is not handed out later than this: it could expire.
const EARLY_OPEN_TIME: Duration = Duration::from_secs(5);

/// After this many responses, their callers run, and their next requests leave. Otherwise all calls
/// would travel as one group, and client and node would take turns instead of working together.
const RESPONSES_PER_TURN: u64 = 256;

/// The id of a ping. No call waits for the answer.
const PING_ID: u64 = NOTIFICATION_ID;

/// A connection. It closes when it is dropped.
pub(crate) struct Wire {
    calls: Arc<CallTable>,
    transport: Transport,
    welcome: ClientWelcome,
    pub(super) types: NodeTypes,
    /// One permit for each request that the node accepts at the same time.
    requests: Semaphore,
    dialed: Instant,
    opened: Instant,
    /// The request for a session that was sent with the hello, until a call claims it.
    early_open: Mutex<Option<SentCall>>,
}

/// How the node is reached.
enum Transport {
    Quic(Arc<QuicConnection>),
    /// The node is in this process.
    Local(LocalConnection),
}

struct QuicConnection {
    calls: Arc<CallTable>,
    connection: Connection,
    codec: Codec,
    patience: Duration,
    send_queue: SendQueue,
    node: NodeId,
    /// The last [`LinkMeasurement::timeout`].
    round_trip: SharedDuration,
    delays: Arc<Delays>,
    changed: Arc<Notify>,
}

/// Permission to have one request in progress on a connection.
pub(crate) struct RequestPermit {
    wire: Arc<Wire>,
}

/// A request that borrows its call. It has the same encoding as [`ClientRequest`].
#[derive(Serialize)]
struct BorrowedRequest<'a> {
    id: u64,
    timeout_ms: u64,
    call: &'a Call,
}

/// Everything that is needed to dial a node.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) quic: quinn::Endpoint,
    pub(crate) config: Arc<Mutex<DialConfig>>,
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
    pub(crate) delays: Arc<Delays>,
    /// Notified when a dial, a silence or a connection ends.
    pub(crate) changed: Arc<Notify>,
}

impl Dialer {
    /// Connects to a node and waits until it has accepted the client. A distant node that
    /// completes the handshake by the deadline gets more time for the hello.
    ///
    /// With `early_open`, the node also opens a session within that time if it leads.
    pub(crate) async fn dial(
        &self,
        node: NodeId,
        addresses: &[String],
        deadline: Instant,
        early_open: Option<Duration>,
    ) -> Result<Wire, DialError> {
        let dialed = Instant::now();
        let calls = CallTable::new(self.latest_addresses.clone());
        if let Some(local) = self.local.as_ref().filter(|local| local.node() == node) {
            let answered = calls.clone();
            let closed = calls.clone();
            let deliver = move |responses: Vec<_>| {
                for response in responses {
                    answered.complete(response);
                }
            };
            let close = move |reason| closed.close(reason);
            let (connection, greeting) = local.connect(deadline, deliver, close).await?;
            return Ok(Wire::new(calls, Transport::Local(connection), greeting, dialed, None));
        }
        let config = self.config.lock().clone();
        let sockets = &self.network.sockets;
        let connection =
            dial::connect(&self.quic, sockets, config, self.cluster, node, addresses, deadline)
                .await?;
        let address = connection.remote_address().to_string();
        let silent = || DialError::Silent { address: address.clone() };
        self.delays.record_link(node, congestion::measure(&connection).timeout());
        let deadline = dial::hello_deadline(&connection, deadline);
        let handshake = handshake(&connection, self.codec, &address, early_open);
        let (send, reader, greeting) =
            timeout_at(deadline, handshake).await.map_err(|_| silent())??;
        if !self.service.is_empty() && greeting.welcome.service != self.service {
            return Err(DialError::OtherService {
                runs: greeting.welcome.service,
                wanted: self.service.clone(),
            });
        }
        let quic = Arc::new(QuicConnection {
            calls: calls.clone(),
            connection,
            codec: self.codec,
            patience: self.patience,
            send_queue: SendQueue::new(QUEUE_BYTES),
            node,
            round_trip: SharedDuration::default(),
            delays: self.delays.clone(),
            changed: self.changed.clone(),
        });
        quic.measure();
        let early_open = early_open.and_then(|_| calls.register(EARLY_OPEN_ID, true, false).ok());
        tokio::spawn(quic.clone().run(send, reader));
        Ok(Wire::new(calls, Transport::Quic(quic), greeting, dialed, early_open))
    }

    /// A number that spreads the actions of many clients.
    pub(crate) fn random(&self) -> u32 {
        self.network.entropy.draw().map_or(0, |random| random as u32)
    }
}

pub(super) async fn handshake(
    connection: &Connection,
    codec: Codec,
    address: &str,
    early_open: Option<Duration>,
) -> Result<(SendStream, FrameReader, Greeting), DialError> {
    let lost = |error| DialError::from_connection(&error, address);
    let (mut send, receive) = connection.open_bi().await.map_err(lost)?;
    let mut reader = FrameReader::new(receive, RESULT_FRAME_MAX);
    let mut bytes = Vec::new();
    let failed = |error: FrameTooLarge| DialError::Failed(error.to_string());
    let hello = ClientHello { version: VERSION };
    frame::append(&mut bytes, codec, &hello, CLIENT_FRAME_MAX).map_err(failed)?;
    if let Some(timeout) = early_open {
        let timeout_ms = timeout.as_millis() as u64;
        let request = ClientRequest { id: EARLY_OPEN_ID, timeout_ms, call: Call::Ping };
        frame::append(&mut bytes, codec, &request, CLIENT_FRAME_MAX).map_err(failed)?;
    }
    if send.write_all(&bytes).await.is_err() {
        return Err(DialError::from_stream(connection, Ended::Lost, address).await);
    }
    let welcome = decode_welcome(codec, &next_frame(&mut reader, connection, address).await?)?;
    let mut types = None;
    if welcome.precedes_types() {
        let frame = next_frame(&mut reader, connection, address).await?;
        types = codec.decode(&frame).map_err(|error| DialError::Failed(error.to_string()))?;
    }
    Ok((send, reader, Greeting { welcome, types }))
}

async fn next_frame(
    reader: &mut FrameReader,
    connection: &Connection,
    address: &str,
) -> Result<Bytes, DialError> {
    match reader.next().await {
        Ok(frame) => Ok(frame),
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
    fn new(
        calls: Arc<CallTable>,
        transport: Transport,
        Greeting { welcome, types }: Greeting,
        dialed: Instant,
        early_open: Option<SentCall>,
    ) -> Self {
        let requests = Semaphore::new(welcome.requests.clamp(1, 1 << 20) as usize);
        let early_open = Mutex::new(early_open);
        let types = NodeTypes::new(types);
        Wire {
            calls,
            transport,
            welcome,
            types,
            requests,
            dialed,
            opened: Instant::now(),
            early_open,
        }
    }

    /// The first message of the node.
    pub(crate) fn welcome(&self) -> &ClientWelcome {
        &self.welcome
    }

    /// Whether calls can still be sent.
    pub(crate) fn is_open(&self) -> bool {
        match &self.transport {
            Transport::Quic(_) => self.calls.is_open(),
            Transport::Local(local) => local.is_open(),
        }
    }

    /// Whether the node has sent no packets for some time.
    pub(crate) fn is_silent(&self) -> bool {
        self.calls.is_silent()
    }

    /// Whether the connection is open and not silent.
    pub(crate) fn is_responsive(&self) -> bool {
        self.is_open() && !self.is_silent()
    }

    /// Whether the node is silent, or the connection has ended without an announcement.
    pub(crate) fn has_vanished(&self) -> bool {
        self.calls.has_vanished()
    }

    /// When the dial began.
    pub(crate) fn dialed(&self) -> Instant {
        self.dialed
    }

    /// When the node accepted the client.
    pub(crate) fn opened(&self) -> Instant {
        self.opened
    }

    /// The round trip to the node, with a margin for its variation.
    pub(crate) fn round_trip(&self) -> Duration {
        match &self.transport {
            Transport::Quic(quic) => quic.round_trip.load(),
            Transport::Local(_) => Duration::ZERO,
        }
    }

    /// Waits until the node can take another request on this connection.
    pub(crate) async fn reserve(self: Arc<Self>, patience: Duration) -> Option<RequestPermit> {
        timeout(patience, self.requests.acquire()).await.ok()?.ok()?.forget();
        Some(RequestPermit { wire: self })
    }

    /// Like [`Self::reserve`], without waiting.
    pub(crate) fn try_reserve(self: Arc<Self>) -> Option<RequestPermit> {
        self.requests.try_acquire().ok()?.forget();
        Some(RequestPermit { wire: self })
    }

    /// Sends a call. If it `can_move` to another node, it learns when this one falls silent.
    pub(crate) fn send(
        &self,
        call: &Call,
        timeout: Duration,
        can_move: bool,
    ) -> Result<SentCall, NoResponse> {
        let id = self.calls.next_id();
        let sent = self.calls.register(id, can_move, self.calls.may_be_held(call))?;
        let timeout_ms = timeout.as_millis() as u64;
        match &self.transport {
            Transport::Quic(quic) if call.bypasses_gateway() => {
                quic.send(JsonFrame::wrap(id, call), None)?;
            }
            Transport::Quic(quic) => {
                let command = match call {
                    Call::Operate(operation) => operation.command(),
                    _ => None,
                };
                quic.send(BorrowedRequest { id, timeout_ms, call }, command)?;
            }
            Transport::Local(local) => {
                local.send(ClientRequest { id, timeout_ms, call: call.clone() })?
            }
        }
        Ok(sent)
    }

    /// Sends a call and waits for the response.
    pub(crate) async fn call(
        &self,
        call: Call,
        timeout: Duration,
    ) -> Result<ClientResponse, NoResponse> {
        self.send(&call, timeout, false)?.response().await
    }

    /// Claims the request for a session that was sent with the hello.
    pub(crate) fn take_early_open(&self) -> Option<SentCall> {
        self.early_open.lock().take_if(|_| self.opened.elapsed() < EARLY_OPEN_TIME)
    }

    /// Gives up that request, so that its session counts as unclaimed.
    pub(crate) fn drop_early_open(&self) {
        *self.early_open.lock() = None;
    }

    /// Takes the open sessions that no call has received.
    pub(crate) fn take_unclaimed_sessions(&self) -> Vec<SessionId> {
        self.calls.take_unclaimed_sessions()
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        if let Transport::Quic(quic) = &self.transport {
            Close::DONE.apply(&quic.connection);
        }
    }
}

impl RequestPermit {
    pub(crate) fn wire(&self) -> &Arc<Wire> {
        &self.wire
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.wire.requests.add_permits(1);
    }
}

impl QuicConnection {
    fn send(&self, request: impl Serialize, command: Option<&Bytes>) -> Result<(), NoResponse> {
        let queued = self.send_queue.push_sharing(self.codec, &request, command, CLIENT_FRAME_MAX);
        queued.map(drop).map_err(|error| match error {
            NotQueued::Full => NoResponse::NotSent("the send queue is full".to_owned()),
            NotQueued::TooLarge => NoResponse::TooLarge,
        })
    }

    async fn run(self: Arc<Self>, mut send: SendStream, mut reader: FrameReader) {
        let reading = async {
            let mut responses = 0_u64;
            loop {
                let frames = match reader.batch().await {
                    Ok(frames) => frames,
                    Err(Ended::TooLarge(error)) => return error.to_string(),
                    Err(_) => return close::describe(&self.connection.closed().await),
                };
                for frame in frames {
                    match decode_response(self.codec, &frame) {
                        Ok(response) => self.calls.complete(response),
                        Err(error) => return error.to_string(),
                    }
                    responses += 1;
                    if responses.is_multiple_of(RESPONSES_PER_TURN) {
                        yield_now().await;
                    }
                }
            }
        };
        // The writer has its own task. Otherwise, every request would also wake the reader.
        let writer = self.clone();
        let mut writing = JoinSet::new();
        writing.spawn(async move { writer.send_queue.drain_into(&mut send, Duration::MAX).await });
        let reason = tokio::select! {
            biased;
            reason = reading => reason,
            _ = writing.join_next() => close::describe(&self.connection.closed().await),
            reason = self.detect_silence() => reason,
        };
        writing.shutdown().await;
        let is_announced = self.connection.close_reason().as_ref().is_some_and(close::is_announced);
        Close::DONE.apply(&self.connection);
        if is_announced {
            self.calls.close(reason);
        } else {
            self.calls.break_off(reason);
        }
        self.changed.notify_waiters();
    }

    /// Measures the link, and publishes its round trip.
    fn measure(&self) -> LinkMeasurement {
        let link = congestion::measure(&self.connection);
        self.round_trip.store(link.timeout());
        self.delays.record_link(self.node, link.timeout());
        link
    }

    /// Returns when the node has sent no packets for some time although calls are pending. This
    /// detects a crashed node before the idle timeout of QUIC.
    async fn detect_silence(&self) -> String {
        // Invariant: this function waits only through it, because calls rely on each wake-up.
        let deadlines = DeadlineWatch(&self.calls);
        let received = || self.connection.stats().udp_rx.datagrams;
        let mut before = received();
        let mut since = Instant::now();
        let mut pinged = None;
        let mut link = self.measure();
        loop {
            let (expects_packets, interval) = self.next_check(link.distance());
            let start = Instant::now();
            deadlines.sleep(interval).await;
            // While this program was suspended, it could not receive packets.
            let was_suspended = start.elapsed() > interval + self.patience;
            let now = received();
            if now != before {
                link = self.measure();
            }
            if now != before || !expects_packets || was_suspended {
                before = now;
                since = Instant::now();
                pinged = None;
                if self.calls.end_silence() {
                    self.changed.notify_waiters();
                }
                continue;
            }
            let silence = since.elapsed();
            let unanswered = pinged.get_or_insert_with(Instant::now).elapsed();
            let lost_after = LOST_AFTER * self.patience.max(link.timeout());
            if unanswered >= self.patience && silence >= lost_after {
                return format!("no packets from the node for {} ms", silence.as_millis());
            }
            let silent_after = self.patience.max(2 * link.round_trip + link.timeout());
            if unanswered >= self.patience / 2 && silence >= silent_after {
                deadlines.sleep(LATE_PACKETS_TIME).await;
                if received() == before {
                    self.calls.begin_silence();
                }
            }
            let ping = ClientRequest { id: PING_ID, timeout_ms: 0, call: Call::Ping };
            // If the queue is full, the node must acknowledge other packets.
            self.send_queue.push(self.codec, &[ping], CLIENT_FRAME_MAX).ok();
        }
    }

    /// Whether packets should arrive, and when to check it.
    fn next_check(&self, distance: Duration) -> (bool, Duration) {
        match self.calls.expected() {
            Expected::Answer => (true, self.patience.max(distance) / CHECKS),
            Expected::Nothing => (false, self.patience),
            Expected::Events => (true, distance.max(self.patience * CHECKS)),
        }
    }
}
