//! Keys that are partitioned over several clusters on the same hosts. Each host runs one process
//! with a node of each cluster. Run it with `cargo run --example partitions --`:
//!
//! ```text
//! partitions init my-clusters 3 127.0.0.1:7410,127.0.0.1:7420,127.0.0.1:7430
//! partitions serve my-clusters 1    # also hosts 2 and 3; each takes a port for each cluster
//! partitions put my-clusters colour red
//! partitions get my-clusters colour
//! ```
//!
//! Each cluster has its own log, so no command or query spans two partitions.

mod load;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures_util::future::{join_all, select_all};
use paxos_actors::node::bootstrap::{CLUSTER_FILE, ExtendedInitOptions, InitOptions, init_with};
use paxos_actors::{ClientOf, Context, Encoding, Node, NodeHandle, NodeId, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

/// The file with the number of partitions. Another number would send keys to the wrong clusters.
const COUNT_FILE: &str = "partitions";

/// The entries of one partition. The service does not know about the others.
#[derive(Default, Serialize, Deserialize)]
struct PartitionEntries(BTreeMap<String, String>);

impl StateMachine for PartitionEntries {
    const NAME: &'static str = "partitions";
    const ENCODING: Encoding = Encoding::Compact;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = (String, String);
    type Reply = ();
    type Query = String;
    type Answer = Option<String>;

    fn apply(&mut self, _: &mut Context<'_>, (key, value): (String, String)) {
        self.0.insert(key, value);
    }

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

/// A client of each cluster, in the order of the partitions.
struct PartitionClients(Vec<ClientOf<PartitionEntries>>);

impl PartitionClients {
    fn connect(folder: &Path) -> anyhow::Result<Self> {
        let clients = cluster_files(folder)?.into_iter().map(ClientOf::from_cluster_file);
        Ok(PartitionClients(clients.collect::<Result<_, _>>()?))
    }

    /// All programs must compute the same hash for ever, which `DefaultHasher` does not promise.
    fn of_key(&self, key: &str) -> &ClientOf<PartitionEntries> {
        &self.0[crc32c::crc32c(key.as_bytes()) as usize % self.0.len()]
    }

    async fn put(&self, key: &str, value: &str) -> anyhow::Result<()> {
        Ok(self.of_key(key).execute(&(key.to_owned(), value.to_owned())).await?)
    }

    async fn get(&self, key: &str) -> anyhow::Result<Option<String>> {
        Ok(self.of_key(key).query(&key.to_owned()).await?)
    }
}

/// Creates the clusters. They prefer the hosts in turn as leaders, because a leader sends the most.
fn init(folder: &Path, count: NonZeroU16, hosts: &[SocketAddr]) -> anyhow::Result<()> {
    let leaders = (1..=hosts.len() as u64).map(NodeId).cycle();
    for (partition, leader) in (0..count.get()).zip(leaders) {
        let mut addresses = Vec::new();
        for host in hosts {
            let port = host.port().checked_add(partition).context("use a lower port")?;
            addresses.push(SocketAddr::new(host.ip(), port).to_string());
        }
        let options = InitOptions::new(folder.join(partition.to_string()), addresses);
        let mut extended = ExtendedInitOptions::default();
        extended.priorities.insert(leader, 1);
        init_with::<PartitionEntries>(&options, &extended)?;
    }
    Ok(fs::write(folder.join(COUNT_FILE), count.to_string())?)
}

fn cluster_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let path = folder.join(COUNT_FILE);
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let count: NonZeroU16 = text.trim().parse()?;
    let file_of = |partition: u16| folder.join(partition.to_string()).join(CLUSTER_FILE);
    Ok((0..count.get()).map(file_of).collect())
}

/// A host has the same id in all clusters.
async fn spawn_nodes(folder: &Path, host: NodeId) -> anyhow::Result<Vec<NodeHandle>> {
    let mut nodes = Vec::new();
    for file in cluster_files(folder)? {
        nodes.push(
            Node::<PartitionEntries>::builder(file, host).restart_after_panics().spawn().await?,
        );
    }
    Ok(nodes)
}

/// If one node fails, all of them stop, so that a supervisor restarts the process.
async fn serve(folder: &Path, host: NodeId) -> anyhow::Result<()> {
    let nodes = spawn_nodes(folder, host).await?;
    for (partition, node) in nodes.iter().enumerate() {
        node.while_leader(move |_| async move { println!("leads partition {partition}") });
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let failures = nodes.iter().map(|node| Box::pin(node.failed()));
    let outcome = tokio::select! {
        (failure, partition, _) = select_all(failures) => {
            Err(anyhow::anyhow!("partition {partition}: {failure}"))
        }
        _ = tokio::signal::ctrl_c() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };
    join_all(nodes.iter().map(NodeHandle::stop)).await;
    outcome
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let connect = |folder: &str| PartitionClients::connect(folder.as_ref());
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["init", folder, count, hosts] => {
            let hosts: Vec<_> = hosts.split(',').map(str::parse).collect::<Result<_, _>>()?;
            init(folder.as_ref(), count.parse()?, &hosts)
        }
        ["serve", folder, host] => serve(folder.as_ref(), NodeId(host.parse()?)).await,
        ["put", folder, key, value] => connect(folder)?.put(key, value).await,
        ["get", folder, key] => {
            println!("{:?}", connect(folder)?.get(key).await?);
            Ok(())
        }
        ["load", folder, seconds, bytes] => {
            let clients = connect(folder)?;
            println!("{}", load::count_puts(&clients, seconds.parse()?, bytes.parse()?).await?);
            Ok(())
        }
        _ => anyhow::bail!(
            "init DIR PARTITIONS A1,A2,A3 | serve DIR HOST | put DIR KEY VALUE | get DIR KEY | \
             load DIR SECONDS VALUE_BYTES"
        ),
    }
}
