//! The client library: finds the leader, keeps sessions, and retries until a deadline. If a call
//! fails, the error says whether it may have had an effect. It does not cache answers, and needs
//! only a tokio runtime.

pub(crate) mod basis;
mod call_limit;
mod call_table;
pub(crate) mod calls;
pub(crate) mod client_of;
mod closing;
pub(crate) mod cluster;
mod cluster_file;
pub(crate) mod cluster_search;
mod delays;
pub(crate) mod discovery;
pub(crate) mod error;
pub(crate) mod event_stream;
mod inquiry;
mod key_limits;
pub(crate) mod local;
mod losses;
pub(crate) mod messages;
mod nodes;
pub(crate) mod pace;
pub(crate) mod peer_access;
mod pool;
pub(crate) mod read;
mod renewal;
mod result_limit;
pub(crate) mod retries;
mod sessions;
pub(crate) mod setting;
#[cfg(test)]
mod tests;
mod type_check;
pub(crate) mod typed;
pub(crate) mod watcher;
mod window;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{ClusterId, Operation, Outcome, marks};
use paxos_core::{IdempotencyKey, NodeId, ReadLevel, Rejection, SessionId, Slot};
use quinn::TokioRuntime;
use quinn::crypto::rustls::QuicClientConfig;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::pki::credentials::Credentials;
use crate::transport::connection_ids::{seed_endpoint, seed_first_ids};
use crate::transport::limits::Limits;
use crate::transport::network::{Entropy, Network};
use crate::transport::packets::DialConfig;
use crate::transport::tls::{self, TlsError};
use crate::wire::codec::{Codec, Protocol};
use crate::wire::protocol::{Call, Refused, Response};

use self::basis::SharedBasis;
use self::calls::{check_size, reply_of};
pub use self::error::ClientError;
use self::inquiry::Sightings;
pub use self::local::LocalNode;
use self::nodes::Nodes;
use self::pool::Pool;
pub use self::read::{Read, ReadSource};
use self::result_limit::ResultLimits;
use self::retries::FailedCall;
use self::sessions::{SessionPool, UsedSession};
use self::type_check::ClientTypes;
use self::window::Windows;
use self::wire::{Dialer, Wire};

/// The default of [`ClientConfig::sessions_max`].
const SESSIONS_MAX: usize = 1024;
/// The upper limit of [`Client::with_timeout`]: 100 years.
const TIMEOUT_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// The configuration of a client.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The cluster.
    pub cluster: ClusterId,
    /// The service that the cluster runs. The client uses no nodes of another service. An empty
    /// text means any service.
    pub service: String,
    /// The address of each node, as `host:port`. The client learns of further nodes by itself.
    pub nodes: BTreeMap<NodeId, String>,
    /// The client's certificate.
    pub credentials: Credentials,
    /// Use only the node at this address, which must be one of `nodes`.
    pub via: Option<String>,
    /// Time limit for one call, including retries. See [`Client::with_adaptive_timeout`].
    pub timeout: Duration,
    /// If the node sends no packet for this long, or for three round trips if that is longer, calls
    /// move to another node. A slow answer alone is no reason: the node acknowledges packets
    /// meanwhile. The calls of an admin do not move. Default: [`ClientConfig::PATIENCE`].
    pub patience: Duration,
    /// The encoding of messages.
    pub codec: Codec,
    /// Maximum number of sessions, and therefore of commands in flight. Of those that have been
    /// idle for some seconds, the client keeps 64.
    pub sessions_max: usize,
    /// Number of connections to the preferred node. After a second, the client also has one to
    /// another node, unless `via` is set.
    pub connections: usize,
    /// The leader according to the discovery that has made this configuration.
    #[doc(hidden)]
    pub likely_leader: Option<NodeId>,
}

impl ClientConfig {
    /// The default of [`ClientConfig::patience`].
    #[doc(hidden)]
    pub const PATIENCE: Duration = Duration::from_millis(60);

    /// The default of [`ClientConfig::timeout`].
    pub const TIMEOUT: Duration = Duration::from_secs(5);

    /// A value for [`Client::with_adaptive_timeout`] that lets a call outlast a change of leader.
    #[doc(hidden)]
    pub const TIMEOUT_ROUND_TRIPS: u32 = 20;

    /// The defaults: 5 s per call, 60 ms of patience, 1,024 sessions, one connection, binary
    /// messages.
    pub fn new(
        cluster: ClusterId,
        nodes: BTreeMap<NodeId, String>,
        credentials: Credentials,
    ) -> Self {
        ClientConfig {
            cluster,
            service: String::new(),
            nodes,
            credentials,
            via: None,
            timeout: Self::TIMEOUT,
            patience: Self::PATIENCE,
            codec: Codec::default(),
            sessions_max: SESSIONS_MAX,
            connections: 1,
            likely_leader: None,
        }
    }
}

/// A client of a cluster. Clones share connections and sessions.
///
/// Its commands and queries are bytes. [`ClientOf`](crate::ClientOf) has the types of a service.
///
/// # Timeouts and load
///
/// The timeout of a call includes its retries. A method that makes several calls has it for each.
/// The client pauses 5 to 200 ms before a retry, and up to 10 s after a large call was refused as
/// busy. It repeats a command for at most 80 % of the lifetime of its key.
///
/// The client opens sessions on demand. It closes those of cancelled calls, and all but 64 after 5
/// to 10 s without use. A call that has not begun after 7/8 of its timeout ends as
/// [`ClientError::Busy`], without an effect. See [`Client::with_call_limit`].
///
/// A client has only as many calls in flight as return 8 MiB, by the size of recent results, and at
/// least 16. Calls of 4 KiB or more also wait while it has more bytes in flight than the cluster
/// answers in about a second. That wait counts against an exact timeout, but not against an
/// [adaptive one](Client::with_adaptive_timeout), as `ClientOf::from_cluster_file` sets it.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// See [`Client::with_timeout`].
    timeout: Duration,
    /// See [`Client::with_adaptive_timeout`].
    timeout_round_trips: u32,
    /// See [`Client::with_call_limit`].
    call_limit: Option<Arc<Semaphore>>,
    /// See [`SharedBasis::observe`].
    basis: Option<SharedBasis>,
    /// `None` if the caller encodes its commands and queries itself.
    types: Option<ClientTypes>,
}

struct Inner {
    service: String,
    nodes: Arc<Nodes>,
    sessions: SessionPool,
    in_flight: ResultLimits,
    windows: Windows,
    sightings: Arc<Sightings>,
    /// The connection of a snapshot download, between two chunks.
    download: Mutex<Option<Wire>>,
    quic: quinn::Endpoint,
    /// Stale reads need a state that has applied every slot below this one.
    newest_read: AtomicU64,
    closed: Arc<AtomicBool>,
}

impl Inner {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    fn set_credentials(&self, credentials: &Credentials) -> Result<(), ClientError> {
        let dialer = self.nodes.dialer();
        let config = tls_config(credentials, dialer.codec, &dialer.network.entropy)
            .map_err(|error| ClientError::Configuration(error.to_string()))?;
        *dialer.config.lock() = config;
        Ok(())
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // The dials in progress would keep the connections open.
        self.nodes.close();
    }
}

impl Client {
    /// Creates a client, which connects when it is first used. If its certificate folder changes,
    /// new connections use the new files. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ClientError::Configuration`], or [`ClientError::Certificate`] if it is for another
    /// cluster.
    pub fn new(config: ClientConfig) -> Result<Self, ClientError> {
        Self::new_on(config, &Network::default())
    }

    /// [`Client::new`] on a given network.
    ///
    /// # Errors
    /// See [`Client::new`].
    #[doc(hidden)]
    pub fn new_on(config: ClientConfig, network: &Network) -> Result<Self, ClientError> {
        Self::create(config, network, None)
    }

    /// A client of a node in this process. It uses the certificate in `config` only to ask other
    /// nodes for their status.
    ///
    /// # Errors
    /// See [`Client::new`].
    #[doc(hidden)]
    pub fn new_local(
        config: ClientConfig,
        network: &Network,
        node: LocalNode,
    ) -> Result<Self, ClientError> {
        Self::create(config, network, Some(node))
    }

    fn create(
        config: ClientConfig,
        network: &Network,
        local: Option<LocalNode>,
    ) -> Result<Self, ClientError> {
        let wrong = ClientError::Configuration;
        let cluster = config.cluster;
        let identity = config.credentials.identity();
        if !identity.belongs_to(cluster) {
            return Err(ClientError::Certificate(format!(
                "it is for cluster {}, but the cluster file is for {cluster}",
                identity.cluster
            )));
        }
        let via = config.via.as_ref().map(|via| {
            let node = config.nodes.iter().find(|(_, address)| *address == via);
            node.map(|(node, _)| *node).ok_or_else(|| {
                wrong(format!("{via} is not an address in the cluster file: add it there first"))
            })
        });
        let via = local.as_ref().map(LocalNode::node).or(via.transpose()?);
        let quic = bind(network)?;
        let dialing = tls_config(&config.credentials, config.codec, &network.entropy)
            .map_err(|error| wrong(error.to_string()))?;
        let credentials = config.credentials;
        let dialer = Dialer {
            quic: quic.clone(),
            config: Arc::new(Mutex::new(dialing)),
            codec: config.codec,
            cluster,
            service: config.service.clone(),
            patience: config.patience,
            network: network.clone(),
            local,
            latest_addresses: Arc::default(),
            delays: Arc::default(),
            changed: Arc::default(),
        };
        let pool = Pool::new(config.connections, config.likely_leader);
        let nodes = Nodes::new(dialer, config.nodes, via, pool);
        let inner = Inner {
            service: config.service,
            nodes,
            sessions: SessionPool::default(),
            in_flight: ResultLimits::new(config.sessions_max, config.connections),
            windows: Windows::new(config.connections),
            sightings: Arc::default(),
            download: Mutex::default(),
            quic,
            newest_read: AtomicU64::new(0),
            closed: Arc::default(),
        };
        let inner = Arc::new(inner);
        if credentials.are_stored() {
            tokio::spawn(renewal::watch(Arc::downgrade(&inner), credentials));
        }
        Ok(Client::of(inner, config.timeout))
    }

    fn of(inner: Arc<Inner>, timeout: Duration) -> Self {
        Client {
            inner,
            timeout,
            timeout_round_trips: 0,
            call_limit: None,
            basis: None,
            types: None,
        }
    }

    /// A client that shares the configuration of this one, with another identity at the node in
    /// this process.
    fn as_local(&self, local: LocalNode) -> Self {
        let Inner { service, nodes, quic, closed, .. } = &*self.inner;
        let inner = Inner {
            service: service.clone(),
            nodes: nodes.as_local(local),
            sessions: SessionPool::default(),
            in_flight: ResultLimits::new(SESSIONS_MAX, 1),
            windows: Windows::new(1),
            sightings: self.inner.sightings.clone(),
            download: Mutex::default(),
            quic: quic.clone(),
            newest_read: AtomicU64::new(0),
            closed: closed.clone(),
        };
        let basis = self.basis.as_ref().map(SharedBasis::for_other_identity);
        Client { inner: Arc::new(inner), basis, ..self.clone() }
    }

    /// Replaces [`ClientConfig::timeout`] for this clone of the client, and for its later clones.
    /// All of them still share their connections and sessions.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        // A longer time could overflow a deadline.
        Client { timeout: timeout.min(TIMEOUT_MAX), ..self }
    }

    /// Makes [`ClientConfig::timeout`] a minimum: each call gets at least this number of
    /// [round trips](Client::round_trip). The time for which a call of 4 KiB or more waits behind
    /// others does not count while they get answers, and neither does a wait behind results of
    /// 8 KiB or more. With 0, the timeout is exact, as by default.
    ///
    /// Once the client has asked for the members or the details of the nodes, their slowest
    /// [pace](crate::NodeStatus::pace) counts as a round trip.
    #[must_use]
    pub fn with_adaptive_timeout(self, round_trips: u32) -> Self {
        Client { timeout_round_trips: round_trips, ..self }
    }

    /// The slowest round trip that this client has measured, to a node or from the leader to a
    /// quorum, with a margin for its variation. It is zero before the first connection, and at
    /// most 2 s. Use it for time limits, never for safety.
    pub fn round_trip(&self) -> Duration {
        self.inner.nodes.round_trip()
    }

    /// The present time limit for one call.
    pub fn timeout(&self) -> Duration {
        self.timeout.max(self.adaptive_timeout())
    }

    /// Uses another certificate for all new connections. Open connections continue.
    ///
    /// # Errors
    /// [`ClientError::Configuration`] if it cannot be used. The old one then stays in use.
    pub fn set_credentials(&self, credentials: &Credentials) -> Result<(), ClientError> {
        self.inner.set_credentials(credentials)
    }

    /// Runs a command exactly once, in a session of this client, and returns the reply.
    ///
    /// # Errors
    /// See [`ClientError`], and [`ClientError::certainly_not_applied`].
    #[doc(hidden)]
    pub async fn execute(&self, command: Bytes) -> Result<Bytes, ClientError> {
        let _call = self.begin_call()?;
        let (permit, deadline) =
            self.enter(&self.inner.in_flight.in_sessions, command.len()).await?;
        // Under overload most commands wait, and their new memory costs more than this allocation.
        let reply = Box::pin(self.run_in_session(command, deadline)).await?;
        permit.finish(reply.len());
        Ok(reply)
    }

    async fn run_in_session(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ClientError> {
        // All sessions use this call, because the first clone of the command would allocate.
        let mut call =
            Call::Operate(Operation::Run { session: SessionId(0), sequence: 0, command });
        check_size(&call)?;
        loop {
            let used = match UsedSession::from_pool(&self.inner) {
                Some(used) => used,
                None => Box::pin(UsedSession::open(self, deadline)).await?,
            };
            let session = used.session;
            session.number(&mut call);
            let done = reply_of(self.ask(&call, deadline).await, |why| ClientError::Unknown {
                session: session.id,
                sequence: session.next,
                why,
            });
            match &done {
                Ok(_)
                | Err(
                    ClientError::ReplyLost(_)
                    | ClientError::RefusedByService(_)
                    | ClientError::Dropped
                    | ClientError::Denied,
                ) => used.put_back(session.next + 1),
                // The session has expired and the command was never sent: retry in a new session.
                Err(ClientError::Rejected(Rejection::SessionExpired { .. })) => {
                    used.abandon();
                    continue;
                }
                Err(ClientError::Rejected(
                    Rejection::NotACommand | Rejection::Unreadable(_) | Rejection::TooNew { .. },
                )) => used.put_back(session.next),
                // The outcome is unknown, or client and node disagree on it.
                Err(
                    ClientError::Unknown { .. }
                    | ClientError::Undecodable(_)
                    | ClientError::Rejected(_),
                ) => used.abandon(),
                Err(_) => used.put_back(session.next),
            }
            return done;
        }
    }

    /// Opens a session for [`Client::execute_in`].
    ///
    /// # Errors
    /// See [`ClientError`]. If the session was opened but the answer was lost, it expires by
    /// itself.
    #[doc(hidden)]
    pub async fn open(&self) -> Result<SessionId, ClientError> {
        self.open_until(self.deadline()).await
    }

    /// Runs a command with a request id chosen by the caller, so that it can be repeated after any
    /// failure, even by another process.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn execute_in(
        &self,
        session: SessionId,
        sequence: u64,
        command: Bytes,
    ) -> Result<Bytes, ClientError> {
        let _call = self.begin_call()?;
        let done = self.run(session, sequence, &command, self.deadline()).await;
        done.map_err(|error| error_of_repeat(error, session, sequence))
    }

    /// Runs a command exactly once under an idempotency key: if a client with the same identity
    /// sends the command again while the key is kept, by default an hour, it gets the first reply
    /// from any node.
    ///
    /// # Errors
    /// See [`ClientError`]. After [`ClientError::KeyedOutcomeUnknown`], repeat the call. It is also
    /// the error if the cluster is busy, full or unavailable, because an earlier call may have run.
    #[doc(hidden)]
    pub async fn execute_once(
        &self,
        key: IdempotencyKey,
        command: Bytes,
    ) -> Result<Bytes, ClientError> {
        let reply = self.run_once(key, command).await.map_err(error_of_keyed_call)?;
        Ok(marks::replayed_in(&reply).unwrap_or(reply))
    }

    /// The reply may have the prefix of a replay.
    async fn run_once(&self, key: IdempotencyKey, command: Bytes) -> Result<Bytes, ClientError> {
        let _call = self.begin_call()?;
        let (permit, deadline) = self.enter(&self.inner.in_flight.with_keys, command.len()).await?;
        let operation = Operation::RunOnce { key, command };
        let reply = self.operate(operation, deadline, ClientError::KeyedOutcomeUnknown).await?;
        permit.finish(reply.len());
        Ok(reply)
    }

    /// Runs a query. A stale read never returns an older state than earlier reads of this client,
    /// whichever node answers.
    ///
    /// # Errors
    /// See [`ClientError`]. A query never has an effect.
    #[doc(hidden)]
    pub async fn query(&self, query: Bytes, level: ReadLevel) -> Result<Read<Bytes>, ClientError> {
        let _call = self.begin_call()?;
        let read = match &self.basis {
            Some(basis) => Box::pin(basis.query(self, query, level)).await?,
            None => self.ask_query(query, level).await?,
        };
        if let Some(reason) = marks::refusal_in(&read.answer) {
            self.read_from(read.source.next);
            return Err(ClientError::RefusedByService(reason.to_owned()));
        }
        if let Some(reason) = marks::failure_in(&read.answer) {
            if marks::is_denial(&read.answer) {
                self.read_from(read.source.next);
                return Err(ClientError::Denied);
            }
            return Err(ClientError::ServiceFault(format!("the query failed: {reason}")));
        }
        self.read_from(read.source.next);
        Ok(read)
    }

    /// The answer may have the prefix of a failure.
    async fn ask_query(&self, query: Bytes, level: ReadLevel) -> Result<Read<Bytes>, ClientError> {
        let ResultLimits { queries, stale_queries, .. } = &self.inner.in_flight;
        let limit = if level == ReadLevel::Stale { stale_queries } else { queries };
        let (permit, deadline) = self.enter(limit, query.len()).await?;
        let next = Slot(self.inner.newest_read.load(Ordering::Relaxed));
        let mut call = Call::Query { query, level, next };
        let mut answer = self.ask(&call, deadline).await;
        // A local client cannot move to another node, but a witness relays the stronger reads.
        if let Err(FailedCall { error: ClientError::Refused(Refused::NoState { .. }), .. }) = answer
            && self.inner.nodes.dialer().local.is_some()
            && let Call::Query { level, .. } = &mut call
        {
            *level = ReadLevel::Linearizable;
            answer = self.ask(&call, deadline).await;
        }
        match answer {
            Ok((Response::Answer { answer, level, next, behind_ms }, _)) => {
                permit.finish(answer.len());
                Ok(Read { answer, source: ReadSource { level, next, behind_ms } })
            }
            Ok((Response::Done(outcome), _)) => Err(rejected(outcome)),
            Ok(_) => Err(unexpected()),
            Err(FailedCall { error, .. }) => Err(error),
        }
    }

    /// From now on, stale reads of this client return a state that has applied every slot below
    /// `next`. So they are not older than, for example, the answer to another client.
    pub fn read_from(&self, next: Slot) {
        self.inner.newest_read.fetch_max(next.0, Ordering::Relaxed);
    }

    /// The first slot that a state need not have applied to contain every command acknowledged
    /// before this call. A quorum confirms it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn read_index(&self) -> Result<Slot, ClientError> {
        let call = Call::ReadIndex { level: ReadLevel::Linearizable };
        match self.ask(&call, self.deadline()).await {
            Ok((Response::Index { next, .. }, _)) => Ok(next),
            Ok(_) => Err(unexpected()),
            Err(FailedCall { error, .. }) => Err(error),
        }
    }

    /// A deadline with the time that an adaptive timeout adds now.
    fn extended(&self, deadline: Instant) -> Instant {
        if self.timeout_round_trips == 0 {
            return deadline;
        }
        deadline + (self.timeout() - self.timeout)
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }
}

fn tls_config(
    credentials: &Credentials,
    codec: Codec,
    entropy: &Entropy,
) -> Result<DialConfig, TlsError> {
    Ok(dial_config(tls::dialing(credentials, Protocol::Client.alpn(codec))?, entropy))
}

fn dial_config(tls: QuicClientConfig, entropy: &Entropy) -> DialConfig {
    let mut config = quinn::ClientConfig::new(Arc::new(tls));
    seed_first_ids(&mut config, entropy);
    DialConfig::new(config, || Limits::default().client())
}

/// Binds a socket for IPv6 and IPv4, or for IPv4 alone if that fails.
pub(crate) fn bind(network: &Network) -> Result<quinn::Endpoint, ClientError> {
    let failed = |error| ClientError::Configuration(format!("cannot open a UDP socket: {error}"));
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    let ipv4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let socket =
        network.sockets.open(both).or_else(|_| network.sockets.open(ipv4)).map_err(failed)?;
    let mut config = quinn::EndpointConfig::default();
    // A client has no earlier connections, so any suffix will do.
    seed_endpoint(&mut config, &network.entropy, 0);
    quinn::Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(TokioRuntime))
        .map_err(failed)
}

/// A command that has already run gets the same rejection if its reply is no longer stored.
fn error_of_repeat(error: ClientError, session: SessionId, sequence: u64) -> ClientError {
    match error {
        ClientError::Rejected(why) if why.may_have_run() => {
            ClientError::Unknown { session, sequence, why: why.to_string() }
        }
        error => error,
    }
}

/// A call that does not reach the table of keys cannot tell whether an earlier one has run.
fn error_of_keyed_call(error: ClientError) -> ClientError {
    match error {
        ClientError::Busy
        | ClientError::Unavailable(_)
        | ClientError::Unreachable { .. }
        | ClientError::Refused(Refused::NoSpace | Refused::PendingFull) => {
            ClientError::KeyedOutcomeUnknown(error.to_string())
        }
        error => error,
    }
}

pub(crate) fn unexpected() -> ClientError {
    ClientError::Undecodable("the response does not fit the request".to_owned())
}

/// The error for an outcome that does not fit the request.
pub(crate) fn rejected(outcome: Outcome) -> ClientError {
    match outcome {
        Outcome::Rejected(rejection) => ClientError::Rejected(rejection),
        _ => unexpected(),
    }
}
