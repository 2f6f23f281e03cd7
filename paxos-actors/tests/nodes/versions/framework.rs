//! A cluster switches to a new version of the framework.

use std::assert_matches;
use std::fs;

use paxos_actors::NodeId;
use paxos_actors::config::StartError;
use paxos_actors::internal::{Directory, Snapshots, format};
use paxos_actors::node::bootstrap::InitOptions;
use paxos_core::internal::VersionEnvelope;
use paxos_core::{Context, FrameworkVersion, Outbox, Slot, StateMachine, forward_state_machine};
use serde::{Deserialize, Serialize};

use super::service::{Old as Sum, OldCommand::Add};
use crate::support::{Cluster, answered, until};

/// Creates a cluster with data directories as release 056cc99 formats them.
fn init_in_v1(size: usize, change: fn(&mut InitOptions)) -> Cluster {
    let cluster = Cluster::init_with::<Sum>(size, change);
    for node in 1..=size as u64 {
        let identity = cluster.config(node).inspect().unwrap().identity().clone();
        let data = cluster.folder(node).join("data");
        fs::remove_dir_all(&data).unwrap();
        format(&mut Directory::create(data).unwrap(), &identity, FrameworkVersion::OLDEST_DATA)
            .unwrap();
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
    assert!(file.starts_with(b"paxsnap\x04"));
    VersionEnvelope::split(&file[32..]).map_or(FrameworkVersion::V1, |envelope| envelope.version)
}

#[actix_rt::test]
async fn old_data_rises_at_the_first_start_although_a_member_is_down_and_one_holds() {
    let mut cluster = init_in_v1(3, |it| it.witnesses = it.addresses.split_off(2));
    fs::write(cluster.folder(1).join("settings.toml"), "hold_upgrade = true").unwrap();
    for node in [1, 3] {
        cluster.restart::<Sum>(node).await;
    }
    assert_eq!([1, 2, 3].map(|node| stored_format(&cluster, node)), [11, 8, 11]);
    let has_switched = async || snapshot_version(&cluster).await == FrameworkVersion::OLDEST_PEER;
    until("the log switches", has_switched).await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_start_that_fails_and_an_inspection_leave_the_old_format() {
    let mut cluster = init_in_v1(1, |_| {});
    let settings = cluster.folder(1).join("settings.toml");
    std::os::unix::fs::symlink("missing.toml", &settings).unwrap();
    assert_matches!(cluster.builder::<Sum>(1).spawn().await, Err(StartError::Settings { .. }));
    fs::write(&settings, "hold_upgrades = true").unwrap();
    let error = cluster.builder::<Sum>(1).spawn().await.err().unwrap();
    assert_matches!(error, StartError::Settings { .. }, "{error}");
    assert!(error.to_string().contains("hold_upgrades"), "{error}");
    fs::remove_file(&settings).unwrap();

    let folder = cluster.folder(1).join("data/snapshots");
    let id = cluster.config(1).inspect().unwrap().identity().cluster;
    let disk = Box::new(Directory::create(&folder).unwrap());
    Snapshots::open(disk, id, 1).unwrap().save(Slot(9), b"no state of this service").unwrap();
    assert_matches!(cluster.builder::<Sum>(1).spawn().await, Err(StartError::Restore(_)));
    assert_eq!(stored_format(&cluster, 1), 8);

    fs::remove_dir_all(folder).unwrap();
    cluster.restart::<Sum>(1).await;
    assert_eq!(stored_format(&cluster, 1), 11);
    cluster.stop_all().await;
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

/// Its version 2 needs an outbox, which a cluster has only after its switch.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct WithOutbox(Sum);

impl StateMachine for WithOutbox {
    forward_state_machine!(self.0: Sum, except VERSION, on_upgrade);
    const VERSION: u32 = 2;

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        Outbox::new("versions").put(context, &to);
    }
}

#[actix_rt::test]
async fn the_version_of_a_service_rises_only_after_the_switch() {
    let mut cluster = init_in_v1(3, |_| {});
    cluster.start_all::<WithOutbox>().await;
    until("the upgrade has put its effect", async || {
        let status = cluster.admin.status(NodeId(1)).await;
        status.is_ok_and(|status| status.facts.pending.is_some_and(|pending| pending.effects == 1))
    })
    .await;
    cluster.stop_all().await;
}
