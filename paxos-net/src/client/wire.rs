//! A connection to one node, shared by many calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use paxos_core::{ClusterId, FrameworkVersion, LinkMeasurement, NodeId, Outcome, SessionId, Slot};
use quinn::{Connection, SendStream};
use serde::Serialize;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::delays::{Delays, SharedDuration};
use super::error::NoResponse;
use super::local::{LocalConnection, LocalNode};
use crate::transport::congestion;
use crate::transport::dial::{self, DialError};
use crate::transport::network::Network;
use crate::transport::packets::DialConfig;
use crate::wire::close::{self, Close};
use crate::wire::codec::Codec;
use crate::wire::extension::{EARLY_OPEN_ID, ExtendedCall, ExtendedFrame, ExtendedResponse};
use crate::wire::frame::{
    self, CLIENT_FRAME_MAX, Ended, FrameReader, FrameTooLarge, NotQueued, Outbox, RESULT_FRAME_MAX,
};
use crate::wire::protocol::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, NOTIFICATION_ID, Refused,
    Response, VERSION,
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

/// The id of a ping. No call waits for the answer.
const PING_ID: u64 = NOTIFICATION_ID;

/// A connection. It closes when it is dropped.
pub(crate) struct Wire {
    calls: Arc<Calls>,
    transport: Transport,
    welcome: ClientWelcome,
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
    calls: Arc<Calls>,
    connection: Connection,
    codec: Codec,
    patience: Duration,
    outbox: Outbox,
    node: NodeId,
    /// The last [`LinkMeasurement::timeout`].
    round_trip: SharedDuration,
    delays: Arc<Delays>,
    changed: Arc<Notify>,
}

/// The calls of a connection.
struct Calls {
    next_id: AtomicU64,
    waiting: Mutex<Waiting>,
    latest_addresses: LatestAddresses,
}

/// A call that waits for its response. It is given up when it is dropped.
pub(crate) struct SentCall {
    pending: PendingCall,
    receiver: oneshot::Receiver<Delivery>,
}

enum Delivery {
    Response(ClientResponse),
    /// The node has fallen silent. If it recovers, the response arrives at this receiver.
    Silence(oneshot::Receiver<Delivery>),
}

#[derive(Default)]
struct Waiting {
    calls: BTreeMap<u64, WaitingCall>,
    extended: BTreeMap<u64, oneshot::Sender<Option<ExtendedResponse>>>,
    /// The node has sent no packets for some time.
    silent: bool,
    closed: Option<String>,
}

struct WaitingCall {
    response: oneshot::Sender<Delivery>,
    /// Whether the call moves to another node if this one falls silent.
    can_move: bool,
    /// Whether the call waits for events, so that no answer is expected soon.
    is_watch: bool,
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

/// The latest addresses of the nodes, and the slot from which their membership governs; `None` once
/// they have been applied. Shared by all connections of a client.
pub(crate) type LatestAddresses = Arc<Mutex<(Slot, Option<BTreeMap<NodeId, String>>)>>;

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
        let calls = Arc::new(Calls {
            next_id: AtomicU64::new(1),
            waiting: Mutex::default(),
            latest_addresses: self.latest_addresses.clone(),
        });
        if let Some(local) = self.local.as_ref().filter(|local| local.node() == node) {
            let (answered, closed) = (calls.clone(), calls.clone());
            let deliver = move |responses: Vec<_>| {
                responses.into_iter().for_each(|response| answered.complete(response));
            };
            let close = move |reason| closed.close(reason);
            let (connection, welcome) = local.connect(deadline, deliver, close).await?;
            return Ok(Wire::new(calls, Transport::Local(connection), welcome, dialed, None));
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
            node,
            round_trip: SharedDuration::default(),
            delays: self.delays.clone(),
            changed: self.changed.clone(),
        });
        quic.measure();
        let early_open = early_open.and_then(|_| calls.register(EARLY_OPEN_ID, true, false).ok());
        tokio::spawn(quic.clone().run(send, reader));
        Ok(Wire::new(calls, Transport::Quic(quic), welcome, dialed, early_open))
    }

    /// A number that spreads the actions of many clients.
    pub(crate) fn random(&self) -> u32 {
        self.network.entropy.draw().map_or(0, |random| random as u32)
    }
}

async fn handshake(
    connection: &Connection,
    codec: Codec,
    address: &str,
    early_open: Option<Duration>,
) -> Result<(SendStream, FrameReader, ClientWelcome), DialError> {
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
    fn new(
        calls: Arc<Calls>,
        transport: Transport,
        welcome: ClientWelcome,
        dialed: Instant,
        early_open: Option<SentCall>,
    ) -> Self {
        let requests = Semaphore::new(welcome.requests.clamp(1, 1 << 20) as usize);
        let early_open = Mutex::new(early_open);
        Wire { calls, transport, welcome, requests, dialed, opened: Instant::now(), early_open }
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

    /// Whether the connection is open and not silent.
    pub(crate) fn is_responsive(&self) -> bool {
        self.is_open() && !self.is_silent()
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

    /// Waits until the node can take another request on this connection. Usually it can at once,
    /// and `patience` is not needed.
    pub(crate) async fn reserve(
        &self,
        patience: impl FnOnce() -> Duration,
    ) -> Option<SemaphorePermit<'_>> {
        match self.requests.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => Box::pin(timeout(patience(), self.requests.acquire())).await.ok()?.ok(),
        }
    }

    /// Sends a call. If it `can_move` to another node, it learns when this one falls silent.
    pub(crate) fn send(
        &self,
        call: Call,
        timeout: Duration,
        can_move: bool,
    ) -> Result<SentCall, NoResponse> {
        let id = self.calls.next_id.fetch_add(1, Ordering::Relaxed);
        let sent = self.calls.register(id, can_move, matches!(call, Call::Watch { .. }))?;
        let request = ClientRequest { id, timeout_ms: timeout.as_millis() as u64, call };
        match &self.transport {
            Transport::Quic(quic) => {
                let command = match &request.call {
                    Call::Operate(operation) => operation.command(),
                    _ => None,
                };
                quic.send(&request, command)?;
            }
            Transport::Local(local) => local.send(request)?,
        }
        Ok(sent)
    }

    /// Sends a call and waits for the response.
    pub(crate) async fn call(
        &self,
        call: Call,
        timeout: Duration,
    ) -> Result<ClientResponse, NoResponse> {
        self.send(call, timeout, false)?.response().await
    }

    /// Claims the request for a session that was sent with the hello.
    pub(crate) fn take_early_open(&self) -> Option<SentCall> {
        self.early_open.lock().take_if(|_| self.opened.elapsed() < EARLY_OPEN_TIME)
    }

    /// The session that this request has opened, if no call has claimed it.
    pub(crate) fn take_unused_session(&self) -> Option<SessionId> {
        let delivery = self.early_open.lock().take()?.receiver.try_recv();
        let Ok(Delivery::Response(answer)) = delivery else { return None };
        let Response::Done(Outcome::Opened(session)) = answer.response else { return None };
        Some(session)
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
        let _pending = PendingCall { calls: calls.clone(), id };
        quic.send(ExtendedFrame::wrap(id, &call), None)?;
        let response = receiver.await.map_err(|_| calls.lost())?;
        response.ok_or_else(|| NoResponse::Lost("the response is invalid".to_owned()))
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        if let Transport::Quic(quic) = &self.transport {
            Close::DONE.apply(&quic.connection);
        }
    }
}

impl SentCall {
    /// Waits for the response. Cancel safe.
    pub(crate) async fn response(&mut self) -> Result<ClientResponse, NoResponse> {
        loop {
            if let Some(response) = self.response_unless_silent().await {
                return response;
            }
        }
    }

    /// Like [`Self::response`], but returns `None` each time that the node falls silent.
    pub(crate) async fn response_unless_silent(
        &mut self,
    ) -> Option<Result<ClientResponse, NoResponse>> {
        match (&mut self.receiver).await {
            Ok(Delivery::Response(response)) => Some(Ok(response)),
            Ok(Delivery::Silence(receiver)) => {
                self.receiver = receiver;
                None
            }
            Err(_) => Some(Err(self.pending.calls.lost())),
        }
    }
}

/// Removes a call from the pending ones when its future is dropped.
struct PendingCall {
    calls: Arc<Calls>,
    id: u64,
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        let mut waiting = self.calls.waiting.lock();
        waiting.calls.remove(&self.id);
        waiting.extended.remove(&self.id);
    }
}

impl QuicConnection {
    fn send(&self, request: impl Serialize, command: Option<&Bytes>) -> Result<(), NoResponse> {
        let queued = self.outbox.push_sharing(self.codec, &request, command, CLIENT_FRAME_MAX);
        queued.map(drop).map_err(|error| match error {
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
                        Err(error) => match ExtendedFrame::response(self.codec, &frame) {
                            Some((id, response)) => self.calls.complete_extended(id, response),
                            None => return error.to_string(),
                        },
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
        self.calls.close(reason);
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
        let received = || self.connection.stats().udp_rx.datagrams;
        let mut before = received();
        let mut since = Instant::now();
        let mut pinged = None;
        let mut link = self.measure();
        loop {
            let (expects_packets, interval) = self.next_check(link.distance());
            let start = Instant::now();
            sleep(interval).await;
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
                if std::mem::take(&mut self.calls.waiting.lock().silent) {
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
                sleep(LATE_PACKETS_TIME).await;
                if received() == before {
                    self.report_silence();
                }
            }
            let ping = ClientRequest { id: PING_ID, timeout_ms: 0, call: Call::Ping };
            // If the queue is full, the node must acknowledge other packets.
            self.outbox.push(self.codec, &[ping], CLIENT_FRAME_MAX).ok();
        }
    }

    /// Whether packets should arrive, and when to check it.
    fn next_check(&self, distance: Duration) -> (bool, Duration) {
        let waiting = self.calls.waiting.lock();
        if waiting.silent || waiting.calls.values().any(|call| !call.is_watch) {
            (true, self.patience.max(distance) / CHECKS)
        } else if waiting.calls.is_empty() {
            (false, self.patience)
        } else {
            (true, distance.max(self.patience * CHECKS))
        }
    }

    /// Informs the calls that can move to another node, once for each silence.
    fn report_silence(&self) {
        let mut waiting = self.calls.waiting.lock();
        if !std::mem::replace(&mut waiting.silent, true) {
            for call in waiting.calls.values_mut().filter(|call| call.can_move) {
                let (later, receiver) = oneshot::channel();
                std::mem::replace(&mut call.response, later).send(Delivery::Silence(receiver)).ok();
            }
        }
    }
}

impl Calls {
    /// Registers a call for its response.
    fn register(
        self: &Arc<Self>,
        id: u64,
        can_move: bool,
        is_watch: bool,
    ) -> Result<SentCall, NoResponse> {
        let (response, receiver) = oneshot::channel();
        self.open()?.calls.insert(id, WaitingCall { response, can_move, is_watch });
        Ok(SentCall { pending: PendingCall { calls: self.clone(), id }, receiver })
    }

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
            call.response.send(Delivery::Response(response)).ok();
        }
    }

    fn complete_extended(&self, id: u64, response: Option<ExtendedResponse>) {
        if let Some(call) = self.waiting.lock().extended.remove(&id) {
            call.send(response).ok();
        }
    }

    /// The connection has ended, and no waiting call gets a response.
    fn close(&self, reason: String) {
        let mut waiting = self.waiting.lock();
        waiting.closed = Some(reason);
        waiting.calls.clear();
        waiting.extended.clear();
    }

    /// The waiting calls, unless the connection is closed.
    fn open(&self) -> Result<MutexGuard<'_, Waiting>, NoResponse> {
        let waiting = self.waiting.lock();
        match &waiting.closed {
            Some(reason) => Err(NoResponse::NotSent(reason.clone())),
            None => Ok(waiting),
        }
    }

    /// The error for a call that was sent on a connection that has ended.
    fn lost(&self) -> NoResponse {
        let closed = self.waiting.lock().closed.clone();
        NoResponse::Lost(closed.unwrap_or_default())
    }
}
