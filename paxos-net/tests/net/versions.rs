//! Connections between programs of different releases.

use std::assert_matches;
use std::sync::Arc;

use paxos_core::internal::{
    Outcome, Page, RESULT_MAX, Synced, VersionEnvelope, marks, oversized_reply,
};
use paxos_core::{Event, FrameworkVersion, NodeId, Position, Slot};
use paxos_net::ClientError;
use paxos_net::internal::{
    AddressSource, Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, Codec,
    Endpoint, Hello, HelloAnswer, Identity, PeerRefusal, Protocol, Relay, Response, VERSION,
};
use paxos_net::protocol::Refused;
use quinn::{Connection, RecvStream, SendStream};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::support::{Behavior, CLUSTER, Stub, World, address, one_node, raw, until};

/// A program of another release, connected to a node of this one.
struct Program {
    _endpoints: (Endpoint, quinn::Endpoint),
    stub: Arc<Stub>,
    connection: Connection,
    send: SendStream,
    receive: RecvStream,
    codec: Codec,
}

impl Program {
    async fn connect(protocol: Protocol, codec: Codec, hello: impl Serialize) -> Self {
        let world = World::new();
        let stub = Stub::new(1);
        let node = world.endpoint(&stub);
        let leaf = world.leaf(&match protocol {
            Protocol::Peer => Identity::peer(CLUSTER, NodeId(2)),
            Protocol::Client => Identity::client(CLUSTER, "ada").unwrap(),
        });
        let target = node.local_addr().unwrap();
        let (own, connection) =
            raw::dial(target, &leaf.authority, Some(&leaf), protocol.alpn(codec)).await.unwrap();
        let (send, receive) = connection.open_bi().await.unwrap();
        let mut program =
            Program { _endpoints: (node, own), stub, connection, send, receive, codec };
        program.write(&codec.encode(&hello)).await;
        program
    }

    async fn client(codec: Codec, version: u32) -> Self {
        Self::connect(Protocol::Client, codec, ClientHello { version }).await
    }

    /// What this client receives if the node answers a call with `response`.
    async fn receives(&mut self, response: Response) -> Response {
        self.stub.set_behavior(Behavior::Hold);
        let request = ClientRequest { id: 7, timeout_ms: 0, call: Call::Status };
        self.write(&self.codec.encode(&request)).await;
        until("the request arrives", || !self.stub.held.lock().is_empty()).await;
        let (caller, _) = self.stub.held.lock().remove(0);
        caller.replies.send(vec![ClientResponse { id: 7, leader: None, response }]);
        self.read::<ClientResponse>().await.response
    }

    /// Reads what a node of this release sends to a client of this release first.
    async fn read_greeting(&mut self) {
        self.read::<ClientWelcome>().await;
        self.read::<Option<paxos_core::internal::ServiceTypes>>().await;
    }

    async fn write(&mut self, frame: &[u8]) {
        self.send.write_all(&raw::frame(frame)).await.unwrap();
    }

    async fn read<T: DeserializeOwned>(&mut self) -> T {
        self.codec.decode(&raw::read(&mut self.receive).await).unwrap()
    }
}

/// Accepts a link as node 2 with this protocol.
async fn accept_link(peer: &quinn::Endpoint, version: u32) -> Connection {
    let connection = peer.accept().await.unwrap().await.unwrap();
    let (mut send, mut receive) = connection.accept_bi().await.unwrap();
    let hello = Codec::Binary.decode(&raw::read(&mut receive).await).unwrap();
    let welcome = HelloAnswer::Welcome { hello: Hello { node: NodeId(2), version, ..hello } };
    send.write_all(&raw::frame(&Codec::Binary.encode(&welcome))).await.unwrap();
    connection
}

#[tokio::test]
async fn a_peer_is_accepted_or_learns_its_release_and_the_remedy() {
    for version in [15, VERSION, VERSION + 1] {
        let hello = Hello {
            cluster: CLUSTER,
            genesis: 7,
            service_version: 1,
            node: NodeId(2),
            incarnation: 1,
            nonce: 1,
            synced: Synced::default(),
            version,
        };
        let mut peer = Program::connect(Protocol::Peer, Codec::Binary, hello).await;
        peer.send.finish().ok();
        if version >= VERSION {
            assert_matches!(peer.read().await, HelloAnswer::Welcome { .. });
        } else {
            let reason = peer.connection.closed().await.to_string();
            assert!(reason.contains("release 0.3.0") && reason.contains("stop all"), "{reason}");
        }
    }
}

#[tokio::test]
async fn a_link_reports_the_release_of_a_peer_that_is_too_old() {
    let world = World::new();
    let peer = raw::listen(&world.leaf(&Identity::peer(CLUSTER, NodeId(2))), "paxos-peer/1");
    let node = world.endpoint(&Stub::new(1));
    let links = node.links();
    links.add_address(NodeId(2), AddressSource::Membership, peer.local_addr().unwrap().to_string());
    let _connection = accept_link(&peer, 15).await;
    until("the link gives up", || links.refusals().contains_key(&NodeId(2))).await;
    assert!(links.refusals()[&NodeId(2)].contains("release 0.3.0"));
    assert!(!links.report()[&NodeId(2)].up);
}

#[tokio::test]
async fn a_client_gets_the_lower_version_or_learns_its_release_and_the_remedy() {
    let welcome: ClientWelcome = Program::client(Codec::Binary, VERSION + 1).await.read().await;
    assert_eq!(welcome.version, VERSION);
    for (version, release) in [(2, "24bdc03"), (13, "0.1.0"), (14, "0.2.0"), (15, "0.3.0")] {
        let old = Program::client(Codec::Binary, version).await;
        let reason = old.connection.closed().await.to_string();
        assert!(reason.contains(&format!("upgrade it from release {release}")), "{reason}");
        assert!(reason.contains("258"), "{reason}");
    }
}

#[tokio::test]
async fn a_client_receives_a_replayed_reply_without_its_mark() {
    for codec in [Codec::Binary, Codec::Json] {
        let mut client = Program::client(codec, VERSION).await;
        client.read_greeting().await;
        let marked = Response::Done(Outcome::Replied(marks::replayed(b"reply")));
        assert_eq!(client.receives(marked).await, Response::Done(Outcome::Replied("reply".into())));
    }
}

fn replied(reply: impl Into<bytes::Bytes>) -> Response {
    Response::Done(Outcome::Replied(reply.into()))
}

fn page(content: Vec<u8>) -> Response {
    let end = Position { slot: Slot(5), index: 1 };
    let events = vec![Event { position: end, topic: "a".to_owned(), bytes: content.into() }];
    Response::Watched(Page::Events { events, end })
}

#[tokio::test]
async fn a_client_receives_results_up_to_the_limit() {
    let (large, largest) = (page(vec![0; 2 << 20]), vec![0; RESULT_MAX]);
    let oversized = page(oversized_reply(RESULT_MAX + 1, RESULT_MAX));
    let cases = [
        (oversized.clone(), oversized),
        (large.clone(), large),
        (replied(marks::replayed(&largest)), replied(largest)),
    ];
    for (case, (sent, expected)) in cases.into_iter().enumerate() {
        let mut client = Program::client(Codec::Binary, VERSION).await;
        client.read_greeting().await;
        assert!(client.receives(sent).await == expected, "case {case}");
    }
}

#[tokio::test]
async fn large_results_without_room_are_postponed_and_small_ones_overtake_the_others() {
    let mut client = Program::client(Codec::Binary, VERSION).await;
    client.read_greeting().await;
    client.stub.set_behavior(Behavior::Hold);
    let request = ClientRequest { id: 7, timeout_ms: 0, call: Call::Status };
    client.write(&Codec::Binary.encode(&request)).await;
    let (caller, id) = client.stub.first_held().await;
    let large = || vec![0; RESULT_MAX - 1];
    for response in [replied(large()), replied(large()), page(large()), replied("small")] {
        caller.replies.send(vec![ClientResponse { id, leader: None, response }]);
    }
    let unknown = Response::Unknown { why: Default::default() };
    for expected in [unknown, Response::Refused(Refused::Busy), replied("small")] {
        assert!(client.read::<ClientResponse>().await.response == expected, "{expected:?}");
    }
}

#[tokio::test]
async fn a_result_of_one_mebibyte_arrives_without_room_for_large_ones() {
    let mut client = Program::client(Codec::Binary, VERSION).await;
    client.read_greeting().await;
    client.stub.set_behavior(Behavior::Hold);
    let request = ClientRequest { id: 7, timeout_ms: 0, call: Call::Status };
    client.write(&Codec::Binary.encode(&request)).await;
    let (caller, id) = client.stub.first_held().await;
    for size in [RESULT_MAX, 15 << 20, 1 << 20] {
        caller.replies.send(vec![ClientResponse {
            id,
            leader: None,
            response: replied(vec![0; size]),
        }]);
    }
    assert!(client.read::<ClientResponse>().await.response == replied(vec![0; 1 << 20]));
}

fn relay_of(id: u64, response: Response) -> Relay {
    Relay::Responses(vec![ClientResponse { id, leader: None, response }])
}

#[tokio::test]
async fn a_small_relayed_response_overtakes_a_large_one_with_either_codec() {
    for codec in [Codec::Binary, Codec::Json] {
        let (world, two) = (World::new(), Stub::new(2));
        let first = world.endpoint_with(&Stub::new(1), |config| config.codec = codec);
        let second = world.endpoint(&two);
        let link = first.link(NodeId(2), address(&second));
        until("the link is up", || link.report().up).await;
        let (large, small) = (relay_of(1, replied(vec![0; 2 << 20])), relay_of(2, replied("a")));
        assert!(link.relay(&large) && link.relay(&small));
        until("both arrive", || two.relays.lock().len() == 2).await;
        assert!(*two.relays.lock() == [(NodeId(1), small), (NodeId(1), large)]);
    }
}

#[tokio::test]
async fn an_unknown_call_is_unsupported_and_the_connection_continues() {
    let json = br#"{"id":7,"timeout_ms":0,"call":{"Future":{"argument":1}}}"#;
    for (codec, unknown) in [(Codec::Binary, &[7, 0, 99, 1][..]), (Codec::Json, json)] {
        let mut client = Program::client(codec, VERSION + 1).await;
        client.read_greeting().await;
        client.write(unknown).await;
        let ClientResponse { id, response, .. } = client.read().await;
        assert_eq!((id, response), (7, Response::Refused(Refused::Unsupported)));
        client
            .write(&codec.encode(&ClientRequest { id: 8, timeout_ms: 0, call: Call::Ping }))
            .await;
        assert_eq!(client.read::<ClientResponse>().await.response, Response::Pong);
    }
}

#[tokio::test]
async fn an_unknown_call_in_a_json_frame_is_unsupported() {
    let mut client = Program::client(Codec::Binary, VERSION + 1).await;
    client.read_greeting().await;
    let call = VersionEnvelope::new(FrameworkVersion::V2, (7u64, r#""Future""#));
    client.write(&Codec::Binary.encode(&call)).await;
    let response: VersionEnvelope<(u64, String)> = client.read().await;
    assert_eq!(response.body, (7, r#"{"Refused":"Unsupported"}"#.to_owned()));
}

#[tokio::test]
async fn a_call_in_a_json_frame_gets_its_response_with_either_codec() {
    let (world, _, endpoint) = one_node();
    for codec in [Codec::Binary, Codec::Json] {
        let mut config = world.client_config(&[(1, &endpoint)]);
        config.codec = codec;
        let client = paxos_net::Client::new(config).unwrap();
        assert_eq!(client.status(NodeId(1)).await.unwrap().address, "h1:1");
        let refused = ClientError::Refused(Refused::Unsupported);
        assert_eq!(client.heartbeats(NodeId(1), 0).await, Err(refused));
    }
}

#[tokio::test]
async fn a_refusal_is_reported_until_the_peer_accepts() {
    let world = World::new();
    let two = Stub::new(2);
    *two.verdict.lock() = Some(PeerRefusal::Version { ours: 99, theirs: VERSION });
    let first = world.endpoint(&Stub::new(1));
    let second = world.endpoint(&two);
    let links = first.links();
    links.add_address(NodeId(2), AddressSource::Membership, address(&second));
    until("the refusal is reported", || links.refusals().contains_key(&NodeId(2))).await;
    *two.verdict.lock() = None;
    until("the link is up", || links.report()[&NodeId(2)].up).await;
    assert!(links.refusals().is_empty());
}

#[tokio::test]
async fn a_client_says_that_a_node_of_the_first_release_needs_a_migration() {
    let world = World::new();
    let node = raw::listen(&world.leaf(&Identity::peer(CLUSTER, NodeId(1))), "paxos-client/1");
    let mut config = world.client_config(&[]);
    config.nodes.insert(NodeId(1), node.local_addr().unwrap().to_string());
    let client = paxos_net::Client::new(config).unwrap();
    let answer = async {
        let connection = node.accept().await.unwrap().await.unwrap();
        let (mut send, _receive) = connection.accept_bi().await.unwrap();
        send.write_all(&raw::frame(&Codec::Binary.encode(&(2u32, CLUSTER)))).await.unwrap();
        connection
    };
    let (status, _connection) = tokio::join!(client.status(NodeId(1)), answer);
    assert_matches!(&status, Err(ClientError::Configuration(why)) if why.contains("migrate"));
}
