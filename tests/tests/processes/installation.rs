//! What a service manager needs of `serve`, and the names in the certificates of nodes.

use std::fs;
use std::os::unix::net::UnixDatagram;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Cluster, Process, run};
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn a_node_takes_its_options_from_the_environment_and_reports_readiness() {
    let mut cluster = Cluster::init();
    let place = |name: &str| cluster.folder().join(name);
    fs::rename(place("node-1/data"), place("disk")).unwrap();
    fs::rename(place("node-1"), place("secrets")).unwrap();
    let manager = UnixDatagram::bind(place("notify")).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut serve = counter_command(["serve", "--until-stdin-closes"]);
    serve.envs([
        ("PAXOS_CLUSTER", cluster.file()),
        ("PAXOS_NODE", "1".into()),
        ("PAXOS_NODE_FOLDER", place("secrets")),
        ("PAXOS_DATA_DIR", place("disk")),
        ("PAXOS_HTTP", "".into()),
        ("PAXOS_LOG_FORMAT", "json".into()),
        ("NOTIFY_SOCKET", place("notify")),
    ]);
    let disk = place("disk");
    let mut node = Process::start(serve);
    let notification = || {
        let mut bytes = [0; 64];
        let length = manager.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    assert_eq!(notification(), "READY=1\n");
    cluster.start(2);
    assert_eq!(cluster.incr("hits", 1), 1);
    node.close_stdin();
    assert_eq!(notification(), "STOPPING=1\n");
    assert!(node.wait().stderr.starts_with('{'));
    let verify = ["log", "verify", "--node", "1", "--data-dir", path_text(&disk)];
    assert!(cluster.run(&verify).assert_ok().ends_with("intact"));
    let foreign = ["snapshot", "verify", "--node", "2", "--data-dir", path_text(&disk)];
    cluster.run(&foreign).assert_error(78, &["belongs to node 1"]);
}

#[test]
fn a_node_that_waits_for_its_address_asks_for_time_and_can_be_stopped() {
    let cluster = Cluster::init();
    for stop in ["signal", "stdin"] {
        let socket = cluster.folder().join(stop);
        let manager = UnixDatagram::bind(&socket).unwrap();
        manager.set_read_timeout(Some(TIMEOUT)).unwrap();
        let line = "serve --node 1 --bind 192.0.2.1:7400 --until-stdin-closes";
        let mut serve = counter_command(line.split(' '));
        serve.envs([("PAXOS_CLUSTER", cluster.file()), ("NOTIFY_SOCKET", socket)]);
        let mut node = Process::start(serve);
        let mut bytes = [0; 512];
        let length = manager.recv(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes[..length]);
        assert!(text.starts_with("STATUS=waiting for the network: 192.0.2.1:7400"), "{text}");
        assert!(text.ends_with("EXTEND_TIMEOUT_USEC=210000000\n"), "{text}");
        match stop {
            "signal" => node.signal(Signal::TERM),
            _ => node.close_stdin(),
        }
        assert_eq!(node.wait().assert_ok(), "");
    }
}

#[test]
fn certificates_of_nodes_contain_their_host_and_further_names() {
    let mut cluster = Cluster::started();
    let added = cluster.add_member(&["members", "add", "ADDRESS", "--role", "learner"]);
    let names = |line: &[&str]| {
        let line = [&["certs", "renew", "-o", "json"], line].concat();
        serde_json::from_str::<Value>(cluster.run(&line).assert_ok()).unwrap()["names"].take()
    };
    let shown = cluster.run(&["certs", "show"]);
    assert_eq!(shown.assert_ok().matches("for 127.0.0.1 ").count() as u64, added);
    let further = json!(["127.0.0.1", "::1", "db.example.org"]);
    assert_eq!(names(&["node-1", "--names", "DB.example.org, [::1]"]), further);
    assert_eq!(names(&["node-1"]), further);
    assert_eq!(names(&["node-1", "--names", "127.0.0.1"]), json!(["127.0.0.1"]));
    cluster.run(&["certs", "renew", "client", "--names", "h"]).assert_error(64, &["to nodes"]);
}

#[test]
fn each_command_has_a_man_page() {
    let folder = tempfile::tempdir().unwrap();
    run(["man-pages", path_text(folder.path())]).assert_ok();
    let page = |name| fs::read_to_string(folder.path().join(name)).unwrap();
    assert!(page("counter-serve.1").contains("PAXOS_DATA_DIR"));
    assert!(page("counter-members-add.1").contains("counter members add"));
}
