//! Measures single inserts into three processes of hiqlite, for `tests/bench/peers/stores`. All
//! clients share one connection to the leader. Prints its figures as JSON.

#[path = "../src/load.rs"]
#[allow(dead_code, reason = "the other benchmarks use the rest")]
mod load;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Parser;
use hiqlite::{Client, LogSync, Node, NodeConfig, Param};
use serde_json::json;

use crate::load::{Operation, Process, Workload, free_ports};

const SECRET: &str = "the secret of a benchmark";
const VALUE_BYTES: usize = 256;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measure single inserts into three nodes of hiqlite
#[derive(Parser)]
struct Line {
    #[arg(long, default_value_t = 64)]
    clients: usize,
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Sync the log before each reply; by default, hiqlite syncs every 200 ms
    #[arg(long)]
    synced: bool,
    /// Run this node; the benchmark calls this itself
    #[arg(long, hide = true, requires = "folder")]
    node: Option<u64>,
    #[arg(long, hide = true)]
    folder: Option<PathBuf>,
    /// The ports of Raft and of the clients, for each node
    #[arg(long, hide = true)]
    port: Vec<u16>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let line = Line::parse();
    match line.node.zip(line.folder.clone()) {
        Some((node, folder)) => serve(&line, node, folder).await,
        None => measure(&line).await,
    }
}

async fn serve(line: &Line, node_id: u64, folder: PathBuf) -> anyhow::Result<()> {
    let mut config = NodeConfig {
        node_id,
        nodes: nodes(&line.port),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: folder.join(node_id.to_string()).display().to_string().into(),
        secret_raft: SECRET.to_owned(),
        secret_api: SECRET.to_owned(),
        health_check_delay: Duration::ZERO,
        ..NodeConfig::default()
    };
    if line.synced {
        config.wal_sync = LogSync::Immediate;
    }
    let client = hiqlite::start_node(config).await?;
    client.wait_until_healthy_db().await;
    while client.metrics_db().await?.membership_config.voter_ids().count() < 3 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    std::fs::write(folder.join(format!("ready-{node_id}")), "")?;
    std::future::pending().await
}

async fn measure(line: &Line) -> anyhow::Result<()> {
    let (folder, ports) = (tempfile::tempdir()?, free_ports(6)?);
    let mut processes = Vec::new();
    for node in 1..=3 {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(format!("--node={node}")).arg("--folder").arg(folder.path());
        command.args(ports.iter().map(|port| format!("--port={port}")));
        processes.push(Process(command.args(line.synced.then_some("--synced")).spawn()?));
    }
    let joined = async {
        while !(1..=3).all(|node| folder.path().join(format!("ready-{node}")).exists()) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), joined).await?;
    let addresses = nodes(&ports).into_iter().map(|node| node.addr_api).collect();
    let client = Client::remote(addresses, false, false, SECRET.to_owned(), false, None).await?;
    client.execute("CREATE TABLE items (id INTEGER PRIMARY KEY, value TEXT)", Vec::new()).await?;
    let workload = Workload::of(Operation::Command { bytes: VALUE_BYTES }, line.clients);
    let insert = async move |_| {
        let value = (0..VALUE_BYTES).map(|_| fastrand::alphanumeric()).collect();
        client.execute("INSERT INTO items (value) VALUES ($1)", vec![Param::Text(value)]).await?;
        Ok(())
    };
    let measured = load::measure(workload, Duration::from_secs(line.seconds), insert).await?;
    println!("{}", json!({"per_second": measured.per_second, "p99_ms": measured.p99_ms}));
    Ok(())
}

fn nodes(ports: &[u16]) -> Vec<Node> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let node = |(id, ports): (u64, &[u16])| Node {
        id,
        addr_raft: address(ports[0]),
        addr_api: address(ports[1]),
    };
    (1..).zip(ports.chunks(2)).map(node).collect()
}
