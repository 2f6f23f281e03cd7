//! What operators see of versions, refused nodes and formats from the future.

use std::fs;

use paxos_actors::NodeConfig;
use paxos_actors::internal::{Directory, Snapshots, format};
use paxos_core::internal::{Replica, VersionEnvelope};
use paxos_core::{Configurations, FrameworkVersion, Membership, NodeId, Slot};
use paxos_tests::processes::binary::APPS;
use paxos_tests::processes::until;
use serde_json::Value;

use crate::sample_cluster::SampleCluster;

const VERSIONS: &str = "framework 0.6.0, protocol 17, data format 12, service version 2";

#[test]
fn every_app_prints_its_versions() {
    for app in APPS {
        let output = SampleCluster::empty(app).run("--version");
        let service = match app {
            "chat" => "service version 4",
            "lock" => "service version 5",
            _ => "service version 2",
        };
        let versions = VERSIONS.replace("service version 2", service);
        assert_eq!(output.assert_ok().trim(), format!("{app} 0.6.0 ({versions})"));
    }
}

#[test]
fn status_and_doctor_show_versions_and_a_refused_node() {
    let mut cluster = SampleCluster::empty("counter");
    cluster.run("init --nodes ADDRESS --read-replicas ADDRESS").assert_ok();
    let config = NodeConfig::load(&cluster.path("cluster.toml"), NodeId(2), None).unwrap();
    let mut identity = config.inspect().unwrap().identity().clone();
    identity.genesis.alpha += 1;
    let data = config.folder.join("data");
    fs::remove_dir_all(&data).unwrap();
    format(&mut Directory::create(data).unwrap(), &identity, FrameworkVersion::LATEST).unwrap();
    cluster.restart();

    let line = format!("nodes 1, 2: 0.6.0 ({VERSIONS})");
    let expected = ["leader: node 1", &line, "node 1 refuses node 2", "node 2 is cut off"];
    let check = until("status shows the refusal", || {
        let check = cluster.run("status --check");
        expected.iter().all(|text| check.stdout.contains(text)).then_some(check)
    });
    assert_eq!(check.code, Some(1), "{check:?}");
    until("the JSON shows the refusal", || {
        let status: Value = serde_json::from_str(&cluster.run("status -o json").stdout).unwrap();
        let node = &status["nodes"][1];
        (node["versions"]["data_format"] == 12 && node["refused_by"]["1"].is_string()).then_some(())
    });
    until("doctor shows versions", || cluster.run("doctor").stderr.contains(&line).then_some(()));
}

#[test]
fn a_format_from_the_future_is_not_called_damaged() {
    let cluster = SampleCluster::empty("counter");
    cluster.run("init --nodes ADDRESS").assert_ok();
    let assert_newer = |line: &str| {
        let output = cluster.run(line);
        assert!(output.code != Some(0) && output.stderr.contains("newer release"), "{output:?}");
        assert!(!format!("{output:?}").to_lowercase().contains("damaged"), "{output:?}");
    };
    let id = cluster.file().cluster;
    let folder = cluster.path("node-1/data/snapshots");
    let state = VersionEnvelope::new(serde_json::from_str("99").unwrap(), &b"future"[..]).join();
    let mut snapshots = Snapshots::open(Box::new(Directory::new(&folder)), id, 1).unwrap();
    snapshots.save(Slot(9), &state).unwrap();
    let snapshot = folder.join("snapshot-00000000000000000009.snap");
    let manifest = format!(r#"{{"version":1,"cluster":"{id}","slot":8,"bytes":49}}"#);
    fs::write(cluster.path("backup.json"), manifest).unwrap();
    for bytes in [fs::read(&snapshot).unwrap(), b"paxsnap\x63 with another header".to_vec()] {
        fs::write(&snapshot, &bytes).unwrap();
        fs::write(cluster.path("state.snap"), &bytes).unwrap();
        assert_newer("serve --node 1 --until-stdin-closes");
        assert_newer("snapshot verify --node 1");
        assert_newer("restore . --nodes ADDRESS --dir new");
    }

    fs::write(cluster.path("backup.json"), r#"{"version":2,"parts":[]}"#).unwrap();
    assert_newer("restore . --nodes ADDRESS --dir new");
    fs::write(cluster.path("node-1/data/identity.json"), r#"{"format":99}"#).unwrap();
    assert_newer("serve --node 1 --until-stdin-closes");
    assert_newer("migrate --node 1");
}

/// Release 056cc99 stored such snapshots, with a valid checksum.
#[test]
fn a_snapshot_that_decodes_only_in_part_fails_verify_and_restore() {
    let cluster = SampleCluster::empty("counter");
    cluster.run("init --nodes ADDRESS").assert_ok();
    let id = cluster.file().cluster;
    let genesis = Membership::of_voters(cluster.file().nodes).unwrap().with_service("counter", 1);
    let state = Replica::<lock::LockServiceV2>::new(Configurations::genesis(genesis)).snapshot();
    let folder = cluster.path("node-1/data/snapshots");
    let mut snapshots = Snapshots::open(Box::new(Directory::new(&folder)), id, 1).unwrap();
    snapshots.save(Slot(1), &state).unwrap();
    cluster.run("snapshot verify --node 1").assert_error(74, &["9 bytes are left over"]);

    let snapshot = folder.join("snapshot-00000000000000000001.snap");
    let bytes = fs::copy(snapshot, cluster.path("state.snap")).unwrap();
    let manifest = format!(r#"{{"version":1,"cluster":"{id}","slot":0,"bytes":{bytes}}}"#);
    fs::write(cluster.path("backup.json"), manifest).unwrap();
    cluster.run("restore . --nodes ADDRESS --dir new").assert_error(74, &["9 bytes are left over"]);
    assert!(!cluster.path("new").exists());
}
