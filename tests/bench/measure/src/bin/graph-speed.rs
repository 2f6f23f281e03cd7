//! Measures three complete nodes in one process, with their files in memory. The clients are tasks
//! that call the leader directly. The nodes still encode, encrypt and send their messages.

use std::error::Error;
use std::net::UdpSocket;
use std::time::Instant;

use clap::Parser;
use counter::{CounterCommand, CounterService};
use paxos_actors::node::bootstrap::{CLUSTER_FILE, InitOptions};
use paxos_actors::{Node, NodeId};
use paxos_net::Client;
use tokio::task::JoinSet;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measure the throughput of the actors with the counter service, without disks
#[derive(Parser)]
struct GraphOptions {
    /// Number of clients; each has one command outstanding
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1024))]
    clients: u64,
    /// Number of commands
    #[arg(long, default_value_t = 1_000_000)]
    commands: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let GraphOptions { clients, commands } = GraphOptions::parse();
    let folder = tempfile::tempdir_in("/dev/shm")?;
    let sockets = (0..3).map(|_| UdpSocket::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let addresses =
        sockets.into_iter().map(|socket| socket.local_addr().map(|address| address.to_string()));
    let options = InitOptions::new(folder.path(), addresses.collect::<Result<_, _>>()?);
    paxos_actors::node::bootstrap::init::<CounterService>(&options)?;
    let mut nodes = Vec::new();
    for id in (1..=3).map(NodeId) {
        nodes.push(
            Node::<CounterService>::builder(folder.path().join(CLUSTER_FILE), id)
                .allow_volatile_data()
                .spawn()
                .await?,
        );
    }
    increment(nodes[0].client(), 1).await;
    let leader = nodes[0].leadership().borrow().leader.ok_or("node 1 knows no leader")?;
    let client = nodes[leader.0 as usize - 1].client().with_identity("bench");

    let start = Instant::now();
    let rounds = commands.div_ceil(clients);
    let sending: JoinSet<_> = (0..clients).map(|_| increment(client.clone(), rounds)).collect();
    let last = sending.join_all().await.into_iter().max();
    let seconds = start.elapsed().as_secs_f64();
    assert_eq!(last, Some(rounds * clients + 1), "each increment counts once");
    println!("{:.0} commands/s", (rounds * clients) as f64 / seconds);
    for node in nodes {
        node.stop().await;
    }
    Ok(())
}

/// Returns the last value.
async fn increment(client: Client, times: u64) -> u64 {
    let command = CounterCommand::Incr { name: "hits".to_owned(), by: 1 };
    let mut value = 0;
    for _ in 0..times {
        let reply =
            client.execute_as::<CounterService>(&command).await.expect("the cluster answers");
        value = reply.expect("the counter has room");
    }
    value
}
