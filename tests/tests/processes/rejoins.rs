//! Nodes that lose their disks, and return without an operator.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;

use paxos_actors::config::NodeSettings;
use paxos_app::internal::free_addresses;
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, Load, Process, RoleLayout, until};
use paxos_tests::{repetitions, short_or_full};
use rustix::process::Signal;

use crate::http_client::{status_of, text_of};

/// The number of clients that send commands while nodes lose their disks.
const CLIENTS: u64 = 3;

const APPEND: [&str; 2] = ["command", r#"{"Append": {"key": "k", "value": "NUMBER "}}"#];
const GET: [&str; 2] = ["query", r#"{"Get": {"key": "k"}}"#];

pub fn data(cluster: &Cluster, node: u64) -> PathBuf {
    cluster.node_folder(node).join("data")
}

pub fn await_log(process: &Process, text: &str) {
    until(text, || process.stderr().contains(text).then_some(()));
}

/// Overwrites the first frame of each segment.
pub fn damage_log(cluster: &Cluster, node: u64) {
    let files = fs::read_dir(data(cluster, node)).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "seg")) {
        fs::File::options().write(true).open(path).unwrap().write_all_at(b"damage", 512).unwrap();
    }
}

fn started(app: &'static str, layout: RoleLayout) -> Cluster {
    with_rejoins(Cluster::started_app_with_layout(app, layout))
}

fn with_rejoins(cluster: Cluster) -> Cluster {
    for node in cluster.layout().nodes() {
        fs::write(cluster.node_folder(node).join(NodeSettings::FILE), "rejoin = true").unwrap();
    }
    cluster
}

fn await_green(cluster: &Cluster) {
    until("the status is green", || cluster.run(&["status", "--check"]).ok());
}

fn wipe(cluster: &mut Cluster, node: u64) {
    cluster.kill(node);
    fs::remove_dir_all(data(cluster, node)).unwrap();
}

fn wipe_in_turn(cluster: &mut Cluster, nodes: &[u64], await_progress: impl Fn()) {
    for node in nodes {
        await_progress();
        wipe(cluster, *node);
        cluster.start(*node);
        await_green(cluster);
    }
    await_progress();
}

/// Clients repeat a command while all three nodes lose their disks. `NUMBER` in it counts from 1.
/// Returns the outputs.
fn outputs_during_losses(app: &str, cluster: &mut Cluster, line: &[&str]) -> Vec<String> {
    let file = cluster.file();
    let line = [&[line[0], "--cluster", path_text(&file), "--timeout", "60s"], &line[1..]].concat();
    let next = AtomicU64::new(1);
    let run = &|| {
        let number = next.fetch_add(1, Ordering::Relaxed).to_string();
        run_app(app, line.iter().map(|word| word.replace("NUMBER", &number))).assert_ok().to_owned()
    };
    thread::scope(|scope| {
        // Each command is a process, so clients without a limit would take a whole core.
        let (progress, acknowledged) = sync_channel(short_or_full(6, 100));
        let start_client = move |_| {
            let progress = progress.clone();
            scope.spawn(move || {
                let mut outputs = vec![run()];
                while progress.send(()).is_ok() {
                    outputs.push(run());
                }
                outputs
            })
        };
        let clients: Vec<_> = (0..CLIENTS).map(start_client).collect();
        wipe_in_turn(cluster, &[1, 2, 3], move || {
            acknowledged.try_iter().for_each(drop);
            acknowledged.recv().unwrap();
        });
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    })
}

/// How many of the numbers from 1 to `count` the text lacks, and how many others it has.
fn missing_and_surplus(count: usize, text: &str) -> (usize, usize) {
    let words = text.split(|character: char| !character.is_ascii_digit());
    let numbers: Vec<usize> = words.filter_map(|word| word.parse().ok()).collect();
    let found = BTreeSet::from_iter(numbers.iter().copied()).range(1..=count).count();
    (count - found, numbers.len() - found)
}

fn assert_exact(name: &str, acknowledged: usize, (lost, doubled): (usize, usize)) {
    println!("{name}: acknowledged {acknowledged}, lost {lost}, doubled {doubled}");
    assert_eq!((lost, doubled), (0, 0));
}

/// The service numbers its replies. A lost command repeats a number, and a doubled one skips one.
fn check_numbered_replies(app: &'static str, line: &[&str]) {
    let outputs = outputs_during_losses(app, &mut started(app, RoleLayout::Combined), line);
    let number = |output: &String| output.trim_start_matches('#').parse::<usize>().unwrap();
    let numbers: BTreeSet<_> = outputs.iter().map(number).collect();
    let skipped = numbers.last().unwrap() - numbers.len();
    assert_exact(app, outputs.len(), (outputs.len() - numbers.len(), skipped));
}

/// Each command stores its number, and `read` prints all of them.
fn check_stored_numbers(app: &str, mut cluster: Cluster, write: &[&str], read: &[&str]) {
    let count = outputs_during_losses(app, &mut cluster, write).len();
    for node in ["1", "2", "3"] {
        let stored = cluster.run(&[read, &["--via", node, "--timeout", "60s"]].concat());
        let wrong = missing_and_surplus(count, stored.assert_ok());
        assert_exact(&format!("{app}, node {node}"), count, wrong);
    }
}

fn count_during_losses(layout: RoleLayout, nodes: &[u64]) {
    let mut cluster = started("counter", layout);
    let load = Load::start(cluster.client_config(), CLIENTS, "hits");
    wipe_in_turn(&mut cluster, nodes, || load.await_more(20));
    let acknowledged = load.stop() as usize;
    cluster.kill_all();
    cluster.start_all();
    for node in layout.replicas() {
        let value = cluster.get_via("hits", node) as usize;
        let wrong = (acknowledged.saturating_sub(value), value.saturating_sub(acknowledged));
        assert_exact(&format!("counter, node {node}"), acknowledged, wrong);
    }
}

#[test]
fn a_counter_loses_and_doubles_nothing_while_each_node_loses_its_disk() {
    count_during_losses(RoleLayout::Combined, &[1, 2, 3, 1]);
}

#[test]
#[ignore = "slow"]
fn witnesses_a_learner_and_a_read_replica_rejoin() {
    count_during_losses(RoleLayout::Separate, short_or_full(&[1, 4, 6][..], &[1, 2, 4, 6][..]));
}

#[test]
#[ignore = "slow"]
fn each_app_runs_each_command_once_while_each_node_loses_its_disk() {
    for check in repetitions([check_keys, check_sqlite, check_chat, check_locks]) {
        check();
    }
}

fn check_keys() {
    let cluster = started("disk_kv", RoleLayout::Combined);
    check_stored_numbers("disk_kv", cluster, &APPEND, &GET);
}

fn check_sqlite() {
    let cluster = started("sql", RoleLayout::Combined);
    cluster.run(&["exec", "CREATE TABLE t (n)", "--timeout", "60s"]).assert_ok();
    let insert = ["exec", "INSERT INTO t VALUES (NUMBER)"];
    check_stored_numbers("sql", cluster, &insert, &["select", "SELECT group_concat(n) FROM t"]);
}

fn check_chat() {
    check_numbered_replies("chat", &["say", "tea", "hello"]);
}

fn check_locks() {
    let line = ["run", "x", "--ttl", "60s", "--", "printenv", "PAXOS_LOCK_TOKEN"];
    let outputs = outputs_during_losses("lock", &mut started("lock", RoleLayout::Combined), &line);
    // Tokens follow the date, so they have gaps.
    let tokens: BTreeSet<_> = outputs.iter().collect();
    assert_exact("lock", outputs.len(), (outputs.len() - tokens.len(), 0));
}

#[test]
fn empty_nodes_wait_for_a_quorum_of_the_others() {
    let mut cluster = with_rejoins(Cluster::started_with_http("counter", &["init"]));
    cluster.await_caught_up();
    let settings = "rejoin = true\nhttp_requires_token = true";
    fs::write(cluster.node_folder(2).join(NodeSettings::FILE), settings).unwrap();
    fs::write(cluster.node_folder(2).join("http-token"), "x".repeat(16)).unwrap();
    fs::set_permissions(
        cluster.node_folder(2).join("http-token"),
        PermissionsExt::from_mode(0o600),
    )
    .unwrap();
    cluster.incr("hits", 5);
    cluster.kill(2);
    let kept = cluster.folder().join("kept");
    fs::rename(data(&cluster, 2), &kept).unwrap();
    wipe(&mut cluster, 3);
    let [two, mut three] = [2, 3].map(|node| cluster.serve(node, &[]));
    for process in [&two, &three] {
        await_log(process, "waiting to rejoin: it needs a quorum of the other nodes");
    }
    let statuses = |node| {
        ["/livez", "/readyz", "/v1/status"].map(|path| status_of(cluster.http_address(node), path))
    };
    assert_eq!([2, 3].map(statuses), [[200, 503, 401], [200, 503, 503]]);
    let has_reason = |node| text_of(cluster.http_address(node), "/readyz").contains("to rejoin: ");
    assert_eq!([2, 3].map(has_reason), [false, true]);
    assert!(!three.stderr().contains("members replace"), "{}", three.stderr());
    assert!(three.stderr().contains("`restore`"), "{}", three.stderr());
    two.signal(Signal::TERM);
    two.wait().assert_ok();
    copy(kept, data(&cluster, 2));
    cluster.start(2);
    three.wait_for_line("node 3 ready");
    until("it is ready", || (status_of(cluster.http_address(3), "/readyz") == 200).then_some(()));
    assert_eq!(cluster.get_via("hits", 3), 5);
}

#[test]
fn the_only_node_of_a_cluster_does_not_wait_and_names_restore() {
    let folder = tempfile::tempdir().unwrap();
    let address = free_addresses(1).unwrap().remove(0);
    run_app("counter", ["init", "--nodes", &address, "--dir", path_text(folder.path())])
        .assert_ok();
    let data = folder.path().join("node-1/data");
    fs::remove_dir_all(&data).unwrap();
    let mut serve = counter_command(["serve", "--node", "1", "--rejoin"]);
    serve.env("PAXOS_CLUSTER", folder.path().join("cluster.toml"));
    Process::start(serve).wait().assert_error(78, &["only node", "`restore`"]);
    assert!(!data.exists());
}

#[test]
fn damaged_data_is_kept_and_a_former_life_is_refused() {
    let mut cluster = started("counter", RoleLayout::Combined);
    cluster.incr("hits", 5);
    cluster.kill(3);
    let (data, former) = (data(&cluster, 3), cluster.folder().join("former"));
    copy(&data, &former);
    damage_log(&cluster, 3);
    (1..=8).for_each(|number| fs::create_dir(data.join(format!("damaged-{number}"))).unwrap());
    let refused = cluster.serve(3, &[]).wait();
    assert!(refused.code == Some(78) && refused.stderr.contains("has 8 folders"), "{refused:?}");
    // As after a crash during the move.
    fs::rename(data.join("damaged-1"), data.join("damaged-unfinished")).unwrap();
    fs::rename(data.join("identity.json"), data.join("damaged-unfinished/identity.json")).unwrap();
    cluster.start(3);
    assert_eq!(cluster.get_via("hits", 3), 5);
    for name in fs::read_dir(&former).unwrap().map(|entry| entry.unwrap().file_name()) {
        let has_data =
            name != "lock" && name != ".gitignore" && !name.to_string_lossy().ends_with(".tmp");
        assert_eq!(data.join("damaged-1").join(&name).exists(), has_data, "{name:?}");
    }

    cluster.kill(3);
    copy(&former, &data);
    let intact = cluster.serve(3, &[]).wait();
    assert!(intact.code == Some(78) && intact.stderr.contains("a former life"), "{intact:?}");
    damage_log(&cluster, 3);
    cluster.serve(3, &[]).wait().assert_error(78, &["does not rejoin", "a former life"]);
    assert!(!data.join("damaged-1").exists());
}

#[test]
fn a_wrong_path_or_certificate_displaces_no_node() {
    let cluster = Cluster::started();
    let other = cluster.folder().join("other");
    let mut command = counter_command(["serve", "--node", "3", "--data-dir", path_text(&other)]);
    command.env("PAXOS_REJOIN", "1").env("PAXOS_CLUSTER", cluster.file());
    fs::DirBuilder::new().mode(0o700).create(&other).unwrap();
    fs::write(other.join("identity.json"), "damaged").unwrap();
    await_log(&Process::start(command), "or another program listens on");
    let address = free_addresses(1).unwrap().remove(0);
    let elsewhere = ["--rejoin", "--data-dir", path_text(&other), "--bind", &address];
    await_log(&cluster.serve(3, &elsewhere), "node 3 still runs as another process: stop one");
    assert!(other.join("identity.json").exists(), "a refused rejoin moves no file");
    fs::remove_file(other.join("identity.json")).unwrap();

    let serve = |folder| {
        let identity = cluster.node_folder(folder);
        let options =
            ["--rejoin", "--data-dir", path_text(&other), "--identity", path_text(&identity)];
        cluster.serve(3, &options).wait()
    };
    serve(2).assert_error(78, &["does not rejoin", "peer/2"]);
    fs::write(other.join("notes.txt"), "").unwrap();
    serve(3).assert_error(78, &["no data directory", "notes.txt"]);
    await_green(&cluster);
}

#[test]
#[ignore = "slow"]
fn the_check_fails_until_enough_replicas_have_the_state() {
    let mut cluster = started("counter", RoleLayout::Separate);
    cluster.kill(5);
    cluster.kill(6);
    wipe(&mut cluster, 1);
    cluster.start(1);
    until("the check names the change", || {
        let check = cluster.run(&["status", "--check"]);
        let is_named = format!("{check:?}").contains("membership is not complete");
        (is_named && check.code != Some(0)).then_some(())
    });
    cluster.start_all();
    await_green(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_promoted_node_rejoins_as_a_voter_once_it_can_write() {
    let mut cluster = Cluster::started();
    let node = cluster.add_member(&["members", "add", "ADDRESS"]);
    fs::write(cluster.node_folder(node).join(NodeSettings::FILE), "rejoin = true").unwrap();
    cluster.start(node);
    await_green(&cluster);
    cluster.run_as_admin(&["members", "promote", "4"]).assert_ok();
    wipe(&mut cluster, node);
    let probe = data(&cluster, node).join(".probe.tmp");
    fs::create_dir_all(&probe).unwrap();
    cluster.serve(node, &[]).wait().assert_error(74, &["nothing was changed"]);
    fs::remove_dir(probe).unwrap();
    cluster.start(node);
    await_green(&cluster);
    cluster.kill(1);
    assert_eq!(cluster.incr("hits", 1), 1, "three of four voters are needed");
}

#[test]
fn a_suspended_leader_exits_when_it_wakes_as_a_former_life() {
    let mut cluster = Cluster::started();
    cluster.transfer_leadership(3);
    cluster.incr("hits", 5);
    let former = cluster.take(3);
    former.signal(Signal::STOP);
    let (other, address) = (cluster.folder().join("other"), free_addresses(1).unwrap().remove(0));
    let options = ["--rejoin", "--data-dir", path_text(&other), "--bind", &address];
    let mut new = cluster.serve(3, &options);
    new.wait_for_line("node 3 ready");
    assert_eq!(cluster.incr("hits", 1), 6);
    former.signal(Signal::CONT);
    let woken = former.wait();
    assert!(woken.code == Some(78) && woken.stderr.contains("a former life"), "{woken:?}");
    cluster.kill(1);
    assert_eq!(cluster.incr("hits", 1), 7, "the new life votes");
}

/// Overwrites the files of SQLite and the tables of the store of keys.
fn damage_database(folder: &Path, has_tables: bool) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            damage_database(&path, path.ends_with("tables"));
        } else if has_tables {
            fs::write(path, [7; 4096]).unwrap();
        }
    }
}

#[test]
fn a_node_with_a_damaged_database_rejoins() {
    let sql = (["exec", "CREATE TABLE t AS SELECT 'NUMBER' AS n"], ["select", "SELECT n FROM t"]);
    for (app, (write, read)) in repetitions([("sql", sql), ("disk_kv", (APPEND, GET))]) {
        let mut cluster = started(app, RoleLayout::Combined);
        cluster.run_as_admin(&write).assert_ok();
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
        cluster.kill(3);
        damage_database(&data(&cluster, 3).join("database"), app == "sql");
        cluster.start(3);
        assert!(data(&cluster, 3).join("damaged-1/database").exists(), "{app}");
        let stored = cluster.run_as_admin(&[read[0], read[1], "--via", "3"]);
        assert!(stored.assert_ok().contains("NUMBER"), "{stored:?}");
    }
}
