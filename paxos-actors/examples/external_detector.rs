//! An external failure detector: the health check of an operator decides which of three nodes
//! leads. Here a node is unhealthy if its folder contains a file `sick`, which states the reason.
use std::path::Path;
use std::time::Duration;

use paxos_actors::config::ClusterFile;
use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_actors::{Node, NodeConfig, NodeId, actor, data};
use paxos_core::ElectionPolicy;
use paxos_net::{ClientOf, Credentials};

#[data]
#[derive(Default)]
struct Count(u64);

#[actor(name = "count")]
impl Count {
    #[command]
    fn increment(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Three nodes, and a client that requests their status.
struct Cluster<'a> {
    folder: &'a Path,
    nodes: Vec<Node<Count>>,
    client: ClientOf<Count>,
}

impl<'a> Cluster<'a> {
    async fn start(folder: &'a Path) -> anyhow::Result<Self> {
        let sockets: Vec<_> =
            (0..3).map(|_| std::net::UdpSocket::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
        let addresses = sockets.iter().map(|socket| Ok(socket.local_addr()?.to_string()));
        let addresses = addresses.collect::<std::io::Result<_>>()?;
        drop(sockets);
        let mut file = init::<Count>(&InitOptions::new(folder, addresses))?;
        file.election.policy = ElectionPolicy::External;
        let path = folder.join("cluster.toml");
        std::fs::write(&path, file.to_toml())?;
        let mut nodes = Vec::new();
        for node in file.nodes.keys() {
            let config = NodeConfig::load(&path, *node, None)?;
            // The folder of this demonstration may be on tmpfs.
            std::fs::write(config.folder.join("settings.toml"), "allow_volatile_data = true")?;
            nodes.push(Node::start(config).await?);
        }
        let credentials = Credentials::load(&folder.join("client"))?;
        let client = ClientOf::new(ClusterFile::load(&path)?.client(credentials))?;
        Ok(Cluster { folder, nodes, client })
    }

    /// The result of the health check of a node: the reason if it is unhealthy.
    fn check(&self, node: NodeId) -> Option<String> {
        std::fs::read_to_string(self.folder.join(format!("node-{}/sick", node.0))).ok()
    }

    /// Reports the health of every node to every node.
    fn report_health(&self) -> anyhow::Result<()> {
        for (external_detector, node) in self.nodes.iter().flat_map(|node| {
            (1..=self.nodes.len() as u64).map(|other| (node.external_detector(), NodeId(other)))
        }) {
            match self.check(node) {
                Some(why) => external_detector.suspect(node, &why)?,
                None => external_detector.trust(node)?,
            }
        }
        Ok(())
    }

    /// Repeats the health reports until a node other than `excluded` leads.
    async fn leader_except(&self, excluded: Option<NodeId>) -> anyhow::Result<NodeId> {
        loop {
            self.report_health()?;
            let reports = self.client.statuses().await;
            let ballots = reports.values().flatten().filter_map(|report| report.status.leader);
            let leader = ballots.max().map(|ballot| ballot.node);
            if let Some(leader) = leader.filter(|leader| Some(*leader) != excluded) {
                return Ok(leader);
            }
            actix_rt::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Starts three nodes, marks the leader as unhealthy, and waits until another node leads.
pub async fn run(folder: &Path) -> anyhow::Result<()> {
    let cluster = Cluster::start(folder).await?;
    let first = cluster.leader_except(None).await?;
    println!(
        "node {} leads; the count is {}",
        first.0,
        cluster.client.send(calls::Increment).await?
    );
    let sick = folder.join(format!("node-{}/sick", first.0));
    std::fs::write(&sick, "its fan is broken")?;
    let second = cluster.leader_except(Some(first)).await?;
    println!(
        "node {} leads; the count is {}",
        second.0,
        cluster.client.send(calls::Increment).await?
    );
    std::fs::remove_file(&sick)?;
    cluster.report_health()?;
    println!("node {} is healthy again and does not take over", first.0);
    cluster.client.close().await;
    for node in cluster.nodes {
        node.stop().await;
    }
    Ok(())
}

#[actix_rt::main]
async fn main() -> anyhow::Result<()> {
    let folder = std::env::args()
        .nth(1)
        .ok_or_else(|| anyhow::anyhow!("usage: external_detector NEW_FOLDER"))?;
    run(folder.as_ref()).await
}
