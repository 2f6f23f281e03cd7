//! Runs the example in which an external failure detector moves leadership.

#[path = "../../examples/external_detector.rs"]
#[allow(dead_code, reason = "its main is not called here")]
mod example;

use paxos_actors::NodeId;
use paxos_actors::node::NotExternal;

use crate::sum::Sum;
use crate::support::Cluster;

#[actix_rt::test]
async fn a_suspected_leader_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    example::run(&home.path().join("cluster")).await.unwrap();
}

#[actix_rt::test]
async fn a_node_with_an_internal_detector_rejects_external_suspicions() {
    let cluster = Cluster::init::<Sum>(1);
    let node = cluster.builder::<Sum>(1).spawn().await.unwrap();
    assert_eq!(node.external_detector().suspect(NodeId(1), "why"), Err(NotExternal));
    assert_eq!(node.external_detector().trust(NodeId(1)), Err(NotExternal));
    assert!(NotExternal.to_string().contains("policy = \"external\""));
    node.stop().await;
}
