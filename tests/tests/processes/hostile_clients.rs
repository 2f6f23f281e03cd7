//! Tests with garbage, floods and unauthorized connections. None of it may reach the service or
//! disturb the cluster.

use std::net::UdpSocket;

use bytes::Bytes;
use counter::{CounterCommand, CounterService};
use paxos_core::internal::Operation;
use paxos_core::{Rejection, SessionId};
use paxos_net::internal::{Call, ClientRequest, Limits, Response};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientConfig};
use paxos_tests::processes::raw::{RawClient, RawConnection};
use paxos_tests::processes::{Cluster, Load};

/// Number of commands that a client sends without waiting for an answer.
const FLOOD: u64 = 10_000;
/// Size of each command in bytes.
const PAYLOAD: usize = 1 << 10;
/// The documented memory limit of a node in bytes, whatever clients send.
const MEMORY_MAX: u64 = 512 << 20;

/// Pseudorandom bytes, the same in each run.
fn garbage(length: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    let next = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..length).map(next).collect()
}

#[test]
#[ignore = "slow"]
fn sec6_sec7_garbage_on_the_port_does_not_disturb_the_cluster() {
    let cluster = Cluster::started();
    let load = Load::start(cluster.client_config(), 2, "hits");
    load.await_more(20);

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for index in 0..3000usize {
        let mut bytes = garbage(index % 1400 + 1);
        // Every third datagram looks like the start of a handshake.
        if index % 3 == 0 {
            bytes[0] |= 0xc0;
        }
        let node = index as u64 % 3 + 1;
        // The operating system may report an unreachable port.
        socket.send_to(&bytes, cluster.address(node)).ok();
    }
    load.await_more(20);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        for node in 1..=3 {
            streams_of_garbage(&cluster, node).await;
        }
    });
    load.await_more(20);
    let acknowledged = load.stop();
    for node in 1..=3 {
        assert_eq!(cluster.get_via("hits", node), acknowledged);
    }
}

/// Each kind of garbage closes its own connection with a reason.
async fn streams_of_garbage(cluster: &Cluster, node: u64) {
    let endless = u32::MAX.to_le_bytes().to_vec();
    let nonsense = [&[200, 0, 0, 0][..], &garbage(200)].concat();
    for bytes in [endless, nonsense, garbage(100_000)] {
        let raw = RawConnection::open(cluster, "client", node, "paxos-client/1").await;
        let (mut send, _receive) = raw.connection.open_bi().await.unwrap();
        // The node may close the connection before everything is sent.
        send.write_all(&bytes).await.ok();
        let reason = raw.connection.closed().await.to_string();
        assert!(reason.contains("no valid hello"), "{reason}");
    }
    let raw = RawConnection::open(cluster, "client", node, "paxos-peer/1").await;
    let reason = raw.connection.closed().await.to_string();
    assert!(reason.contains("role not allowed"), "{reason}");

    // Garbage after a valid `Hello`.
    let mut client = RawClient::connect(cluster, node).await;
    let reason = client.send_invalid(&[&[9, 0, 0, 0][..], &[0xff; 9]].concat()).await;
    assert!(reason.contains("cannot be decoded"), "{reason}");
    let mut client = RawClient::connect(cluster, node).await;
    let reason = client.send_invalid(&u32::MAX.to_le_bytes()).await;
    assert!(reason.contains("exceeds the limit"), "{reason}");
}

#[test]
fn sec15_a_client_that_floods_a_node_gets_busy_and_delays_no_other_client() {
    let mut cluster = Cluster::started();
    let leader = cluster.leader();
    let load = Load::start(cluster.client_config_via(leader), 2, "hits");
    load.await_more(20);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let responses = runtime.block_on(async {
        let mut client = RawClient::connect(&cluster, leader).await;
        let limit = Limits::default().requests_per_connection as u64;
        assert_eq!(client.welcome.requests, limit, "the node announces the limit");
        client.send_all(&flood()).await
    });

    let (mut busy, mut logged) = (0, 0);
    for answer in &responses {
        match &answer.response {
            Response::Refused(Refused::Busy) => busy += 1,
            // These commands were logged, and then rejected because their session does not exist.
            Response::Refused(Refused::Rejected(Rejection::SessionExpired { .. })) => logged += 1,
            // The leader has changed meanwhile.
            Response::Unknown { .. } | Response::Refused(Refused::Unavailable(_)) => logged += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(busy + logged, FLOOD, "every command gets one answer");
    assert!(busy > 0 && logged > 0, "busy {busy}, logged {logged}");
    load.await_more(20);
    let acknowledged = load.stop();
    assert_eq!(cluster.get_via("hits", leader), acknowledged);
    for node in 1..=3 {
        let peak = cluster.node(node).memory_peak();
        assert!(peak < MEMORY_MAX, "node {node} took {peak} bytes");
    }
}

fn flood() -> Vec<ClientRequest> {
    let command = CounterCommand::Incr { name: "x".repeat(PAYLOAD), by: 1 };
    let command = Bytes::from(postcard::to_stdvec(&command).unwrap());
    let request = |id| {
        let command = command.clone();
        let session = SessionId(u64::MAX);
        let operation = Operation::Run { session, sequence: 1, command };
        ClientRequest { id, timeout_ms: 60_000, call: Call::Operate(operation) }
    };
    (1..=FLOOD).map(request).collect()
}

#[test]
#[ignore = "slow"]
fn hundreds_of_connections_can_share_a_certificate() {
    const CONNECTIONS: usize = 300;
    let cluster = Cluster::for_clients("counter");
    let config = ClientConfig { connections: CONNECTIONS, ..cluster.client_config_via(1) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::new(config).unwrap();
        // Calls use the connections in turn, so each one is opened.
        for _ in 0..CONNECTIONS {
            let command = CounterCommand::Incr { name: "hits".to_owned(), by: 1 };
            client.execute_as::<CounterService>(&command).await.unwrap().unwrap();
        }
        client.close().await;
    });
    assert_eq!(cluster.get_via("hits", 1), CONNECTIONS as u64);
}
