//! A cluster switches to a new version of the framework.

use std::fs;
use std::path::Path;

use paxos_actors::log::{self, Directory};
use paxos_actors::{
    Environment, InitOptions, Node, NodeConfig, NodeId, NodeSettings, StartError, init,
};
use paxos_core::{FrameworkVersion, VersionEnvelope};
use paxos_net::{Client, ClientError, NodeDetails};

use super::service::{Old as Sum, OldCommand::Add};
use super::{admin, answered, propose, query, start, until};
use crate::support::addresses;

/// Creates a cluster with data directories as release 056cc99 formats them.
fn init_in_v1(options: &InitOptions) {
    for node in init::<Sum>(options).unwrap().nodes.into_keys() {
        let config = NodeConfig::load(&options.folder.join("cluster.toml"), node, None).unwrap();
        let identity = config.inspect().unwrap().identity().clone();
        let data = config.folder.join("data");
        fs::remove_dir_all(&data).unwrap();
        log::format(&mut Directory::create(data).unwrap(), &identity).unwrap();
    }
}

fn stored_format(folder: &Path, node: u64) -> u64 {
    let text = fs::read(folder.join(format!("node-{node}/data/identity.json"))).unwrap();
    serde_json::from_slice::<serde_json::Value>(&text).unwrap()["format"].as_u64().unwrap()
}

/// The version in whose layout node 1 writes a snapshot after one more command.
async fn snapshot_version(node: &Node<Sum>, admin: &Client) -> FrameworkVersion {
    answered(async || propose(node, Add(1)).await).await;
    let end = answered(async || admin.read_index().await).await;
    until("the snapshot is saved", async || {
        admin.take_snapshot(NodeId(1)).await.ok();
        admin.status(NodeId(1)).await.is_ok_and(|report| report.status.snapshot_end >= end)
    })
    .await;
    let (_, file) = answered(async || admin.snapshot_chunk(NodeId(1), None, 0).await).await;
    assert!(file.starts_with(b"paxsnap\x04"), "`backup` of release 056cc99 checks this header");
    VersionEnvelope::split(&file[32..]).map_or(FrameworkVersion::V1, |envelope| envelope.version)
}

#[actix_rt::test]
async fn a_cluster_switches_when_its_last_member_agrees() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path();
    init_in_v1(&InitOptions { witnesses: addresses(1), ..InitOptions::new(folder, addresses(2)) });
    let settings = folder.join("node-3/settings.toml");
    fs::write(&settings, "hold_upgrade = true").unwrap();
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(start::<Sum>(folder, node).await.unwrap());
    }
    let admin = admin(folder);
    assert_eq!(snapshot_version(&nodes[0], &admin).await, FrameworkVersion::V1);
    assert_eq!([1, 2, 3].map(|node| stored_format(folder, node)), [8; 3]);
    let holds = async || admin.details().await[&NodeId(3)].clone().is_ok_and(|it| it.holds_upgrade);
    until("the witness reports its setting", holds).await;

    nodes.pop().unwrap().stop().await;
    fs::remove_file(settings).unwrap();
    nodes.push(start(folder, 3).await.unwrap());
    let has_switched = |details: Result<NodeDetails, ClientError>| {
        details.is_ok_and(|NodeDetails { versions, .. }| {
            versions.data_format == 10 && versions.cluster_framework == FrameworkVersion::V3
        })
    };
    until("all nodes switch", async || admin.details().await.into_values().all(has_switched)).await;
    assert_eq!([1, 2, 3].map(|node| stored_format(folder, node)), [10; 3]);
    assert_eq!(snapshot_version(&nodes[0], &admin).await, FrameworkVersion::V3);

    nodes.remove(0).stop().await;
    nodes.push(start(folder, 1).await.unwrap());
    assert_eq!(answered(async || query(&nodes[2]).await).await, 2);
    for node in nodes {
        node.stop().await;
    }
}

/// A single node needs no answers, so it would switch as soon as it leads.
#[actix_rt::test]
async fn a_node_holds_the_upgrade_unless_the_builder_has_other_settings() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path();
    init_in_v1(&InitOptions::new(folder, addresses(1)));
    let settings = folder.join("node-1/settings.toml");
    std::os::unix::fs::symlink("missing.toml", &settings).unwrap();
    assert!(matches!(start::<Sum>(folder, 1).await, Err(StartError::Settings { .. })));
    fs::write(&settings, "hold_upgrades = true").unwrap();
    let error = start::<Sum>(folder, 1).await.err().unwrap();
    assert!(matches!(error, StartError::Settings { .. }), "{error}");
    assert!(error.to_string().contains("hold_upgrades"), "{error}");

    fs::write(&settings, "hold_upgrade = true").unwrap();
    let config = NodeConfig::load(&folder.join("cluster.toml"), NodeId(1), None).unwrap();
    let node = Node::start_on(Environment::of_folder(&config.folder).unwrap(), config).unwrap();
    assert_eq!(snapshot_version(&node, &admin(folder)).await, FrameworkVersion::V1);
    node.stop().await;

    let builder = Node::builder(folder.join("cluster.toml"), NodeId(1));
    let any_port = "127.0.0.1:0".parse().unwrap();
    let node = builder.bind(any_port).settings(NodeSettings::default()).start().await;
    let node: Node<Sum> = node.unwrap();
    until("the node switches", async || stored_format(folder, 1) == 10).await;
    node.stop().await;
}

#[actix_rt::test]
async fn a_new_cluster_does_not_wait_for_a_member_that_never_starts() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path();
    let options = InitOptions::new(folder, addresses(1));
    init::<Sum>(&InitOptions { read_replicas: addresses(1), ..options }).unwrap();
    let node = start(folder, 1).await.unwrap();
    let admin = admin(folder);
    let has_switched = async || snapshot_version(&node, &admin).await == FrameworkVersion::LATEST;
    until("the node switches", has_switched).await;
    node.stop().await;
}
