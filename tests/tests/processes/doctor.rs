//! `doctor` names the problems that these tests cause.

use std::fs;
use std::net::UdpSocket;
use std::sync::mpsc::channel;
use std::thread;

use counter::CounterService;
use paxos_actors::{NodeBuilder, NodeConfig, StateMachine, forward_state_machine};
use paxos_core::NodeId;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::{run_app, run_command};
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, Machine, until};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

/// Waits until `doctor` prints all these texts.
fn await_problems(cluster: &Cluster, texts: &[&str]) {
    until("doctor names the problem", || {
        // The average time of writes needs recent ones.
        cluster.run(&["incr", "hits", "--timeout", "1s"]);
        let output = cluster.run(&["doctor"]);
        let found = texts.iter().all(|text| output.stdout.contains(text));
        (output.code == Some(1) && found).then_some(())
    });
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    let cluster = Cluster::started();
    cluster.incr("hits", 1);
    until("all links are up, and the average write is fast", || {
        cluster.run(&["incr", "hits", "--timeout", "1s"]);
        let output = cluster.run(&["doctor"]);
        (output.code == Some(0) && output.stdout.is_empty()).then_some(())
    });
}

#[test]
fn doctor_names_settings_with_which_no_node_leads() {
    let mut cluster = Cluster::init();
    for node in 1..=3 {
        let settings = cluster.file().with_file_name(format!("node-{node}/settings.toml"));
        fs::write(settings, "leads = false").unwrap();
    }
    for node in 1..=3 {
        cluster.start(node);
    }
    await_problems(&cluster, &["no node can lead", "settings.toml"]);
}

#[test]
#[ignore = "slow"]
fn doctor_names_frequent_elections_and_different_settings() {
    let mut cluster = Cluster::init();
    fs::write(cluster.node_folder(3).join("settings.toml"), "timers = \"fixed\"").unwrap();
    cluster.start_all();
    let found = until("doctor names the elections", || {
        let leader = cluster.leader();
        cluster.node(leader).signal(Signal::STOP);
        cluster.get_via("hits", leader % 3 + 1);
        cluster.node(leader).signal(Signal::CONT);
        let found = cluster.run(&["doctor"]).stdout;
        found.contains("although the leaders kept running").then_some(found)
    });
    assert!(found.contains("set `suspect_after = "), "{found}");
    await_problems(&cluster, &["node 3: it runs with timers = \"fixed\", unlike nodes 1, 2"]);
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn doctor_names_wrong_clocks_slow_disks_and_old_certificates() {
    let mut cluster = Cluster::init();
    cluster.age_certificate(1);
    cluster.set_machine(2, Machine { clock_offset_s: 3600, ..Machine::default() });
    cluster.set_machine(3, Machine { sync_delay_ms: 200, ..Machine::default() });
    cluster.start_all();
    await_problems(
        &cluster,
        &[
            "node 1: its certificate expires in 8 days: run `certs renew`",
            "node 2: its clock is 3600 s ahead",
            "node 3: writes to its disk take",
        ],
    );
}

#[test]
fn doctor_names_stopped_nodes_blocked_packets_and_a_missing_quorum() {
    let mut cluster = Cluster::started();
    cluster.kill(2);
    cluster.kill(3);
    // Packets for this port get no answer, as with a firewall.
    let _silent = UdpSocket::bind(cluster.address(3)).unwrap();
    let stopped = format!("node 2: no program listens on UDP port {}", cluster.address(2));
    let blocked = ["node 3: the host of", "is up, but UDP packets get no answer: a firewall"];
    await_problems(
        &cluster,
        &["no quorum: reached 1 of 3, need 2", &stopped, blocked[0], blocked[1]],
    );
}

#[test]
fn doctor_names_lost_and_foreign_data() {
    let mut cluster = Cluster::started();
    let data = |node| cluster.node_folder(node).join("data");
    let (lost, foreign) = (data(2), data(3));
    cluster.kill(2);
    cluster.kill(3);
    fs::remove_dir_all(&lost).unwrap();
    let other = Cluster::init();
    fs::remove_file(foreign.join("identity.json")).unwrap();
    fs::copy(other.node_folder(3).join("data/identity.json"), foreign.join("identity.json"))
        .unwrap();
    let lost = format!("node 2: the data directory {} is missing", path_text(&lost));
    let foreign = format!("node 3: the data directory {} belongs to cluster", path_text(&foreign));
    await_problems(&cluster, &[&lost, &foreign]);
}

#[test]
fn doctor_finds_the_files_by_the_variables_of_serve() {
    let cluster = Cluster::init();
    let place = |name: &str| cluster.folder().join(name);
    fs::rename(place("node-1/data"), place("disk")).unwrap();
    fs::rename(place("node-1"), place("secrets")).unwrap();
    // In a container, the folders of the other nodes have only their certificates.
    fs::remove_dir_all(place("node-2/data")).unwrap();
    let doctor = |data| {
        let mut doctor = counter_command(["doctor", "-o", "json", "--timeout", "500ms"]);
        doctor.env("PAXOS_CLUSTER", cluster.file()).env("PAXOS_NODE", "1");
        doctor.env("PAXOS_NODE_FOLDER", place("secrets")).env("PAXOS_DATA_DIR", place(data));
        run_command(doctor).stdout
    };
    let found = doctor("disk");
    assert!(found.lines().all(|line| line.contains(r#""check":"network""#)), "{found}");
    assert!(doctor("nowhere").contains("nowhere is missing"));
}

#[test]
fn doctor_names_another_service() {
    let cluster = Cluster::started();
    let file = cluster.file();
    let output = run_app("chat", ["doctor", "--cluster", path_text(&file)]);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stdout.contains("runs the service counter, not chat"), "{output:?}");
}

/// The next version of the counter.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct NextCounter(CounterService);

impl StateMachine for NextCounter {
    forward_state_machine!(self.0: CounterService, except VERSION);

    const VERSION: u32 = 3;
}

#[test]
fn doctor_names_nodes_with_an_old_program() {
    let mut cluster = Cluster::started();
    cluster.kill(3);
    let config = NodeConfig::load(&cluster.file(), NodeId(3), None).unwrap();
    let (stop, stopped) = channel::<()>();
    let upgraded = thread::spawn(move || {
        actix_rt::System::new().block_on(async move {
            let node = NodeBuilder::<NextCounter>::from(config)
                .allow_volatile_data()
                .spawn()
                .await
                .unwrap();
            tokio::task::spawn_blocking(move || stopped.recv()).await.unwrap().ok();
            node.stop().await;
        });
    });
    let text = "its program supports version 2 of the service, and that of node 3 version 3";
    await_problems(&cluster, &[&format!("node 1: {text}"), &format!("node 2: {text}")]);
    drop(stop);
    upgraded.join().unwrap();
}

#[test]
fn doctor_says_which_files_it_cannot_check() {
    let cluster = Cluster::init();
    [2, 3].into_iter().for_each(|node| fs::remove_dir_all(cluster.node_folder(node)).unwrap());
    std::os::unix::fs::symlink("node-3", cluster.node_folder(3)).unwrap();
    let output = cluster.run(&["doctor", "--timeout", "500ms"]);
    assert!(output.stderr.contains("the files of node 2 are not checked"), "{output:?}");
    assert!(output.stdout.contains("node-3/"), "{output:?}");
}
