//! Complete nodes with different states: which ones serve, and how an operator keeps one state.

use std::cell::Cell;
use std::time::Duration;

use paxos_actors::client::ReadLevel;
use paxos_actors::{Context, Encoding, OnDisk, ServiceRefusal, StateMachine};
use paxos_core::internal::KeepProgress;
use paxos_core::{MemberRole, Membership, NodeId, Random};
use paxos_kv::{KvReader, KvService, KvStore, KvTransaction, QueryContext};
use paxos_machines::{
    ClusterSpec, LinkProfile, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time,
    node_address,
};
use paxos_net::internal::KeepCall;
use paxos_net::{Client, NodeStatus, Severity, Symptom};
use paxos_tests::short_or_full;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

/// Replicas that differ must not both serve after this time.
const STOP_TIME: u32 = 10;

/// A state with this much padding is not hashed every second.
const LARGE: usize = 300_000;

/// A sum, in which a test can plant an error on each replica.
#[derive(Default, Serialize, Deserialize)]
struct Ledger {
    sum: u64,
    padding: String,
    /// The next `Add` of this replica adds this too.
    #[serde(skip)]
    error: Cell<u64>,
}

#[derive(Serialize, Deserialize)]
enum Entry {
    Add,
    /// Like `Add`, with a reply that shows nothing.
    AddQuietly,
    /// Has the error only in its reply.
    Report,
    Pad(usize),
}

impl StateMachine for Ledger {
    const NAME: &'static str = "ledger";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Entry;
    type Reply = u64;
    /// An error to plant.
    type Query = Option<u64>;
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, entry: Entry) -> u64 {
        match entry {
            Entry::Add | Entry::AddQuietly => self.sum += 1 + self.error.take(),
            Entry::Report => return self.error.take(),
            Entry::Pad(bytes) => self.padding = "x".repeat(bytes),
        }
        if matches!(entry, Entry::Add) { self.sum } else { 0 }
    }

    fn query(&self, error: Option<u64>) -> u64 {
        self.error.set(error.unwrap_or(self.error.get()));
        self.sum
    }
}

struct Scene {
    cluster: VirtualCluster,
    admin: Client,
    /// A client for each node, which calls no other.
    via: Vec<Client>,
}

impl Scene {
    async fn of_three(padding: usize) -> Self {
        Self::start(voters(3), padding, 1, |_| {}).await
    }

    async fn start(
        members: Membership,
        padding: usize,
        seed: u64,
        change: impl Fn(&mut ClusterSpec),
    ) -> Self {
        let mut spec = ClusterSpec::of::<Ledger>(members);
        change(&mut spec);
        let mut scene = Self::with(spec, seed).await;
        scene.run(Entry::Pad(padding)).await;
        scene.pass(1).await;
        scene
    }

    async fn with(spec: ClusterSpec, seed: u64) -> Self {
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) = VirtualCluster::new(spec, seed, trace, |_| NoCheckers).unwrap();
        let mut via = Vec::new();
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
            via.push(cluster.client_with_timeout(node.0, Some(node), 2 * SECOND).unwrap());
        }
        let mut scene = Scene { admin: cluster.admin().unwrap(), cluster, via };
        scene.pass(3).await;
        scene
    }

    async fn pass(&mut self, seconds: u32) {
        assert_eq!(self.cluster.run_until(Instant::now() + seconds * SECOND).await, Ok(None));
    }

    async fn run(&self, entry: Entry) {
        self.admin.execute_as::<Ledger>(&entry).await.unwrap();
    }

    /// Runs an entry, which has these errors on node 1, node 2 and so on.
    async fn run_with(&self, errors: &[u64], entry: Entry) {
        for (client, error) in self.via.iter().zip(errors).filter(|(_, error)| **error > 0) {
            client.query_as::<Ledger>(&Some(*error), ReadLevel::Linearizable).await.unwrap();
        }
        self.run(entry).await;
    }

    /// The sum that each replica serves.
    async fn sums(&self) -> Vec<Option<u64>> {
        let mut sums = Vec::new();
        for NodeId(node) in self.cluster.replicas() {
            let read = self.via[node as usize - 1].query_as::<Ledger>(&None, ReadLevel::Stale);
            sums.push(read.await.ok().map(|read| read.answer));
        }
        sums
    }

    async fn status(&self, node: u64) -> NodeStatus {
        self.admin.status(NodeId(node)).await.unwrap()
    }

    async fn finding(&self, node: u64) -> Option<(Severity, String)> {
        let mut findings = self.status(node).await.findings.into_iter();
        let finding = findings.find(|finding| finding.symptom == Symptom::ReplicaDiffers)?;
        Some((finding.severity, finding.text))
    }

    async fn snapshot(&mut self, node: u64) {
        self.admin.take_snapshot(NodeId(node)).await.unwrap();
        self.pass(1).await;
    }

    /// A replay would not have the planted error, so the node first saves its live state.
    async fn restart(&mut self, node: u64) {
        self.snapshot(node).await;
        self.cluster.crash(NodeId(node));
        self.cluster.start(NodeId(node)).unwrap();
    }

    async fn lead_by(&mut self, node: u64) {
        let leader = self.admin.leader().await.unwrap();
        if leader != NodeId(node) {
            assert_eq!(self.admin.transfer(leader, Some(NodeId(node))).await, Ok(NodeId(node)));
        }
    }

    async fn keep(&mut self, node: u64) -> Vec<KeepProgress> {
        let admin = self.admin.clone();
        let call = KeepCall::prepare(&admin, NodeId(node)).await.unwrap();
        for _ in 0..60 {
            let progress = call.send().await.unwrap();
            if !progress.is_empty() && !progress.iter().any(|(_, progress)| progress.is_busy()) {
                return progress.into_iter().map(|(_, progress)| progress).collect();
            }
            self.pass(1).await;
        }
        panic!("the order does not end: {:?}", call.send().await);
    }

    /// All replicas serve this sum without a finding or an alarm, also after their restarts.
    async fn assert_healthy(&mut self, sum: u64) {
        let replicas = self.cluster.replicas();
        assert_eq!(self.sums().await, vec![Some(sum); replicas.len()]);
        self.pass(STOP_TIME).await;
        for node in &replicas {
            let status = self.status(node.0).await;
            assert_eq!((status.alarms, status.differing), (vec![], vec![]), "{node}");
            self.cluster.crash(*node);
            self.cluster.start(*node).unwrap();
        }
        self.pass(3).await;
        self.run(Entry::Add).await;
        self.pass(STOP_TIME).await;
        assert_eq!(self.sums().await, vec![Some(sum + 1); replicas.len()]);
    }
}

fn voters(count: u64) -> Membership {
    Membership::of_voters((1..=count).map(|id| (NodeId(id), node_address(NodeId(id))))).unwrap()
}

#[test]
#[ignore = "slow"]
fn an_odd_leader_hands_over_and_stays_stopped_across_restarts_until_a_state_is_kept() {
    for padding in [0, LARGE] {
        in_virtual_time(async {
            let mut scene = Scene::of_three(padding).await;
            scene.lead_by(2).await;
            scene.run_with(&[0, 10, 0], Entry::Add).await;
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.sums().await, [Some(1), None, Some(1)]);
            assert_ne!(scene.admin.leader().await, Ok(NodeId(2)));
            assert!(scene.via[1].execute_as::<Ledger>(&Entry::Add).await.is_err());
            let (severity, text) = scene.finding(2).await.unwrap();
            assert_eq!(severity, Severity::Unready);
            assert!(text.contains("replicas keep NODE"), "{text}");

            scene.restart(2).await;
            assert_eq!(scene.sums().await, [Some(1), None, Some(1)]);
            // The stopped replica still votes, and does not count against the remaining one.
            scene.cluster.crash(NodeId(3));
            scene.run(Entry::Add).await;
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.sums().await, [Some(2), None, None]);
            scene.cluster.start(NodeId(3)).unwrap();
            scene.pass(3).await;

            assert_eq!(scene.keep(1).await, [KeepProgress::Agrees; 3]);
            scene.assert_healthy(2).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn without_a_majority_all_replicas_stop() {
    let with_witness = voters(2).added(MemberRole::Witness, node_address(NodeId(3))).unwrap();
    for (members, errors) in [(voters(3), &[10, 20, 30][..]), (with_witness, &[10, 20])] {
        in_virtual_time(async {
            let mut scene = Scene::start(members, 0, 1, |_| {}).await;
            scene.run_with(errors, Entry::AddQuietly).await;
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.sums().await, vec![None; errors.len()]);
            for client in &scene.via {
                assert!(client.execute_as::<Ledger>(&Entry::Add).await.is_err());
            }
            assert_eq!(scene.keep(2).await, vec![KeepProgress::Agrees; errors.len()]);
            scene.assert_healthy(21).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn two_replicas_stop_until_the_third_confirms_one() {
    for padding in [0, LARGE] {
        in_virtual_time(async {
            let mut scene = Scene::of_three(padding).await;
            scene.cluster.crash(NodeId(3));
            scene.pass(3).await;
            scene.run_with(&[10], Entry::Add).await;
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.sums().await, [None; 3]);
            scene.cluster.start(NodeId(3)).unwrap();
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.sums().await, [None, Some(1), Some(1)]);
        });
    }
}

#[test]
fn a_large_state_with_equal_replies_stops_after_a_snapshot() {
    in_virtual_time(async {
        let mut scene = Scene::of_three(LARGE).await;
        scene.lead_by(1).await;
        scene.run_with(&[0, 0, 10], Entry::AddQuietly).await;
        scene.pass(1).await;
        for node in 1..=3 {
            scene.snapshot(node).await;
        }
        scene.pass(STOP_TIME).await;
        assert_eq!(scene.sums().await, [Some(1), Some(1), None]);
    });
}

#[test]
fn other_replies_stop_nothing() {
    for padding in [0, LARGE] {
        in_virtual_time(async {
            let mut scene = Scene::of_three(padding).await;
            scene.run_with(&[10, 20, 30], Entry::Report).await;
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.sums().await, [Some(0); 3]);
            let status = scene.status(1).await;
            assert!(!status.alarms.is_empty());
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.status(1).await.next, status.next, "the comparisons have ended");
        });
    }
}

#[test]
fn a_node_that_allows_differences_serves_with_a_finding_and_takes_a_kept_state() {
    in_virtual_time(async {
        let allow = |spec: &mut ClusterSpec| spec.settings.allow_differences = true;
        let mut scene = Scene::start(voters(3), 0, 1, allow).await;
        scene.run_with(&[10], Entry::Add).await;
        scene.pass(STOP_TIME).await;
        assert_eq!(scene.sums().await, [Some(11), Some(1), Some(1)]);
        assert_eq!(scene.finding(1).await.unwrap().0, Severity::Fault);
        assert_eq!(scene.keep(2).await, [KeepProgress::Agrees; 3]);
        scene.assert_healthy(1).await;
    });
}

#[test]
#[ignore = "slow"]
fn before_the_switch_a_difference_holds_it_and_stops_nothing() {
    in_virtual_time(async {
        let mut scene = Scene::start(voters(3), 0, 1, |spec| {
            spec.upgrades = true;
            spec.settings.hold_upgrade = true;
        })
        .await;
        scene.run_with(&[10], Entry::Add).await;
        scene.pass(STOP_TIME).await;
        for node in 1..=3 {
            scene.cluster.settings(NodeId(node)).hold_upgrade = false;
            scene.restart(node).await;
            scene.pass(STOP_TIME).await;
        }
        assert_eq!(scene.sums().await, [Some(11), Some(1), Some(1)]);
        assert!(scene.finding(1).await.unwrap().1.contains("holds the switch"));
        assert!(!scene.status(2).await.versions.cluster_framework.stops_differing_replicas());

        scene.cluster.settings(NodeId(1)).allow_differences = true;
        scene.restart(1).await;
        scene.pass(STOP_TIME).await;
        assert_eq!(scene.keep(2).await, [KeepProgress::Agrees; 3]);
        assert_eq!(scene.sums().await, [Some(1); 3]);
    });
}

#[test]
#[ignore = "slow"]
fn a_lagging_replica_fetches_no_state_that_has_stopped() {
    in_virtual_time(async {
        let trim_all = |spec: &mut ClusterSpec| {
            spec.file.snapshots.keep = 1;
            spec.settings.catch_up_bytes = Some(0);
        };
        let mut scene = Scene::start(voters(3), 0, 1, trim_all).await;
        scene.cluster.crash(NodeId(3));
        scene.pass(3).await;
        scene.run_with(&[10, 20], Entry::Add).await;
        scene.pass(STOP_TIME).await;
        scene.snapshot(1).await;
        scene.snapshot(2).await;
        scene.cluster.start(NodeId(3)).unwrap();
        scene.pass(2 * STOP_TIME).await;
        assert_eq!(scene.sums().await[..2], [None; 2]);
        assert!(scene.status(3).await.next < scene.status(1).await.next);

        assert_eq!(scene.keep(2).await, [KeepProgress::Agrees; 3]);
        scene.assert_healthy(21).await;
    });
}

/// A replay lacks the error, so each replica with the kept state must have saved it. That includes
/// those that have never stopped.
#[test]
#[ignore = "slow"]
fn all_nodes_start_again_right_after_a_state_is_kept() {
    for (padding, errors) in
        [(0, [10, 10, 0]), (LARGE, [10, 10, 0]), (0, [10; 3]), (LARGE, [10; 3])]
    {
        in_virtual_time(async {
            let mut scene = Scene::of_three(padding).await;
            scene.run_with(&errors, Entry::Add).await;
            scene.pass(STOP_TIME).await;
            assert_eq!(scene.keep(1).await, [KeepProgress::Agrees; 3]);
            for node in scene.cluster.nodes() {
                scene.cluster.crash(node);
                scene.cluster.start(node).unwrap();
            }
            scene.pass(3).await;
            scene.assert_healthy(11).await;
        });
    }
}

/// Each run has another size of cluster and state, other links, errors and restarts, and another
/// kept node. Commands continue during the order.
#[test]
#[ignore = "slow"]
fn any_state_can_be_kept() {
    for seed in 0..short_or_full(6, 300) {
        in_virtual_time(async {
            let mut random = Random::new(seed);
            let count = 2 + random.below(4);
            let padding = [0, LARGE][random.below(2) as usize];
            let mut scene = Scene::start(voters(count), padding, seed, |spec| {
                spec.file.snapshots.every_bytes = [1000, 1 << 20][seed as usize % 2];
            })
            .await;
            let round_trip = Duration::from_millis([1, 20, 200][random.below(3) as usize]);
            scene.cluster.set_links(LinkProfile::of(round_trip));
            scene.pass(3).await;
            let errors = Vec::from_iter((0..count).map(|_| 1_000_000 * random.below(3)));
            scene.run_with(&errors, Entry::Add).await;
            scene.pass(STOP_TIME).await;
            scene.restart(1 + random.below(count)).await;
            scene.pass(3).await;
            let mut served = Vec::from_iter(scene.sums().await.into_iter().flatten());
            served.dedup();
            assert!(served.len() <= 1, "seed {seed}: {served:?}");

            let client = scene.cluster.client(0, None).unwrap();
            let load = actix_rt::spawn(async move {
                loop {
                    client.execute_as::<Ledger>(&Entry::Add).await.ok();
                    tokio::time::sleep(SECOND / 10).await;
                }
            });
            let kept = random.below(count);
            let progress = scene.keep(1 + kept).await;
            assert_eq!(progress, vec![KeepProgress::Agrees; count as usize], "seed {seed}");
            load.abort();
            scene.pass(3).await;
            let sum = scene.sums().await[0].unwrap();
            assert_eq!(sum - sum % 1_000_000, errors[kept as usize], "seed {seed}");
            scene.assert_healthy(sum).await;
        });
    }
}

/// Writes its value with an empty field on every second replica, as during the rollout of that
/// field.
struct Seats;

impl KvService for Seats {
    const NAME: &'static str = "seats";
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(keys: &mut KvTransaction, _: &mut Context<'_>, (): ()) -> Result<(), ServiceRefusal> {
        thread_local!(static HAS_FIELD: Cell<bool> = const { Cell::new(false) });
        if HAS_FIELD.replace(!HAS_FIELD.get()) {
            keys.put_as("seat", &json!({"row": 3, "note": null}))
        } else {
            keys.put_as("seat", &json!({"row": 3}))
        }
    }

    fn query(_: &KvReader, _: &QueryContext, (): ()) -> Result<(), ServiceRefusal> {
        Ok(())
    }
}

#[test]
fn a_new_empty_field_in_a_stored_value_stops_nothing() {
    type Store = OnDisk<KvStore<Seats>>;
    in_virtual_time(async {
        let mut scene = Scene::with(ClusterSpec::of::<Store>(voters(3)), 1).await;
        scene.admin.execute_as::<Store>(&()).await.unwrap();
        scene.pass(STOP_TIME).await;
        for node in 1..=3 {
            scene.snapshot(node).await;
        }
        scene.pass(STOP_TIME).await;
        for node in 1..=3 {
            let alarms = scene.status(node).await.alarms;
            assert!(alarms.iter().all(|alarm| alarm.starts_with("the replies")), "{alarms:?}");
        }
    });
}

#[test]
fn an_order_ends_for_databases_that_agree() {
    type Store = OnDisk<KvStore<Seats>>;
    in_virtual_time(async {
        let mut scene = Scene::with(ClusterSpec::of::<Store>(voters(3)), 1).await;
        scene.admin.execute_as::<Store>(&()).await.unwrap();
        assert_eq!(scene.keep(1).await, [KeepProgress::Agrees; 3]);
    });
}
