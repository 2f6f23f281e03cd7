//! What the loop of a node gets from its machine, in one process.

use std::sync::Arc;

use parking_lot::Mutex;
use paxos_actors::config::ClusterFile;
use paxos_actors::driver::{Environment, Observer};
use paxos_actors::internal::{Clock, Log, MemoryDisk, OpenError, Surroundings, Writes};
use paxos_core::internal::Recovered;
use paxos_core::{Election, NodeId};
use paxos_net::Network;
use paxos_net::internal::KeyKind;

use super::monitor::Monitor;
use crate::credentials::{self, CLUSTER};
use crate::syncs::{DiskDelays, Syncs};

/// One process of a node. It can have several runs, because a node restarts after its promotion.
pub(super) struct NodeProcess {
    pub(super) node: NodeId,
    pub(super) file: ClusterFile,
    pub(super) disk: Arc<Mutex<MemoryDisk>>,
    pub(super) clock: Clock,
    pub(super) syncs: Syncs,
    pub(super) sync_seed: u64,
    pub(super) delays: Arc<Mutex<DiskDelays>>,
    pub(super) network: Network,
    pub(super) observer: Observer,
    pub(super) monitor: Arc<Mutex<dyn Monitor>>,
    pub(super) change_election: Arc<dyn Fn(Election) -> Election + Send + Sync>,
}

impl NodeProcess {
    /// The caller has told the monitor of the first run.
    pub(super) fn into_surroundings(self) -> Surroundings {
        let mut runs = 0;
        Surroundings {
            clock: self.clock.clone(),
            network: self.network.clone(),
            keys: KeyKind::Ed25519,
            is_real: false,
            open: Box::new(move |_, _| {
                if runs > 0 {
                    let recovered = read_log(&self.disk, self.node, &self.file)?;
                    self.monitor.lock().node_stopped(self.node);
                    self.monitor.lock().node_started(self.node, &recovered);
                }
                let environment = self.environment(self.sync_seed.wrapping_add(runs));
                runs += 1;
                Ok(environment)
            }),
        }
    }

    fn environment(&self, sync_seed: u64) -> Environment {
        let change_election = self.change_election.clone();
        Environment {
            credentials: credentials::of_node(self.node),
            disk: Box::new(self.disk.clone()),
            snapshots: Box::new(self.disk.clone()),
            lock: None,
            writes: Writes::Delayed(self.syncs.for_disk(sync_seed, self.delays.clone())),
            clock: self.clock.clone(),
            network: self.network.clone(),
            election: Box::new(move |election| Box::new(change_election(election))),
            observer: Some(self.observer.clone()),
        }
    }
}

/// Reads a copy of a disk, as a starting node would.
pub(super) fn read_log(
    disk: &Mutex<MemoryDisk>,
    node: NodeId,
    file: &ClusterFile,
) -> Result<Recovered, OpenError> {
    let mut copy = disk.lock().clone();
    // Only the contents matter here. The node itself starts on the full disk.
    copy.faults.no_space = false;
    let opened = Log::open(Box::new(copy.shared()), CLUSTER, node, file.log.clone());
    opened.map(|(_, recovered, _)| recovered)
}
