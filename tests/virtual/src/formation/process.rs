//! One process of a host: the product's loop of a node, and an application that sends commands.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::config::StartError;
use paxos_actors::driver::{Environment, NodeStep};
use paxos_actors::internal::{Clock, DataIdentity, Surroundings, Writes, spawn_in};
use paxos_actors::{Node, NodeHandle, PeerConfig};
use paxos_core::Random;
use paxos_core::internal::ClusterId;
use paxos_machines::{Host, describe_step};
use paxos_net::{Credentials, Network};
use serde::Deserialize;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::history::Numbers;
use super::site::{KEYS, SharedDisk, Site, secret};

const SYNC_MAX: Duration = Duration::from_millis(5);

/// The pause between two commands of the application beside a node.
const COMMAND_INTERVAL: Duration = Duration::from_millis(300);

/// What a process starts with.
pub(super) struct ProcessPlan {
    /// The index of its host.
    pub(super) index: usize,
    pub(super) ip: IpAddr,
    /// The entry that it takes for its own. That of a clone leads to another host.
    pub(super) entry: String,
    pub(super) folder: PathBuf,
    pub(super) clock: Clock,
    /// The volume that is mounted at the folder. The host changes it.
    pub(super) volume: Rc<Cell<u64>>,
}

pub(super) struct Process {
    state: Rc<ProcessState>,
    sockets: Host,
    task: JoinHandle<()>,
}

struct ProcessState {
    site: Rc<Site>,
    plan: ProcessPlan,
    /// The disk and the cluster of the last run.
    last_run: RefCell<Option<(SharedDisk, ClusterId)>>,
    runs: Cell<u64>,
    node: RefCell<Option<NodeHandle>>,
    /// Why it waits for a data directory.
    reason: Arc<Mutex<Option<String>>>,
    has_acknowledged: Cell<bool>,
}

#[derive(Deserialize)]
struct IdentityFile {
    identity: DataIdentity,
}

impl Process {
    pub(super) fn start(site: Rc<Site>, plan: ProcessPlan, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let (network, sockets) = site.network(plan.ip, random.draw());
        let state = Rc::new(ProcessState {
            site,
            plan,
            last_run: RefCell::default(),
            runs: Cell::new(0),
            node: RefCell::default(),
            reason: Arc::default(),
            has_acknowledged: Cell::new(false),
        });
        let own = state.clone();
        let task = spawn_local(async move {
            let error = own.clone().run(network, random).await;
            own.site.history.borrow_mut().fail(format!("host {} exits: {error}", own.plan.index));
        });
        Process { state, sockets, task }
    }

    /// Ends the process at once. With `power_cut`, the disk loses some of its unsynced data.
    pub(super) async fn kill(self, power_cut: Option<&mut Random>) {
        self.task.abort();
        self.sockets.disconnect();
        self.state.node.take().inspect(NodeHandle::abort);
        if let Some((disk, _)) = self.state.last_run.take() {
            self.state.site.replace_disk(&disk, |disk| {
                if let Some(random) = power_cut {
                    disk.crash(|bound| random.below(bound));
                }
            });
        }
        // The tasks end now, and release the locks of their real folders.
        sleep(Duration::from_millis(1)).await;
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.state.reason.lock().clone()
    }

    /// How often the loop has started the node.
    pub(super) fn runs(&self) -> u64 {
        self.state.runs.get()
    }

    pub(super) fn disk(&self) -> Option<(SharedDisk, ClusterId)> {
        self.state.last_run.borrow().clone()
    }

    /// Whether a command has succeeded in this process, since this was last forgotten.
    pub(super) fn has_acknowledged(&self) -> bool {
        self.state.has_acknowledged.get()
    }

    pub(super) fn forget_acknowledgements(&self) {
        self.state.has_acknowledged.set(false);
    }
}

impl ProcessState {
    /// Ends only with an error.
    async fn run(self: Rc<Self>, network: Network, mut random: Random) -> Box<dyn Error> {
        let ProcessPlan { ip, entry, folder, clock, .. } = &self.plan;
        let mut config = PeerConfig::new(self.site.peers.clone(), secret(), folder);
        config.address = Some(entry.clone());
        config.preset.log.segment_bytes = 64 << 10;
        config.preset.snapshots.every_bytes = 2000;
        config.preset.window = self.site.window;
        let name = self.name();
        let reason = self.reason.clone();
        let trace = self.site.trace.clone();
        let on_wait = move |why: &str| {
            if reason.lock().replace(why.to_owned()).as_deref() != Some(why) {
                trace.event(&name, &"waits", || format!("waits: {why}"));
            }
        };
        let port = entry.parse::<SocketAddr>().expect("an entry is numeric").port();
        let node = Node::<Numbers>::from_peers(config).on_rejoin_wait(on_wait);
        let own = self.clone();
        let surroundings = Surroundings {
            clock: clock.clone(),
            network: network.clone(),
            keys: KEYS,
            is_real: false,
            open: Box::new(move |folder, data| own.open(folder, data, &network, random.draw())),
        };
        let node = match spawn_in(node.bind((*ip, port).into()), surroundings).await {
            Ok(node) => node,
            Err(error) => return error.into(),
        };
        self.node.replace(Some(node.clone()));
        tokio::select! {
            biased;
            failure = node.failed() => failure.into(),
            error = self.send_commands(&node) => error,
        }
    }

    fn open(
        &self,
        folder: &Path,
        data: &Path,
        network: &Network,
        seed: u64,
    ) -> Result<Environment, StartError> {
        let cluster = cluster_in(data).expect("the loop has found a data directory");
        self.site.history.borrow_mut().on_data(self.plan.index, self.plan.volume.get(), cluster);
        let disk = self.site.disk_of(data).expect("its files are readable");
        self.last_run.replace(Some((disk.clone(), cluster)));
        self.runs.set(self.runs.get() + 1);
        self.reason.lock().take();
        let mut random = Random::new(seed);
        let name = self.name();
        let trace = self.site.trace.clone();
        let observer = move |step: &NodeStep<'_>| trace.event(&name, step, || describe_step(step));
        Ok(Environment {
            credentials: Credentials::load(folder)?,
            disk: Box::new(disk.clone()),
            snapshots: Box::new(disk),
            lock: None,
            writes: Writes::Delayed(Box::new(move || random.duration_below(SYNC_MAX))),
            clock: self.plan.clock.clone(),
            network: network.clone(),
            election: Box::new(|election| Box::new(election)),
            observer: Some(Arc::new(observer)),
        })
    }

    /// Ends only with an error.
    async fn send_commands(&self, node: &NodeHandle) -> Box<dyn Error> {
        let client = match node.client().typed::<Numbers>() {
            Ok(client) => client,
            Err(error) => return error.into(),
        };
        let (_, cluster) = self.last_run.borrow().clone().expect("the node runs");
        let history = &self.site.history;
        loop {
            let command = history.borrow_mut().next_command();
            if let Ok(receipt) = client.execute(&command).await {
                let date = self.site.true_date();
                history.borrow_mut().on_acknowledged(cluster, command, receipt, date);
                self.has_acknowledged.set(true);
            }
            sleep(COMMAND_INTERVAL).await;
        }
    }

    fn name(&self) -> String {
        format!("host {}", self.plan.index)
    }
}

/// The cluster of a data directory.
pub(super) fn cluster_in(data: &Path) -> Option<ClusterId> {
    let text = fs::read(data.join("identity.json")).ok()?;
    serde_json::from_slice(&text).ok().map(|file: IdentityFile| file.identity.cluster)
}
