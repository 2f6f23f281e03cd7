//! A cluster switches to a new version of the framework.

use std::fs;

use paxos_actors::log::{self, Directory};
use paxos_actors::{InitOptions, NodeId, StartError};
use paxos_core::{FrameworkVersion, VersionEnvelope};
use paxos_net::{ClientError, NodeDetails};

use super::service::{Old as Sum, OldCommand::Add};
use crate::support::{Cluster, answered, until};

/// Creates a cluster with data directories as release 056cc99 formats them.
fn init_in_v1(size: usize, change: fn(&mut InitOptions)) -> Cluster {
    let cluster = Cluster::init_with::<Sum>(size, change);
    for node in 1..=size as u64 {
        let identity = cluster.config(node).inspect().unwrap().identity().clone();
        let data = cluster.folder(node).join("data");
        fs::remove_dir_all(&data).unwrap();
        log::format(&mut Directory::create(data).unwrap(), &identity).unwrap();
    }
    cluster
}

fn stored_format(cluster: &Cluster, node: u64) -> u64 {
    let text = fs::read(cluster.folder(node).join("data/identity.json")).unwrap();
    serde_json::from_slice::<serde_json::Value>(&text).unwrap()["format"].as_u64().unwrap()
}

/// The version in whose layout node 1 writes a snapshot after one more command.
async fn snapshot_version(cluster: &Cluster) -> FrameworkVersion {
    cluster.propose::<Sum>(1, Add(1)).await;
    cluster.snapshot(1).await;
    let (_, file) = answered(async || cluster.admin.snapshot_chunk(NodeId(1), None, 0).await).await;
    assert!(file.starts_with(b"paxsnap\x04"), "`backup` of release 056cc99 checks this header");
    VersionEnvelope::split(&file[32..]).map_or(FrameworkVersion::V1, |envelope| envelope.version)
}

#[actix_rt::test]
async fn a_cluster_switches_when_its_last_member_agrees() {
    let mut cluster = init_in_v1(3, |it| it.witnesses = it.addresses.split_off(2));
    let settings = cluster.folder(3).join("settings.toml");
    fs::write(&settings, "hold_upgrade = true").unwrap();
    cluster.start_all::<Sum>().await;
    let admin = cluster.admin.clone();
    assert_eq!(snapshot_version(&cluster).await, FrameworkVersion::V1);
    assert_eq!([1, 2, 3].map(|node| stored_format(&cluster, node)), [8; 3]);
    let holds = async || admin.details().await[&NodeId(3)].clone().is_ok_and(|it| it.holds_upgrade);
    until("the witness reports its setting", holds).await;

    fs::remove_file(settings).unwrap();
    cluster.restart::<Sum>(3).await;
    let has_switched = |details: Result<NodeDetails, ClientError>| {
        details.is_ok_and(|NodeDetails { versions, .. }| {
            versions.data_format == 11 && versions.cluster_framework == FrameworkVersion::V4
        })
    };
    until("all nodes switch", async || admin.details().await.into_values().all(has_switched)).await;
    assert_eq!([1, 2, 3].map(|node| stored_format(&cluster, node)), [11; 3]);
    assert_eq!(snapshot_version(&cluster).await, FrameworkVersion::V4);

    cluster.restart::<Sum>(1).await;
    assert_eq!(cluster.query::<Sum>(1, ()).await, 2);
    cluster.stop_all().await;
}

/// A single node needs no answers, so it would switch as soon as it leads.
#[actix_rt::test]
async fn a_node_holds_the_upgrade_while_its_file_says_so() {
    let mut cluster = init_in_v1(1, |_| {});
    let settings = cluster.folder(1).join("settings.toml");
    std::os::unix::fs::symlink("missing.toml", &settings).unwrap();
    assert!(matches!(cluster.builder::<Sum>(1).spawn().await, Err(StartError::Settings { .. })));
    fs::write(&settings, "hold_upgrades = true").unwrap();
    let error = cluster.builder::<Sum>(1).spawn().await.err().unwrap();
    assert!(matches!(error, StartError::Settings { .. }), "{error}");
    assert!(error.to_string().contains("hold_upgrades"), "{error}");

    fs::write(&settings, "hold_upgrade = true").unwrap();
    cluster.restart::<Sum>(1).await;
    assert_eq!(snapshot_version(&cluster).await, FrameworkVersion::V1);
    cluster.stop(1).await;

    fs::remove_file(&settings).unwrap();
    let any_port = "127.0.0.1:0".parse().unwrap();
    let node = cluster.builder::<Sum>(1).bind(any_port).spawn().await.unwrap();
    until("the node switches", async || stored_format(&cluster, 1) == 11).await;
    node.stop().await;
}

#[actix_rt::test]
async fn a_new_cluster_does_not_wait_for_a_member_that_never_starts() {
    let mut cluster =
        Cluster::init_with::<Sum>(2, |it| it.read_replicas = it.addresses.split_off(1));
    cluster.restart::<Sum>(1).await;
    let has_switched = async || snapshot_version(&cluster).await == FrameworkVersion::LATEST;
    until("the node switches", has_switched).await;
    cluster.stop_all().await;
}
