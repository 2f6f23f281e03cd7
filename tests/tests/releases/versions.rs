//! What operators see of versions, refused nodes and formats from the future.

use std::fs;
use std::time::Duration;

use counter::CounterService;
use lock::LockServiceV2;
use paxos_actors::NodeConfig;
use paxos_actors::internal::{Directory, Snapshots, format};
use paxos_core::internal::{Announcer, Batch, Replica, VersionEnvelope};
use paxos_core::{
    Ballot, Configurations, FrameworkVersion, LocalMessage, Membership, NodeId, Proposal, Slot,
    StateMachine, Time,
};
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
/// A stopped counter with this snapshot. The folder of the cluster is also a backup of it.
fn with_snapshot<S: StateMachine>(change: impl FnOnce(&mut Replica<S>)) -> SampleCluster {
    let cluster = SampleCluster::empty("counter");
    cluster.run("init --nodes ADDRESS").assert_ok();
    let id = cluster.file().cluster;
    let genesis = Membership::of_voters(cluster.file().nodes).unwrap().with_service("counter", 1);
    let mut replica = Replica::<S>::new(Configurations::genesis(genesis));
    change(&mut replica);
    let end = replica.next().0;
    let folder = cluster.path("node-1/data/snapshots");
    let mut snapshots = Snapshots::open(Box::new(Directory::new(&folder)), id, 1).unwrap();
    snapshots.save(Slot(end), &replica.snapshot()).unwrap();

    let snapshot = folder.join(format!("snapshot-{end:020}.snap"));
    let slot = end - 1;
    let bytes = fs::copy(snapshot, cluster.path("state.snap")).unwrap();
    let manifest = format!(r#"{{"version":1,"cluster":"{id}","slot":{slot},"bytes":{bytes}}}"#);
    fs::write(cluster.path("backup.json"), manifest).unwrap();
    cluster
}

fn assert_state_is_refused(cluster: &SampleCluster, code: i32, reason: &str) {
    for line in
        ["snapshot verify --node 1", "backup --verify .", "restore . --nodes ADDRESS --dir new"]
    {
        cluster.run(line).assert_error(code, &[reason]);
    }
    assert!(!cluster.path("new").exists());
}

#[test]
fn a_snapshot_that_decodes_only_in_part_fails_verify_and_restore() {
    let cluster = with_snapshot::<LockServiceV2>(|_| {});
    assert_state_is_refused(&cluster, 74, "9 bytes are left over");
}

#[test]
fn a_program_with_other_commands_fails_verify_and_restore() {
    let cluster = with_snapshot::<CounterService>(|replica| {
        let by = Ballot { round: 1, node: NodeId(1), incarnation: 1 };
        let mut announcer = Announcer::new(Replica::<LockServiceV2>::types().in_version(1));
        let Some(LocalMessage::Propose { proposal: Proposal::Commands(bytes), .. }) =
            announcer.propose(Time(0), by, Duration::from_secs(1_800_000_000), 1)
        else {
            panic!("a new leader announces its types");
        };
        let batch = Batch { stamp: Time(0), by, bytes };
        replica.apply(replica.next(), &paxos_core::Value::Commands(batch)).unwrap();
    });
    assert_state_is_refused(&cluster, 78, "the types of this program do not fit");
}
