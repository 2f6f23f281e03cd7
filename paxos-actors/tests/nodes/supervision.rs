//! A node restarts with the same handle after a panic, and names a hook that keeps failing.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use paxos_actors::client::{ClientError, TopicFilter};
use paxos_actors::node::{Failure, HealthFinding, Severity, Symptom};
use paxos_actors::service::Position;
use paxos_actors::{Context, Encoding, NodeOf, StateMachine, Time};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

use crate::own_service::fixtures::assert_says;
use crate::support::{Cluster, until};

const PATIENCE: Duration = Duration::from_secs(60);

static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
static RELEASED: OnceLock<()> = OnceLock::new();
static CACHE: Mutex<()> = Mutex::new(());

/// A sum. Unless it is corrected, its timer and its migration panic.
#[derive(Default, Serialize, Deserialize)]
struct Faulty<const VERSION: u32 = 1, const IS_CORRECTED: bool = false> {
    sum: u64,
    due: Option<Time>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add,
    AddAndPanic,
    AddByTimer,
    /// Its first run panics, and each later one waits for [`RELEASED`].
    PanicAndThenHang,
    /// Takes [`CACHE`]. With `true`, it panics under that lock.
    UseCache(bool),
}

impl<const VERSION: u32, const IS_CORRECTED: bool> StateMachine for Faulty<VERSION, IS_CORRECTED> {
    const NAME: &'static str = "faulty";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = VERSION;
    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> u64 {
        if matches!(command, Command::AddByTimer) {
            self.due = Some(context.time.after(Duration::from_millis(200)));
            return self.sum;
        }
        if matches!(command, Command::PanicAndThenHang) {
            assert!(HAS_PANICKED.swap(true, Ordering::Relaxed), "a planted panic");
            RELEASED.wait();
            return self.sum;
        }
        if let Command::UseCache(panics) = command {
            let _held = CACHE.lock().unwrap();
            assert!(!panics, "a planted panic");
            return self.sum;
        }
        self.sum += 1;
        context.publish("sums", &self.sum);
        assert!(matches!(command, Command::Add), "a planted panic");
        self.sum
    }

    fn query(&self, (): ()) -> u64 {
        self.sum
    }

    fn next_deadline(&self) -> Option<Time> {
        self.due
    }

    fn on_timer(&mut self, _: &mut Context<'_>) {
        self.sum += 1;
        self.due = None;
        assert!(IS_CORRECTED, "a secret of the timer");
    }

    fn on_upgrade(&mut self, _: &mut Context<'_>, _: u32) {
        self.sum += 100;
        assert!(IS_CORRECTED, "a secret of the migration");
    }
}

async fn spawn_all<S: StateMachine>(cluster: &Cluster) -> Vec<NodeOf<S>> {
    let mut nodes = Vec::new();
    for id in cluster.file.nodes.keys() {
        let builder = cluster.builder::<S>(id.0).restart_after_panics();
        nodes.push(builder.spawn_typed().await.unwrap().with_timeout(PATIENCE));
    }
    nodes
}

async fn stop_all<S: StateMachine>(nodes: Vec<NodeOf<S>>) {
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_watchers_and_leader_tasks_continue_across_a_drop() {
    let cluster = Cluster::init::<Faulty>(3);
    let nodes = spawn_all::<Faulty>(&cluster).await;
    let (starts, mut started) = unbounded_channel();
    for node in &nodes {
        let starts = starts.clone();
        tokio::spawn(node.lead(async move |_, fence| starts.send(fence).unwrap()));
    }
    let client = nodes[0].client();
    let mut sums = client.watch::<u64>([TopicFilter::Exact("sums".into())], Position::default());
    assert_eq!(client.execute(&Command::Add).await, Ok(1));
    let first_fence = timeout(PATIENCE, started.recv()).await.unwrap().unwrap();

    assert_eq!(client.execute(&Command::AddAndPanic).await, Err(ClientError::Dropped));
    for (sum, node) in (2..).zip(&nodes) {
        assert_eq!(node.client().execute(&Command::Add).await, Ok(sum));
    }
    for sum in 1..=4 {
        assert_eq!(timeout(PATIENCE, sums.next()).await.unwrap().unwrap().unwrap().event, sum);
    }
    assert!(timeout(PATIENCE, started.recv()).await.unwrap().unwrap() > first_fence);
    until("the node is ready", async || nodes[0].readiness().await.is_ok()).await;
    nodes[0].stop().await;
    assert!(matches!(*nodes[0].failed().await, Failure::Stopped));
    stop_all(nodes).await;
}

#[actix_rt::test]
async fn the_setting_restarts_a_node() {
    let cluster = Cluster::init::<Faulty>(1);
    fs::write(cluster.folder(1).join("settings.toml"), "restart_after_panics = true").unwrap();
    let node = cluster.builder::<Faulty>(1).spawn_typed().await.unwrap().with_timeout(PATIENCE);
    assert_eq!(node.client().execute(&Command::AddAndPanic).await, Err(ClientError::Dropped));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poisoned_static_ends_the_handle_and_no_valid_command_is_dropped() {
    let cluster = Cluster::init::<Faulty>(1);
    // A new process has new statics.
    let new_process = async || {
        CACHE.clear_poison();
        spawn_all::<Faulty>(&cluster).await.remove(0)
    };
    let await_end = async |node: NodeOf<Faulty>| {
        let failure = timeout(PATIENCE, node.failed()).await.unwrap();
        assert_says(&failure, &["only a new process can continue", "PoisonError"]);
        node.stop().await;
    };
    let node = new_process().await;
    assert!(node.client().execute(&Command::UseCache(true)).await.is_err());
    await_end(node).await;

    // This process drops the failing command, and is then left with the poison.
    let node = new_process().await;
    assert_eq!(node.client().execute(&Command::Add).await, Ok(1));
    assert!(node.client().execute(&Command::UseCache(false)).await.is_err());
    await_end(node).await;

    let node = new_process().await;
    assert_eq!(node.client().execute(&Command::Add).await, Ok(2));
    assert_eq!(node.client().health().await.drops.count, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_that_hangs_fails_the_liveness_of_the_handle() {
    let cluster = Cluster::init::<Faulty>(1);
    fs::write(cluster.folder(1).join("settings.toml"), "blocked_after = \"300ms\"").unwrap();
    let node = spawn_all::<Faulty>(&cluster).await.remove(0);
    let client = node.client();
    let call = tokio::spawn(async move { client.execute(&Command::PanicAndThenHang).await });
    let mut found = None;
    until("the probe names the call", async || {
        found = node.readiness().await.err().filter(|finding| finding.severity == Severity::Stuck);
        found.is_some()
    })
    .await;
    assert_says(found.unwrap(), &["does not return (command 0 of slot "]);

    RELEASED.set(()).unwrap();
    assert_eq!(call.await.unwrap(), Ok(0));
    until("the node is ready", async || node.readiness().await.is_ok()).await;
    node.stop().await;
}

/// Waits until the probe, the metrics and an admin name the hook. Then corrects the program.
async fn assert_named_until_corrected<S, Corrected>(
    cluster: Cluster,
    nodes: Vec<NodeOf<S>>,
    hook: &str,
    sum: u64,
) where
    S: StateMachine,
    Corrected: StateMachine<Query = (), Answer = u64>,
{
    let is_hook = |finding: &HealthFinding| finding.symptom == Symptom::HookFails;
    let mut found = None;
    until("a probe names the hook", async || {
        for node in &nodes {
            found = found.take().or(node.readiness().await.err().filter(is_hook));
        }
        found.is_some()
    })
    .await;
    let finding = found.unwrap();
    assert_says(&finding, &[hook, "in slot ", "correct the service"]);
    assert!(!finding.to_string().contains("secret"), "{finding}");
    assert_eq!(finding.severity, Severity::Unready, "a new process would not help");

    let node = nodes.iter().find(|node| Some(node.id()) == finding.node).unwrap();
    let label = format!("hook=\"{hook}\"");
    until("a metric names the hook", async || {
        node.metrics().await.is_ok_and(|page| page.contains(&label))
    })
    .await;
    assert_says(node.backup(cluster.path("backup")).await.unwrap_err(), &[hook]);
    let admin = cluster.admin.clone().with_timeout(Duration::from_secs(2));
    until("an admin gets the panic", async || {
        let findings = admin.health().await.findings;
        findings.iter().any(|finding| is_hook(finding) && finding.to_string().contains("secret"))
    })
    .await;

    stop_all(nodes).await;
    // Another program file would ignore this record. Here it would cost a wait.
    for id in cluster.file.nodes.keys() {
        fs::remove_file(cluster.folder(id.0).join("data/failed-hook.json")).ok();
    }
    let corrected = spawn_all::<Corrected>(&cluster).await;
    for node in &corrected {
        until("the hook has run once", async || node.client().query(&()).await == Ok(sum)).await;
        until("the node is ready", async || node.readiness().await.is_ok()).await;
    }
    stop_all(corrected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_that_panics_is_named_and_a_correction_loses_nothing() {
    let cluster = Cluster::init::<Faulty>(3);
    let nodes = spawn_all::<Faulty>(&cluster).await;
    nodes[0].client().execute(&Command::Add).await.unwrap();
    // The timer can fail before the reply arrives.
    let client = nodes[0].client();
    let call = tokio::spawn(async move { client.execute(&Command::AddByTimer).await });
    assert_named_until_corrected::<_, Faulty<1, true>>(cluster, nodes, "on_timer", 2).await;
    call.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_panics_is_named_and_a_correction_loses_nothing() {
    let cluster = Cluster::init::<Faulty>(1);
    let nodes = spawn_all::<Faulty>(&cluster).await;
    nodes[0].client().execute(&Command::Add).await.unwrap();
    stop_all(nodes).await;
    let nodes = spawn_all::<Faulty<2>>(&cluster).await;
    assert_named_until_corrected::<_, Faulty<2, true>>(cluster, nodes, "on_upgrade", 101).await;
}
