//! A handle does what the subcommands of a program do.

use std::fs;
use std::time::Duration;

use paxos_actors::client::Credentials;
use paxos_actors::config::ClusterFile;
use paxos_actors::driver::MemberRole;
use paxos_actors::internal::Snapshots;
use paxos_actors::node::Symptom;
use paxos_actors::{NodeId, NodeOf};

use crate::own_service::fixtures::assert_says;
use crate::sum::Sum;
use crate::support::{Cluster, addresses, until};

async fn spawn(cluster: &Cluster, node: u64) -> NodeOf<Sum> {
    let node = cluster.builder::<Sum>(node).spawn_typed().await.unwrap();
    node.with_timeout(Duration::from_secs(60))
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_metrics_and_errors_follow_the_quorum() {
    let cluster = Cluster::init::<Sum>(2);
    let first = spawn(&cluster, 1).await;
    assert!(first.readiness().await.is_err());
    let hasty = first.clone().with_timeout(Duration::from_millis(50)).client();
    assert_eq!(hasty.timeout(), Duration::from_millis(50));
    let error = hasty.execute(&1).await.unwrap_err();
    assert_eq!((error.http_status(), error.certainly_not_applied()), (503, true), "{error}");
    let hasty = first.clone().with_timeout(Duration::from_millis(50));
    let error = hasty.backup(cluster.path("backup")).await.unwrap_err();
    assert_says(error, &["start more nodes, or stop a node"]);

    let second = spawn(&cluster, 2).await;
    assert_eq!(first.client().execute(&1).await, Ok(1));
    until("the node is ready", async || first.readiness().await.is_ok()).await;
    assert_eq!(first.http_address(), None);
    assert_says(first.metrics().await.unwrap(), &["\npaxos_needed_weight 2\n"]);

    first.stop().await;
    assert_eq!(first.readiness().await.unwrap_err().symptom, Symptom::Down);
    assert!(first.metrics().await.is_err());
    assert_eq!(first.client().execute(&1).await.unwrap_err().http_status(), 503);
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_adds_promotes_and_removes_a_node() {
    let cluster = Cluster::init::<Sum>(1);
    let first = spawn(&cluster, 1).await;
    first.client().execute(&7).await.unwrap();
    let admin_with = |name| first.admin(Credentials::load(&cluster.path(name)).unwrap()).unwrap();
    let nodes_in_file = || ClusterFile::load(&cluster.path("cluster.toml")).unwrap().nodes.len();
    let address = addresses(1).remove(0);

    let refused = admin_with("client").add(&address, MemberRole::Learner).await.unwrap_err();
    assert_eq!(refused.exit_code(), 77, "{refused}");
    assert_eq!((nodes_in_file(), cluster.folder(2).exists()), (1, false));

    let admin = admin_with("admin");
    let change = admin.add(&address, MemberRole::Learner).await.unwrap();
    assert_eq!((change.added, change.folder), (Some(NodeId(2)), Some(cluster.folder(2))));
    assert_says(admin.promote(NodeId(2)).await.unwrap_err(), &["has caught up", "`forced`"]);
    let second = spawn(&cluster, 2).await;
    assert_eq!(second.client().query(&()).await, Ok(7));
    until("the promotion is chosen", async || admin.promote(NodeId(2)).await.is_ok()).await;
    until("the removal is chosen", async || admin.remove(NodeId(2)).await.is_ok()).await;
    assert_eq!(nodes_in_file(), 1);
    assert_eq!(first.client().execute(&1).await, Ok(8));
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_every_acknowledged_command_and_overwrites_nothing() {
    let cluster = Cluster::init::<Sum>(1);
    let node = spawn(&cluster, 1).await;
    node.client().execute(&7).await.unwrap();
    let folder = cluster.path("backup");
    node.backup(&folder).await.unwrap();
    node.client().execute(&1).await.unwrap();
    assert_says(node.backup(&folder).await.unwrap_err(), &["exists already"]);
    node.stop().await;

    let file = fs::read(folder.join("state.snap")).unwrap();
    let (_, state) = Snapshots::state_of(cluster.file.cluster, file).unwrap();
    let restored = Cluster::restore::<Sum>(&state);
    let node = spawn(&restored, 1).await;
    assert_eq!(node.client().query(&()).await, Ok(7));
    node.stop().await;
}
