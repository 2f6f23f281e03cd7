//! `backup --follow`, `--verify` and `--commands`, and `restore --until`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use paxos_core::{NodeId, Slot};
use paxos_net::Client;
use paxos_tests::processes::cluster::{copy, path_text};
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Cluster, CommandOutput, Load, Process, run, until};
use paxos_tests::{repetitions, short_or_full};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::backup_faults::{damage, files, insert, inserted, restore_hits};
use crate::http_client::{get, text_of};

pub fn folder(cluster: &Cluster) -> PathBuf {
    cluster.folder().join("backup")
}

pub fn follow(cluster: &Cluster, options: &[&str]) -> Process {
    let (folder, admin) = (folder(cluster), cluster.folder().join("admin"));
    let line = ["backup", "--follow", path_text(&folder), "--identity", path_text(&admin)];
    let mut follower = cluster.spawn(&[&line, options, &["--timeout", "60s"]].concat());
    follower.wait_for_line("following");
    follower
}

pub fn verify(folder: &Path) -> (CommandOutput, Value) {
    let output = run(["backup", "--verify", path_text(folder), "-o", "json"]);
    let ranges = serde_json::from_str::<Value>(&output.stdout).unwrap()["ranges"].take();
    (output, ranges)
}

/// Waits until the backup has all acknowledged commands, and returns their last slot.
fn await_current(cluster: &Cluster) -> u64 {
    let end = paxos_app::internal::with_client(cluster.client_config(), async |client| {
        Ok(client.read_index().await?)
    });
    let slot = end.unwrap().0 - 1;
    until("the backup is current", || {
        let last = verify(&folder(cluster)).1.as_array()?.last()?["last"]["slot"].as_u64()?;
        (last >= slot).then_some(slot)
    })
}

pub fn stop(cluster: &Cluster, follower: Process) -> u64 {
    let slot = await_current(cluster);
    follower.signal(Signal::TERM);
    follower.wait().assert_failed(143);
    slot
}

pub fn commands(cluster: &Cluster, options: &[&str]) -> Vec<Value> {
    let folder = folder(cluster);
    let line = ["backup", "--commands", path_text(&folder), "-o", "json"];
    let output = cluster.run(&[&line, options].concat());
    output.assert_ok().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn random_slots_are_restored_despite_crashes_of_the_backup_and_the_leader() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    cluster.set_segment_bytes(paxos_actors::internal::LogOptions::default().segment_bytes);
    cluster.start_all();
    let options = ["--base-every", "1s"];
    let mut follower = follow(&cluster, &options);
    let load = Load::start(cluster.client_config(), 2, "hits");
    // A read during the load names its slot.
    let (mut states, mut finished) = (BTreeMap::new(), BTreeMap::new());
    let slots_per_round = short_or_full(3, 25);
    for round in 1..=short_or_full(2, 4) {
        while states.len() < slots_per_round * round {
            load.await_more(1);
            let read = get(cluster.http_address(1), "/v1/counters/hits");
            states.insert(read["slot"].as_u64().unwrap(), read["value"].as_u64().unwrap());
        }
        if round % 2 == 1 {
            follower.wait_for_line("base after");
            follower.kill();
            follower = follow(&cluster, &options);
        } else {
            let leader = cluster.leader();
            cluster.kill(leader);
            load.await_more(5);
            cluster.start(leader);
        }
        for path in ["slots", "snap"].into_iter().flat_map(|it| files(&folder(&cluster), it)) {
            let bytes = fs::read(&path).unwrap();
            assert!(*finished.entry(path).or_insert(bytes.clone()) == bytes);
        }
    }
    let acknowledged = load.stop();
    await_current(&cluster);
    cluster.kill_all();
    follower.kill();

    let folder = &folder(&cluster);
    verify(folder).0.assert_ok();
    assert_eq!(restore_hits(folder, &[]).1, Some(acknowledged));
    let states = Vec::from_iter(states);
    std::thread::scope(|scope| {
        for states in states.chunks(slots_per_round) {
            scope.spawn(move || {
                for (slot, value) in states {
                    let (output, hits) = restore_hits(folder, &["--until", &slot.to_string()]);
                    assert_eq!(hits, Some(*value), "slot {slot}: {output:?}");
                }
            });
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_log_leads_to_the_next_base_across_a_rejoin_and_a_removal() {
    let mut cluster = Cluster::started();
    let follower = follow(&cluster, &[]);
    cluster.incr("hits", 1);
    cluster.kill(1);
    let node = cluster.node_folder(1);
    fs::remove_dir_all(node.join("data")).unwrap();
    fs::write(node.join(paxos_actors::config::NodeSettings::FILE), "rejoin = true").unwrap();
    cluster.start(1);
    until("the rejoin is complete", || cluster.run(&["status", "--check"]).ok());
    cluster.run_as_admin(&["members", "remove", "2", "--force"]).assert_ok();
    cluster.incr("hits", 1);
    stop(&cluster, follower);
    let folder = folder(&cluster);
    assert_eq!(
        Cluster::started_with_http("counter", &["restore", path_text(&folder)]).incr("hits", 1),
        3
    );

    let mut follower = follow(&cluster, &["--base-every", "0s"]);
    follower.wait_for_line("base after");
    stop(&cluster, follower);
    let (output, ranges) = verify(&folder);
    output.assert_ok();
    assert_eq!(ranges.as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_wrong_command_is_found_and_left_out_of_a_database() {
    for app in repetitions(["disk_kv", "sql"]) {
        let mut old = Cluster::started_app(app);
        insert(&old, app, "based");
        let follower = follow(&old, &[]);
        ["right", "wrong"].into_iter().for_each(|text| insert(&old, app, text));
        stop(&old, follower);
        old.kill_all();
        let all = commands(&old, &[]);
        let right = all.iter().find(|it| it["command"].to_string().contains("right")).unwrap();
        assert_eq!(right["client"], "admin/admin");
        let (slot, date) = (right["slot"].to_string(), right["date"].as_str().unwrap());
        assert_eq!(commands(&old, &["--from", &slot, "--until", date]).first(), Some(right));
        assert!(!json!(commands(&old, &["--until", date])).to_string().contains("wrong"));

        let folder = folder(&old);
        let new =
            Cluster::started_with_http(app, &["restore", path_text(&folder), "--until", date]);
        let found = inserted(&new, app);
        assert_eq!(["based", "right", "wrong"].map(|it| found.contains(it)), [true, true, false]);
        let mixed = new.run_as_admin(&["backup", "--follow", path_text(&folder)]);
        mixed.assert_error(78, &["the backup of another cluster"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_missing_cut_or_damaged_file_is_named() {
    let cluster = Cluster::started();
    let slots = [(); 3].map(|()| {
        let follower = follow(&cluster, &[]);
        cluster.incr("hits", 1);
        stop(&cluster, follower).to_string()
    });
    let (intact, spoiled) = (folder(&cluster), cluster.folder().join("spoiled"));
    let faults: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, &fs::read(path).unwrap()[..70]).unwrap(),
        |path| damage(path, 70),
    ];
    for fault in faults {
        for (extension, index) in [("snap", 0), ("slots", 1), ("slots", 2)] {
            copy(&intact, &spoiled);
            let file = &files(&spoiled, extension)[index];
            fault(file);
            let listed = run(["backup", "--commands", path_text(&spoiled)]);
            for output in [verify(&spoiled).0, restore_hits(&spoiled, &[]).0, listed] {
                output.assert_error(74, &[path_text(file)]);
            }
            assert_eq!(restore_hits(&spoiled, &["--until", &slots[0]]).1, (index > 0).then_some(1));
        }
    }
    for outside in ["0", "999999", "2001-01-01T00:00:00Z"] {
        restore_hits(&intact, &["--until", outside]).0.assert_error(64, &["--verify"]);
    }

    // The next run makes the newest state restorable again.
    damage(&files(&intact, "slots")[1], 70);
    let open = &files(&intact, "open")[0];
    fs::write(open, [fs::read(open).unwrap(), vec![7]].concat()).unwrap();
    assert!(verify(&intact).0.stdout.contains(".open is cut"));
    let mut follower = follow(&cluster, &[]);
    follower.wait_for_line("base after");
    assert_eq!(restore_hits(&intact, &[]).1, Some(3));
    cluster.run_as_admin(&["backup", "--follow", path_text(&intact)]).assert_failed(75);
}

#[test]
#[ignore = "slow"]
fn a_gap_shows_in_the_metrics_until_it_expires() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    for node in 1..=3 {
        let settings = cluster.node_folder(node).join(paxos_actors::config::NodeSettings::FILE);
        fs::write(settings, "catch_up_bytes = 500\n").unwrap();
    }
    cluster.start_all();
    let before = stop(&cluster, follow(&cluster, &[]));
    let mut hits = 0;
    let admin =
        paxos_net::ClientConfig::load(cluster.file(), cluster.folder().join("admin")).unwrap();
    for node in (1..=3).map(NodeId) {
        until("the node has trimmed its log", || {
            hits = cluster.incr("hits", 1);
            cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
            let read = paxos_app::internal::with_client(admin.clone(), async |client| {
                let connection = client.connect_to_log(node, 1, TIMEOUT).await?;
                Ok(connection.read(Slot(before + 10), TIMEOUT).await?)
            });
            read.ok()?.is_none().then_some(())
        });
    }
    let await_metric = |line: &str| {
        until(line, || text_of(cluster.http_address(1), "/metrics").contains(line).then_some(()));
    };
    let follower = follow(&cluster, &[]);
    await_metric("\npaxos_backup_gaps 1\n");
    await_metric("\npaxos_backups 1\n");
    stop(&cluster, follower);
    let folder = folder(&cluster);
    let (output, ranges) = verify(&folder);
    output.assert_error(74, &["are missing"]);
    let inside = (ranges[1]["first"]["slot"].as_u64().unwrap() - 1).to_string();
    restore_hits(&folder, &["--until", &inside]).0.assert_error(74, &["are missing"]);

    let mut follower = follow(&cluster, &["--base-every", "0s", "--keep", "0s"]);
    cluster.incr("hits", 1);
    follower.wait_for_line("base after");
    await_metric("\npaxos_backup_gaps 0\n");
    await_metric("\npaxos_backup_failed_bases 0\n");
    stop(&cluster, follower);
    verify(&folder).0.assert_ok();
    let [_, newest] = &files(&folder, "snap")[..] else { panic!("two bases stay") };
    damage(newest, 70);
    let (output, restored) = restore_hits(&folder, &[]);
    output.assert_error(0, &["an older base", path_text(newest)]);
    assert_eq!(restored, Some(hits + 1));
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_has_returned_to_old_disks_is_refused() {
    let mut cluster = Cluster::init();
    let old = tempfile::tempdir().unwrap();
    (1..=3).for_each(|node| copy(cluster.node_folder(node), old.path().join(node.to_string())));
    cluster.start_all();
    let follower = follow(&cluster, &[]);
    while cluster.incr("hits", 1) < 15 {}
    let slot = stop(&cluster, follower);
    cluster.kill_all();
    (1..=3).for_each(|node| copy(old.path().join(node.to_string()), cluster.node_folder(node)));
    cluster.start_all();
    let follower = follow(&cluster, &["--base-every", "0s"]);
    until("the base is refused", || follower.stderr().contains("fewer slots").then_some(()));
    while cluster.incr("other", 1) <= slot {}
    follower.wait().assert_error(78, &["another value in slot"]);
    assert_eq!(restore_hits(&folder(&cluster), &[]).1, Some(15));
}

#[test]
#[ignore = "slow"]
fn a_start_removes_expired_files_but_not_for_a_damaged_base() {
    let cluster = Cluster::started();
    let bases = || files(&folder(&cluster), "snap");
    let mut follower = follow(&cluster, &["--base-every", "0s"]);
    for _ in 0..3 {
        cluster.incr("hits", 1);
        follower.wait_for_line("base after");
    }
    stop(&cluster, follower);
    let before = bases();
    damage(&before[before.len() - 2], 70);
    let follower = follow(&cluster, &["--keep", "0s"]);
    until("the deletion is logged", || follower.stderr().find(path_text(&before[0])));
    stop(&cluster, follower);
    assert_eq!(bases(), before[before.len() - 3..]);
}

#[test]
fn a_value_that_exceeds_a_page_is_copied() {
    let cluster = Cluster::started_app("sql");
    let follower = follow(&cluster, &[]);
    let mut bytes = paxos_core::service::batch::COMMAND_MAX;
    until("the largest command is accepted", || {
        bytes -= 16;
        let mut command = cluster.spawn(&["command", "-", "--timeout", "60s"]);
        command
            .write(&json!({"sql": "SELECT length(?)", "params": ["x".repeat(bytes)]}).to_string());
        command.close_stdin();
        command.wait().ok()
    });
    stop(&cluster, follower);
    assert!(commands(&cluster, &[])[0]["command"].to_string().len() > bytes);
}

#[tokio::test]
async fn only_an_admin_reads_the_log() {
    let cluster = Cluster::started();
    let client = Client::new(cluster.client_config()).unwrap();
    let connection = client.connect_to_log(NodeId(1), 1, TIMEOUT).await.unwrap();
    assert_eq!(connection.read(Slot::FIRST, TIMEOUT).await.unwrap_err().exit_code(), 77);
}

#[test]
fn a_period_that_ends_before_its_start_is_refused() {
    for (from, until) in [("50", "40"), ("2027-01-05T14:00:00Z", "2027-01-05T14:30:00+01:00")] {
        run(["backup", "--commands", "F", "--from", from, "--until", until])
            .assert_error(64, &["--from is after --until"]);
    }
}
