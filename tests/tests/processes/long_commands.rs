//! Commands that run for a long time follow the membership, whatever their cluster file says.

use std::fs;
use std::time::{Duration, Instant};

use paxos_net::Client;
use paxos_net::internal::ClusterObserver;
use paxos_tests::processes::binary::program;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Cluster, Process};
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Starts a command with a copy of the cluster file that nothing updates.
fn spawn(cluster: &Cluster, app: &str, line: &[&str]) -> Process {
    let file = cluster.folder().join("old.toml");
    if !file.exists() {
        fs::copy(cluster.file(), &file).unwrap();
    }
    Process::start(app_command(app, [line, &["--cluster", path_text(&file)]].concat()))
}

fn say(cluster: &Cluster, text: &str) {
    cluster.run(&["say", "logs", text, "--timeout", "60s"]).assert_ok();
}

fn replace(cluster: &mut Cluster, old: u64) {
    let new = cluster.add_member(&["members", "replace", &old.to_string(), "ADDRESS"]);
    cluster.start(new);
    cluster.take(old).wait().assert_error(78, &["was removed from the cluster"]);
}

/// The nodes that `dash --via 1` shows.
async fn observe(client: Client, nodes: watch::Sender<Vec<u64>>) {
    let mut observer = ClusterObserver::new(client);
    loop {
        let status = observer.observe().await;
        nodes.send_replace(status.nodes.iter().map(|line| line.node).collect());
        sleep(Duration::from_millis(500)).await;
    }
}

#[test]
fn readers_and_writers_continue_after_all_nodes_were_replaced_or_moved() {
    let mut cluster = Cluster::started_app("chat");
    let mut silent_writer = spawn(&cluster, "chat", &["say", "logs", "-"]);
    let mut tail = spawn(&cluster, "chat", &["tail", "logs", "-f"]);
    let mut record = spawn(&cluster, path_text(&program("leadership")), &["record"]);
    record.wait_for_line("from,to");
    let runtime = Runtime::new().unwrap();
    let (sender, mut observed) = watch::channel(Vec::new());
    let config = cluster.client_config_via(1);
    runtime.spawn(async move { observe(Client::new(config).unwrap(), sender).await });
    let mut await_observed = |expected: [u64; 3]| {
        let shown = observed.wait_for(|nodes| *nodes == expected);
        let is_shown = runtime.block_on(async { timeout(TIMEOUT, shown).await.is_ok() });
        assert!(is_shown, "the observer does not show {expected:?}");
    };
    await_observed([1, 2, 3]);

    for old in 1..=3 {
        say(&cluster, &format!("replacing {old}"));
        tail.wait_for_line(&format!("replacing {old}"));
        replace(&mut cluster, old);
    }
    say(&cluster, "all are replaced");
    tail.wait_for_line("all are replaced");
    silent_writer.write("its first line\n");
    silent_writer.wait_for_line("#5");
    // The second column is the node that has reported the heartbeat.
    let start = Instant::now();
    while record.next_line().unwrap().split(',').nth(1) != Some("6") {
        assert!(start.elapsed() < TIMEOUT, "node 6 is not recorded");
    }
    await_observed([4, 5, 6]);
    drop((silent_writer, record, runtime));

    // A new node can take over the address of an old one, and then rejects calls for that one.
    let file = cluster.folder().join("old.toml");
    let text = fs::read_to_string(cluster.file()).unwrap();
    let [four, five] = [4, 5].map(|node| cluster.address(node));
    let swapped: Vec<_> = text.split(four).map(|part| part.replace(five, four)).collect();
    fs::write(&file, swapped.join(five)).unwrap();
    spawn(&cluster, "chat", &["tail", "logs", "-f", "--via", "4"]).wait_for_line("replacing 1");

    fs::write(&file, text).unwrap();
    let [folder, admin] = ["backup", "admin"].map(|name| cluster.folder().join(name));
    let line = ["backup", path_text(&folder), "--follow", "--base-every", "1s", "-o", "json"];
    let line = [&line[..], &["--identity", path_text(&admin)]].concat();
    let mut backup = spawn(&cluster, "chat", &line);
    backup.wait_for_line("following");
    for node in 4..=6 {
        cluster.kill(node);
        cluster.change_address(node);
        cluster.start(node);
        let line = ["members", "move", &node.to_string(), cluster.address(node)];
        cluster.run_as_admin(&line).assert_ok();
        say(&cluster, &format!("moved {node}"));
        tail.wait_for_line(&format!("moved {node}"));
    }
    let moved = cluster.node_status(cluster.leader())["applied"].as_u64();
    say(&cluster, "all are moved");
    let slot = |line: String| serde_json::from_str::<Value>(&line).unwrap()["slot"].as_u64();
    while slot(backup.wait_for_line("base")) <= moved {}
}
