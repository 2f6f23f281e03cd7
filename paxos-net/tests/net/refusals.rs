//! Connections that are refused, and the reasons that the other side receives.

use std::assert_matches;

use paxos_core::{Message, NodeId, Random};
use paxos_net::internal::{Authority, BindError, Endpoint, Identity, VERSION};
use paxos_net::{Client, ClientError, Credentials};
use tokio::net::UdpSocket;

use crate::support::{
    self, CLUSTER, OTHER, Stub, World, address, one_node, one_node_with, raw, until,
};

fn certificate_error(error: &ClientError) -> String {
    assert_matches!(error, ClientError::Certificate(_), "{error}");
    assert!(error.certainly_not_applied());
    error.to_string()
}

#[tokio::test]
async fn g2_a_missing_certificate_is_reported_in_the_first_round_trip() {
    let (world, _, endpoint) = one_node();
    let ada = world.leaf(&Identity::client(CLUSTER, "ada").unwrap());
    let target = endpoint.local_addr().unwrap();
    let (_endpoint, connection) = raw::dial(target, &ada.authority, None, "paxos-client/1")
        .await
        .expect("in TLS 1.3 the handshake succeeds for the dialing side");
    let reason = connection.closed().await.to_string();
    assert!(reason.contains("peer sent no certificates"), "{reason}");
}

#[tokio::test]
async fn g2_a_client_of_another_authority_receives_the_reason() {
    let (world, stranger) = (World::new(), World::new());
    let endpoint = world.endpoint(&Stub::new(1));

    // The client and the node do not trust each other.
    let mut config = world.client_config(&[(1, &endpoint)]);
    config.credentials = stranger.ada();
    let error = Client::new(config).unwrap().status(NodeId(1)).await.unwrap_err();
    assert!(certificate_error(&error).contains("UnknownIssuer"), "{error}");

    // The client trusts the node, so only the node refuses.
    let mut config = world.client_config(&[(1, &endpoint)]);
    let mut leaf = stranger.leaf(&Identity::client(CLUSTER, "eve").unwrap());
    leaf.authority = world.leaf(&Identity::client(CLUSTER, "ada").unwrap()).authority;
    config.credentials = Credentials::of_leaf(&leaf).unwrap();
    let client = Client::new(config).unwrap();
    let error = client.status(NodeId(1)).await.unwrap_err();
    assert!(certificate_error(&error).contains("UnknownIssuer"), "{error}");
    let error = client.execute(support::encoded(&1u64)).await.unwrap_err();
    assert!(certificate_error(&error).contains("UnknownIssuer"), "{error}");
}

#[tokio::test]
async fn g3_a_client_on_the_peer_alpn_is_closed_with_code_and_text() {
    let (world, stub, endpoint) = one_node();
    for identity in [Identity::client(CLUSTER, "ada"), Identity::admin(CLUSTER, "root")] {
        let (_endpoint, connection) =
            world.dial(&endpoint, &identity.unwrap(), "paxos-peer/1").await;
        match connection.closed().await {
            quinn::ConnectionError::ApplicationClosed(close) => {
                assert_eq!(close.error_code, 258u32.into());
                assert_eq!(&close.reason[..], b"role not allowed on this ALPN");
            }
            other => panic!("{other}"),
        }
    }
    assert_eq!(endpoint.report().roles_refused, 2);
    assert!(stub.met.lock().is_empty());
}

#[tokio::test]
async fn g4_a_huge_length_closes_the_connection_of_its_sender_only() {
    let (world, _, endpoint) = one_node();
    let good = world.client(&[(1, &endpoint)]);
    good.status(NodeId(1)).await.unwrap();

    let (_endpoint, connection, mut send, _receive) = world.raw_client(&endpoint).await;
    send.write_all(&[0xff, 0xff, 0xff, 0xff, 1, 2, 3]).await.unwrap();
    let reason = connection.closed().await.to_string();
    assert!(reason.contains("a frame exceeds the limit"), "{reason}");
    assert_eq!(endpoint.report().too_large, 1);
    good.execute(support::encoded(&1u64)).await.unwrap();
}

#[tokio::test]
async fn sec6_the_second_undecodable_frame_of_a_peer_closes_its_connection() {
    let (world, stub, endpoint) = one_node();
    let (_endpoint, connection) =
        world.dial(&endpoint, &Identity::peer(CLUSTER, NodeId(2)), "paxos-peer-json/1").await;
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    let hello = format!(
        r#"{{"cluster":"{CLUSTER}","genesis":7,"service_version":1,"node":2,"incarnation":1,"nonce":1,"synced":{{"promised":{{"round":0,"node":0,"incarnation":0}},"next":0}},"version":{VERSION}}}"#
    );
    send.write_all(&raw::frame(hello.as_bytes())).await.unwrap();
    send.finish().unwrap();
    assert!(raw::read(&mut receive).await.starts_with(br#"{"Welcome""#));

    let mut lane = connection.open_uni().await.unwrap();
    lane.write_all(&[0]).await.unwrap();
    lane.write_all(&raw::frame(b"nonsense")).await.unwrap();
    let valid =
        br#"{"Acceptor":{"Confirm":{"ballot":{"round":1,"node":2,"incarnation":1},"round":1}}}"#;
    lane.write_all(&raw::frame(valid)).await.unwrap();
    until("the valid message arrives", || stub.messages.lock().len() == 1).await;
    assert_matches!(stub.messages.lock()[0], (NodeId(2), Message::Acceptor(_)));
    // A peer cannot send messages that are local to a node.
    lane.write_all(&raw::frame(br#"{"Inside":{"Read":{"ticket":1}}}"#)).await.unwrap();
    let reason = connection.closed().await.to_string();
    assert!(reason.contains("cannot be decoded"), "{reason}");
    assert_eq!(endpoint.report().undecodable, 2);
}

#[tokio::test]
async fn the_port_of_a_closed_endpoint_is_free_after_an_abandoned_handshake() {
    let world = World::new();
    let ada = world.leaf(&Identity::client(CLUSTER, "ada").unwrap());
    // The first packet of the handshake is lost, so that the endpoint receives the one that closes
    // the connection first.
    let unread = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let target = unread.local_addr().unwrap();
    let dialing = tokio::spawn(async move {
        raw::dial(target, &ada.authority, Some(&ada), "paxos-client/1").await.map(|_| ())
    });
    unread.readable().await.unwrap();
    drop(unread);
    let config = || {
        let mut config = world.config(&Stub::new(1));
        config.bind = target;
        config
    };
    let endpoint = Endpoint::bind(config()).unwrap();
    dialing.abort();
    dialing.await.unwrap_err();
    // The packets of this client arrive later than the one that closes the connection.
    world.client(&[(1, &endpoint)]).status(NodeId(1)).await.unwrap();
    endpoint.close().await;
    Endpoint::bind(config()).unwrap();
}

#[tokio::test]
async fn sec7_random_packets_do_not_disturb_clients() {
    let (world, _, endpoint) = one_node();
    let client = world.client(&[(1, &endpoint)]);
    client.status(NodeId(1)).await.unwrap();
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    for round in 0..2000u32 {
        let mut packet = vec![0xc3, 0, 0, 0, 1, 8];
        packet.extend(round.to_le_bytes().iter().cycle().take(1194));
        socket.send_to(&packet, endpoint.local_addr().unwrap()).unwrap();
    }
    client.execute(support::encoded(&1u64)).await.unwrap();
}

#[tokio::test]
async fn g7_sec12_an_unknown_protocol_is_refused_in_tls() {
    let (world, _, endpoint) = one_node();
    let leaf = world.leaf(&Identity::peer(CLUSTER, NodeId(2)));
    let target = endpoint.local_addr().unwrap();
    let refused = raw::dial(target, &leaf.authority, Some(&leaf), "paxos-peer/9").await;
    let text = refused.err().unwrap().to_string();
    assert!(text.contains("120"), "{text}");
}

#[tokio::test]
async fn r8_sec3_a_link_refuses_a_node_with_another_identity() {
    let world = World::new();
    let (one, three) = (Stub::new(1), Stub::new(3));
    let (first, third) = (world.endpoint(&one), world.endpoint(&three));
    let link = first.link(NodeId(2), address(&third));
    until("the reason is reported", || link.report().last_error.is_some()).await;
    let text = link.report().last_error.unwrap();
    let expected = format!("another node answers at {}: node 3 of cluster", address(&third));
    assert!(text.contains(&expected), "{text}");
    assert!(three.met.lock().is_empty() && !one.is_up(2));
}

#[tokio::test]
async fn sec1_a_peer_of_another_authority_is_refused() {
    let (world, stranger) = (World::new(), World::new());
    let endpoint = world.endpoint(&Stub::new(1));
    let foreign = stranger.endpoint(&Stub::new(2));
    let link = foreign.link(NodeId(1), address(&endpoint));
    until("the reason is reported", || link.report().last_error.is_some()).await;
    let text = link.report().last_error.unwrap();
    assert!(text.contains("UnknownIssuer"), "{text}");
}

#[tokio::test]
async fn clus9_sec13_two_clusters_of_one_authority_do_not_mix() {
    let (world, stub, endpoint) = one_node();
    for (identity, alpn) in [
        (Identity::peer(OTHER, NodeId(2)), "paxos-peer/1"),
        (Identity::client(OTHER, "ada").unwrap(), "paxos-client/1"),
    ] {
        let (_endpoint, connection) = world.dial(&endpoint, &identity, alpn).await;
        let reason = connection.closed().await.to_string();
        assert!(reason.contains("another cluster"), "{reason}");
    }
    assert!(stub.met.lock().is_empty());
}

#[tokio::test]
async fn an_endpoint_refuses_the_certificate_of_another_node() {
    let world = World::new();
    let mut config = world.config(&Stub::new(1));
    config.node = NodeId(2);
    let error = Endpoint::bind(config).err().unwrap();
    assert_matches!(error, BindError::WrongIdentity { .. }, "{error}");
    assert!(error.to_string().contains("peer/1"), "{error}");
}

#[tokio::test]
async fn a_client_refuses_the_certificate_of_another_cluster() {
    let (world, _, endpoint) = one_node();
    let leaf =
        Authority::create(OTHER).unwrap().issue(&Identity::client(OTHER, "ada").unwrap()).unwrap();
    let mut config = world.client_config(&[(1, &endpoint)]);
    config.credentials = Credentials::of_leaf(&leaf).unwrap();
    let error = Client::new(config).err().unwrap();
    assert!(certificate_error(&error).contains("it is for cluster"), "{error}");
}

#[tokio::test]
async fn sec8_connections_succeed_after_address_validation() {
    let world = World::new();
    let (one, two) = (Stub::new(1), Stub::new(2));
    let second = world.endpoint_with(&two, |config| config.limits.half_open_retry = 0);
    let first = world.endpoint(&one);
    let _link = first.link(NodeId(2), address(&second));
    until("the link is up", || one.is_up(2)).await;
    world.client(&[(2, &second)]).execute(support::encoded(&1u64)).await.unwrap();
}

#[tokio::test]
async fn sec8_handshakes_above_the_limit_are_refused_and_counted() {
    let (world, _, endpoint) = one_node_with(|it| it.half_open_max = 0);
    let error = world
        .impatient_client(&endpoint, std::time::Duration::from_millis(300))
        .status(NodeId(1))
        .await
        .unwrap_err();
    assert_matches!(error, ClientError::Unreachable { .. }, "{error}");
    assert!(endpoint.report().handshakes_refused > 0);
}

/// The packets look like those of a connection that has ended.
#[tokio::test]
async fn first_packets_that_cannot_be_decrypted_begin_no_handshake() {
    let (world, _, endpoint) = one_node();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut random = Random::new(1);
    for _ in 0..40 {
        // An Initial packet of version 1 with two ids of 8 bytes, no token and 1,200 further bytes.
        let mut packet = vec![0xc0, 0, 0, 0, 1];
        for _ in 0..2 {
            packet.push(8);
            packet.extend(random.draw().to_be_bytes());
        }
        packet.extend([0, 0x44, 0xb0]);
        packet.extend((0..1200).map(|_| random.draw() as u8));
        socket.send_to(&packet, endpoint.local_addr().unwrap()).await.unwrap();
    }
    // The endpoint reads the packets of this client after the others.
    world.client(&[(1, &endpoint)]).execute(support::encoded(&1u64)).await.unwrap();
    assert_eq!(endpoint.report().handshakes_refused, 0);
}
