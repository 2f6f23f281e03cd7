//! A cluster in virtual time. Its nodes can be started, stopped, crashed and partitioned.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_actors::clock::{Clock, RuntimeClock};
use paxos_actors::log::{
    self, DataIdentity, DiskOperation, Faults, Log, LogError, LogOptions, MemoryDisk, OpenError,
    SECTOR, SnapshotError,
};
use paxos_actors::{
    ClusterFile, Environment, Failure, NodeConfig, NodeSettings, NodeStep, Observer, StartError,
    Writes,
};
use paxos_core::{Membership, NodeId, Random, Recovered, StateMachine, Time};
use paxos_net::{Client, ClientConfig, Codec, Credentials, Entropy, Network};
use paxos_simulator::simulation::{DRIFT_PPM, FaultKind, Sum};
use tokio::time::{Instant, timeout_at};

use crate::checkers::RunCheckers;
use crate::credentials::{self, CLIENTS_MAX, CLUSTER};
use crate::link::{LinkBytes, LinkProfile};
use crate::operator;
use crate::plan::Setup;
use crate::service::{CounterKind, CounterNode};
use crate::switch::{Host, Switch, address_of, address_of_client};
use crate::syncs::{NextStall, Syncs};
use crate::trace::{Trace, describe};

/// The port of all nodes.
const PORT: u16 = 7400;

/// The number of the administrator's client.
const ADMIN: u64 = CLIENTS_MAX;

/// Small, so that the log uses many segments.
const SEGMENT_BYTES: u64 = 64 << 10;

/// The clocks of two nodes differ by up to this at the start, about twelve days.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(1 << 20);

/// A new cluster must have a leader within this time.
const FIRST_LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster with its own network.
pub struct Cluster {
    /// The network.
    pub switch: Switch,
    /// The trace of the run.
    pub trace: Trace,
    file: ClusterFile,
    service: CounterKind,
    genesis: Membership,
    checkers: Arc<Mutex<RunCheckers>>,
    nodes: BTreeMap<NodeId, Machine>,
    random: Random,
    syncs: Syncs,
    torn: u64,
    /// The client of the administrator, created on first use.
    admin: Option<Client>,
    /// See [`ClientConfig::patience`].
    patience: Duration,
    /// The number of successful leadership transfers.
    transfers: Arc<AtomicU64>,
    listener: Option<Listener>,
}

/// Receives the events of all nodes, each with the time since the start of the run.
pub type Listener = Arc<Mutex<dyn FnMut(Duration, NodeId, &NodeStep<'_>) + Send>>;

/// The machine of a node. It keeps its disk and clock while the node is down.
struct Machine {
    disk: Arc<Mutex<MemoryDisk>>,
    clock: RuntimeClock,
    settings: NodeSettings,
    /// The duration of the next write, if the disk stalls.
    next_stall: NextStall,
    /// The injected disk failure after which the node must stop.
    expected_fault: Option<FaultKind>,
    /// Whether the disk was damaged or lost. The node must then refuse to start.
    damaged: bool,
    running: Option<Running>,
}

struct Running {
    node: CounterNode,
    host: Host,
    observed: Arc<AtomicBool>,
}

impl Cluster {
    /// Creates a cluster of `count` voters. No node is running yet. A sync takes up to `sync`.
    ///
    /// # Errors
    /// If `count` is 0, or greater than the number of certificates.
    pub fn new(count: u64, seed: u64, sync: Duration, trace: Trace) -> Result<Self, String> {
        Self::of(&Setup::of_voters(count, sync)?, seed, trace)
    }

    /// Creates a cluster. No node is running yet.
    ///
    /// # Errors
    /// If there is no acceptor, or if there are more nodes than certificates.
    pub fn of(setup: &Setup, seed: u64, trace: Trace) -> Result<Self, String> {
        let mut random = Random::new(seed);
        let address = |node| format!("{}:{PORT}", address_of(node));
        let genesis = setup.membership(address)?;
        let nodes = genesis.members.keys().map(|node| (*node, address(*node))).collect();
        let mut file = ClusterFile::new(CLUSTER, Sum::NAME, nodes);
        file.log.segment_bytes = SEGMENT_BYTES;
        file.snapshots.every_bytes = setup.snapshot_bytes;
        file.codec = setup.codec;
        file.election = setup.election.clone();
        let drift_ppm = if setup.drift { DRIFT_PPM } else { genesis.drift_ppm };
        let genesis = Membership { drift_ppm, ..genesis }.with_service(Sum::NAME, Sum::VERSION);
        let mut machines = BTreeMap::new();
        for (node, member) in genesis.members.clone() {
            let mut disk = MemoryDisk::new().shared();
            let (cluster, role) = (CLUSTER, member.role);
            let identity = DataIdentity { cluster, node, genesis: genesis.clone(), role };
            log::format(&mut disk, &identity).map_err(|error| error.to_string())?;
            let rate = if setup.drift { 500 + random.below(1001) } else { 1000 };
            let clock = RuntimeClock::new(trace.since(), rate);
            if setup.drift {
                clock.jump(random.duration_below(CLOCK_OFFSET_MAX));
            }
            let (next_stall, expected_fault, running) = (Arc::default(), None, None);
            let machine = Machine {
                disk,
                clock,
                settings: setup.settings.clone(),
                next_stall,
                expected_fault,
                damaged: false,
                running,
            };
            machines.insert(node, machine);
        }
        let clock = |machine: &Machine| Clock::Runtime(machine.clock.clone());
        let clocks = machines.iter().map(|(node, machine)| (*node, clock(machine))).collect();
        let checkers = RunCheckers::new(genesis.clone(), clocks, setup);
        Ok(Cluster {
            switch: Switch::new(random.draw(), trace.clone()),
            trace,
            file,
            service: setup.service,
            checkers: Arc::new(Mutex::new(checkers)),
            genesis,
            nodes: machines,
            random,
            syncs: Syncs::new(setup.sync, setup.slow_syncs),
            torn: 0,
            admin: None,
            patience: setup.patience,
            transfers: Arc::default(),
            listener: None,
        })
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

    /// Sets the link between two nodes from now on.
    pub fn set_link(&self, one: NodeId, other: NodeId, profile: LinkProfile) {
        self.switch.set_link(address_of(one), address_of(other), profile);
    }

    /// Sets all links between nodes from now on.
    pub fn set_links(&self, profile: LinkProfile) {
        for one in self.nodes.keys() {
            self.nodes.range(..one).for_each(|(other, _)| self.set_link(*one, *other, profile));
        }
    }

    /// Sets the link between a node and a client from now on.
    pub fn set_client_link(&self, node: NodeId, client: u64, profile: LinkProfile) {
        self.switch.set_link(address_of(node), address_of_client(client), profile);
    }

    /// The bytes that all other nodes have sent to a node so far.
    pub fn bytes_to(&self, node: NodeId) -> LinkBytes {
        let mut total = LinkBytes::default();
        for peer in self.nodes.keys() {
            let bytes = self.switch.bytes(address_of(*peer), address_of(node));
            total.sent += bytes.sent;
            total.carried += bytes.carried;
        }
        total
    }

    pub(crate) fn codec(&self) -> Codec {
        self.file.codec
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
        intact.filter(|node| self.genesis.replicas().any(|learner| learner == *node)).collect()
    }

    /// Whether the cluster can make progress with only these nodes: they contain quorums and two
    /// possible leaders, and the number of lost replicas is tolerable.
    pub fn can_make_progress_with(&self, remaining: &[NodeId]) -> bool {
        let quorums = &self.genesis.quorums;
        let lost = self.genesis.replicas().filter(|node| !remaining.contains(node)).count();
        let candidates = self.genesis.candidates().filter(|node| remaining.contains(node));
        let bounded = self.genesis.replicas_needed().is_none();
        quorums.is_phase1(remaining)
            && quorums.is_phase2(remaining)
            && candidates.count() > 1
            && (bounded || lost <= quorums.survivable_losses())
    }

    /// The number of crashes that lost unsynced data.
    pub fn torn(&self) -> u64 {
        self.torn
    }

    /// The number of slow syncs.
    pub fn slowed(&self) -> u64 {
        self.syncs.slowed()
    }

    /// The number of successful leadership transfers.
    pub fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Requests a leadership transfer, to this node or to any.
    ///
    /// # Errors
    /// If the administrator's client cannot be created.
    pub fn transfer(&mut self, to: Option<NodeId>) -> Result<(), String> {
        let Some(leader) = self.checkers().leader() else { return Ok(()) };
        let admin = self.admin()?;
        operator::transfer_leadership(admin, &self.trace, &self.transfers, (leader, to));
        Ok(())
    }

    /// Requests that a voter becomes a learner, or vice versa. At least three voters remain.
    ///
    /// # Errors
    /// If the administrator's client cannot be created.
    pub fn change_role(&mut self, node: NodeId) -> Result<(), String> {
        operator::change_role(self.admin()?, &self.trace, node);
        Ok(())
    }

    /// The client of the administrator.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn admin(&mut self) -> Result<Client, String> {
        let admin = match self.admin.take() {
            Some(admin) => admin,
            None => self.client_of(ADMIN, credentials::of_admin(), None, ClientConfig::TIMEOUT)?,
        };
        Ok(self.admin.insert(admin).clone())
    }

    /// Whether a node is running.
    pub fn runs(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|machine| machine.running.is_some())
    }

    /// The checkers.
    pub fn checkers(&self) -> MutexGuard<'_, RunCheckers> {
        self.checkers.lock()
    }

    /// Starts a node. A node with a damaged disk must refuse to start, and stays down.
    ///
    /// # Errors
    /// If the node does not start, or if it starts from a damaged disk.
    pub fn start(&mut self, node: NodeId) -> Result<(), String> {
        self.trace.event(&node.to_string(), &"start", || "starts".to_owned());
        let host = self.switch.host(address_of(node));
        let machine = self.nodes.get_mut(&node).ok_or("there is no such node")?;
        if !machine.damaged {
            let recovered = read(node, &machine.disk)?;
            self.checkers.lock().node_started(node, &recovered);
        }
        let observed = Arc::new(AtomicBool::new(true));
        let observer = self.observer(node, &observed);
        let machine = self.nodes.get_mut(&node).ok_or("there is no such node")?;
        let environment = Environment {
            credentials: credentials::of_node(node),
            disk: Box::new(machine.disk.clone()),
            snapshots: Box::new(machine.disk.clone()),
            lock: None,
            writes: Writes::Delayed(self.syncs.for_disk(self.random.draw(), &machine.next_stall)),
            clock: Clock::Runtime(machine.clock.clone()),
            network: Network {
                sockets: Arc::new(host.clone()),
                entropy: Entropy::seeded(self.random.draw()),
            },
            election: Box::new(|election| Box::new(election)),
            observer: Some(observer),
        };
        let config = NodeConfig::new(self.file.clone(), node, PathBuf::new());
        match CounterNode::start(self.service, environment, config, machine.settings.clone()) {
            Ok(_) if machine.damaged => Err(format!("recovery: {node} starts from a damaged disk")),
            Ok(started) => {
                machine.running = Some(Running { node: started, host, observed });
                Ok(())
            }
            Err(StartError::Open(refusal)) if machine.damaged => {
                let refusal = refusal.to_string();
                let text = || format!("refuses to start: {refusal}");
                self.trace.event(&node.to_string(), &refusal, text);
                host.disconnect();
                Ok(())
            }
            // The last segment can be at its end. The operator then does what the error says.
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

    /// Simulates a power failure of a node. It sends nothing more. Its disk keeps all synced data,
    /// and a random part of the unsynced data. Temporary disk faults end.
    pub fn crash(&mut self, node: NodeId) {
        let Some(machine) = self.nodes.get_mut(&node) else { return };
        let Some(Running { node: actors, host, observed }) = machine.running.take() else { return };
        self.trace.event(&node.to_string(), &"crash", || "crashes".to_owned());
        observed.store(false, Ordering::Relaxed);
        machine.clock.resume();
        self.checkers.lock().node_stopped(node);
        host.disconnect();
        // The actors that still run write to the old disk, which is never read again.
        let before = machine.disk.lock().clone();
        let mut survivor = before.clone();
        survivor.faults = Faults::default();
        survivor.crash(|bound| self.random.below(bound));
        let lost = |name: &String| before.contents(name) != survivor.contents(name);
        self.torn += u64::from(before.names().iter().any(lost));
        machine.expected_fault = None;
        machine.disk = survivor.shared();
        drop(actors);
    }

    /// Makes the next sync of a running node fail. The node must then stop immediately.
    pub fn fail_next_sync(&mut self, node: NodeId) {
        let Some(machine) = self.nodes.get_mut(&node) else { return };
        if machine.running.is_none() || machine.expected_fault.is_some() {
            return;
        }
        let fault = FaultKind::SyncError;
        self.trace.event(&node.to_string(), &fault, || format!("-- {fault:?}"));
        machine.expected_fault = Some(fault);
        machine.disk.lock().faults.fail_next_sync = true;
    }

    /// Makes the next write to the disk of a node take this long.
    pub fn stall_disk(&self, node: NodeId, duration: Duration) {
        if let Some(machine) = self.nodes.get(&node) {
            self.trace
                .event(&node.to_string(), &("hang", duration), || "-- its disk stalls".to_owned());
            *machine.next_stall.lock() = Some(duration);
        }
    }

    /// Fills the disk of a node, or frees its space. Returns whether this changed anything.
    pub fn fill_disk(&mut self, node: NodeId, full: bool) -> bool {
        let Some(machine) = self.nodes.get(&node).filter(|it| !it.damaged) else { return false };
        let changed = std::mem::replace(&mut machine.disk.lock().faults.no_space, full) != full;
        if changed {
            self.trace.event(&node.to_string(), &("full", full), || format!("-- full: {full}"));
        }
        changed
    }

    /// Shuts a node down normally, so that all data is synced, and damages its disk permanently.
    pub async fn damage(&mut self, node: NodeId, fault: FaultKind, random: &mut Random) {
        if let Some(machine) = self.nodes.get_mut(&node) {
            machine.expected_fault = None;
            machine.disk.lock().faults = Faults::default();
        }
        self.stop(node).await;
        self.trace.event(&node.to_string(), &fault, || format!("-- {fault:?}"));
        let Some(machine) = self.nodes.get_mut(&node) else { return };
        machine.damaged = true;
        let mut disk = machine.disk.lock();
        let names = disk.names();
        let Some(name) = names.iter().find(|name| name.ends_with(".seg")) else { return };
        // The first frame of a segment follows the seal sector. Its header is never zero.
        let header = SECTOR..SECTOR + 32;
        match fault {
            FaultKind::DiskLost => names.iter().for_each(|name| disk.delete(name)),
            FaultKind::MisdirectedWrite => {
                let mut bytes = disk.contents(name).map(<[u8]>::to_vec).unwrap_or_default();
                let from = header.start + 1 + random.below(256) as usize;
                bytes.copy_within(from..from + header.len(), header.start);
                disk.overwrite(name, bytes);
            }
            _ => {
                let at = header.start + random.below(header.len() as u64) as usize;
                disk.flip(name, at, random.below(8) as u32);
            }
        }
    }

    /// Moves the clock of a node forward.
    pub fn jump(&mut self, node: NodeId, by: Duration) {
        if let Some(machine) = self.nodes.get(&node) {
            let text = || format!("-- its clock jumps by {by:?}");
            self.trace.event(&node.to_string(), &("jump", by), text);
            machine.clock.jump(by);
        }
    }

    /// Suspends a running node: its timers do not fire, and its datagrams are delayed. Operations
    /// that have started, for example a sync, complete, but have no visible effect before the end.
    pub fn pause(&mut self, node: NodeId, duration: Duration) {
        let Some(machine) = self.nodes.get(&node).filter(|machine| machine.running.is_some())
        else {
            return;
        };
        let text = || format!("is suspended for {duration:?}");
        self.trace.event(&node.to_string(), &("pause", duration), text);
        machine.clock.pause(duration);
        self.switch.pause(address_of(node), Instant::now() + duration);
    }

    /// Reports to the external detectors of all other active nodes that a node is suspected, with
    /// the reason, or with `None` that it is trusted again.
    pub fn report_suspicion(&self, node: NodeId, suspected: Option<&str>) {
        self.trace.event(&node.to_string(), &suspected, || format!("suspicion: {suspected:?}"));
        let others = self.nodes.iter().filter(|(other, _)| **other != node);
        let active = others.map(|(_, machine)| machine).filter(|it| !it.clock.is_paused());
        for running in active.filter_map(|machine| machine.running.as_ref()) {
            let detector = running.node.external_detector();
            // Nodes with another election policy return an error.
            suspected.map_or_else(|| detector.trust(node), |why| detector.suspect(node, why)).ok();
        }
    }

    /// Sends the events of a node to trace, checkers and listener, for as long as `observed` is
    /// set.
    fn observer(&self, node: NodeId, observed: &Arc<AtomicBool>) -> Observer {
        let (trace, checkers) = (self.trace.clone(), self.checkers.clone());
        let (observed, listener) = (observed.clone(), self.listener.clone());
        let name = node.to_string();
        Arc::new(move |step: &NodeStep<'_>| {
            if observed.load(Ordering::Relaxed) {
                trace.event(&name, step, || describe(step));
                let elapsed = trace.elapsed();
                checkers.lock().observe(Time(elapsed.as_micros() as u64), node, step);
                if let Some(listener) = &listener {
                    listener.lock()(elapsed, node, step);
                }
            }
        })
    }

    /// Shuts a node down normally.
    pub async fn stop(&mut self, node: NodeId) {
        let Some(running) = self.nodes.get_mut(&node).and_then(|it| it.running.take()) else {
            return;
        };
        self.trace.event(&node.to_string(), &"stop", || "is shut down".to_owned());
        running.node.stop().await;
        running.observed.store(false, Ordering::Relaxed);
        self.checkers.lock().node_stopped(node);
        running.host.disconnect();
        if let Some(machine) = self.nodes.get(&node) {
            machine.clock.resume();
        }
    }

    /// Drops all datagrams from one node to another from now on.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        let text = || format!("loses all datagrams to {to}");
        self.trace.event(&from.to_string(), &("cut", to), text);
        self.switch.cut(address_of(from), address_of(to));
    }

    /// Drops all datagrams from a node to a client: requests arrive, but replies are lost.
    pub fn lose_replies(&self, node: NodeId, client: u64) {
        let text = || format!("loses all datagrams to client {client}");
        self.trace.event(&node.to_string(), &("cut client", client), text);
        self.switch.cut(address_of(node), address_of_client(client));
    }

    /// Drops all datagrams between a node and a client, in both directions.
    pub fn cut_client(&self, node: NodeId, client: u64) {
        self.lose_replies(node, client);
        self.switch.cut(address_of_client(client), address_of(node));
    }

    /// Delivers datagrams from one node to another again.
    pub fn reconnect(&self, from: NodeId, to: NodeId) {
        self.trace.event(&from.to_string(), &("reconnect", to), || format!("reaches {to} again"));
        self.switch.reconnect(address_of(from), address_of(to));
    }

    /// Ends all network faults, and all disk faults except permanent damage.
    pub fn heal(&mut self) {
        self.trace.event("network", &"heal", || "recovers from all faults".to_owned());
        self.switch.heal();
        self.syncs.heal();
        for machine in self.nodes.values_mut() {
            machine.expected_fault = None;
            machine.disk.lock().faults = Faults::default();
        }
    }

    /// Creates a client on its own host. With `via`, it connects only to this node.
    ///
    /// # Errors
    /// If the client cannot be created.
    pub fn client(&mut self, number: u64, via: Option<NodeId>) -> Result<Client, String> {
        self.client_with_timeout(number, via, ClientConfig::TIMEOUT)
    }

    /// Like [`Self::client`], with this time limit for each call.
    ///
    /// # Errors
    /// If the client cannot be created.
    pub fn client_with_timeout(
        &mut self,
        number: u64,
        via: Option<NodeId>,
        timeout: Duration,
    ) -> Result<Client, String> {
        self.client_of(number, credentials::of_client(number), via, timeout)
    }

    /// The client within the process of a node, if the node is running. It needs no network.
    pub fn local_client(&self, node: NodeId) -> Option<Client> {
        Some(self.nodes.get(&node)?.running.as_ref()?.node.client())
    }

    fn client_of(
        &mut self,
        number: u64,
        credentials: Credentials,
        via: Option<NodeId>,
        timeout: Duration,
    ) -> Result<Client, String> {
        let network = Network {
            sockets: Arc::new(self.switch.host(address_of_client(number))),
            entropy: Entropy::seeded(self.random.draw()),
        };
        let config = ClientConfig {
            via: via.and_then(|node| self.file.address(node)).map(str::to_owned),
            patience: self.patience,
            timeout,
            ..self.file.client(credentials)
        };
        Client::new_on(config, &network).map_err(|error| error.to_string())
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
        let (node, failure) = loop {
            let stopped = timeout_at(until, self.failure()).await;
            self.check_violation()?;
            match stopped {
                Err(_) => return Ok(None),
                Ok((node, failure)) if failure.needs_restart() => self.restart(node).await?,
                Ok(stopped) => break stopped,
            }
        };
        let expected_fault = self.nodes.get(&node).and_then(|machine| machine.expected_fault);
        let observed_fault = match &failure {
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
        self.trace.event(&node.to_string(), &failure.to_string(), text);
        self.crash(node);
        Ok(Some((node, fault)))
    }

    /// Runs a new cluster until it has a leader without a rival, and its longest links are up. Then
    /// forbids elections: see [`RunCheckers::forbid_elections`].
    ///
    /// # Errors
    /// The first violated guarantee, or if no leader is elected.
    pub async fn settle(&mut self, round_trip: Duration) -> Result<(), String> {
        let since = Instant::now();
        while self.checkers().leader().is_none() {
            if since.elapsed() > FIRST_LEADER_TIMEOUT {
                return Err(format!("no leader within {FIRST_LEADER_TIMEOUT:?} of the start"));
            }
            self.run_until(Instant::now() + Duration::from_millis(50)).await?;
        }
        // A rival from the first election can still outvote the leader.
        while since.elapsed() < FIRST_LEADER_TIMEOUT {
            let before = self.checkers().rival_prepares();
            self.run_until(Instant::now() + Duration::from_secs(1) + 6 * round_trip).await?;
            if self.checkers().rival_prepares() == before {
                self.checkers().forbid_elections();
                return Ok(());
            }
        }
        Err(format!("the first election is not over within {FIRST_LEADER_TIMEOUT:?}"))
    }

    /// Restarts a node after its roles have changed.
    async fn restart(&mut self, node: NodeId) -> Result<(), String> {
        self.stop(node).await;
        self.start(node)
    }

    /// Waits for the first node that stops by itself.
    async fn failure(&mut self) -> (NodeId, Failure) {
        poll_fn(|context| {
            for (node, machine) in &mut self.nodes {
                let Some(running) = &mut machine.running else { continue };
                if let Poll::Ready(failure) = pin!(running.node.failed()).poll(context) {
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
        if let Some((node, _)) = failed.iter().find(|(_, failure)| failure.needs_restart()) {
            self.restart(*node).await?;
            return self.check_violation();
        }
        let failed = failed.map(|(node, failure)| format!("{node}: {failure}"));
        failed.map_or_else(|| self.check_violation(), Err)
    }

    fn check_violation(&self) -> Result<(), String> {
        self.checkers().violation().map_or(Ok(()), |violation| Err(violation.to_owned()))
    }

    /// Checks the contents of all intact disks, after all nodes have stopped.
    ///
    /// # Errors
    /// If a disk cannot be read, or if a guarantee is violated.
    pub fn check_disks(&self) -> Result<(), String> {
        for (node, machine) in self.nodes.iter().filter(|(_, machine)| !machine.damaged) {
            let recovered = read(*node, &machine.disk)?;
            self.checkers().node_started(*node, &recovered);
        }
        self.check_violation()
    }
}

/// Reads a copy of the disk, as a starting node would.
fn read(node: NodeId, disk: &Mutex<MemoryDisk>) -> Result<Recovered, String> {
    let mut copy = disk.lock().clone();
    copy.faults.no_space = false;
    let options = LogOptions { segment_bytes: SEGMENT_BYTES, ..LogOptions::default() };
    let opened = Log::open(Box::new(copy.shared()), CLUSTER, node, options);
    opened.map(|(_, recovered, _)| recovered).map_err(|error| format!("{node}: {error}"))
}
