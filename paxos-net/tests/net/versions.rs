//! Connections between programs of different releases.

use std::sync::Arc;

use paxos_core::encoding::marks;
use paxos_core::service::limits::{RESULT_MAX, oversized_reply};
use paxos_core::{
    Event, ExtendedMessage, FrameworkVersion, NodeId, Outcome, Page, Position, Rejection, Slot,
    Synced, VersionEnvelope,
};
use paxos_net::protocol::{
    Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, Hello, HelloAnswer,
    PeerRefusal, Refused, Relay, Response, VERSION,
};
use paxos_net::{AddressSource, ClientError, Codec, Endpoint, Identity, Protocol};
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
async fn peers_from_protocol_13_on_are_accepted() {
    for version in [12, 13, 14, VERSION, VERSION + 1] {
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
        peer.send.finish().unwrap();
        let answer = peer.read().await;
        assert_eq!(matches!(answer, HelloAnswer::Welcome { .. }), version >= 13, "{answer:?}");
    }
}

#[tokio::test]
async fn a_client_gets_the_lower_version_or_is_told_that_it_is_too_old() {
    for (version, common) in [(13, 13), (VERSION + 1, VERSION)] {
        let welcome: ClientWelcome = Program::client(Codec::Binary, version).await.read().await;
        assert_eq!(welcome.version, common);
    }
    let old = Program::client(Codec::Binary, 2).await;
    let reason = old.connection.closed().await.to_string();
    assert!(reason.contains("too old") && reason.contains("258"), "{reason}");
}

#[tokio::test]
async fn a_client_of_protocol_13_receives_only_rejections_that_it_knows() {
    let unreadable = Rejection::Unreadable("it is too deep".to_owned());
    let responses = |rejection: &Rejection| {
        [
            Response::Refused(Refused::Rejected(rejection.clone())),
            Response::Done(Outcome::Rejected(rejection.clone())),
        ]
    };
    for (version, known) in [(13, &Rejection::NotACommand), (VERSION, &unreadable)] {
        let mut client = Program::client(Codec::Binary, version).await;
        client.read::<ClientWelcome>().await;
        for (sent, expected) in responses(&unreadable).into_iter().zip(responses(known)) {
            assert_eq!(client.receives(sent).await, expected, "protocol {version}");
        }
    }
}

#[tokio::test]
async fn a_client_of_protocol_13_receives_a_replayed_reply_without_its_mark() {
    for codec in [Codec::Binary, Codec::Json] {
        let mut client = Program::client(codec, 13).await;
        client.read::<ClientWelcome>().await;
        let marked = Response::Done(Outcome::Replied(marks::replayed(b"reply")));
        assert_eq!(client.receives(marked).await, Response::Done(Outcome::Replied("reply".into())));
    }
}

#[tokio::test]
async fn a_client_that_knows_no_refusals_receives_a_drop_as_a_certain_rejection() {
    assert!(!Rejection::InvalidKey.may_have_run());
    let rejected = Response::Done(Outcome::Rejected(Rejection::InvalidKey));
    let dropped = replied(marks::dropped());
    for (version, expected) in [(13, &rejected), (14, &rejected), (15, &dropped)] {
        for codec in [Codec::Binary, Codec::Json] {
            let mut client = Program::client(codec, version).await;
            client.read::<ClientWelcome>().await;
            assert_eq!(client.receives(dropped.clone()).await, *expected, "protocol {version}");
        }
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
async fn a_client_receives_results_up_to_the_limit_of_its_release() {
    let lagged = Response::Watched(Page::Lagged { next: Slot(6) });
    let (fits, large, largest) = (vec![0; 1_200_000], vec![0; 2 << 20], vec![0; RESULT_MAX]);
    let oversized = || page(oversized_reply(RESULT_MAX + 1, RESULT_MAX));
    let event = |index, bytes: Vec<u8>| Event {
        position: Position { slot: Slot(5), index },
        topic: "a".to_owned(),
        bytes: bytes.into(),
    };
    let events = vec![event(1, vec![7]), event(2, oversized_reply(2, 1)), event(3, vec![8])];
    let mixed = Response::Watched(Page::Events { events, end: Position::start_of(Slot(9)) });
    let cases = [
        (13, replied(large.clone()), replied("")),
        (13, page(marks::failure("too large")), page(Vec::new())),
        (14, replied(fits.clone()), replied(fits.clone())),
        (14, page(fits.clone()), page(fits)),
        (14, replied(large.clone()), replied(oversized_reply(2 << 20, 1 << 20))),
        (13, oversized(), lagged.clone()),
        (14, oversized(), lagged.clone()),
        (14, mixed, page(vec![7])),
        (VERSION, oversized(), oversized()),
        (14, page(large.clone()), lagged),
        (VERSION, page(large.clone()), page(large)),
        (VERSION, replied(marks::replayed(&largest)), replied(largest)),
    ];
    for (case, (version, sent, expected)) in cases.into_iter().enumerate() {
        let mut client = Program::client(Codec::Binary, version).await;
        client.read::<ClientWelcome>().await;
        assert!(client.receives(sent).await == expected, "case {case}");
    }
}

#[tokio::test]
async fn large_results_without_room_are_postponed_and_small_ones_overtake_the_others() {
    let mut client = Program::client(Codec::Binary, VERSION).await;
    client.read::<ClientWelcome>().await;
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
    client.read::<ClientWelcome>().await;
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
async fn a_peer_of_protocol_14_receives_results_only_within_its_limit_and_on_its_lane() {
    const RELAY_LANE: [u8; 1] = [2];
    let world = World::new();
    let peer = raw::listen(&world.leaf(&Identity::peer(CLUSTER, NodeId(2))), "paxos-peer/1");
    let node = world.endpoint(&Stub::new(1));
    let link = node.link(NodeId(2), peer.local_addr().unwrap().to_string());
    let connection = accept_link(&peer, 14).await;
    until("the link is up", || link.report().up).await;
    let mut lanes = Vec::new();
    let mut lane = [0];
    while lane != RELAY_LANE {
        lanes.insert(0, connection.accept_uni().await.unwrap());
        lanes[0].read_exact(&mut lane).await.unwrap();
    }
    let failure = oversized_reply(7_000_000, 6_225_920);
    for (size, expected) in [(7_000_000, failure), (2 << 20, vec![0; 2 << 20])] {
        assert!(link.relay(&relay_of(1, replied(vec![0; size]))));
        let frame = raw::read(&mut lanes[0]).await;
        assert!(Codec::Binary.decode(&frame) == Ok(relay_of(1, replied(expected))));
    }
}

#[tokio::test]
async fn an_unknown_call_is_unsupported_and_the_connection_continues() {
    let json = br#"{"id":7,"timeout_ms":0,"call":{"Future":{"argument":1}}}"#;
    for (codec, unknown) in [(Codec::Binary, &[7, 0, 99, 1][..]), (Codec::Json, json)] {
        let mut client = Program::client(codec, VERSION + 1).await;
        client.read::<ClientWelcome>().await;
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
async fn an_unknown_extended_call_is_unsupported() {
    let mut client = Program::client(Codec::Binary, VERSION + 1).await;
    client.read::<ClientWelcome>().await;
    let call = VersionEnvelope::new(FrameworkVersion::V2, (7u64, r#""Future""#));
    client.write(&Codec::Binary.encode(&call)).await;
    let response: VersionEnvelope<(u64, String)> = client.read().await;
    assert_eq!(response.body, (7, r#"{"Refused":"Unsupported"}"#.to_owned()));
}

#[tokio::test]
async fn a_service_without_extended_calls_refuses_them_with_either_codec() {
    let (world, _, endpoint) = one_node();
    for codec in [Codec::Binary, Codec::Json] {
        let mut config = world.client_config(&[(1, &endpoint)]);
        config.codec = codec;
        let details = paxos_net::Client::new(config).unwrap().details().await;
        assert_eq!(details[&NodeId(1)], Err(ClientError::Refused(Refused::Unsupported)));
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
async fn a_link_sends_extended_messages_only_to_a_peer_that_supports_them() {
    for (version, sent) in [(13, 0), (VERSION, 1)] {
        let world = World::new();
        let peer = raw::listen(&world.leaf(&Identity::peer(CLUSTER, NodeId(2))), "paxos-peer/1");
        let node = world.endpoint(&Stub::new(1));
        let link = node.link(NodeId(2), peer.local_addr().unwrap().to_string());

        let _connection = accept_link(&peer, version).await;
        until("the link is up", || link.report().up).await;

        link.send_extended(&ExtendedMessage::AskVersions { round: (1, 1) });
        assert_eq!(link.report().sent, sent, "protocol {version}");
    }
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
    assert!(matches!(&status, Err(ClientError::Configuration(why)) if why.contains("migrate")));
}
