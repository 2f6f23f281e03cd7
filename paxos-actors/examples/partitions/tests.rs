//! Three partitions on three hosts, all in this process.

use std::net::UdpSocket;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::*;

const PARTITIONS: u16 = 3;
const PATIENCE: Duration = Duration::from_secs(120);

/// Each has a free port for each partition, below those of clients and of the other tests.
fn free_hosts() -> Vec<SocketAddr> {
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let is_free = |port| UdpSocket::bind(address(port)).is_ok();
    let lowest = 2000 + (std::process::id() % 400) as u16 * 12;
    let firsts = (lowest..).step_by(PARTITIONS.into());
    firsts.filter(|first| (*first..first + PARTITIONS).all(is_free)).take(3).map(address).collect()
}

/// On a busy machine, a call can time out.
async fn answered<T>(call: impl AsyncFn() -> anyhow::Result<T>) -> T {
    let repeat = async {
        loop {
            match call().await {
                Ok(answer) => return answer,
                Err(error) => eprintln!("{error}"),
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, repeat).await.expect("the cluster answers")
}

#[tokio::test]
async fn keys_and_leaders_are_spread_and_survive_the_loss_of_a_host() {
    let home = tempfile::tempdir().unwrap();
    init(home.path(), PARTITIONS.try_into().unwrap(), &free_hosts()).unwrap();
    let mut hosts = Vec::new();
    for host in 1..=3 {
        for file in cluster_files(home.path()).unwrap() {
            let settings = file.with_file_name(format!("node-{host}")).join("settings.toml");
            // The file of the preferred leader exists already, and has its priority.
            let others = fs::read_to_string(&settings).unwrap_or_default();
            fs::write(settings, format!("allow_volatile_data = true\n{others}")).unwrap();
        }
        hosts.push(spawn_nodes(home.path(), NodeId(host)).await.unwrap());
    }
    for (partition, nodes) in hosts.iter().enumerate() {
        let mut leadership = nodes[partition].leadership();
        let leads = leadership.wait_for(|present| present.fencing_number.is_some());
        timeout(PATIENCE, leads).await.expect("each host leads its partition").unwrap();
    }

    let clients = PartitionClients::connect(home.path()).unwrap();
    let keys: Vec<String> = (0..12).map(|number| format!("key {number}")).collect();
    for key in &keys {
        answered(async || clients.put(key, key).await).await;
    }
    hosts[0].iter().for_each(NodeHandle::abort);
    let mut sizes = [0; PARTITIONS as usize];
    for key in &keys {
        assert_eq!(answered(async || clients.get(key).await).await.as_ref(), Some(key));
        for (size, client) in sizes.iter_mut().zip(&clients.0) {
            let value = answered(async || Ok(client.query(key).await?)).await;
            *size += usize::from(value.is_some());
        }
    }
    assert_eq!(sizes.iter().sum::<usize>(), keys.len(), "each key is in one partition");
    assert!(!sizes.contains(&0), "{sizes:?}");
    join_all(hosts.iter().flatten().map(NodeHandle::stop)).await;
}
