//! Tests of a connection that need access to private items.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{ClusterId, Outcome, Synced};
use paxos_core::{IdempotencyKey, KeyLimits, Message, NodeId, SessionId};
use tokio::sync::oneshot;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep};

use super::calls::{BOXED_REPEATS, attempt_time};
use super::result_limit::ResultLimit;
use super::wire::Dialer;
use super::{Client, ClientConfig, ClientError};
use crate::endpoint::Endpoint;
use crate::endpoint::bind::EndpointConfig;
use crate::endpoint::state::service::{Caller, Service};
use crate::pki::authority::Authority;
use crate::pki::credentials::Credentials;
use crate::pki::identity::Identity;
use crate::transport::dial;
use crate::transport::limits::Limits;
use crate::transport::network::{Entropy, Network, Sockets, Udp};
use crate::transport::packets::DialConfig;
use crate::wire::codec::Codec;
use crate::wire::protocol::*;

const CLUSTER: ClusterId = ClusterId(0xfeed);

/// Keeps requests until the test answers them.
#[derive(Default)]
struct StoringService(Mutex<Vec<(Caller, ClientRequest)>>);

impl StoringService {
    async fn next(&self) -> (Caller, ClientRequest) {
        loop {
            if let Some(stored) = self.0.lock().pop() {
                return stored;
            }
            yield_now().await;
        }
    }

    /// Answers one command of the client. Returns the connection that it has used.
    async fn answer_command(&self, client: &Client) -> u64 {
        let answer = async {
            let (caller, ClientRequest { id, .. }) = self.next().await;
            let response = Response::Done(Outcome::Replied("reply".into()));
            caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
            Ok(caller.connection)
        };
        let command = client.execute_in(SessionId(1), 1, Bytes::new());
        let (reply, connection) = tokio::try_join!(command, answer).unwrap();
        assert_eq!(reply, "reply");
        connection
    }
}

impl Service for StoringService {
    fn check_peer(&self, _: Hello, _: SocketAddr) -> oneshot::Receiver<Result<(), PeerRefusal>> {
        oneshot::channel().1
    }

    fn messages(&self, _: NodeId, _: Vec<Message>) {}

    fn relayed(&self, _: NodeId, _: Relay) {}

    fn requests(&self, caller: Caller, requests: Vec<ClientRequest>) {
        let mut stored = self.0.lock();
        stored.extend(requests.into_iter().map(|request| (caller.clone(), request)));
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }

    fn link_changed(&self, _: NodeId, _: bool) {}

    fn port_closed(&self, _: NodeId) {}

    fn refused(&self, _: NodeId, _: PeerRefusal) {}
}

/// A node on loopback, and the configuration of one of its clients.
fn node(service: Arc<StoringService>) -> (Endpoint, DialConfig) {
    let (endpoint, ada) = node_and_credentials(service);
    (endpoint, super::tls_config(&ada, Codec::Binary, &Entropy::System).unwrap())
}

fn node_and_client(connections: usize) -> (Arc<StoringService>, Endpoint, Client) {
    node_and_client_with(|config| ClientConfig { connections, patience: config.timeout, ..config })
}

fn node_and_client_with(
    change: impl FnOnce(ClientConfig) -> ClientConfig,
) -> (Arc<StoringService>, Endpoint, Client) {
    let service = Arc::new(StoringService::default());
    let (endpoint, ada) = node_and_credentials(service.clone());
    let nodes = [(NodeId(1), endpoint.local_addr().unwrap().to_string())].into();
    let timeout = Duration::from_secs(30);
    let config = change(ClientConfig { timeout, ..ClientConfig::new(CLUSTER, nodes, ada) });
    (service, endpoint, Client::new(config).unwrap())
}

fn node_and_credentials(service: Arc<StoringService>) -> (Endpoint, Credentials) {
    let authority = Authority::create(CLUSTER).unwrap();
    let issued = |identity| Credentials::of_leaf(&authority.issue(&identity).unwrap()).unwrap();
    let endpoint = Endpoint::bind(EndpointConfig {
        node: NodeId(1),
        cluster: CLUSTER,
        genesis: 1,
        service_name: String::new(),
        service_version: 1,
        incarnation: 1,
        nonce: 1,
        synced: Synced::default(),
        credentials: issued(Identity::peer(CLUSTER, NodeId(1))),
        bind: SocketAddr::from(([127, 0, 0, 1], 0)),
        codec: Codec::Binary,
        limits: Limits::default(),
        addresses: BTreeMap::new(),
        service,
    })
    .unwrap();
    (endpoint, issued(Identity::client(CLUSTER, "ada").unwrap()))
}

#[tokio::test(start_paused = true)]
async fn an_adaptive_timeout_leaves_out_the_wait_behind_large_results() {
    let (_, _endpoint, exact) = node_and_client(1);
    let adaptive = exact.clone().with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
    for (client, result_bytes, is_busy) in
        [(&adaptive, 1 << 20, false), (&adaptive, 16, true), (&exact, 1 << 20, true)]
    {
        let limit = ResultLimit::new(1, 1);
        let call = async || {
            let (permit, deadline) = client.enter(&limit, 0).await?;
            sleep(client.timeout() / 2).await;
            permit.finish(result_bytes);
            Ok::<_, ClientError>(Instant::now() < deadline)
        };
        let (_, _, third) = tokio::join!(biased; call(), call(), call());
        assert_eq!(third, if is_busy { Err(ClientError::Busy) } else { Ok(true) });
    }
}

#[derive(Debug)]
struct JumboFrames;

impl Sockets for JumboFrames {
    fn open(&self, address: SocketAddr) -> std::io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Udp.open(address)
    }

    fn route_mtu(&self, _: SocketAddr) -> Option<u32> {
        Some(9000)
    }
}

#[tokio::test]
async fn packets_grow_on_a_route_with_jumbo_frames() {
    let (endpoint, config) = node(Arc::default());
    let network = Network { sockets: Arc::new(JumboFrames), ..Network::default() };
    let addresses = [endpoint.local_addr().unwrap().to_string()];
    let quic = super::bind(&network).unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    let connection =
        dial::connect(&quic, &network.sockets, config, CLUSTER, NodeId(1), &addresses, deadline);
    let connection = connection.await.unwrap();
    while connection.stats().path.current_mtu < 5000 {
        assert!(connection.close_reason().is_none(), "{:?}", connection.stats().path);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn sec15_requests_beyond_the_limit_of_a_connection_are_refused_as_busy() {
    let service = Arc::new(StoringService::default());
    let (endpoint, config) = node(service.clone());
    let network = Network::default();
    let quic = super::bind(&network).unwrap();
    let latest_addresses = Arc::default();
    let codec = Codec::Binary;
    let cluster = CLUSTER;
    let dialer = Dialer {
        local: None,
        quic,
        config: Arc::new(Mutex::new(config)),
        codec,
        cluster,
        service: String::new(),
        patience: ClientConfig::PATIENCE,
        network,
        latest_addresses,
        delays: Arc::default(),
        changed: Arc::default(),
    };
    let address = endpoint.local_addr().unwrap().to_string();
    let deadline = Instant::now() + Duration::from_secs(30);
    let wire = Arc::new(dialer.dial(NodeId(1), &[address], deadline, None).await.unwrap());
    assert_eq!(wire.welcome().requests, 1024);

    let mut calls = JoinSet::new();
    for _ in 0..2000 {
        let wire = wire.clone();
        let timeout = Duration::from_secs(30);
        calls.spawn(async move { wire.call(Call::Status, timeout).await.unwrap().response });
    }
    for _ in 0..2000 - 1024 {
        let response = calls.join_next().await.unwrap().unwrap();
        assert_eq!(response, Response::Refused(Refused::Busy));
    }
    assert_eq!(endpoint.report().busy, 2000 - 1024);
    let stored = std::mem::take(&mut *service.0.lock());
    assert_eq!(stored.len(), 1024);
    let why = Unavailable::default();
    for (caller, request) in stored {
        assert_eq!(&*caller.identity, "client/ada");
        assert!(!caller.peer);
        let response = Response::Unknown { why };
        caller.replies.send(vec![ClientResponse { id: request.id, leader: None, response }]);
    }
    for response in calls.join_all().await {
        assert_eq!(response, Response::Unknown { why });
    }
}

#[test]
fn a_node_leaves_time_for_another_one_unless_the_round_trips_need_it() {
    let left = Duration::from_secs(10);
    let command = Call::Operate(paxos_core::internal::Operation::Open);
    assert!(attempt_time(&command, left, Duration::ZERO) < left);
    assert_eq!(attempt_time(&command, left, Duration::from_secs(2)), left);
}

#[tokio::test]
async fn a_successful_first_attempt_needs_only_a_small_future() {
    let (service, _endpoint, client) = node_and_client(1);
    let before = BOXED_REPEATS.get();
    for _ in 0..10 {
        service.answer_command(&client).await;
    }
    assert_eq!(BOXED_REPEATS.get() - before, 1, "only the first call waits for a connection");
    let size = size_of_val(&client.execute(Bytes::new()));
    assert!(size <= 512, "{size} bytes");
}

#[tokio::test]
async fn a_client_that_is_closed_during_a_first_attempt_reports_an_unknown_outcome() {
    let (service, _endpoint, client) = node_and_client(1);
    service.answer_command(&client).await;
    let close = async {
        service.next().await;
        client.close_now();
    };
    let (result, ()) = tokio::join!(client.execute_in(SessionId(1), 2, Bytes::new()), close);
    assert_matches!(result, Err(ClientError::Unknown { sequence: 2, .. }));
}

#[tokio::test]
async fn a_call_that_a_live_node_never_answers_ends_at_its_deadline() {
    let patience = Duration::from_millis(200);
    let (service, _endpoint, client) =
        node_and_client_with(|config| ClientConfig { patience, ..config });
    service.answer_command(&client).await;
    // The connection checks its calls several times before the deadline.
    let hasty = client.clone().with_timeout(4 * patience);
    // In a task of its own, the timer of this test cannot wake the call.
    let call = tokio::spawn(async move { hasty.execute_in(SessionId(1), 2, Bytes::new()).await });
    let result = tokio::time::timeout(client.timeout(), call).await.unwrap().unwrap();
    assert_matches!(result, Err(ClientError::Unknown { sequence: 2, .. }));
}

#[tokio::test]
async fn a_client_opens_and_uses_all_of_its_connections() {
    let (service, _endpoint, client) = node_and_client(3);
    let mut used = BTreeSet::new();
    for _ in 0..20_000 {
        used.insert(service.answer_command(&client).await);
        if used.len() == 3 {
            break;
        }
    }
    assert_eq!(used.len(), 3);
}

#[tokio::test]
async fn a_busy_node_ends_a_call_only_under_a_call_limit() {
    let (service, _endpoint, client) = node_and_client(1);
    let limited = client.clone().with_call_limit(1);
    let busy = Err(ClientError::Busy);
    let reply = Ok(Bytes::new());
    // The first call waits for a connection, and the second one finds it open.
    for (client, expected) in [(&limited, &busy), (&limited, &busy), (&client, &reply)] {
        let refuse_once = async {
            let mut next = Response::Refused(Refused::Busy);
            loop {
                let (caller, ClientRequest { id, .. }) = service.next().await;
                caller.replies.send(vec![ClientResponse { id, leader: None, response: next }]);
                next = Response::Done(Outcome::Replied(Bytes::new()));
            }
        };
        let result = tokio::select! {
            biased;
            result = client.execute_in(SessionId(1), 1, Bytes::new()) => result,
            never = refuse_once => never,
        };
        assert_eq!(&result, expected);
    }
}

#[tokio::test]
async fn an_adaptive_timeout_does_not_extend_a_repeat_beyond_the_lifetime_of_its_key() {
    let (service, _endpoint, client) = node_and_client(1);
    let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
    client.inner.nodes.dialer().delays.record_pace(NodeId(1), Duration::from_secs(10));
    let repeat = async {
        let (caller, ClientRequest { id, .. }) = service.next().await;
        let response = Response::Unknown { why: Unavailable::default() };
        caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
        service.next().await.1
    };
    let repeat = tokio::select! {
        biased;
        result = client.execute_once(IdempotencyKey::new("key", b""), Bytes::new()) => {
            panic!("{result:?}")
        }
        repeat = repeat => repeat,
    };
    // The node may propose the command during all of this time.
    let allowed = Duration::from_millis(repeat.timeout_ms);
    assert!(allowed < *KeyLimits::LIFETIMES.start(), "{allowed:?}");
}
