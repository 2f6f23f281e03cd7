//! A host of a formation: its folder, its disk, and the process that runs its node.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use paxos_actors::clock::{Clock, RuntimeClock};
use paxos_actors::internal::{Formation, FormationPlan, start_formation_duties};
use paxos_actors::log::{DataIdentity, MemoryDisk};
use paxos_actors::{
    Environment, Node, NodeConfig, NodeHandle, NodeSettings, NodeStep, PeerConfig, Writes,
};
use paxos_core::{ClusterId, NodeId, Random};
use paxos_machines::{Host, Switch, Trace, address_of, describe_step, node_address};
use paxos_net::authority::KeyKind;
use paxos_net::identity::ANY_CLUSTER;
use paxos_net::internal::derive_authority;
use paxos_net::pki::ClusterSecret;
use paxos_net::wire::PeerList;
use paxos_net::{Credentials, Entropy, Identity, Network};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::history::{History, Numbers};

const SECRET: &str = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";

/// These signatures have a constant length. The trace hash covers the sizes of datagrams.
const KEYS: KeyKind = KeyKind::Ed25519;

const SYNC_MAX: Duration = Duration::from_millis(5);

/// The pause between two commands of the application beside a node.
const COMMAND_INTERVAL: Duration = Duration::from_millis(300);

/// What all hosts of a run share.
pub(super) struct Surroundings {
    pub(super) switch: Switch,
    pub(super) trace: Trace,
    /// `None`: the default.
    pub(super) window: Option<u64>,
    pub(super) history: RefCell<History>,
}

pub(super) struct PeerHost {
    index: usize,
    peers: PeerList,
    surroundings: Rc<Surroundings>,
    folder: TempDir,
    /// The copy of the data directory on which the node runs. `None` until its first run.
    disk: Option<MemoryDisk>,
    running: Option<(Rc<Process>, JoinHandle<()>)>,
}

/// One run of the program of a host.
struct Process {
    index: usize,
    surroundings: Rc<Surroundings>,
    folder: PathBuf,
    host: Host,
    disk: RefCell<Option<Arc<Mutex<MemoryDisk>>>>,
    node: RefCell<Option<NodeHandle>>,
    /// Why it waits for a data directory.
    reason: Arc<Mutex<Option<String>>>,
    has_acknowledged: Cell<bool>,
}

#[derive(Deserialize)]
struct IdentityFile {
    identity: DataIdentity,
}

impl PeerHost {
    pub(super) fn new(index: usize, peers: PeerList, surroundings: Rc<Surroundings>) -> Self {
        PeerHost { index, peers, surroundings, folder: new_folder(), disk: None, running: None }
    }

    pub(super) fn address(&self) -> String {
        node_address(NodeId(self.index as u64 + 1))
    }

    /// Does nothing if the process runs.
    pub(super) fn start(&mut self, seed: u64) {
        if self.running.is_some() {
            return;
        }
        self.note("starts");
        let process = Rc::new(Process {
            index: self.index,
            surroundings: self.surroundings.clone(),
            folder: self.folder.path().to_owned(),
            host: self.surroundings.switch.host(address_of(NodeId(self.index as u64 + 1))),
            disk: self.disk.take().map(MemoryDisk::shared).into(),
            node: RefCell::default(),
            reason: Arc::default(),
            has_acknowledged: Cell::new(false),
        });
        let mut config = PeerConfig::new(self.peers.clone(), secret(), self.folder.path());
        config.address = Some(self.address());
        config.preset.log.segment_bytes = 64 << 10;
        config.preset.window = self.surroundings.window;
        let own = process.clone();
        let task = spawn_local(async move {
            if let Err(error) = own.run(config, Random::new(seed)).await {
                own.surroundings
                    .history
                    .borrow_mut()
                    .fail(format!("host {} exits: {error}", own.index));
            }
        });
        self.running = Some((process, task));
    }

    /// Ends the process at once. With `power_cut`, the disk loses some of its unsynced data.
    pub(super) fn end_process(&mut self, power_cut: Option<&mut Random>) {
        let Some((process, task)) = self.running.take() else { return };
        self.note("is killed");
        task.abort();
        process.host.disconnect();
        process.node.take().inspect(NodeHandle::abort);
        // The actors that still run write to the old disk, which is never read again.
        self.disk = process.disk.take().map(|disk| disk.lock().clone());
        if let Some((disk, random)) = self.disk.as_mut().zip(power_cut) {
            disk.crash(|bound| random.below(bound));
        }
        if let Some(cluster) = cluster_in(self.folder.path()) {
            self.surroundings.history.borrow_mut().on_data(self.index, cluster);
        }
    }

    /// Ends the process, and empties its folder. Returns whether that had a data directory.
    pub(super) fn lose_disk(&mut self) -> bool {
        self.end_process(None);
        self.note("loses its disk");
        let had_data = cluster_in(self.folder.path()).is_some();
        self.folder = new_folder();
        self.disk = None;
        self.surroundings.history.borrow_mut().on_lost_disk(self.index);
        had_data
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.running.as_ref()?.0.reason.lock().clone()
    }

    pub(super) fn intends_to_vote(&self) -> bool {
        self.folder.path().join("promotion.json").exists()
    }

    /// Whether a command at this host has succeeded in this run of its process.
    pub(super) fn has_acknowledged(&self) -> bool {
        self.running.as_ref().is_some_and(|(process, _)| process.has_acknowledged.get())
    }

    pub(super) fn forget_acknowledgements(&self) {
        self.running.as_ref().inspect(|(process, _)| process.has_acknowledged.set(false));
    }

    fn note(&self, event: &'static str) {
        self.surroundings
            .trace
            .action(&format!("host {}", self.index), &event, || format!("-- {event}"));
    }
}

impl Process {
    async fn run(&self, config: PeerConfig, mut random: Random) -> Result<(), Box<dyn Error>> {
        let address = config.address.clone();
        let plan = FormationPlan::new::<Numbers>(config, KEYS)?;
        let data = self.folder.join("data");
        let mut formation = Formation::open(plan.clone(), self.folder.clone(), data.clone())?;
        let clock = Clock::Runtime(RuntimeClock::new(self.surroundings.trace.since(), 1000));
        formation.clock = clock.clone();
        let (file, node) = plan.provisional_file(address.as_deref());
        let mut config = NodeConfig::new(file, node, self.folder.clone());
        config.network = Network {
            sockets: Arc::new(self.host.clone()),
            entropy: Entropy::seeded(random.draw()),
        };
        let name = format!("host {}", self.index);
        let reason = self.reason.clone();
        let trace = self.surroundings.trace.clone();
        let on_wait = move |why: &str| {
            if reason.lock().replace(why.to_owned()).as_deref() != Some(why) {
                trace.event(&name, &"waits", || format!("waits: {why}"));
            }
            Ok(())
        };
        let config = formation.run(config, Box::new(on_wait)).await?;
        self.reason.lock().take();
        let cluster = config.cluster.cluster;
        self.surroundings.history.borrow_mut().on_data(self.index, cluster);
        let disk = match self.disk.take() {
            Some(disk) => disk,
            None => copy_into_memory(&data)?.shared(),
        };
        self.disk.replace(Some(disk.clone()));
        loop {
            let environment = self.environment(&config, &disk, &clock, random.draw())?;
            let node = Node::<Numbers>::start_on_with(
                environment,
                config.clone(),
                NodeSettings::default(),
            )?;
            start_formation_duties(&node, plan.clone());
            let node = node.into_handle();
            self.node.replace(Some(node.clone()));
            let failure = tokio::select! {
                biased;
                failure = node.failed() => failure,
                error = self.send_commands(&node, cluster) => return Err(error),
            };
            if !failure.needs_restart() {
                return Err(failure.into());
            }
            node.stop().await;
        }
    }

    fn environment(
        &self,
        config: &NodeConfig,
        disk: &Arc<Mutex<MemoryDisk>>,
        clock: &Clock,
        seed: u64,
    ) -> Result<Environment, Box<dyn Error>> {
        let mut random = Random::new(seed);
        let name = format!("host {}", self.index);
        let trace = self.surroundings.trace.clone();
        let observer = move |step: &NodeStep<'_>| trace.event(&name, step, || describe_step(step));
        Ok(Environment {
            credentials: Credentials::load(&self.folder)?,
            disk: Box::new(disk.clone()),
            snapshots: Box::new(disk.clone()),
            lock: None,
            writes: Writes::Delayed(Box::new(move || random.duration_below(SYNC_MAX))),
            clock: clock.clone(),
            network: config.network.clone(),
            election: Box::new(|election| Box::new(election)),
            observer: Some(Arc::new(observer)),
        })
    }

    /// Ends only with an error.
    async fn send_commands(&self, node: &NodeHandle, cluster: ClusterId) -> Box<dyn Error> {
        let client = match node.client().typed::<Numbers>() {
            Ok(client) => client,
            Err(error) => return error.into(),
        };
        let history = &self.surroundings.history;
        loop {
            let command = history.borrow_mut().next_command();
            if let Ok(first_number) = client.execute(&command).await {
                history.borrow_mut().on_acknowledged(cluster, command, first_number);
                self.has_acknowledged.set(true);
            }
            sleep(COMMAND_INTERVAL).await;
        }
    }
}

pub(super) fn admin_credentials() -> Credentials {
    let admin = Identity::admin(ANY_CLUSTER, "admin").expect("the name is plain");
    let issued =
        derive_authority(&secret(), KEYS).and_then(|authority| authority.credentials(&admin));
    issued.expect("the system has randomness")
}

fn secret() -> ClusterSecret {
    SECRET.parse().expect("it is a secret")
}

fn new_folder() -> TempDir {
    tempfile::tempdir().expect("the system has a temporary folder")
}

/// The cluster of the data directory in a folder.
fn cluster_in(folder: &Path) -> Option<ClusterId> {
    let text = fs::read(folder.join("data/identity.json")).ok()?;
    serde_json::from_slice(&text).ok().map(|file: IdentityFile| file.identity.cluster)
}

/// The log and the snapshots share one disk in memory.
fn copy_into_memory(data: &Path) -> io::Result<MemoryDisk> {
    let mut paths = Vec::new();
    for folder in
        [data.to_owned(), data.join("snapshots")].into_iter().filter(|folder| folder.exists())
    {
        for entry in fs::read_dir(folder)? {
            paths.push(entry?.path());
        }
    }
    paths.retain(|path| {
        path.extension().is_some_and(|kind| kind == "json" || kind == "seg" || kind == "snap")
    });
    paths.sort();
    let mut disk = MemoryDisk::new();
    for path in paths {
        disk.overwrite(&path.file_name().unwrap_or_default().to_string_lossy(), fs::read(&path)?);
    }
    Ok(disk)
}
