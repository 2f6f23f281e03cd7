//! A running node stops if a restart would not find its files.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::{Cluster, until};

fn data(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.node_folder(node).join("data")
}

/// Searches a folder for the last file with this text in its path.
fn find(folder: &Path, text: &str) -> Option<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter_map(|path| if path.is_dir() { find(&path, text) } else { Some(path) });
    files.filter(|path| path_text(path).contains(text)).max()
}

fn remove(cluster: &Cluster, node: u64, text: &str) {
    fs::remove_file(until("the file exists", || find(&data(cluster, node), text))).unwrap();
}

/// Each node must stop with an error that has its text.
#[track_caller]
fn assert_all_stop(mut cluster: Cluster, texts: [&str; 3]) {
    for (node, text) in (1..).zip(texts) {
        until(text, || cluster.node(node).has_exited().then_some(()));
        cluster.take(node).wait().assert_error(74, &[text]);
    }
}

#[test]
fn disk16_a_node_stops_if_its_directory_is_deleted_renamed_or_replaced() {
    let cluster = Cluster::started();
    let aside = |name| cluster.folder().join(name);
    copy(data(&cluster, 3), aside("copy"));
    until("it is deleted", || fs::remove_dir_all(data(&cluster, 1)).ok());
    fs::rename(data(&cluster, 2), aside("renamed")).unwrap();
    fs::rename(data(&cluster, 3), aside("original")).unwrap();
    fs::rename(aside("copy"), data(&cluster, 3)).unwrap();
    assert_all_stop(cluster, ["node-1/data", "node-2/data", "node-3/data"]);
}

#[test]
fn a_node_stops_if_one_file_is_deleted_or_overwritten() {
    let mut cluster = Cluster::started();
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    remove(&cluster, 1, ".snap");
    remove(&cluster, 2, ".seg");
    let segment = find(&data(&cluster, 3), ".seg").unwrap();
    let file = fs::File::options().write(true).open(segment).unwrap();
    let zeros = vec![0; file.metadata().unwrap().len() as usize];
    until("node 3 notices", || {
        file.write_all_at(&zeros, 0).unwrap();
        cluster.node(3).has_exited().then_some(())
    });
    until("node 1 advises a rejoin", || cluster.node(1).stderr().find("`serve --rejoin`"));
    let snapshot = ".snap was deleted or moved while the node was running. It holds no votes";
    let segment = ".seg was deleted or moved while the node was running. Put the original back";
    assert_all_stop(cluster, [snapshot, segment, ".seg was overwritten"]);
}

#[test]
fn a_node_continues_without_an_older_snapshot() {
    let mut cluster = Cluster::started();
    let snapshot = |cluster: &Cluster| {
        cluster.incr("hits", 1);
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    };
    snapshot(&cluster);
    let older = find(&data(&cluster, 1), ".snap").unwrap();
    snapshot(&cluster);
    fs::remove_file(older).unwrap();
    // All nodes check their files at the same interval.
    remove(&cluster, 2, "identity.json");
    until("node 2 notices", || cluster.node(2).has_exited().then_some(()));
    for count in 3..=4 {
        assert_eq!(cluster.incr("hits", 1), count);
        cluster.run_as_admin(&["snapshot", "now", "--node", "1"]).assert_ok();
    }
}

#[test]
fn a_node_stops_if_its_database_or_a_part_of_it_is_deleted() {
    for (program, part) in [("disk_kv", "/1/tables/"), ("sql", "data.sqlite-wal")] {
        let cluster = Cluster::started_app(program);
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
        until("it is deleted", || fs::remove_dir_all(data(&cluster, 1).join("database")).ok());
        remove(&cluster, 2, part);
        remove(&cluster, 3, "identity.json");
        assert_all_stop(cluster, ["data/database", "data/database", "identity.json was deleted"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_node_stops_if_an_older_copy_is_written_over_its_store() {
    for (program, part, command) in [
        ("disk_kv", "/1/current", &["command", r#"{"Put":{"key":"a","value":"b"}}"#][..]),
        ("sql", "data.sqlite-wal", &["exec", "CREATE TABLE t (a)"]),
    ] {
        let mut cluster = Cluster::started_app(program);
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
        let file = find(&data(&cluster, 1), part).unwrap();
        let older = fs::read(&file).unwrap();
        cluster.run_as_admin(command).assert_ok();
        cluster.await_caught_up();
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
        until("node 1 notices", || {
            fs::write(&file, &older).unwrap();
            cluster.node(1).has_exited().then_some(())
        });
        cluster.take(1).wait().assert_error(74, &[&format!("{part} was overwritten")]);
    }
}
