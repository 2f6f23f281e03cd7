//! Tests of nodes and clients that must not start. Each prints the reason and a remedy and returns
//! the right exit code, and the cluster continues.

use std::fs::{self, Permissions};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use paxos_net::internal::{Authority, Identity};
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, Process, until};

use crate::peer_hosts::PeerHosts;

/// Exit code for a configuration error.
const CONFIGURATION: i32 = 78;
/// Exit code for an error that may end by itself.
const TRY_AGAIN: i32 = 75;
/// Exit code for a rejected certificate.
const CERTIFICATE: i32 = 77;

/// Asserts that a node refuses to start with these messages.
#[track_caller]
fn assert_refused(cluster: &Cluster, node: u64, more: &[&str], words: &[&str]) {
    let output = cluster.serve(node, more).wait();
    output.assert_error(CONFIGURATION, words);
    assert!(!output.stdout.contains("ready"), "{output:?}");
}

/// Nodes 1 and 2 run, and node 3 gets the wrong configuration or data.
#[test]
fn a_node_with_wrong_data_or_configuration_does_not_start() {
    let (mut cluster, other) = (Cluster::init(), Cluster::init());
    cluster.start(1);
    cluster.start(2);
    assert_eq!(cluster.incr("hits", 1), 1);
    let folder = cluster.node_folder(3);
    let data = folder.join("data");

    // Data of another cluster.
    let foreign = other.node_folder(3);
    let line = ["--identity", path_text(&foreign)];
    assert_refused(&cluster, 3, &line, &["belongs to cluster", "check the path"]);

    // Data of another node: the whole folder, or only the data directory.
    let second = cluster.node_folder(2);
    assert_refused(
        &cluster,
        3,
        &["--identity", path_text(&second)],
        &["is using this", "stop that process"],
    );
    let kept = folder.join("kept");
    fs::rename(&data, &kept).unwrap();
    copy(other.node_folder(2).join("data"), &data);
    assert_refused(&cluster, 3, &[], &["belongs to cluster"]);
    fs::remove_dir_all(&data).unwrap();
    copy(second.join("data"), &data);
    assert_refused(&cluster, 3, &[], &["belongs to node 2, not to 3", "never be used by another"]);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&kept, &data).unwrap();

    // Data of a newer version.
    let identity = data.join("identity.json");
    let text = fs::read_to_string(&identity).unwrap();
    fs::write(&identity, text.replace("\"format\": 12", "\"format\": 13")).unwrap();
    assert_refused(&cluster, 3, &[], &["identity.json has format version 13", "or a newer one"]);
    fs::write(&identity, text).unwrap();

    // The port is in use.
    let taken = UdpSocket::bind(cluster.address(3)).unwrap();
    assert_refused(&cluster, 3, &[], &[cluster.address(3), "is in use", "choose another"]);
    drop(taken);

    // The host has another address than the cluster file says.
    for option in ["--bind", "--http"] {
        let node = cluster.serve(3, &[option, "192.0.2.1:7400", "--address-timeout", "0"]);
        node.wait().assert_error(TRY_AGAIN, &["192.0.2.1:7400", "is not an address of this host"]);
    }

    // The cluster file does not contain the node, or is invalid.
    assert_refused(&cluster, 4, &[], &["names no node 4", "1, 2, 3"]);
    let line = 1 + fs::read_to_string(cluster.file()).unwrap().lines().count();
    let valid = fs::read(cluster.file()).unwrap();
    fs::write(cluster.file(), [&valid[..], b"colour = \"red\"\n"].concat()).unwrap();
    let place = format!("cluster.toml:{line}: unknown field `colour`");
    assert_refused(&cluster, 3, &[], &[&place]);
    cluster.run(&["get", "hits"]).assert_error(CONFIGURATION, &[&place]);
    fs::write(cluster.file(), valid).unwrap();

    // None of this damaged the data of node 3.
    assert_eq!(cluster.incr("hits", 1), 2);
    cluster.start(3);
    assert_eq!(cluster.get_via("hits", 3), 2);
}

#[test]
fn proc8_a8_a_node_without_its_data_does_not_start_and_explains_how_to_rejoin() {
    let mut cluster = Cluster::started();
    assert_eq!(cluster.incr("hits", 1), 1);
    cluster.kill(3);
    let data = cluster.node_folder(3).join("data");
    fs::remove_dir_all(&data).unwrap();
    let words = [
        "missing or empty",
        "earlier promises",
        "--rejoin",
        "new member under a new id: use `members replace`",
    ];
    assert_refused(&cluster, 3, &[], &words);
    assert!(!data.exists(), "a node must not create its data directory");
    fs::create_dir(&data).unwrap();
    assert_refused(&cluster, 3, &[], &words);
    assert_eq!(
        fs::read_dir(&data)
            .unwrap()
            .filter(|entry| { entry.as_ref().unwrap().file_name() != "lock" })
            .count(),
        0
    );
    assert_eq!(cluster.incr("hits", 1), 2);
    // With one more node down, the cluster has no quorum and stalls.
    cluster.kill(1);
    assert_refused(&cluster, 3, &[], &words);
    let output = cluster.run(&["incr", "hits", "--timeout", "2s"]);
    output.assert_error(69, &["reached 1 of 3, need 2"]);
    cluster.start(1);
    assert_eq!(cluster.incr("hits", 1), 3);
}

#[test]
#[ignore = "slow"]
fn a9_proc9_a_node_with_an_older_copy_of_its_data_is_rejected() {
    let mut cluster = Cluster::started();
    cluster.await_caught_up();
    cluster.kill(3);
    let data = cluster.node_folder(3).join("data");
    let backup = cluster.folder().join("backup");
    copy(&data, &backup);
    // The node runs once or twice more. The copy lacks its promises and votes of these runs.
    let mut hits = 0;
    for runs in 1..=2 {
        for _ in 0..runs {
            cluster.start(3);
            hits += 1;
            assert_eq!(cluster.incr("hits", 1), hits);
            cluster.await_caught_up();
            cluster.kill(3);
        }
        let newest = cluster.folder().join(format!("newest-{runs}"));
        fs::rename(&data, &newest).unwrap();
        copy(&backup, &data);
        let words = ["refuses this node: node 3 connected in run", "older than its promises"];
        cluster.serve(3, &[]).wait().assert_error(CONFIGURATION, &words);
        hits += 1;
        assert_eq!(cluster.incr("hits", 1), hits);
        for command in ["status", "doctor"] {
            let output = until("the refusal is shown", || {
                Some(cluster.run(&[command])).filter(|it| it.stdout.contains("refuses node 3"))
            });
            assert!(!format!("{output:?}").contains("start the node"), "{output:?}");
        }
        // The newest data still works.
        fs::remove_dir_all(&data).unwrap();
        copy(&newest, &data);
    }
    cluster.start(3);
    assert_eq!(cluster.get_via("hits", 3), hits);
}

/// The copy was made while the node ran, so it does not lack a run. It lacks later promises and
/// acceptances of that run.
#[test]
#[ignore = "slow"]
fn a9_proc9_a_copy_from_the_last_run_of_a_node_is_rejected() {
    let mut cluster = Cluster::started();
    cluster.await_caught_up();
    let data = cluster.node_folder(3).join("data");
    let backup = cluster.folder().join("backup");
    copy(&data, &backup);
    for hits in 1..=20 {
        assert_eq!(cluster.incr("hits", 1), hits);
    }
    cluster.await_caught_up();
    cluster.kill(3);
    fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    let words = ["the data directory of node 3 is an older copy", "add a new one"];
    cluster.serve(3, &[]).wait().assert_error(CONFIGURATION, &words);
    assert_eq!(cluster.incr("hits", 1), 21);
}

#[test]
fn proc10_two_processes_cannot_run_as_the_same_node() {
    let mut cluster = Cluster::started();
    cluster.await_caught_up();

    // Two processes with the same folder: the second one does not start.
    let free = paxos_app::internal::free_addresses(1).unwrap().remove(0);
    assert_refused(
        &cluster,
        3,
        &["--bind", &free],
        &["another process is using this data directory"],
    );

    // A copy of the folder: the other nodes reject one of the two processes, and it exits.
    let copied_folder = cluster.folder().join("copy");
    copy(cluster.node_folder(3), &copied_folder);
    let mut copied = cluster.serve(3, &["--identity", path_text(&copied_folder), "--bind", &free]);
    let ended = until("one of the two ends", || {
        [&mut copied, cluster.node(3)].map(|process| process.has_exited()).iter().position(|x| *x)
    });
    let (ended, other) = match ended {
        0 => (copied, cluster.take(3)),
        _ => (cluster.take(3), copied),
    };
    let output = ended.wait();
    output.assert_error(CONFIGURATION, &["refuses this node: ", "node 3"]);
    // The copy is older if node 3 has voted since.
    let reasons = ["a copy of it runs elsewhere", "is an older copy"];
    assert!(reasons.iter().any(|reason| output.stderr.contains(reason)), "{output:?}");
    assert_eq!(cluster.incr("hits", 1), 1);
    drop(other);
    assert_eq!(cluster.incr("hits", 1), 2);
}

#[test]
fn sec14_a_key_that_other_users_can_read_is_rejected() {
    let mut cluster = Cluster::init();
    let expose = |folder: &Path, mode| {
        fs::set_permissions(folder.join("key.pem"), Permissions::from_mode(mode)).unwrap();
    };
    expose(&cluster.node_folder(3), 0o644);
    assert_refused(&cluster, 3, &[], &["node-3/key.pem", "chmod 600"]);
    let client = cluster.folder().join("client");
    expose(&client, 0o604);
    let output = cluster.run(&["get", "hits"]);
    output.assert_error(CONFIGURATION, &["client/key.pem", "mode 0604", "chmod 600"]);
    expose(&client, 0o600);
    expose(&cluster.node_folder(3), 0o600);
    cluster.start_all();
    assert_eq!(cluster.incr("hits", 1), 1);
}

#[test]
fn a_client_with_a_foreign_certificate_is_rejected() {
    let (mut cluster, other) = (Cluster::init(), Cluster::init());
    cluster.start_all();

    // The certificate of another cluster's client.
    let foreign = other.folder().join("client");
    for line in [&["get", "hits"][..], &["incr", "hits"], &["status"]] {
        let line = [line, &["--identity", path_text(&foreign)]].concat();
        cluster.run(&line).assert_error(CERTIFICATE, &["certificate", "cluster"]);
    }

    // A forged certificate for this cluster, issued by another authority.
    let id = cluster.client_config().cluster;
    let forged = Authority::create(id).unwrap();
    let leaf = forged.issue(&Identity::client(id, "client").unwrap()).unwrap();
    let folder = cluster.folder().join("forged");
    leaf.save(&folder).unwrap();
    for line in [&["get", "hits"][..], &["incr", "hits"], &["status"]] {
        let line = [line, &["--identity", path_text(&folder)]].concat();
        cluster.run(&line).assert_error(CERTIFICATE, &["certificate"]);
    }

    // An address that is not in the cluster file.
    let line = ["get", "hits", "--via", "127.0.0.1:1"];
    cluster.run(&line).assert_error(CONFIGURATION, &["127.0.0.1:1 is not an address"]);
    assert_eq!(cluster.incr("hits", 1), 1);
}

#[test]
fn only_dev_and_tests_keep_data_in_memory() {
    if !paxos_tests::USES_LINUX {
        return;
    }
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let start = |mut command: Command| {
        command.env_remove("PAXOS_SETTINGS");
        Process::start(command)
    };
    let refusal = [path_text(memory.path()), "tmpfs", "allow_volatile_data"];
    let hosts = PeerHosts::new("counter", 1, 1);
    let mut serve = hosts.serve_command(1);
    serve.env("PAXOS_DIR", memory.path().join("new"));
    start(serve).wait().assert_error(CONFIGURATION, &refusal);

    let cluster = Cluster::init();
    let data = memory.path().join("data");
    copy(cluster.node_folder(1).join("data"), &data);
    let options = ["--data-dir", path_text(&data)];
    start(cluster.serve_command(1, &options)).wait().assert_error(CONFIGURATION, &refusal);
    cluster.serve(1, &options).wait_for_line("ready");

    let dev = memory.path().join("dev");
    let line = ["dev", "--dir", path_text(&dev), "--port", "0", "--never-drop", "-o", "json"];
    start(counter_command(line)).wait_for_line("nodes");
}
