//! Runs the example in which an external failure detector moves leadership.

#[path = "../../examples/external_detector.rs"]
#[allow(dead_code, reason = "its main is not called here")]
mod example;

use crate::sum::Sum;
use paxos_actors::{InitOptions, Node, NodeConfig, NodeId, NotExternal, init};

#[actix_rt::test]
async fn a_suspected_leader_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    example::run(&home.path().join("cluster")).await.unwrap();
}

#[actix_rt::test]
async fn a_node_with_an_internal_detector_rejects_external_suspicions() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addresses = vec![socket.local_addr().unwrap().to_string()];
    drop(socket);
    init::<Sum>(&InitOptions::new(&folder, addresses)).unwrap();
    let config = NodeConfig::load(&folder.join("cluster.toml"), NodeId(1), None).unwrap();
    let node = Node::<Sum>::start(config).await.unwrap();
    assert_eq!(node.external_detector().suspect(NodeId(1), "why"), Err(NotExternal));
    assert_eq!(node.external_detector().trust(NodeId(1)), Err(NotExternal));
    assert!(NotExternal.to_string().contains("policy = \"external\""));
    node.stop().await;
}
