//! `backup` and `restore` despite damage, interruptions and second runs.

use std::fs;
use std::path::{Path, PathBuf};

use paxos_app::internal::free_addresses;
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, CommandOutput, Process, run, until};
use paxos_tests::repetitions;
use rustix::process::Signal;
use serde_json::json;

/// The files of a folder with this extension, in the order of their names.
pub fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> =
        paths.filter(|path| path.extension() == Some(extension.as_ref())).collect();
    paths.sort();
    paths
}

/// Inverts two bytes in place: a running node would notice a truncation.
pub fn damage(path: &Path, offset: usize) {
    use std::os::unix::fs::FileExt;
    let bytes = fs::read(path).unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[!bytes[offset], !bytes[offset + 1]], offset as u64).unwrap();
}

/// Restores one node that is never started. Also returns its counter `hits`, unless that fails.
pub fn restore_hits(from: &Path, options: &[&str]) -> (CommandOutput, Option<u64>) {
    let (new, address) = (tempfile::tempdir().unwrap(), free_addresses(1).unwrap().remove(0));
    let line = ["restore", path_text(from), "--nodes", &address, "--dir", path_text(new.path())];
    let output = run([&line, options].concat());
    let hits = output.ok().map(|()| hits_in(new.path()));
    (output, hits)
}

fn hits_in(restored: &Path) -> u64 {
    let snapshot = &files(&restored.join("node-1/data/snapshots"), "snap")[0];
    crate::backups::value_in_snapshot(&restored.join("cluster.toml"), snapshot, "hits")
}

/// Stores a text as a key of `disk_kv`, or as the name of a table of `sql`.
pub fn insert(cluster: &Cluster, app: &str, text: &str) {
    let line = match app {
        "sql" => ["exec", &format!("CREATE TABLE {text} AS SELECT 1")].map(str::to_owned),
        _ => ["command".to_owned(), json!({"Put": {"key": text, "value": "v"}}).to_string()],
    };
    cluster.run_as_admin(&[&line[0], &line[1]]).assert_ok();
}

/// All that [`insert`] has stored.
pub fn inserted(cluster: &Cluster, app: &str) -> String {
    let line = match app {
        "sql" => ["select", "SELECT name FROM sqlite_schema"],
        _ => ["query", r#"{"Range":{"from":"a","to":"z","limit":10}}"#],
    };
    cluster.run_as_admin(&line).assert_ok().to_owned()
}

/// Returns the data directory of a node that has all slots.
fn stop_all(cluster: &mut Cluster) -> PathBuf {
    cluster.await_caught_up();
    let node = cluster.take(1);
    node.signal(Signal::TERM);
    node.wait();
    cluster.kill_all();
    cluster.node_folder(1).join("data")
}

fn damage_snapshot(cluster: &Cluster, node: u64, offset: usize) {
    damage(
        files(&cluster.node_folder(node).join("data/snapshots"), "snap").last().unwrap(),
        offset,
    );
}

#[test]
fn a_second_backup_is_refused_and_a_killed_one_can_be_repeated() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 7);
    let [backup, admin] = ["backup", "admin"].map(|name| cluster.folder().join(name));
    let line = ["backup", path_text(&backup), "--identity", path_text(&admin), "--timeout", "60s"];
    (1..=3).for_each(|node| cluster.node(node).signal(Signal::STOP));
    let first = cluster.spawn(&line);
    until("the first run has begun", || backup.join(".unfinished-backup").exists().then_some(()));
    cluster.run(&line).assert_error(75, &["another backup is writing to"]);
    first.kill();
    restore_hits(&backup, &[]).0.assert_error(64, &["is not a backup", "was interrupted"]);
    (1..=3).for_each(|node| cluster.node(node).signal(Signal::CONT));
    cluster.run(&line).assert_ok();
    assert_eq!(fs::read_dir(&backup).unwrap().count(), 3, "two files and .gitignore");
    assert_eq!(restore_hits(&backup, &[]).1, Some(7));

    let verify = ["backup", "--verify", path_text(&backup)];
    assert!(run(verify).assert_ok().contains("can be restored from slot"));
    restore_hits(&backup, &["--until", "1"]).0.assert_error(64, &["--until needs"]);
    damage(&backup.join("state.snap"), 60);
    run(verify).assert_error(74, &["state.snap is damaged"]);
}

#[test]
fn damaged_snapshots_are_named_and_replaced() {
    for app in repetitions(["counter", "disk_kv"]) {
        let cluster = Cluster::started_app(app);
        let mut attempts = (0..).map(|it| cluster.folder().join(format!("backup-{it}")));
        // After another slot, such as that of an election, the nodes would save new snapshots.
        let warnings = until("a backup meets the damage", || {
            cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
            (1..=3).for_each(|node| damage_snapshot(&cluster, node, 60));
            assert!(cluster.run(&["doctor"]).stdout.contains(".snap is damaged"));
            let output = cluster.run_as_admin(&["backup", path_text(&attempts.next()?)]);
            output.assert_ok();
            (output.stderr.matches("is damaged").count() == 3).then_some(output.stderr)
        });
        for node in 1..=3 {
            assert!(
                warnings.contains(&format!("snapshot of node {node} is damaged")),
                "{warnings}"
            );
        }
        until("all nodes report their repair", || {
            let report = cluster.run(&["doctor"]).stdout;
            (report.matches("was damaged, and it has saved a new one").count() == 3).then_some(())
        });
    }
}

#[test]
fn a_leader_does_not_build_on_its_damaged_snapshot() {
    let mut cluster = Cluster::started_app("chat");
    // Only with a state of this size does a leader read its previous snapshot.
    let mut writer = cluster.spawn(&["say", "tea", "-", "--timeout", "60s"]);
    writer.write(&format!("{}\n", "x".repeat(4000)).repeat(80));
    writer.close_stdin();
    writer.wait().assert_ok();
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    let leader = until("a leader finds the damage", || {
        let leader = cluster.leader();
        damage_snapshot(&cluster, leader, 0);
        cluster.run_as_admin(&["say", "tea", "hi"]).assert_ok();
        cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
        cluster.status()["findings"].to_string().contains("snapshot_damaged").then_some(leader)
    });
    // A start refuses a damaged header even in an older snapshot.
    cluster.kill(leader);
    cluster.start(leader);
}

#[test]
#[ignore = "slow"]
fn a_sole_node_is_restored_up_to_the_damage_in_its_log() {
    let (folder, address) = (tempfile::tempdir().unwrap(), free_addresses(1).unwrap().remove(0));
    run(["init", "--nodes", &address, "--dir", path_text(folder.path())]).assert_ok();
    let [file, admin, data] =
        ["cluster.toml", "admin", "node-1/data"].map(|it| folder.path().join(it));
    let serve = ["serve", "--node", "1", "--until-stdin-closes", "--cluster", path_text(&file)];
    let mut node = Process::start(counter_command(serve));
    node.wait_for_line("ready");
    let options =
        ["--cluster", path_text(&file), "--identity", path_text(&admin), "--timeout", "60s"];
    for line in ["incr early", "incr hits", "snapshot now", "incr hits", "incr later", "incr hits"]
    {
        run(line.split(' ').chain(options)).assert_ok();
    }
    restore_hits(&data, &[]).0.assert_error(78, &["another process is using", "`backup`"]);
    node.kill();

    let states = (1..).map_while(|slot| restore_hits(&data, &["--until", &format!("{slot}")]).1);
    let mut states = Vec::from_iter(states);
    states.dedup();
    assert_eq!(states, [0, 1, 2, 3]);
    restore_hits(&data, &["--until", "9999"]).0.assert_error(64, &["reaches only slot"]);

    let segment = files(&data, "seg").pop().unwrap();
    let bytes = fs::read(&segment).unwrap();
    let offset = |name: &[u8]| bytes.windows(name.len()).position(|it| it == name).unwrap();
    damage(&segment, offset(b"early"));
    run(serve).assert_error(74, &[path_text(&segment), "is damaged", "`restore`"]);
    let advice = run(["doctor", "--cluster", path_text(&file), "--timeout", "1s"]).stdout;
    assert!(advice.contains("is damaged") && !advice.contains("start the node"), "{advice}");
    assert!(advice.contains("If the node was removed"), "{advice}");
    assert_eq!(restore_hits(data.parent().unwrap(), &[]).1, Some(3));

    damage(&segment, offset(b"later"));
    let (output, hits) = restore_hits(&data, &[]);
    output.assert_error(0, &[path_text(&segment), "are left out", "may be missing"]);
    assert_eq!(hits, Some(2));
    let snapshot = files(&data.join("snapshots"), "snap").pop().unwrap();
    assert_eq!(restore_hits(&snapshot, &[]).1, Some(1));

    // Reading a folder fails, as reading a bad sector does.
    fs::create_dir(data.join(format!("snapshots/snapshot-{:020}.snap", 999))).unwrap();
    let (output, hits) = restore_hits(&data, &[]);
    output.assert_error(0, &["999.snap cannot be read"]);
    assert_eq!(hits, Some(2));

    let identity = data.join("identity.json");
    damage(&identity, 5);
    restore_hits(&data, &[]).0.assert_error(74, &["identity.json is damaged", "another node"]);
    fs::remove_file(identity).unwrap();
    restore_hits(&data, &[]).0.assert_error(78, &["no identity.json", "another node"]);
}

#[test]
fn changed_bytes_in_sqlite_are_avoided_or_else_a_warning_names_the_risk() {
    let mut old = Cluster::started_app("sql");
    old.run_as_admin(&["exec", "CREATE TABLE notes AS SELECT 'precious' AS text"]).assert_ok();
    old.run_as_admin(&["snapshot", "now"]).assert_ok();
    insert(&old, "sql", "logged");
    let data = stop_all(&mut old);
    let restore = || {
        let (new, address) = (tempfile::tempdir().unwrap(), free_addresses(1).unwrap().remove(0));
        let line =
            ["restore", path_text(&data), "--nodes", &address, "--dir", path_text(new.path())];
        let output = run_app("sql", line);
        output.assert_ok();
        let state = fs::read(&files(&new.path().join("node-1/data/snapshots"), "snap")[0]).unwrap();
        let state = String::from_utf8_lossy(&state);
        (state.contains("precious") && state.contains("logged"), output.stderr)
    };
    let (database, intact) = (data.join("database"), old.folder().join("intact"));
    copy(&database, &intact);
    let mut changes = 0;
    for path in fs::read_dir(&database).unwrap().map(|entry| entry.unwrap().path()) {
        let bytes = fs::read(&path).unwrap_or_default();
        for (offset, _) in bytes.windows(8).enumerate().filter(|(_, it)| *it == b"precious") {
            damage(&path, offset);
            changes += 1;
        }
    }
    let (is_right, warnings) = restore();
    assert!(changes > 0 && is_right && !warnings.contains("checksums"), "{changes}: {warnings}");

    copy(&intact, &database);
    fs::remove_dir_all(data.join("snapshots")).unwrap();
    let segment = files(&data, "seg").pop().unwrap();
    let bytes = fs::read(&segment).unwrap();
    let offsets = bytes.windows(8).enumerate().filter(|(_, it)| *it == b"precious");
    offsets.for_each(|(offset, _)| damage(&segment, offset));
    let (is_right, warnings) = restore();
    assert!(is_right && warnings.contains("without checksums"), "{warnings}");
}

#[test]
#[ignore = "slow"]
fn a_database_is_restored_from_its_folder_or_else_from_its_export() {
    for (app, has_folder) in [("disk_kv", true), ("sql", true), ("disk_kv", false)] {
        let mut old = Cluster::started_app(app);
        insert(&old, app, "committed");
        old.run_as_admin(&["snapshot", "now"]).assert_ok();
        insert(&old, app, "logged");
        let data = stop_all(&mut old);
        fs::remove_dir_all(data.join(if has_folder { "snapshots" } else { "database" })).unwrap();
        if (app, has_folder) == ("disk_kv", true) {
            // The state after a crash at the end of a conversion.
            fs::rename(data.join("database"), data.join("database.converted")).unwrap();
            let segment = files(&data, "seg").pop().unwrap();
            let at = fs::read(&segment).unwrap().windows(9).position(|it| it == b"committed");
            damage(&segment, at.unwrap());
        }
        let found = inserted(&Cluster::started_with_http(app, &["restore", path_text(&data)]), app);
        assert!(found.contains("committed") && found.contains("logged"), "{app}: {found}");
    }
}

#[test]
fn a_second_restore_is_refused_and_a_killed_one_can_be_repeated() {
    let mut cluster = Cluster::started();
    cluster.incr("hits", 7);
    let [backup, new] = ["backup", "new"].map(|name| cluster.folder().join(name));
    cluster.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    cluster.kill_all();
    let nodes = free_addresses(5).unwrap().join(",");
    let line = ["restore", path_text(&backup), "--nodes", &nodes, "--dir", path_text(&new)];
    for signal in [Signal::KILL, Signal::TERM] {
        until("a restore is stopped halfway", || {
            fs::remove_dir_all(&new).ok();
            let mut first = Process::start(counter_command(line));
            while !new.join(".unfinished-cluster/ca").exists() {
                (!first.has_exited()).then(std::thread::yield_now)?;
            }
            first.signal(Signal::STOP);
            let second = run(line);
            [signal, Signal::CONT].into_iter().for_each(|signal| first.signal(signal));
            first.wait();
            (second.code == Some(75) && !new.join("cluster.toml").exists()).then_some(())
        });
        run(line).assert_ok();
        assert_eq!(hits_in(&new), 7);
        assert!(!new.join(".unfinished-cluster").exists() && files(&new, "lock").is_empty());
    }
}
