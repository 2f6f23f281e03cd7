//! Links between nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use paxos_core::internal::{ElectionMessage, Heartbeat, Manifest, SnapshotMessage};
use paxos_core::{AcceptorMessage, Ballot, LearnerMessage, Message, NodeId, Slot, Time};
use paxos_net::Network;
use paxos_net::internal::{
    ClientResponse, Codec, Endpoint, Link, PeerRefusal, Relay, Response, Sockets, Udp,
};
use paxos_net::protocol::Refused;

use crate::support::{Stub, World, address, bind_again, one_node, until};
use crate::values::batch;

const BALLOT: Ballot = Ballot { round: 1, node: NodeId(1), incarnation: 1 };

fn accept(slot: u64, size: usize) -> Message {
    let value = batch(1, Bytes::from(vec![7; size]));
    Message::Acceptor(AcceptorMessage::Accept { ballot: BALLOT, slot: Slot(slot), value })
}

fn accepted(slot: u64) -> Message {
    Message::Learner(LearnerMessage::Accepted { ballot: BALLOT, slot: Slot(slot) })
}

fn heartbeat(sequence: u64) -> Message {
    Message::Election(ElectionMessage::Heartbeat(Heartbeat {
        incarnation: 1,
        sequence,
        sent: Time(5),
        leading: None,
        leader: None,
        next: Slot(1),
        snapshot_end: Slot(0),
        can_lead: true,
        ..Heartbeat::default()
    }))
}

/// Nodes 1 and 2, once the link from the first to the second is up.
async fn linked() -> ([Arc<Stub>; 2], [Endpoint; 2], Link) {
    let (world, stubs) = (World::new(), [1, 2].map(Stub::new));
    let endpoints = stubs.each_ref().map(|stub| world.endpoint(stub));
    let link = endpoints[0].link(NodeId(2), address(&endpoints[1]));
    until("the link is up", || stubs[0].is_up(2)).await;
    (stubs, endpoints, link)
}

async fn every_lane_arrives(codec: Codec) {
    let world = World::new();
    let (one, two) = (Stub::new(1), Stub::new(2));
    let first = world.endpoint_with(&one, |config| config.codec = codec);
    let second = world.endpoint(&two);
    let link = first.link(NodeId(2), address(&second));
    let link_back = second.link(NodeId(1), address(&first));
    until("both links are up", || one.is_up(2) && two.is_up(1)).await;

    for slot in 1..=50 {
        link.send(&accept(slot, 10_000));
        link.send(&accepted(slot));
    }
    link.send(&accept(51, paxos_core::internal::BATCH_MAX));
    let why = Response::Refused(Refused::Busy);
    let relay = Relay::Responses(vec![ClientResponse { id: 1, leader: None, response: why }]);
    assert!(link.relay(&relay));
    link_back.send(&accepted(99));
    until("everything has arrived", || {
        two.messages.lock().len() == 101
            && two.relays.lock().len() == 1
            && one.messages.lock().len() == 1
    })
    .await;
    let arrived = two.messages.lock().clone();
    assert!(arrived.iter().all(|(from, _)| *from == NodeId(1)));
    let votes: Vec<_> = arrived
        .iter()
        .map(|(_, message)| message.clone())
        .filter(|message| matches!(message, Message::Learner(_)))
        .collect();
    assert_eq!(votes, (1..=50).map(accepted).collect::<Vec<_>>(), "a lane keeps its order");
    assert!(arrived.contains(&(NodeId(1), accept(51, paxos_core::internal::BATCH_MAX))));
    assert_eq!(two.relays.lock()[0], (NodeId(1), relay));

    // Datagrams can be lost, so the heartbeat is repeated, as in production.
    let mut sequence = 0;
    until("a heartbeat has arrived", || {
        sequence += 1;
        link.send(&heartbeat(sequence));
        let all = two.messages.lock();
        all.iter().any(|(_, message)| matches!(message, Message::Election(_)))
    })
    .await;
    let report = link.report();
    assert!(report.up && report.sent > 100 && report.rtt_us.is_some(), "{report:?}");
}

#[tokio::test]
async fn every_lane_arrives_in_binary() {
    every_lane_arrives(Codec::Binary).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_lane_arrives_in_json() {
    every_lane_arrives(Codec::Json).await;
}

/// While a large snapshot is sent and its lane is always full, votes and heartbeats must overtake
/// it.
#[tokio::test]
async fn b25_a_snapshot_in_transfer_does_not_delay_other_messages() {
    const CHUNK_BYTES: usize = 256 << 10;
    const CHUNKS: usize = 200;
    let world = World::new();
    let (one, two) = (Stub::new(1), Stub::new(2));
    let (first, second) = (world.endpoint(&one), world.endpoint(&two));
    let link = first.link(NodeId(2), address(&second));
    let _back = second.link(NodeId(1), address(&first));
    until("both links are up", || one.is_up(2) && two.is_up(1)).await;
    let mut offset = 0;
    let mut chunk = || {
        offset += CHUNK_BYTES as u64;
        let snapshot = Manifest { end: Slot(9), bytes: 1 << 30, crc32c: 0 };
        let bytes = Bytes::from(vec![7; CHUNK_BYTES]);
        Message::Snapshot(SnapshotMessage::Chunk { snapshot, offset, bytes })
    };
    let arrived = |wanted: fn(&Message) -> bool| {
        two.messages.lock().iter().filter(|(_, message)| wanted(message)).count()
    };
    let chunks = || arrived(|message| matches!(message, Message::Snapshot(_)));
    let mut sequence = 0;
    while chunks() < CHUNKS {
        // This is more than the lane can hold. The rest is dropped, and the lane is full.
        (0..5).for_each(|_| link.send(&chunk()));
        let before = chunks();
        sequence += 1;
        link.send(&accepted(sequence));
        let beats = arrived(|message| matches!(message, Message::Election(_)));
        let votes = sequence as usize;
        // Datagrams can be lost, so the heartbeat is repeated, as in production.
        until("a vote and a heartbeat have overtaken the snapshot", || {
            link.send(&heartbeat(sequence));
            arrived(|message| matches!(message, Message::Learner(_))) >= votes
                && arrived(|message| matches!(message, Message::Election(_))) > beats
        })
        .await;
        let overtaken = chunks() - before;
        assert!(overtaken <= 8, "{overtaken} chunks arrived first");
        until("the snapshot makes progress too", || chunks() > before).await;
    }
}

#[tokio::test]
async fn a_value_is_repeated_only_after_the_receipt_for_its_first_copy() {
    let ([_, two], _endpoints, link) = linked().await;
    for slot in [1, 1, 1, 2] {
        link.send(&accept(slot, 100));
    }
    until("a copy arrives", || {
        link.send(&accept(1, 100));
        two.messages.lock().len() >= 3
    })
    .await;
    assert_eq!(two.messages.lock()[..3], [1, 2, 1].map(|slot| (NodeId(1), accept(slot, 100))));
}

#[tokio::test]
async fn a_link_that_is_down_drops_and_counts() {
    let (_, _, endpoint) = one_node();
    let link = endpoint.link(NodeId(2), "127.0.0.1:9".to_owned());
    link.send(&accepted(1));
    assert!(!link.relay(&Relay::Requests(Vec::new())));
    let report = link.report();
    assert_eq!((report.up, report.sent, report.dropped), (false, 0, 2));
}

#[tokio::test]
async fn a_link_reconnects_to_a_restarted_peer_before_any_timeout() {
    let world = World::new();
    let (one, two) = (Stub::new(1), Stub::new(2));
    // Only a stateless reset can end the connection before the test gives up.
    let first =
        world.endpoint_with(&one, |config| config.limits.peer_idle = Duration::from_secs(600));
    let credentials = world.config(&two).credentials;
    let second = world.config(&two);
    let mut second =
        paxos_net::internal::EndpointConfig { credentials: credentials.clone(), ..second };
    second.limits.peer_idle = Duration::from_secs(600);
    second.limits.client_idle = Duration::from_secs(600);
    let crashing = isolated::endpoint(second).await;
    let address_before = crashing.address;
    let link = first.link(NodeId(2), address_before.to_string());
    until("the link is up", || one.is_up(2)).await;

    crashing.crash();
    until("the closed port is reported", || one.closed_ports.lock().contains(&NodeId(2))).await;
    let restarted = Stub::new(2);
    let began = Instant::now();
    let _second = bind_again(|| {
        let mut config = world.config(&restarted);
        config.credentials = credentials.clone();
        config.bind = address_before;
        config.incarnation = 2;
        config
    })
    .await;
    until("messages arrive at the new run", || {
        link.send(&accepted(1));
        !restarted.messages.lock().is_empty()
    })
    .await;
    assert!(began.elapsed() < Duration::from_secs(600));
}

/// An endpoint in its own runtime, which can stop without closing its connections, as a killed
/// process does.
mod isolated {
    use std::net::SocketAddr;
    use std::thread::JoinHandle;

    use paxos_net::internal::{Endpoint, EndpointConfig};
    use tokio::sync::oneshot;

    pub struct IsolatedEndpoint {
        pub address: SocketAddr,
        stop: oneshot::Sender<()>,
        thread: JoinHandle<()>,
    }

    pub async fn endpoint(config: EndpointConfig) -> IsolatedEndpoint {
        let (stop, stopped) = oneshot::channel();
        let (sender, receiver) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let endpoint = runtime.block_on(async {
                let endpoint = Endpoint::bind(config).unwrap();
                sender.send(endpoint.local_addr().unwrap()).unwrap();
                stopped.await.ok();
                endpoint
            });
            // The runtime stops first, so no task can send the packets that close the connections.
            drop(runtime);
            drop(endpoint);
        });
        IsolatedEndpoint { address: receiver.await.unwrap(), stop, thread }
    }

    impl IsolatedEndpoint {
        pub fn crash(self) {
            self.stop.send(()).unwrap();
            self.thread.join().unwrap();
        }
    }
}

#[tokio::test]
async fn a_refused_hello_is_reported_on_both_sides() {
    let world = World::new();
    let (one, two) = (Stub::new(1), Stub::new(2));
    let refusal = PeerRefusal::OlderIncarnation { node: NodeId(1), known: 9, found: 1 };
    *two.verdict.lock() = Some(refusal.clone());
    let (first, second) = (world.endpoint(&one), world.endpoint(&two));
    let link = first.link(NodeId(2), address(&second));
    until("the refusal arrives", || !one.refusals.lock().is_empty()).await;
    assert_eq!(one.refusals.lock()[0], (NodeId(2), refusal));
    until("the reason is reported", || link.report().last_error.is_some()).await;
    let text = link.report().last_error.unwrap();
    assert!(text.contains("run 9") && text.contains("remove the node"), "{text}");
    assert!(!one.is_up(2));
}

#[tokio::test]
async fn nodes_of_different_genesis_refuse_each_other() {
    let world = World::new();
    let (one, two) = (Stub::new(1), Stub::new(2));
    let first = world.endpoint_with(&one, |config| config.genesis = 8);
    let second = world.endpoint(&two);
    let _link = first.link(NodeId(2), address(&second));
    until("the refusal arrives", || !one.refusals.lock().is_empty()).await;
    let expected = PeerRefusal::OtherGenesis { ours: 7, theirs: 8 };
    assert_eq!(one.refusals.lock()[0], (NodeId(2), expected));
    assert!(two.met.lock().is_empty(), "the service is not asked");
}

#[tokio::test]
async fn a_dropped_link_closes() {
    let ([one, _], _endpoints, link) = linked().await;
    drop(link);
    until("the link is down", || !one.is_up(2)).await;
}

#[tokio::test]
async fn a_port_in_use_is_named() {
    let world = World::new();
    let first = world.endpoint(&Stub::new(1));
    let mut config = world.config(&Stub::new(2));
    config.bind = first.local_addr().unwrap();
    let error = Endpoint::bind(config).err().unwrap().to_string();
    assert!(error.contains("in use") && error.contains(&address(&first)), "{error}");
}

/// A source of sockets that reports a port in use three times.
#[derive(Debug, Default)]
struct BusyAtFirst {
    attempts: AtomicU32,
}

impl Sockets for BusyAtFirst {
    fn open(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        if self.attempts.fetch_add(1, Ordering::Relaxed) < 3 {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        Udp.open(address)
    }
}

#[tokio::test]
async fn an_endpoint_waits_for_a_port_that_is_briefly_in_use() {
    let world = World::new();
    let sockets = Arc::new(BusyAtFirst::default());
    let network = Network { sockets: sockets.clone(), ..Network::default() };
    Endpoint::bind_on(world.config(&Stub::new(1)), &network).unwrap();
    assert_eq!(sockets.attempts.load(Ordering::Relaxed), 4);
}

#[tokio::test]
async fn chosen_waits_for_the_next_message_and_arrives_without_one() {
    let ([_, two], _endpoints, link) = linked().await;
    let chosen = |slot| {
        Message::Learner(LearnerMessage::Chosen { ballot: BALLOT, slot: Slot(slot), value: None })
    };
    let mut messages = vec![chosen(1), accepted(2)];
    messages.extend((3..=100).map(chosen));

    let sent_after = |message| {
        link.send(message);
        link.report().sent
    };
    let sent: Vec<_> = messages.iter().map(sent_after).collect();
    assert_eq!([sent[0], sent[1], sent[99]], [0, 2, 67], "at most 64 wait");
    until("all have arrived", || two.messages.lock().len() == messages.len()).await;
    assert!(two.messages.lock().iter().map(|(_, message)| message).eq(&messages));
}
