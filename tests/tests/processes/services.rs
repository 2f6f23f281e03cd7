//! A cluster runs one service. Programs of other services are refused by name, and change nothing.

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, CommandOutput};

/// Runs a command of an app with the files of a cluster.
fn run(app: &str, cluster: &Cluster, line: &[&str]) -> CommandOutput {
    let file = cluster.file();
    run_app(app, [&[line[0], "--cluster", path_text(&file)], &line[1..]].concat())
}

#[test]
fn up2_clients_of_another_service_are_refused_and_change_nothing() {
    let cluster = Cluster::for_clients("counter");
    cluster.incr("hits", 2);
    let backup = cluster.folder().join("backup");
    for (app, line) in [
        ("chat", &["say", "hits", "hello"][..]),
        ("chat", &["tail", "hits", "-f"]),
        ("lock", &["show", "deploy"]),
        ("lock", &["backup", path_text(&backup)]),
        ("lock", &["run", "deploy", "--", "true"]),
    ] {
        let words = format!("this cluster runs the service counter, not {app}");
        run(app, &cluster, line).assert_error(78, &[&words, "use the program of counter"]);
    }
    assert_eq!(run("counter", &cluster, &["get", "hits"]).assert_ok(), "2");
}

#[test]
fn up2_a_node_does_not_start_as_another_service() {
    let mut cluster = Cluster::started();
    cluster.kill(3);
    run("chat", &cluster, &["serve", "--node", "3"])
        .assert_error(78, &["this cluster runs the service counter, not chat"]);
    cluster.start(3);
    cluster.incr("hits", 1);
}

#[test]
fn up2_a_backup_is_restored_only_by_its_own_service() {
    let cluster = Cluster::for_clients("counter");
    cluster.incr("hits", 1);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    cluster.run_as_admin(&["backup", &path("backup")]).assert_ok();
    let line = ["restore", &path("backup"), "--nodes", "127.0.0.1:1", "--dir", &path("new")];
    run_app("lock", line)
        .assert_error(78, &["the state belongs to the service counter, not to lock"]);
}
