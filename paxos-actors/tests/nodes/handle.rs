//! Nodes that run in the background of a tokio or actix program.

#[path = "../../examples/own_detector.rs"]
#[allow(dead_code, reason = "its main is not called here")]
mod own_detector;

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::{Actor, Handler};
use paxos_actors::client::{ClientError, TopicFilter, Watched};
use paxos_actors::config::StartError;
use paxos_actors::driver::{MemberRole, NodeStep};
use paxos_actors::election::{ElectionPolicy, Leadership};
use paxos_actors::node::{Failure, Published};
use paxos_actors::service::{IdempotencyKey, Position};
use paxos_actors::{Client, NodeHandle, NodeId};
use paxos_core::{LearnerMessage, Message, RoleKind};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use self::own_detector::LongestSilence;
use crate::election_policy::HighestNodeLeads;
use crate::own_service::fixtures::web::answer;
use crate::sum::Sum;
use crate::support::{Cluster, addresses, until};

async fn spawn(cluster: &Cluster, node: u64) -> NodeHandle {
    // The future can move to another thread.
    tokio::spawn(cluster.builder::<Sum>(node).spawn()).await.unwrap().unwrap()
}

fn voter_and_learner() -> Cluster {
    Cluster::init_with::<Sum>(2, |options| options.learners = options.addresses.split_off(1))
}

async fn promote(admin: &Client, node: NodeId) {
    until("the promotion is chosen", async || {
        let Ok(report) = admin.members().await else { return false };
        let Ok(promoted) = report.membership.with_role(node, MemberRole::Voter) else {
            return true;
        };
        admin.reconfigure(report.from, promoted).await.is_ok()
    })
    .await;
}

/// Adds 1 once, however long an election takes.
async fn add(client: &Client, key: &str) -> u64 {
    let mut sum = None;
    until("the command runs", async || {
        sum = client.execute_once_as::<Sum>(IdempotencyKey::new(key, b""), &1).await.ok();
        sum.is_some()
    })
    .await;
    sum.unwrap()
}

async fn next<T>(receiver: &mut UnboundedReceiver<T>) -> T {
    timeout(Duration::from_secs(60), receiver.recv()).await.unwrap().unwrap()
}

/// Reports the number of a task when the task is dropped.
struct Cancelled(UnboundedSender<u64>, u64);

impl Drop for Cancelled {
    fn drop(&mut self) {
        self.0.send(self.1).ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_leadership_runs_the_task_with_a_higher_number_and_cancels_it() {
    let cluster = Cluster::init::<Sum>(3);
    let ((starts, mut started), (ends, mut ended)) = (unbounded_channel(), unbounded_channel());
    let (mut nodes, mut tasks) = (Vec::new(), Vec::new());
    for id in 1..=3 {
        let (node, starts, ends) = (spawn(&cluster, id).await, starts.clone(), ends.clone());
        tasks.push(node.while_leader(move |number| {
            starts.send((NodeId(id), number)).unwrap();
            let cancelled = Cancelled(ends.clone(), number);
            async move {
                let _until_cancelled = cancelled;
                std::future::pending().await
            }
        }));
        nodes.push(node);
    }
    let (first, number) = next(&mut started).await;
    let admin = &cluster.admin;
    until("leadership moves", async || {
        let Ok(leader) = admin.leader().await else { return false };
        leader != first || admin.transfer(leader, None).await.is_ok()
    })
    .await;
    while next(&mut ended).await != number {}
    assert!(next(&mut started).await.1 > number);

    for (node, task) in nodes.into_iter().zip(tasks) {
        node.clone().stop().await;
        task.await.unwrap();
        assert_matches!(*node.failed().await, Failure::Stopped);
        assert_eq!(*node.leadership().borrow(), Leadership::default());
        assert_eq!(node.client().execute_as::<Sum>(&1).await, Err(ClientError::Closed));
    }
}

#[tokio::test]
async fn a_stopped_aborted_or_dropped_node_frees_its_folder_and_keeps_its_data() {
    let cluster = Cluster::init::<Sum>(1);
    let node = spawn(&cluster, 1).await;
    assert_eq!(add(&node.client(), "a").await, 1);
    assert_matches!(cluster.builder::<Sum>(1).spawn().await, Err(StartError::Lock(_)));
    node.stop().await;

    let node = spawn(&cluster, 1).await;
    assert_eq!(add(&node.client(), "b").await, 2);
    node.abort();
    node.stop().await;

    let mut leadership = spawn(&cluster, 1).await.leadership();
    while leadership.changed().await.is_ok() {}
    let node = spawn(&cluster, 1).await;
    assert_eq!(
        add(&Client::from_cluster_file(cluster.path("cluster.toml")).unwrap(), "c").await,
        3
    );
    node.stop().await;
}

#[tokio::test]
async fn a_failure_reaches_every_clone_and_ends_the_waiting_calls() {
    let cluster = Cluster::init::<Sum>(1);
    let fails = |step: &NodeStep<'_>| assert!(!matches!(step, NodeStep::Applied { .. }));
    let node = cluster.builder::<Sum>(1).observer(fails).spawn().await.unwrap();
    let mut watcher =
        node.client().watch(vec![TopicFilter::Prefix(String::new())], Position::default());
    assert_matches!(*node.clone().failed().await, Failure::Actor(_));
    assert_eq!(watcher.next().await, Err(ClientError::Closed));
    node.stop().await;
    assert_matches!(*node.failed().await, Failure::Actor(_));
    spawn(&cluster, 1).await.stop().await;
}

#[tokio::test]
async fn a_handle_its_client_and_its_options_survive_a_promotion() {
    let cluster = voter_and_learner();
    let (voter, votes) = (spawn(&cluster, 1).await, Arc::new(AtomicU64::new(0)));
    let counted = votes.clone();
    let count_votes = move |step: &NodeStep<'_>| {
        if let NodeStep::Sent(sent) = step
            && matches!(sent.message, Message::Learner(LearnerMessage::Accepted { .. }))
        {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    };
    let learner = cluster.builder::<Sum>(2).http(([127, 0, 0, 1], 0).into()).observer(count_votes);
    let node = learner.spawn().await.unwrap();
    let (client, mut leadership) = (node.client(), node.leadership());
    assert_eq!(add(&client, "before").await, 1);
    let mut watcher = client.watch(vec![TopicFilter::Exact("sum".into())], Position::default());
    watcher.next().await.unwrap();
    // A node that has missed a snapshot meanwhile reports `Lagged` first.
    let next_event = tokio::spawn(async move {
        while !matches!(watcher.next_as::<u64>().await.unwrap(), Watched::Event { event: 2.., .. })
        {
        }
    });
    let graph = node.graph();

    promote(&cluster.admin, NodeId(2)).await;
    until("it hosts an acceptor", async || {
        client.status(NodeId(2)).await.is_ok_and(|it| it.hosts.contains(&RoleKind::Acceptor))
    })
    .await;

    assert_eq!(add(&client, "after").await, 2);
    assert_eq!(add(&client, "later").await, 3);
    next_event.await.unwrap();
    assert!(graph.has_changed().unwrap() && graph.borrow().contains("acceptor, proposer"));
    until("the observer sees votes", async || votes.load(Ordering::Relaxed) > 0).await;
    assert!(
        answer(200, node.http_address().unwrap(), "GET /metrics", "")
            .await
            .contains("paxos_leader")
    );
    let admin = &cluster.admin;
    until("it leads", async || {
        admin.transfer(NodeId(1), Some(NodeId(2))).await.ok();
        leadership.borrow_and_update().fencing_number.is_some()
    })
    .await;
    node.stop().await;
    voter.stop().await;
}

#[tokio::test]
async fn the_http_port_stays_open_while_a_promoted_node_restarts() {
    let cluster = voter_and_learner();
    let voter = spawn(&cluster, 1).await;
    let port = std::sync::Arc::new(std::sync::OnceLock::new());
    let known = port.clone();
    let (report, mut connected) = unbounded_channel();
    // A start calls this before it has an HTTP server.
    let connect = move |election| {
        if let Some(address) = known.get() {
            report.send(std::net::TcpStream::connect::<std::net::SocketAddr>(*address)).ok();
        }
        election
    };
    let builder = cluster.builder::<Sum>(2).http(([127, 0, 0, 1], 0).into());
    let learner = builder.election_policy(connect).spawn().await.unwrap();
    port.set(learner.http_address().unwrap()).unwrap();
    add(&learner.client(), "before").await;
    promote(&cluster.admin, NodeId(2)).await;
    connected.recv().await.unwrap().unwrap();
    tokio::join!(voter.stop(), learner.stop());
    assert!(std::net::TcpStream::connect(learner.http_address().unwrap()).is_err());
}

#[tokio::test]
async fn a_node_that_cannot_restart_after_its_promotion_fails() {
    let cluster = voter_and_learner();
    let (voter, learner) = (spawn(&cluster, 1).await, spawn(&cluster, 2).await);
    add(&learner.client(), "before").await;
    std::fs::write(cluster.path("node-2/settings.toml"), "color = 1").unwrap();
    promote(&cluster.admin, NodeId(2)).await;
    let failure = learner.failed().await;
    assert!(matches!(*failure, Failure::Restart(_)) && failure.to_string().contains("color"));
    voter.abort();
}

#[tokio::test]
async fn a_node_with_an_own_policy_and_detector_serves_http() {
    let cluster = Cluster::init::<Sum>(3);
    let mut nodes = Vec::new();
    for me in [1, 2, 3].map(NodeId) {
        let builder = cluster.builder::<Sum>(me.0).http(([127, 0, 0, 1], 0).into());
        let builder = builder.election_policy(move |election| HighestNodeLeads { me, election });
        nodes.push(builder.detector(LongestSilence::default()).spawn().await.unwrap());
    }
    let known = *nodes[0].leadership().wait_for(|it| it.leader.is_some()).await.unwrap();
    assert_eq!((known.leader, known.fencing_number), (Some(NodeId(3)), None));
    let server = nodes[0].http_address().unwrap();
    until("the metrics name it", async || {
        answer(200, server, "GET /metrics", "").await.contains("paxos_leader 3\n")
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn the_detector_of_the_example_suspects_a_frozen_leader() {
    let home = tempfile::tempdir().unwrap();
    let changes = own_detector::run(home.path(), addresses(3)).await.unwrap();
    assert!(changes.contains("was silent for longer than its limit"), "{changes}");
}

#[tokio::test]
async fn mistakes_get_an_error_instead_of_a_panic() {
    let cluster =
        Cluster::init_with::<Sum>(1, |it| it.preset.election.policy = ElectionPolicy::External);
    let spawned = cluster.builder::<Sum>(1).detector(LongestSilence::default()).spawn().await;
    assert_matches!(spawned, Err(StartError::TwoDetectors));
    assert_matches!(cluster.builder::<Sum>(2).spawn().await, Err(StartError::NoSuchNode { .. }));
}

#[tokio::test]
async fn a_node_with_two_detectors_or_none_does_not_start() {
    for (policy, setting, has_own, error) in [
        (ElectionPolicy::External, "chen", false, "has policy = \"external\""),
        (ElectionPolicy::Fixed, "phi", true, "brings its own detector"),
        (ElectionPolicy::Fixed, "own", false, "brings no detector"),
    ] {
        let cluster = Cluster::init_with::<Sum>(1, |it| it.preset.election.policy = policy);
        let settings = toml::from_str(&format!("detector = \"{setting}\"")).unwrap();
        let mut builder = cluster.builder::<Sum>(1).settings(settings);
        if has_own {
            builder = builder.detector(LongestSilence::default());
        }
        let refusal = builder.spawn().await.err().unwrap().to_string();
        assert!(refusal.contains("settings.toml") && refusal.contains(error), "{refusal}");
    }
}

/// An actor of an application, which passes on what it receives.
struct Listener(UnboundedSender<Leadership>, UnboundedSender<u64>);

impl Actor for Listener {
    type Context = actix::Context<Self>;
}

impl Handler<Leadership> for Listener {
    type Result = ();

    fn handle(&mut self, leadership: Leadership, _: &mut Self::Context) {
        self.0.send(leadership).unwrap();
    }
}

impl Handler<Published<u64>> for Listener {
    type Result = ();

    fn handle(&mut self, published: Published<u64>, _: &mut Self::Context) {
        let Ok(Watched::Event { event, .. }) = published.watched else { panic!("{published:?}") };
        self.1.send(event).unwrap();
    }
}

#[actix_rt::test]
async fn an_actor_receives_leadership_and_events_until_the_node_stops() {
    let cluster = Cluster::init::<Sum>(1);
    let node = spawn(&cluster, 1).await;
    let ((changes, mut changed), (events, mut published)) =
        (unbounded_channel(), unbounded_channel());
    let actor = Listener(changes, events).start();
    let topics = vec![TopicFilter::Exact("sum".into())];
    let subscriptions = [
        node.subscribe_leadership(actor.clone().recipient()),
        node.subscribe_events(topics, Position::default(), actor.recipient()),
    ];
    while next(&mut changed).await.fencing_number.is_none() {}
    for key in ["a", "b", "c"] {
        assert_eq!(add(&node.client(), key).await, next(&mut published).await);
    }
    node.stop().await;
    while next(&mut changed).await.leader.is_some() {}
    for subscription in subscriptions {
        subscription.await.unwrap();
    }
}
