//! Regression tests for mistakes that implementations of this protocol have made. Each test name
//! begins with the id of the mistake in `tests/search/docs/faults.md`.

mod agreement;
mod ballots;
mod clients;
#[path = "../../support/cluster.rs"]
mod cluster;
mod elections;
mod reads;
mod storage;

use std::time::Duration;

use cluster::Cluster;
use paxos_core::ProposerOptions;

const SECONDS: Duration = Duration::from_secs(5);

fn retransmit() -> Duration {
    ProposerOptions::default().retransmit
}

/// A cluster in which a majority has elected n1, and its proposal of 'x' in slot 1 is in flight.
fn with_x_in_flight(n: u64) -> Cluster {
    put_x_in_flight(Cluster::of(n), n)
}

fn put_x_in_flight(mut cluster: Cluster, n: u64) -> Cluster {
    cluster.campaign(1);
    cluster.propose(1, "x");
    for node in 1..=n / 2 + 1 {
        cluster.deliver(&format!("n1 -> n{node} prepare"));
        cluster.deliver(&format!("n{node} -> n1 promise"));
    }
    assert!(cluster.leads(1));
    cluster
}

/// Elects the node with the promises of exactly these acceptors.
fn elect(cluster: &mut Cluster, leader: u64, acceptors: &[u64]) {
    cluster.campaign(leader);
    for acceptor in acceptors {
        cluster.deliver(&format!("n{leader} -> n{acceptor} prepare"));
        cluster.deliver(&format!("n{acceptor} -> n{leader} promise"));
    }
    assert!(cluster.leads(leader), "{:?}", cluster.in_flight(""));
}
