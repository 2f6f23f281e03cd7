//! A call stops after two nodes have died with it, and continues after all other faults.
//!
//! No service can end a virtual node. So the calls here are large enough to be recognised on the
//! network, and a fault strikes the node that they are sent to.

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use paxos_core::{Member, MemberRole, Membership, NodeId, ReadLevel, Rejection};
use paxos_machines::{ClusterSpec, NoCheckers, VirtualCluster, node_address};
use paxos_net::{Client, ClientError};
use paxos_tests::repetitions;
use paxos_virtual::{
    Cluster, CounterKind, LinkProfile, PaddedAdd, PaddedSum, Printed, Setup, Trace, address_of,
    address_of_client, in_virtual_time,
};
use tokio::time::{Instant, sleep, timeout};

use crate::failing_services::Fuse;

const MS: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(20);
const RESTART_TIME: Duration = Duration::from_millis(300);
const CALL_BYTES: u64 = 10_000;

/// Only the call sends this many bytes over one link within a millisecond.
const BURST_BYTES: u64 = 8_000;

/// What happens to a replica when the call is sent to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// It dies before it can answer anything, and restarts.
    Death,
    /// The same, 30 ms after the call was sent.
    LateDeath,
    /// It shuts down, and restarts.
    Stop,
    /// It is suspended for longer than a client keeps a silent connection.
    Pause,
    /// It loses all its links for as long.
    Partition,
}

/// Lets faults strike the replicas that get a call.
struct Striker<'a> {
    cluster: &'a mut VirtualCluster,
    senders: Vec<IpAddr>,
    sent: BTreeMap<(IpAddr, NodeId), u64>,
    repairs: BTreeMap<NodeId, Instant>,
    struck: Vec<NodeId>,
}

impl<'a> Striker<'a> {
    /// Watches client 0, and the nodes that can only relay.
    fn new(cluster: &'a mut VirtualCluster) -> Self {
        let replicas = cluster.replicas();
        let witnesses = cluster.nodes().into_iter().filter(|node| !replicas.contains(node));
        let senders = witnesses.map(address_of).chain([address_of_client(0)]).collect();
        let mut striker = Striker {
            cluster,
            senders,
            sent: BTreeMap::new(),
            repairs: BTreeMap::new(),
            struck: Vec::new(),
        };
        striker.receiver();
        striker
    }

    /// Runs a call. Each copy of it causes the next fault, as long as there is one.
    async fn run<T>(&mut self, faults: &[Fault], call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        let mut faults = faults.iter();
        loop {
            if let Ok(result) = timeout(MS, &mut call).await {
                return result;
            }
            if let Some(node) = self.receiver()
                && let Some(fault) = faults.next()
            {
                self.strike(node, *fault).await;
            }
            self.repair();
        }
    }

    /// The running replica to which the call was sent since the last look.
    fn receiver(&mut self) -> Option<NodeId> {
        let mut receiver = None;
        for node in self.cluster.replicas() {
            for sender in &self.senders {
                let sent = self.cluster.switch.bytes(*sender, address_of(node)).sent;
                let before = self.sent.insert((*sender, node), sent).unwrap_or(sent);
                if sent - before >= BURST_BYTES && !self.repairs.contains_key(&node) {
                    receiver = Some(node);
                }
            }
        }
        receiver
    }

    async fn strike(&mut self, node: NodeId, fault: Fault) {
        let mut duration = RESTART_TIME;
        match fault {
            Fault::Death => self.cluster.kill(node),
            Fault::LateDeath => {
                sleep(30 * MS).await;
                self.cluster.kill(node);
            }
            Fault::Stop => self.cluster.stop(node).await,
            Fault::Pause => {
                duration = 2000 * MS;
                self.cluster.pause(node, duration);
            }
            Fault::Partition => {
                duration = 2000 * MS;
                self.cluster.cut_client(node, 0);
                for peer in self.cluster.nodes() {
                    self.cluster.cut(node, peer);
                    self.cluster.cut(peer, node);
                }
            }
        }
        self.struck.push(node);
        self.repairs.insert(node, Instant::now() + duration);
    }

    fn repair(&mut self) {
        let due = self.repairs.extract_if(.., |_, at| *at <= Instant::now());
        for (node, _) in due {
            if self.cluster.runs(node) {
                self.cluster.switch.heal();
            } else {
                self.cluster.start(node).unwrap();
            }
        }
    }
}

fn voters(count: u64) -> Setup {
    let voters = Setup::of_voters(count, MS).unwrap();
    Setup { service: CounterKind::Padded, upgrades: false, snapshot_bytes: 64 << 20, ..voters }
}

/// Nodes 1 to 3 are witnesses, and nodes 4 to 6 have the state.
fn with_witnesses() -> Setup {
    Setup { witnesses: true, learners: 3, ..voters(3) }
}

/// Runs a scenario on nodes that have a leader, with links of this round trip.
fn run(setup: &Setup, round_trip: Duration, scenario: impl AsyncFnOnce(&mut Cluster)) {
    in_virtual_time(async {
        let mut cluster = Cluster::of(setup, 1, Trace::new(Printed::Nothing)).unwrap();
        cluster.set_links(LinkProfile::of(round_trip));
        for node in cluster.nodes() {
            cluster.set_client_link(node, 0, LinkProfile::of(10 * MS));
            cluster.start(node).unwrap();
        }
        sleep(1000 * MS + 15 * round_trip).await;
        scenario(&mut cluster).await;
        cluster.check().await.unwrap();
    });
}

/// Client 0, with a session and a standby connection.
async fn connected(cluster: &mut Cluster, via: Option<NodeId>) -> Client {
    let client = cluster.client_with_timeout(0, via, TIMEOUT).unwrap();
    client.execute_as::<PaddedSum>(&PaddedAdd::new(0, 0)).await.unwrap();
    sleep(2500 * MS).await;
    client
}

/// Succeeds once a replica has got the query. It cannot decode the padding, and rejects it.
async fn query(client: &Client) -> Result<(), ClientError> {
    match client.query(vec![1; CALL_BYTES as usize].into(), ReadLevel::Linearizable).await {
        Ok(_) | Err(ClientError::Rejected(Rejection::NotACommand)) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn add(client: &Client) -> Result<u64, ClientError> {
    client.execute_as::<PaddedSum>(&PaddedAdd::new(1, CALL_BYTES)).await
}

async fn assert_query_stops(cluster: &mut Cluster, client: &Client) {
    let began = Instant::now();
    let mut striker = Striker::new(cluster);
    let error = striker.run(&[Fault::Death; 10], query(client)).await.unwrap_err();
    let ClientError::Suspected { nodes, .. } = &error else { panic!("{error}") };
    assert_eq!(striker.struck, nodes);
    assert!(error.may_be_temporary() && began.elapsed() < TIMEOUT / 2);
}

#[test]
fn a_query_stops_after_two_deaths() {
    for round_trip in [10 * MS, 200 * MS] {
        run(&voters(3), round_trip, async |cluster| {
            let client = connected(cluster, None).await;
            assert_query_stops(cluster, &client).await;
        });
    }
}

#[test]
fn a_query_stops_after_two_deaths_of_its_only_node() {
    run(&voters(3), 10 * MS, async |cluster| {
        let client = connected(cluster, Some(NodeId(2))).await;
        assert_query_stops(cluster, &client).await;
    });
}

#[test]
fn a_relayed_query_stops_after_two_deaths() {
    run(&with_witnesses(), 10 * MS, async |cluster| {
        let remote = connected(cluster, Some(NodeId(1))).await;
        assert_query_stops(cluster, &remote).await;
    });
    // The HTTP server of a node uses this client.
    run(&with_witnesses(), 10 * MS, async |cluster| {
        let local = cluster.local_client(NodeId(1)).unwrap();
        let mut striker = Striker::new(cluster);
        let result = striker.run(&[Fault::Death; 10], query(&local)).await;
        assert_matches!(result, Err(ClientError::Suspected { .. }));
        assert_eq!(striker.struck.len(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn the_client_of_a_witness_counts_the_death_of_a_later_member() {
    run(&with_witnesses(), 10 * MS, async |cluster| {
        let local = cluster.local_client(NodeId(1)).unwrap();
        query(&local).await.unwrap();
        let admin = cluster.admin().unwrap();
        let mut members = admin.members().await.unwrap();
        let new = members.membership.next_id;
        let role = MemberRole::Learner;
        members.membership.members.insert(new, Member { role, address: node_address(new) });
        members.membership.next_id = NodeId(new.0 + 1);
        admin.reconfigure(members.from, members.membership).await.unwrap();
        cluster.add_machine(new, role).unwrap();
        cluster.set_links(LinkProfile::of(10 * MS));
        cluster.start(new).unwrap();
        sleep(5000 * MS).await;
        admin.transfer(admin.leader().await.unwrap(), Some(new)).await.unwrap();
        sleep(1000 * MS).await;

        let mut call = pin!(query(&local));
        timeout(MS, &mut call).await.unwrap_err();
        let mut striker = Striker::new(cluster);
        striker.strike(new, Fault::Death).await;
        let error = striker.run(&[Fault::Death; 10], call).await.unwrap_err();
        let ClientError::Suspected { nodes, .. } = &error else { panic!("{error}") };
        assert_eq!(striker.struck, nodes);
    });
}

#[test]
fn direct_and_relayed_attempts_share_one_count() {
    run(&with_witnesses(), 10 * MS, async |cluster| {
        let leader = cluster.leader().unwrap().node;
        for replica in cluster.replicas().into_iter().filter(|node| *node != leader) {
            cluster.set_client_link(replica, 0, LinkProfile::of(400 * MS));
        }
        let client = connected(cluster, None).await;
        assert_query_stops(cluster, &client).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_query_survives_one_death_among_other_faults() {
    use Fault::{Death, Partition, Pause, Stop};
    for other in [Stop, Pause, Partition] {
        for (setup, via) in repetitions([(voters(5), None), (with_witnesses(), Some(NodeId(1)))]) {
            // A leader that stops in order still answers the relays that it has.
            let faults: &[_] = if other == Stop { &[Death, Stop] } else { &[other, Death, other] };
            run(&setup, 10 * MS, async |cluster| {
                let client = connected(cluster, via).await;
                let mut striker = Striker::new(cluster);
                assert_eq!(striker.run(faults, query(&client)).await, Ok(()), "{faults:?}");
                assert_eq!(striker.struck.len(), faults.len(), "{faults:?} via {via:?}");
            });
        }
    }
}

#[test]
fn nodes_that_vanish_together_count_once() {
    for is_cut in [false, true] {
        run(&voters(5), 10 * MS, async |cluster| {
            // The client has connections to the leader and to one other node.
            let leader = cluster.leader().unwrap().node;
            let standby = NodeId(leader.0 % 5 + 1);
            let others =
                cluster.nodes().into_iter().filter(|node| ![leader, standby].contains(node));
            let others: Vec<_> = others.collect();
            for node in &others {
                cluster.cut_client(*node, 0);
            }
            let client = connected(cluster, None).await;
            cluster.switch.heal();
            for node in [leader, standby] {
                if is_cut { cluster.cut_client(node, 0) } else { cluster.kill(node) }
            }
            assert_eq!(query(&client).await, Ok(()));
        });
    }
}

#[test]
fn a_command_stops_after_two_deaths_in_its_check_and_its_outcome_is_unknown() {
    run(&voters(3), 10 * MS, async |cluster| {
        let client = connected(cluster, None).await;
        let mut striker = Striker::new(cluster);
        let error = striker.run(&[Fault::Death; 10], add(&client)).await.unwrap_err();
        assert_eq!(striker.struck.len(), 2);
        assert!(error.to_string().contains("suspected"), "{error}");
        assert!(!error.certainly_not_applied() && error.may_be_temporary(), "{error:?}");
    });
}

#[test]
fn a_command_that_has_passed_a_check_survives_any_deaths() {
    run(&voters(3), 200 * MS, async |cluster| {
        let client = connected(cluster, None).await;
        let mut striker = Striker::new(cluster);
        assert_eq!(striker.run(&[Fault::LateDeath; 4], add(&client)).await, Ok(1));
        assert_eq!(striker.struck.len(), 4);
    });
}

#[test]
fn deaths_during_a_hold_are_not_blamed_on_a_call() {
    assert_eq!(query_during_a_hold(TIMEOUT), Ok(()));
}

#[test]
fn a_timeout_during_a_hold_is_no_verdict() {
    let error = query_during_a_hold(3000 * MS).unwrap_err();
    assert_matches!(error, ClientError::Unreachable { .. }, "{error}");
    assert!(error.to_string().contains("not known yet"), "{error}");
}

/// Two nodes die with a query. Only after 4 s can the cluster drop the command that it holds.
fn query_during_a_hold(timeout: Duration) -> Result<(), ClientError> {
    in_virtual_time(async {
        let nodes = [1, 2, 3].map(NodeId);
        let members = Membership::of_voters(nodes.map(|node| (node, node_address(node)))).unwrap();
        let trace = Trace::new(Printed::Nothing);
        let spec = ClusterSpec::of::<Fuse>(members);
        let (mut cluster, _) = VirtualCluster::new(spec, 0, trace, |_| NoCheckers).unwrap();
        for node in nodes {
            cluster.set_client_link(node, 0, LinkProfile::of(10 * MS));
            cluster.start(node).unwrap();
        }
        let culprit = cluster.client_with_timeout(1, None, 3 * TIMEOUT).unwrap();
        culprit.execute_as::<Fuse>(&false).await.unwrap();
        sleep(1000 * MS).await;

        // Nodes 1 and 2 hold the slot, because node 3 is missing.
        cluster.kill(NodeId(3));
        let dropped = actix_rt::spawn(async move { culprit.execute_as::<Fuse>(&true).await });
        restart_failed_nodes(&mut cluster, 4000 * MS).await;

        let client = cluster.client_with_timeout(0, None, timeout).unwrap();
        let answer = actix_rt::spawn(async move { query(&client).await });
        let mut striker = Striker::new(&mut cluster);
        striker.run(&[Fault::Death; 2], sleep(4000 * MS)).await;
        assert_eq!(striker.struck.len(), 2);

        start(&mut cluster, NodeId(3));
        restart_failed_nodes(&mut cluster, 4000 * MS).await;
        assert_eq!(dropped.await.unwrap(), Err(ClientError::Dropped));
        answer.await.unwrap()
    })
}

async fn restart_failed_nodes(cluster: &mut VirtualCluster, time: Duration) {
    let end = Instant::now() + time;
    while let Err(failure) = cluster.run_until(end).await {
        let mut nodes = cluster.nodes().into_iter();
        let node = nodes.find(|node| failure.starts_with(&format!("{node}:"))).expect(&failure);
        cluster.kill(node);
        start(cluster, node);
    }
}

/// A node can fail in a slot while it starts, at most twice.
fn start(cluster: &mut VirtualCluster, node: NodeId) {
    assert!((0..3).any(|_| cluster.start(node).is_ok()), "{node} does not start");
}
