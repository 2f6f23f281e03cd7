//! The port of a node that has no cluster yet. Each dial here causes a HelloRetryRequest.

use std::assert_matches;
use std::sync::Arc;

use paxos_core::NodeId;
use paxos_net::Network;
use paxos_net::internal::{BindError, Identity, MemberDial, MemberDials, WaitingEndpoint};
use quinn::{ConnectionError, TransportErrorCode};
use tokio::net::UdpSocket;

use crate::support::{CLUSTER, World, raw};

/// Dials a waiting node with the certificate of a member. Also returns the dials that it has noted.
async fn dial(alpn: &str) -> (Result<(), ConnectionError>, Vec<MemberDial>) {
    let world = World::new();
    let dials = MemberDials::default();
    let credentials = world.credentials(&Identity::peer(CLUSTER, NodeId(1)));
    let (address, _endpoint) = loop {
        let address = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let answer = Arc::new(|| unreachable!("these tests ask nothing"));
        let network = Network::default();
        match WaitingEndpoint::bind(address, &network, &credentials, dials.clone(), answer) {
            // Another test has taken the port meanwhile.
            Err(BindError::InUse { .. }) => {}
            bound => break (address, bound.unwrap()),
        }
    };
    let leaf = world.leaf(&Identity::peer(CLUSTER, NodeId(2)));
    let result = raw::dial(address, &leaf.authority, Some(&leaf), alpn).await;
    (result.map(drop), dials.recent())
}

#[tokio::test]
async fn a_discovery_is_accepted() {
    assert_eq!(dial("paxos-discovery/1").await, (Ok(()), Vec::new()));
}

#[tokio::test]
async fn members_and_clients_are_turned_away_and_only_members_are_noted() {
    for (alpn, noted) in [("paxos-peer/1", &[(CLUSTER, NodeId(1))][..]), ("paxos-client/1", &[])] {
        let (result, dials) = dial(alpn).await;
        assert_matches!(
            result,
            Err(ConnectionError::ConnectionClosed(close))
                if close.error_code == TransportErrorCode::APPLICATION_ERROR
        );
        let dialled: Vec<_> = dials.iter().map(|dial| (dial.cluster, dial.node)).collect();
        assert_eq!(dialled, noted, "{alpn}");
    }
}

#[tokio::test]
async fn an_unknown_protocol_is_refused_in_tls() {
    let text = dial("paxos-peer/9").await.0.unwrap_err().to_string();
    assert!(text.contains("120"), "{text}");
}
