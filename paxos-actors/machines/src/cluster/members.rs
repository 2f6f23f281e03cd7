//! New members, and nodes that rejoin.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use paxos_actors::NodeConfig;
use paxos_actors::config::StartError;
use paxos_actors::internal::{Clock, Directory, Log, MemoryDisk, Surroundings};
use paxos_core::{MemberRole, NodeId};
use paxos_net::Network;
use paxos_net::internal::{Entropy, KeyKind};
use tokio::sync::mpsc;

use super::{Machine, VirtualCluster, node_address};
use crate::credentials::{self, CLUSTER};
use crate::switch::{address_of, address_of_spare};

impl VirtualCluster {
    /// Creates the machine of a node that a change of the membership has added. As on real hosts,
    /// the other machines keep their cluster files.
    ///
    /// # Errors
    /// If its disk cannot be formatted.
    pub fn add_machine(&mut self, node: NodeId, role: MemberRole) -> Result<(), String> {
        self.spec.file.nodes.insert(node, node_address(node));
        let machine = Machine::new(&self.spec, node, role, &self.trace, &mut self.random)?;
        self.nodes.insert(node, machine);
        Ok(())
    }

    /// Runs the loop of the product for a process of `node` that finds this empty or damaged
    /// disk. Returns the disk of the new life. If the node is running, that process has another
    /// host. Its data directory is a real, temporary folder.
    ///
    /// # Errors
    /// If the process exits without a life.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn request_life(
        &mut self,
        node: NodeId,
        lost: MemoryDisk,
        on_wait: impl Fn(&str) + Send + Sync + 'static,
    ) -> impl Future<Output = Result<MemoryDisk, String>> + 'static {
        self.trace.action(&node.to_string(), &"rejoin", || "asks for a new life".to_owned());
        let address = if self.runs(node) { address_of_spare(node) } else { address_of(node) };
        let host = self.switch.host(address);
        let file = self.nodes[&node].file.clone();
        let clock = Clock::Runtime(self.nodes[&node].clock.clone());
        let network = Network {
            sockets: Arc::new(host.clone()),
            entropy: Entropy::seeded(self.random.draw()),
        };
        let start = self.spec.rejoin;
        async move {
            let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
            credentials::save(node, folder.path()).map_err(|error| error.to_string())?;
            write_files(&lost, &folder.path().join("data")).map_err(|error| error.to_string())?;
            let options = file.log.clone();
            let (opened, mut new_life) = mpsc::unbounded_channel();
            // The caller decides when and where the new life runs, so the loop ends with its disk.
            let open = move |_: &Path, data: &Path| {
                let disk = read_log_files(data).expect("the temporary folder is readable");
                Log::open(Box::new(disk.clone().shared()), CLUSTER, node, options.clone())?;
                opened.send(disk).ok();
                Err(StartError::Rejoin("it has its new life".to_owned()))
            };
            let keys = KeyKind::Ed25519;
            let surroundings =
                Surroundings { clock, network, keys, is_real: false, open: Box::new(open) };
            let config = NodeConfig::new(file, node, folder.path().to_owned());
            let ended = start(surroundings, config, Box::new(on_wait)).await;
            host.disconnect();
            new_life
                .try_recv()
                .map_err(|_| ended.err().map(|why| why.to_string()).unwrap_or_default())
        }
    }

    /// Gives a node that is down the disk of its new life.
    pub fn replace_disk(&mut self, node: NodeId, disk: MemoryDisk) {
        self.trace.action(&node.to_string(), &"new disk", || "-- gets a new disk".to_owned());
        if let Some(machine) = self.nodes.get_mut(&node) {
            machine.disk = disk.shared();
            machine.database = None;
            machine.damaged = false;
        }
    }
}

fn write_files(disk: &MemoryDisk, folder: &Path) -> io::Result<()> {
    Directory::create(folder).map_err(io::Error::other)?;
    for name in disk.names() {
        fs::write(folder.join(&name), disk.contents(&name).unwrap_or_default())?;
    }
    Ok(())
}

fn read_log_files(folder: &Path) -> io::Result<MemoryDisk> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name == "identity.json" || name.ends_with(".seg"));
    names.sort();
    let mut disk = MemoryDisk::new();
    for name in names {
        disk.overwrite(&name, fs::read(folder.join(&name))?);
    }
    Ok(disk)
}
