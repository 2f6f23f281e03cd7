//! Endpoints with a stub instead of a node.

pub mod company;
pub mod raw;
#[path = "../../../../paxos-core/tests/support/sum.rs"]
mod sum;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{ClusterId, Operation, Origin, Outcome, Reconfigure, Replica, Synced};
use paxos_core::{
    Configurations, Membership, Message, NodeId, ReadLevel, Rejection, Status, Value,
};
use paxos_net::internal::{
    Authority, BindError, Caller, CertificateReport, Codec, Endpoint, EndpointConfig, Identity,
    Leaf, Limits, Service,
};
use paxos_net::internal::{
    Call, ClientRequest, ClientResponse, Hello, PeerRefusal, Relay, Response, Unavailable,
};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientConfig, Credentials, NodeStatus};
use serde::Serialize;
use tokio::sync::oneshot;

use crate::values::batch_of;

pub use sum::Sum;

pub const CLUSTER: ClusterId = ClusterId(0xfeed);
pub const OTHER: ClusterId = ClusterId(0xbad);

/// Waits until a condition holds, for at most 30 s.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(30), "still waiting: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// How the stub handles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    /// Answer from a state machine.
    Answer,
    /// Keep the requests.
    Hold,
    /// Answer that there is no quorum.
    NoQuorum,
    /// Answer, but lose the first reply to every command.
    LoseAnswers,
}

pub struct Stub {
    pub node: NodeId,
    pub messages: Mutex<Vec<(NodeId, Message)>>,
    pub relays: Mutex<Vec<(NodeId, Relay)>>,
    pub links: Mutex<BTreeMap<NodeId, bool>>,
    pub refusals: Mutex<Vec<(NodeId, PeerRefusal)>>,
    pub closed_ports: Mutex<Vec<NodeId>>,
    pub met: Mutex<Vec<Hello>>,
    pub verdict: Mutex<Option<PeerRefusal>>,
    pub held: Mutex<Vec<(Caller, ClientRequest)>>,
    pub behavior: Mutex<Behavior>,
    pub leader: Mutex<Option<NodeId>>,
    pub asked: AtomicU64,
    replica: Arc<Mutex<Replica<Sum>>>,
}

/// The state machine of a cluster with one node, where a membership change takes effect
/// immediately.
pub fn replica() -> Replica<Sum> {
    let membership = Membership::of_voters([(NodeId(1), "h1:1".to_owned())]).unwrap();
    Replica::new(Configurations::genesis(membership.with_alpha(1).unwrap()))
}

impl Stub {
    pub fn new(node: u64) -> Arc<Self> {
        Self::sharing(node, Arc::new(Mutex::new(replica())))
    }

    /// A stub that shares its state machine with other stubs.
    pub fn sharing(node: u64, replica: Arc<Mutex<Replica<Sum>>>) -> Arc<Self> {
        Arc::new(Stub {
            node: NodeId(node),
            messages: Mutex::default(),
            relays: Mutex::default(),
            links: Mutex::default(),
            refusals: Mutex::default(),
            closed_ports: Mutex::default(),
            met: Mutex::default(),
            verdict: Mutex::default(),
            held: Mutex::default(),
            behavior: Mutex::new(Behavior::Answer),
            leader: Mutex::new(None),
            asked: AtomicU64::new(0),
            replica,
        })
    }

    pub fn is_up(&self, peer: u64) -> bool {
        self.links.lock().get(&NodeId(peer)) == Some(&true)
    }

    pub fn set_behavior(&self, behavior: Behavior) {
        *self.behavior.lock() = behavior;
    }

    pub fn sessions(&self) -> usize {
        self.replica.lock().sessions()
    }

    /// Removes all other sessions, because a client opens one while there is space for only one.
    pub fn expire_sessions(&self) {
        self.set_sessions_max(1);
        self.answer("client/eve", Call::Operate(Operation::Open));
        self.set_sessions_max(10_000);
    }

    fn set_sessions_max(&self, max: u64) {
        let mut replica = self.replica.lock();
        let (base, mut membership) = replica.configurations().newest().clone();
        membership.sessions.max = max;
        let origin = Origin { node: self.node, incarnation: 1, number: 1 };
        let change = Reconfigure { base, membership, origin, by: "admin/ada".to_owned() };
        let slot = replica.next();
        let applied = replica.apply(slot, &Value::Reconfigure(Box::new(change))).unwrap();
        assert_eq!(applied.outcomes, [Outcome::Reconfigured(slot.next())]);
    }

    /// Waits for a request that was kept. Returns its caller and its id.
    pub async fn first_held(&self) -> (Caller, u64) {
        until("the request has arrived", || !self.held.lock().is_empty()).await;
        let (caller, request) = &self.held.lock()[0];
        (caller.clone(), request.id)
    }

    /// Processes and answers the requests that were kept.
    pub fn release(&self) {
        for (caller, ClientRequest { id, call, .. }) in self.held.lock().drain(..) {
            let response = self.answer(&caller.identity, call);
            caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
        }
    }

    fn answer(&self, identity: &str, call: Call) -> Response {
        match call {
            Call::Ping => Response::Pong,
            Call::Status => Response::Status(Box::new(NodeStatus {
                node: self.node,
                address: format!("h{}:1", self.node.0),
                role: None,
                hosts: Vec::new(),
                status: Status::default(),
                next: self.replica.lock().next(),
                links: BTreeMap::new(),
                certificate: CertificateReport::default(),
                service_version: 1,
                clock_ms: 0,
                write_us: 0,
                creating_snapshot: false,
                ..NodeStatus::default()
            })),
            Call::Details => Response::Details(Box::default()),
            Call::Changes => Response::Changes(Vec::new()),
            Call::Members
            | Call::Reconfigure { .. }
            | Call::TakeSnapshot
            | Call::SnapshotChunk { .. }
            | Call::Watch { .. } => Response::Refused(Refused::Busy),
            Call::Query { query, .. } => {
                let replica = self.replica.lock();
                let answer = replica.query(&query).unwrap();
                let (level, next) = (ReadLevel::Linearizable, replica.next());
                Response::Answer { answer, level, next, behind_ms: None }
            }
            Call::ReadIndex { level } => {
                let next = self.replica.lock().next();
                Response::Index { next, level }
            }
            Call::Transfer { from, .. } => Response::Leader { leader: from },
            Call::Operate(Operation::Run { command, .. })
                if Replica::<Sum>::check_command(&command, 1).is_err() =>
            {
                Response::Refused(Refused::Rejected(Rejection::NotACommand))
            }
            Call::Operate(operation) => {
                let mut replica = self.replica.lock();
                let slot = replica.next();
                let mut applied =
                    replica.apply(slot, &batch_of(slot.0, identity, operation)).unwrap();
                Response::Done(applied.outcomes.remove(0))
            }
            _ => Response::Refused(Refused::Unsupported),
        }
    }
}

impl Service for Stub {
    fn check_peer(
        &self,
        hello: Hello,
        _: SocketAddr,
    ) -> oneshot::Receiver<Result<(), PeerRefusal>> {
        self.met.lock().push(hello);
        let (sender, receiver) = oneshot::channel();
        let verdict = self.verdict.lock().clone();
        sender.send(verdict.map_or(Ok(()), Err)).unwrap();
        receiver
    }

    fn messages(&self, from: NodeId, messages: Vec<Message>) {
        let mut all = self.messages.lock();
        all.extend(messages.into_iter().map(|message| (from, message)));
    }

    fn relayed(&self, from: NodeId, relay: Relay) {
        self.relays.lock().push((from, relay));
    }

    fn requests(&self, caller: Caller, requests: Vec<ClientRequest>) {
        let leader = *self.leader.lock();
        let behavior = *self.behavior.lock();
        for request in requests {
            let before = self.asked.fetch_add(1, Ordering::Relaxed);
            let ClientRequest { id, call, .. } = request.clone();
            let reply = |response| {
                caller.replies.send(vec![ClientResponse { id, leader, response }]);
            };
            match behavior {
                Behavior::Hold => self.held.lock().push((caller.clone(), request)),
                Behavior::NoQuorum => {
                    let why = Unavailable { reached: 1, total: 3, needed: 2 };
                    reply(Response::Refused(Refused::Unavailable(why)));
                }
                Behavior::Answer => reply(self.answer(&caller.identity, call)),
                Behavior::LoseAnswers => {
                    let response = self.answer(&caller.identity, call);
                    let replied = matches!(response, Response::Done(Outcome::Replied(_)));
                    if replied && before.is_multiple_of(2) {
                        reply(Response::Unknown { why: Unavailable::default() });
                    } else {
                        reply(response);
                    }
                }
            }
        }
    }

    fn leader(&self) -> Option<NodeId> {
        *self.leader.lock()
    }

    fn link_changed(&self, peer: NodeId, up: bool) {
        self.links.lock().insert(peer, up);
    }

    fn port_closed(&self, peer: NodeId) {
        self.closed_ports.lock().push(peer);
    }

    fn refused(&self, by: NodeId, refusal: PeerRefusal) {
        self.refusals.lock().push((by, refusal));
    }
}

/// Creates the certificates and endpoints of one cluster.
pub struct World {
    pub authority: Authority,
}

impl World {
    pub fn new() -> Self {
        World { authority: Authority::create(CLUSTER).unwrap() }
    }

    pub fn leaf(&self, identity: &Identity) -> Leaf {
        self.authority.issue(identity).unwrap()
    }

    pub fn credentials(&self, identity: &Identity) -> Credentials {
        Credentials::of_leaf(&self.leaf(identity)).unwrap()
    }

    pub fn ada(&self) -> Credentials {
        self.credentials(&Identity::client(CLUSTER, "ada").unwrap())
    }

    pub fn config(&self, stub: &Arc<Stub>) -> EndpointConfig {
        EndpointConfig {
            node: stub.node,
            cluster: CLUSTER,
            genesis: 7,
            service_name: String::new(),
            service_version: 1,
            incarnation: 1,
            nonce: 1,
            synced: Synced::default(),
            credentials: self.credentials(&Identity::peer(CLUSTER, stub.node)),
            bind: SocketAddr::from(([127, 0, 0, 1], 0)),
            codec: Codec::Binary,
            limits: Limits::default(),
            addresses: BTreeMap::new(),
            service: stub.clone(),
        }
    }

    pub fn endpoint(&self, stub: &Arc<Stub>) -> Endpoint {
        self.endpoint_with(stub, |_| {})
    }

    pub fn endpoint_with(
        &self,
        stub: &Arc<Stub>,
        change: impl FnOnce(&mut EndpointConfig),
    ) -> Endpoint {
        let mut config = self.config(stub);
        change(&mut config);
        Endpoint::bind(config).unwrap()
    }

    /// A client of node 1 with this timeout.
    pub fn impatient_client(&self, endpoint: &Endpoint, timeout: Duration) -> Client {
        Client::new(ClientConfig { timeout, ..self.client_config(&[(1, endpoint)]) }).unwrap()
    }

    /// A connection on which the test can send whatever it wants.
    pub async fn dial(
        &self,
        to: &Endpoint,
        identity: &Identity,
        alpn: &str,
    ) -> (quinn::Endpoint, quinn::Connection) {
        let leaf = self.leaf(identity);
        raw::dial(to.local_addr().unwrap(), &leaf.authority, Some(&leaf), alpn).await.unwrap()
    }

    /// The same for a client that has exchanged hellos.
    pub async fn raw_client(
        &self,
        to: &Endpoint,
    ) -> (quinn::Endpoint, quinn::Connection, quinn::SendStream, quinn::RecvStream) {
        let eve = Identity::client(CLUSTER, "eve").unwrap();
        let (client, connection) = self.dial(to, &eve, "paxos-client-json/1").await;
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        send.write_all(&raw::frame(br#"{"version":16}"#)).await.unwrap();
        raw::read(&mut receive).await;
        (client, connection, send, receive)
    }

    pub fn client(&self, nodes: &[(u64, &Endpoint)]) -> Client {
        Client::new(self.client_config(nodes)).unwrap()
    }

    pub fn client_config(&self, nodes: &[(u64, &Endpoint)]) -> ClientConfig {
        let nodes = nodes.iter().map(|(node, endpoint)| (NodeId(*node), address(endpoint)));
        let mut config = ClientConfig::new(CLUSTER, nodes.collect(), self.ada());
        config.timeout = Duration::from_secs(30);
        config
    }
}

/// The endpoint of node 1, with its stub.
pub fn one_node() -> (World, Arc<Stub>, Endpoint) {
    one_node_with(|_| {})
}

pub fn one_node_with(change: impl FnOnce(&mut Limits)) -> (World, Arc<Stub>, Endpoint) {
    let (world, stub) = (World::new(), Stub::new(1));
    let endpoint = world.endpoint_with(&stub, |config| change(&mut config.limits));
    (world, stub, endpoint)
}

pub fn address(endpoint: &Endpoint) -> String {
    endpoint.local_addr().unwrap().to_string()
}

/// Binds to the port of a closed endpoint, which may not be free yet.
pub async fn bind_again(mut config: impl FnMut() -> EndpointConfig) -> Endpoint {
    let mut found = None;
    until("the port is free again", || match Endpoint::bind(config()) {
        Ok(endpoint) => {
            found = Some(endpoint);
            true
        }
        Err(BindError::InUse { .. }) => false,
        Err(error) => panic!("{error}"),
    })
    .await;
    found.unwrap()
}

pub fn encoded<T: Serialize>(value: &T) -> Bytes {
    Bytes::from(postcard::to_stdvec(value).unwrap())
}
