//! The run of one seed: starts the nodes and the tasks, injects faults, and awaits the recovery.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::internal::LoggedCommand;
use paxos_actors::{Client, NodeHandle};
use paxos_core::internal::{Outcome, Replica, marks};
use paxos_core::{Configurations, Membership, NodeId, Random, StateMachine};
use paxos_machines::{
    ClusterSpec, Conditions, FaultCounts, FaultInjector, FaultKind, FaultPlan, Printed, Trace,
    VirtualCluster, in_virtual_time, node_address,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::deliveries::Deliveries;
use super::history::{History, OutsideWorld, seconds};
use super::{ClientStep, ClusterCheck, ClusterFault, Task, Workload};
use crate::finding::{Finding, FindingKind};
use crate::hooks::check_hooks;
use crate::invariant::{Condition, check_invariants};
use crate::json::{json_of_state, shown};
use crate::panics;
use crate::values;

/// Small, so that nodes restart from snapshots, and lagging nodes must fetch them.
const SNAPSHOT_BYTES: u64 = 2 << 10;

/// The longest pause of a client between two steps.
const CLIENT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// After the faults, the clients must end and the goals must hold within this time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);

/// Nodes compare their hashes every second, so they have raised any alarm after this time.
const COMPARISON_TIME: Duration = Duration::from_millis(2100);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run<S: StateMachine>(check: &ClusterCheck<S>, seed: u64) -> Result<(), Finding> {
    let voters = (1..=check.workload.nodes).map(|id| (NodeId(id), node_address(NodeId(id))));
    let mut spec = ClusterSpec::of::<S>(Membership::of_voters(voters).expect("there are voters"));
    spec.file.snapshots.every_bytes = SNAPSHOT_BYTES;
    spec.settings.commit_bytes = Some(SNAPSHOT_BYTES / 4);
    // A drop must not hide a bug, even if injected crashes hide the failures before it.
    spec.settings.never_drop = true;
    let mut finding = None;
    let ended = panics::catch(|| {
        let mut state = Reference {
            replica: Replica::new(Configurations::genesis(spec.genesis.clone())),
            invariants: &check.invariants,
            goals: &check.goals,
            finding: None,
            has_commands: false,
        };
        finding = in_virtual_time(run_cluster(&check.workload, spec, seed, &mut state));
        Ok(())
    });
    finding.map_or(ended, Err)
}

/// What a run needs of the types of the service.
trait StateCheck {
    /// Applies the values that nodes have applied, and checks the invariants.
    fn catch_up(&mut self, history: &Mutex<History>) -> Result<(), Finding>;

    /// Why the state has not reached its goals, or which effect still waits.
    fn missed_goal(&mut self, history: &Mutex<History>) -> Result<Option<String>, Finding>;

    /// Whether any command has run.
    fn has_commands(&self) -> bool;
}

/// A replica that follows the nodes.
struct Reference<'a, S> {
    replica: Replica<S>,
    invariants: &'a [Condition<'static, S>],
    goals: &'a [Condition<'static, S>],
    /// The replica stays at its first finding.
    finding: Option<Finding>,
    has_commands: bool,
}

impl<S: StateMachine> StateCheck for Reference<'_, S> {
    fn catch_up(&mut self, history: &Mutex<History>) -> Result<(), Finding> {
        while self.finding.is_none() {
            let Some((at, value)) = history.lock().next_value() else { break };
            let checked = panics::catch(|| {
                let applied = self.replica.apply(self.replica.next(), &value);
                let applied = applied.map_err(|error| values::unreadable("A command", error))?;
                self.has_commands |= applied.outcomes.iter().any(|outcome| match outcome {
                    Outcome::Replied(reply) => !marks::is_denial(reply),
                    _ => false,
                });
                history.lock().deliveries.on_slot(&self.replica);
                check_hooks(&mut self.replica)?;
                check_invariants(self.invariants, &mut self.replica)
            });
            if let Err(finding) = checked {
                let mut steps = history.lock().until(at);
                let line = |command: &LoggedCommand| format!("{:>9}  {command}", seconds(at));
                steps.extend(LoggedCommand::all_in::<S>(&value).iter().map(line));
                self.finding = Some(Finding { steps, ..finding });
            }
        }
        self.finding.clone().map_or(Ok(()), Err)
    }

    fn missed_goal(&mut self, history: &Mutex<History>) -> Result<Option<String>, Finding> {
        // An effect that waits may be the reason for a missed goal.
        if let Some(undelivered) = history.lock().deliveries.undelivered(&self.replica)? {
            return Ok(Some(undelivered));
        }
        let state = self.replica.machine();
        let Some(goal) = self.goals.iter().find(|goal| !goal.holds(state)) else {
            return Ok(None);
        };
        let state = shown(&json_of_state(&mut self.replica));
        Ok(Some(format!("the condition at {} is false.\n  state: {state}", goal.place)))
    }

    fn has_commands(&self) -> bool {
        self.has_commands
    }
}

/// The future is boxed, so that it is compiled once and not for each service.
fn run_cluster<'a>(
    workload: &'a Workload,
    spec: ClusterSpec,
    seed: u64,
    state: &'a mut dyn StateCheck,
) -> Pin<Box<dyn Future<Output = Option<Finding>> + 'a>> {
    Box::pin(async move {
        let trace = Trace::new(Printed::Nothing);
        let mut random = Random::new(seed);
        let monitor =
            |_| History::new(trace.clone(), Deliveries::new(workload.outboxes.clone(), seed));
        let (cluster, history) = VirtualCluster::new(spec, random.draw(), trace.clone(), monitor)
            .expect("a disk in memory can be formatted");
        let mut run =
            Run { cluster, history: history.clone(), state, random, nodes: Rc::default() };
        let ended = tokio::select! {
            biased;
            panic = first_panic() => Err(panic),
            ended = run.run(workload) => ended,
        };
        // A broken invariant may be the cause of all that follows.
        if let Err(finding) = run.state.catch_up(&history) {
            return Some(finding);
        }
        let mut history = history.lock();
        if let Some(finding) = ended.err() {
            history.fail(finding);
        }
        history.finding.take()
    })
}

struct Run<'a> {
    cluster: VirtualCluster,
    history: Arc<Mutex<History>>,
    state: &'a mut dyn StateCheck,
    random: Random,
    nodes: StartedNodes,
}

/// The latest start of each node.
type StartedNodes = Rc<RefCell<BTreeMap<NodeId, NodeHandle>>>;

/// How the calls of a client reach the cluster.
enum ClientPath {
    Network(Client),
    /// Each step runs within a random node, and ends if that node stops.
    WithinNode {
        identity: String,
        nodes: StartedNodes,
    },
}

impl ClientPath {
    async fn run(&self, step: &ClientStep, random: &mut Random) {
        let (identity, nodes) = match self {
            ClientPath::Network(client) => return step(client, random).await,
            ClientPath::WithinNode { identity, nodes } => (identity, nodes),
        };
        let nodes: Vec<_> = nodes.borrow().values().cloned().collect();
        let Some(node) = random.pick(nodes) else { return };
        let client = node.client().with_identity(identity.as_str());
        tokio::select! {
            biased;
            _ = node.failed() => {}
            () = step(&client, random) => {}
        }
    }
}

impl Run<'_> {
    async fn run(&mut self, workload: &Workload) -> Result<(), Finding> {
        self.start_nodes(workload).map_err(node_finding)?;
        let has_faults = Rc::new(Cell::new(true));
        let mut clients = self.start_clients(workload, &has_faults).map_err(node_finding)?;
        let plan = fault_plan(workload);
        let mut counts = FaultCounts::default();
        let injector = FaultInjector::new(&plan, &mut self.cluster, &mut self.random, &mut counts);
        injector.inject_faults().await.map_err(node_finding)?;
        has_faults.set(false);
        self.history.lock().deliveries.end_faults();
        if let Err(finding) = self.await_recovery(&mut clients).await {
            // Replicas that differ stop serving, which explains a lack of progress.
            let is_stuck = finding.kind == FindingKind::NoProgress;
            return Err(if is_stuck {
                self.check_alarms().await.err().unwrap_or(finding)
            } else {
                finding
            });
        }
        if !workload.clients.is_empty() && !self.state.has_commands() {
            let problem = "No command of a client has run, so nothing was checked. Print the \
                           errors of its calls, or look for the reason with `check`.";
            return Err(Finding::new(FindingKind::NoProgress, problem));
        }
        self.check_alarms().await
    }

    fn start_nodes(&mut self, workload: &Workload) -> Result<(), String> {
        let tasks = workload.node_tasks.clone();
        let history = self.history.clone();
        let nodes = self.nodes.clone();
        self.cluster.on_start(move |node| {
            nodes.borrow_mut().insert(node.id(), node.clone());
            for task in &tasks {
                let world = OutsideWorld { node: node.id(), history: history.clone() };
                let node = node.clone();
                let task = task(node.clone(), world);
                actix_rt::spawn(async move {
                    tokio::select! {
                        biased;
                        _ = node.failed() => {}
                        () = task => {}
                    }
                });
            }
        });
        self.cluster.nodes().into_iter().try_for_each(|node| self.cluster.start(node))
    }

    fn start_clients(
        &mut self,
        workload: &Workload,
        has_faults: &Rc<Cell<bool>>,
    ) -> Result<JoinSet<()>, String> {
        let mut clients = JoinSet::new();
        for (number, step) in (0..).zip(workload.clients.clone()) {
            let path = match workload.identities.get(&number).cloned() {
                None => ClientPath::Network(self.cluster.client(number, None)?),
                Some(name) if name.starts_with("client/") || name.starts_with("admin/") => {
                    ClientPath::Network(self.cluster.client_as(number, &name)?)
                }
                Some(identity) => ClientPath::WithinNode { identity, nodes: self.nodes.clone() },
            };
            let mut random = Random::new(self.random.draw());
            let has_faults = has_faults.clone();
            let steps: Task<'static> = Box::pin(async move {
                while has_faults.get() {
                    path.run(&step, &mut random).await;
                    sleep(random.duration_below(CLIENT_PAUSE_MAX)).await;
                }
            });
            clients.spawn_local(steps);
        }
        Ok(clients)
    }

    async fn await_recovery(&mut self, clients: &mut JoinSet<()>) -> Result<(), Finding> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            self.pass(POLL_INTERVAL).await?;
            while clients.try_join_next().is_some() {}
            let is_late = Instant::now() >= deadline;
            let missing = match (clients.is_empty(), self.state.missed_goal(&self.history)?) {
                (false, _) => Some("the last step of a client has not returned.".to_owned()),
                (true, Some(goal)) if !is_late => Some(goal),
                (true, goal) => self.unavailable().await.or(goal),
            };
            match missing {
                None => return Ok(()),
                Some(missing) if is_late => {
                    let seconds = RECOVERY_TIMEOUT.as_secs();
                    let problem = format!("{seconds} s after the last fault, {missing}");
                    return Err(Finding::new(FindingKind::NoProgress, problem));
                }
                Some(_) => {}
            }
        }
    }

    /// Why a node cannot serve a read, if one cannot.
    async fn unavailable(&self) -> Option<String> {
        for node in self.cluster.nodes() {
            let Some(client) = self.cluster.local_client(node) else {
                return Some(format!("node {} does not run.", node.0));
            };
            if let Err(error) = client.read_index().await {
                return Some(format!("node {} does not answer: {error}", node.0));
            }
        }
        None
    }

    async fn check_alarms(&mut self) -> Result<(), Finding> {
        self.pass(COMPARISON_TIME).await?;
        for (node, details) in self.cluster.admin().map_err(node_finding)?.statuses().await {
            let details = details.map_err(|error| node_finding(format!("{node}: {error}")))?;
            if let Some(alarm) = details.alarms.first() {
                return Err(node_finding(alarm.clone()));
            }
        }
        Ok(())
    }

    async fn pass(&mut self, duration: Duration) -> Result<(), Finding> {
        self.cluster.run_until(Instant::now() + duration).await.map_err(node_finding)?;
        self.state.catch_up(&self.history)
    }
}

/// The runtime catches the panics of tasks.
async fn first_panic() -> Finding {
    loop {
        match panics::first() {
            Some(finding) => return finding,
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

fn node_finding(problem: String) -> Finding {
    Finding::new(FindingKind::Node, format!("The cluster has a fault: {problem}"))
}

fn fault_plan(workload: &Workload) -> FaultPlan {
    let has_peers = workload.nodes > 1;
    // Excluded: faults of syncs, disks and members, because a service sees only the log, its
    // clients and its leaders. Also jumps of clocks, which break the promise of leases.
    let kind = |fault: &ClusterFault| match fault {
        ClusterFault::Crash => Some(FaultKind::Crash),
        ClusterFault::CrashAll => Some(FaultKind::CrashAll),
        ClusterFault::Pause => Some(FaultKind::Pause),
        ClusterFault::FullDisk => Some(FaultKind::DiskFull),
        ClusterFault::Partition => has_peers.then_some(FaultKind::Partition),
        ClusterFault::LeadershipTransfer => has_peers.then_some(FaultKind::LeadershipTransfer),
        ClusterFault::LossyNetwork => None,
    };
    let delay = Duration::from_millis(2);
    let jitter = Duration::from_millis(4);
    let lossy = Conditions { delay, jitter, loss: 20, duplication: 20, reordering: 20 };
    let is_lossy = workload.faults.contains(&ClusterFault::LossyNetwork);
    FaultPlan {
        kinds: workload.faults.iter().filter_map(kind).collect(),
        conditions: if is_lossy { lossy } else { Conditions::default() },
        slow_syncs: false,
        aims_at_leader: true,
        // Excluded: cut links of clients. `ClusterFault::Partition` is about links between nodes,
        // and clients lose replies in crashes.
        clients: 0,
        interval: Duration::from_secs(2),
        duration: Duration::from_secs(2),
        period: Duration::from_secs(10),
        round_trip: Duration::ZERO,
    }
}
