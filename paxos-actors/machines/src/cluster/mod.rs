//! A cluster in virtual time. Its nodes can be started, stopped, crashed and partitioned.

mod clients;
mod database;
mod faults;
mod links;
mod members;
mod monitor;
mod process;
mod spec;

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::config::{ClusterFile, NodeSettings, StartError};
use paxos_actors::driver::{NodeStep, Observer};
use paxos_actors::internal::{
    Clock, DataIdentity, DiskOperation, LogError, MemoryDisk, OpenError, RuntimeClock,
    SnapshotError, format,
};
use paxos_actors::node::Failure;
use paxos_actors::{NodeConfig, NodeHandle};
use paxos_core::internal::Recovered;
use paxos_core::{Ballot, Election, FrameworkVersion, MemberRole, NodeId, Random, Time};
use paxos_net::internal::Entropy;
use paxos_net::{Client, Network};
use tempfile::TempDir;
use tokio::time::{Instant, timeout_at};

pub use self::monitor::{Monitor, NoCheckers};
use self::process::{NodeProcess, read_log};
pub use self::spec::{ClusterSpec, node_address};
use crate::credentials::CLUSTER;
use crate::fault_kind::FaultKind;
use crate::switch::{Host, Switch, address_of};
use crate::syncs::{DiskDelays, Syncs};
use crate::trace::{Trace, describe};

/// The clocks of two nodes differ by up to this at the start, about twelve days.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(1 << 20);

/// The folder of a node without a database. The node finds no settings there.
const NO_FOLDER: &str = "/nonexistent";

/// A cluster with its own network.
pub struct VirtualCluster {
    /// The network.
    pub switch: Switch,
    /// The trace of the run.
    pub trace: Trace,
    spec: ClusterSpec,
    monitor: Arc<Mutex<dyn Monitor>>,
    nodes: BTreeMap<NodeId, Machine>,
    random: Random,
    syncs: Syncs,
    torn: u64,
    /// The client of the administrator, created on first use.
    admin: Option<Client>,
    /// The number of successful leadership transfers.
    transfers: Arc<AtomicU64>,
    /// The number of snapshots that nodes began on request.
    backups: Arc<AtomicU64>,
    listener: Option<Listener>,
    on_start: Box<dyn FnMut(&NodeHandle)>,
    change_election: Arc<dyn Fn(Election) -> Election + Send + Sync>,
}

/// Receives the events of all nodes, each with the time since the start of the run.
pub type Listener = Arc<Mutex<dyn FnMut(Duration, NodeId, &NodeStep<'_>) + Send>>;

/// The machine of a node. It keeps its disk and clock while the node is down.
struct Machine {
    disk: Arc<Mutex<MemoryDisk>>,
    database: Option<TempDir>,
    clock: RuntimeClock,
    file: ClusterFile,
    settings: NodeSettings,
    delays: Arc<Mutex<DiskDelays>>,
    /// The injected disk failure after which the node must stop.
    expected_fault: Option<FaultKind>,
    /// Whether the disk was damaged or lost. The node must then refuse to start.
    damaged: bool,
    running: Option<Running>,
}

struct Running {
    node: NodeHandle,
    host: Host,
    observed: Arc<AtomicBool>,
}

impl VirtualCluster {
    /// Creates a cluster, and its monitor from the clocks of the nodes. No node is running yet.
    ///
    /// # Errors
    /// If a disk cannot be formatted.
    pub fn new<M: Monitor + 'static>(
        spec: ClusterSpec,
        seed: u64,
        trace: Trace,
        monitor: impl FnOnce(BTreeMap<NodeId, Clock>) -> M,
    ) -> Result<(Self, Arc<Mutex<M>>), String> {
        let mut random = Random::new(seed);
        let mut nodes = BTreeMap::new();
        for (node, member) in &spec.genesis.members {
            nodes.insert(*node, Machine::new(&spec, *node, member.role, &trace, &mut random)?);
        }
        let clock = |machine: &Machine| Clock::Runtime(machine.clock.clone());
        let clocks = nodes.iter().map(|(node, machine)| (*node, clock(machine))).collect();
        let monitor = Arc::new(Mutex::new(monitor(clocks)));
        let cluster = VirtualCluster {
            switch: Switch::new(random.draw(), trace.clone()),
            trace,
            monitor: monitor.clone(),
            nodes,
            random,
            syncs: Syncs::new(spec.sync_min..spec.sync, spec.slow_syncs),
            spec,
            torn: 0,
            admin: None,
            transfers: Arc::default(),
            backups: Arc::default(),
            listener: None,
            on_start: Box::new(|_| ()),
            change_election: Arc::new(|election| election),
        };
        Ok((cluster, monitor))
    }

    /// Calls this function for each node that starts from now on.
    pub fn on_start(&mut self, call: impl FnMut(&NodeHandle) + 'static) {
        self.on_start = Box::new(call);
    }

    /// Passes the election role of each node that starts from now on through this function.
    pub fn change_election(
        &mut self,
        change: impl Fn(Election) -> Election + Send + Sync + 'static,
    ) {
        self.change_election = Arc::new(change);
    }

    /// The cluster file.
    pub fn file(&self) -> &ClusterFile {
        &self.spec.file
    }

    /// The highest ballot that led.
    pub fn leader(&self) -> Option<Ballot> {
        self.monitor.lock().leader()
    }

    pub(crate) fn membership_changes(&self) -> usize {
        self.monitor.lock().membership_changes()
    }

    /// Also sends the events of all nodes that start from now on to this listener.
    pub fn set_listener(&mut self, listener: Listener) {
        self.listener = Some(listener);
    }

    /// The settings with which a node starts the next time.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn settings(&mut self, node: NodeId) -> &mut NodeSettings {
        &mut self.nodes.get_mut(&node).expect("the node exists").settings
    }

    /// All nodes, running or not.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The nodes with intact disks.
    pub fn intact(&self) -> Vec<NodeId> {
        let intact = self.nodes.iter().filter(|(_, machine)| !machine.damaged);
        intact.map(|(node, _)| *node).collect()
    }

    /// The nodes with intact disks that store the state.
    pub fn replicas(&self) -> Vec<NodeId> {
        let intact = self.intact().into_iter();
        intact.filter(|node| self.spec.genesis.replicas().any(|learner| learner == *node)).collect()
    }

    /// Whether the cluster can make progress with only these nodes: they contain quorums and two
    /// possible leaders, and the number of lost replicas is tolerable.
    pub fn can_make_progress_with(&self, remaining: &[NodeId]) -> bool {
        let quorums = &self.spec.genesis.quorums;
        let lost = self.spec.genesis.replicas().filter(|node| !remaining.contains(node)).count();
        let candidates = self.spec.genesis.candidates().filter(|node| remaining.contains(node));
        let bounded = self.spec.genesis.replicas_needed().is_none();
        quorums.is_phase1(remaining)
            && quorums.is_phase2(remaining)
            && candidates.count() > 1
            && (bounded || lost <= quorums.survivable_losses())
    }

    /// Whether a node is running.
    pub fn runs(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|machine| machine.running.is_some())
    }

    /// Starts a node. A node with a damaged disk must refuse to start, and stays down.
    ///
    /// # Errors
    /// If the node does not start, or if it starts from a damaged disk.
    pub fn start(&mut self, node: NodeId) -> Result<(), String> {
        self.trace.action(&node.to_string(), &"start", || "starts".to_owned());
        let host = self.switch.host(address_of(node));
        let machine = self.nodes.get_mut(&node).ok_or("there is no such node")?;
        if !machine.damaged {
            let recovered = machine.read(node, &self.spec.file)?;
            self.monitor.lock().node_started(node, &recovered);
        }
        let observed = Arc::new(AtomicBool::new(true));
        let observer = self.observer(node, &observed);
        let machine = self.nodes.get_mut(&node).ok_or("there is no such node")?;
        let process = NodeProcess {
            node,
            file: machine.file.clone(),
            disk: machine.disk.clone(),
            clock: Clock::Runtime(machine.clock.clone()),
            syncs: self.syncs.clone(),
            sync_seed: self.random.draw(),
            delays: machine.delays.clone(),
            network: Network {
                sockets: Arc::new(host.clone()),
                entropy: Entropy::seeded(self.random.draw()),
            },
            observer,
            monitor: self.monitor.clone(),
            change_election: self.change_election.clone(),
        };
        let mut folder = PathBuf::from(NO_FOLDER);
        if self.spec.has_database {
            let copy =
                database::copy_of(machine.database.take()).map_err(|error| error.to_string())?;
            folder = machine.database.insert(copy).path().to_owned();
        }
        let config = NodeConfig::new(machine.file.clone(), node, folder);
        match (self.spec.start)(process.into_surroundings(), config, machine.settings.clone()) {
            Ok(_) if machine.damaged => Err(format!("recovery: {node} starts from a damaged disk")),
            Ok(started) => {
                (self.on_start)(&started);
                machine.running = Some(Running { node: started, host, observed });
                Ok(())
            }
            Err(StartError::Open(refusal)) if machine.damaged => {
                let refusal = refusal.to_string();
                let text = || format!("refuses to start: {refusal}");
                self.trace.action(&node.to_string(), &refusal, text);
                host.disconnect();
                Ok(())
            }
            // Excluded: a node that cannot start on a full disk, because its last segment is at its
            // end. The operator frees space, as the error says.
            Err(StartError::Open(OpenError::Log(LogError::NoSpace { .. })))
                if machine.disk.lock().faults.no_space =>
            {
                host.disconnect();
                self.fill_disk(node, false);
                self.start(node)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Sends the events of a node to trace, monitor and listener, for as long as `observed` is
    /// set.
    fn observer(&self, node: NodeId, observed: &Arc<AtomicBool>) -> Observer {
        let trace = self.trace.clone();
        let monitor = self.monitor.clone();
        let observed = observed.clone();
        let listener = self.listener.clone();
        let name = node.to_string();
        Arc::new(move |step: &NodeStep<'_>| {
            if observed.load(Ordering::Relaxed) {
                trace.event(&name, step, || describe(step));
                let elapsed = trace.elapsed();
                monitor.lock().observe(Time(elapsed.as_micros() as u64), node, step);
                if let Some(listener) = &listener {
                    listener.lock()(elapsed, node, step);
                }
            }
        })
    }

    /// Shuts a node down normally.
    pub async fn stop(&mut self, node: NodeId) {
        let Some(running) = self.nodes.get_mut(&node).and_then(|machine| machine.running.take())
        else {
            return;
        };
        self.trace.action(&node.to_string(), &"stop", || "is shut down".to_owned());
        running.node.stop().await;
        running.observed.store(false, Ordering::Relaxed);
        self.monitor.lock().node_stopped(node);
        running.host.disconnect();
        if let Some(machine) = self.nodes.get(&node) {
            machine.clock.resume();
        }
    }

    /// Runs the cluster until the given time, or until a node stops because of an injected disk
    /// failure. That node is then down.
    ///
    /// # Errors
    /// The first violated guarantee, or the first node that stopped for another reason.
    pub async fn run_until(
        &mut self,
        until: Instant,
    ) -> Result<Option<(NodeId, FaultKind)>, String> {
        let stopped = timeout_at(until, self.failure()).await;
        self.check_violation()?;
        let Ok((node, failure)) = stopped else { return Ok(None) };
        let expected_fault = self.nodes.get(&node).and_then(|machine| machine.expected_fault);
        let observed_fault = match &*failure {
            Failure::Log(LogError::Sync { .. }) => Some(FaultKind::SyncError),
            Failure::Snapshot(SnapshotError::Disk(error)) => {
                (error.operation == DiskOperation::Sync).then_some(FaultKind::SyncError)
            }
            _ => None,
        };
        let Some(fault) = observed_fault.filter(|_| observed_fault == expected_fault) else {
            return Err(format!("{node}: {failure}"));
        };
        let text = || format!("stops: {failure}");
        self.trace.action(&node.to_string(), &failure.to_string(), text);
        self.crash(node);
        Ok(Some((node, fault)))
    }

    /// Waits for the first node that stops by itself.
    async fn failure(&self) -> (NodeId, Arc<Failure>) {
        let running = self.nodes.values().filter_map(|machine| machine.running.as_ref());
        let mut failures: Vec<_> =
            running.map(|running| (running.node.id(), Box::pin(running.node.failed()))).collect();
        poll_fn(|context| {
            for (node, failure) in &mut failures {
                if let Poll::Ready(failure) = failure.as_mut().poll(context) {
                    return Poll::Ready((*node, failure));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Checks that no guarantee is violated and that no node has stopped by itself.
    ///
    /// # Errors
    /// The first violation or the first stopped node.
    pub async fn check(&mut self) -> Result<(), String> {
        let failed = tokio::select! {
            biased;
            failed = self.failure() => Some(failed),
            () = ready(()) => None,
        };
        let failed = failed.map(|(node, failure)| format!("{node}: {failure}"));
        failed.map_or_else(|| self.check_violation(), Err)
    }

    fn check_violation(&self) -> Result<(), String> {
        self.monitor.lock().violation().map_or(Ok(()), |violation| Err(violation.to_owned()))
    }

    /// Checks the contents of all intact disks, after all nodes have stopped.
    ///
    /// # Errors
    /// If a disk cannot be read, or if a guarantee is violated.
    pub fn check_disks(&self) -> Result<(), String> {
        for (node, machine) in self.nodes.iter().filter(|(_, machine)| !machine.damaged) {
            let recovered = machine.read(*node, &self.spec.file)?;
            self.monitor.lock().node_started(*node, &recovered);
        }
        self.check_violation()
    }
}

impl Machine {
    fn new(
        spec: &ClusterSpec,
        node: NodeId,
        role: MemberRole,
        trace: &Trace,
        random: &mut Random,
    ) -> Result<Self, String> {
        let mut disk = MemoryDisk::new().shared();
        let version =
            if spec.upgrades { FrameworkVersion::OLDEST_DATA } else { FrameworkVersion::LATEST };
        let identity = DataIdentity { cluster: CLUSTER, node, genesis: spec.genesis.clone(), role };
        format(&mut disk, &identity, version).map_err(|error| error.to_string())?;
        let rate = if spec.drift { 500 + random.below(1001) } else { 1000 };
        let clock = RuntimeClock::new(trace.since(), rate);
        if spec.drift {
            clock.jump(random.duration_below(CLOCK_OFFSET_MAX));
        }
        Ok(Machine {
            disk,
            database: None,
            clock,
            file: spec.file.clone(),
            settings: spec.settings.clone(),
            delays: Arc::default(),
            expected_fault: None,
            damaged: false,
            running: None,
        })
    }

    /// Reads a copy of the disk, as a starting node would.
    fn read(&self, node: NodeId, file: &ClusterFile) -> Result<Recovered, String> {
        read_log(&self.disk, node, file).map_err(|error| format!("{node}: {error}"))
    }
}
