//! Embedded nodes form a cluster from a list of peers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use paxos_actors::client::{ClusterSecret, PeerAccess, PeerList};
use paxos_actors::node::Symptom;
use paxos_actors::{
    Client, ClientConfig, ClientError, MemberRole, Node, NodeId, NodeOf, PeerConfig, Position,
    ReadLevel, StateMachine, TopicFilter,
};
use paxos_core::Membership;
use paxos_net::authority::KeyKind;
use paxos_net::identity::ANY_CLUSTER;
use paxos_net::internal::{FormationTerms, WaitingEndpoint, WaitingPeer, derive_authority};
use paxos_net::{Identity, Network};
use tempfile::TempDir;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

use crate::own_service::fixtures::assert_says;
use crate::sum::Sum;
use crate::support::{Cluster, addresses, until};

const PATIENCE: Duration = Duration::from_secs(60);

struct Hosts {
    addresses: Vec<String>,
    home: TempDir,
}

impl Hosts {
    fn new(count: usize) -> Self {
        let mut addresses = addresses(count);
        addresses.sort();
        Hosts { addresses, home: tempfile::tempdir().unwrap() }
    }

    fn list(&self, count: usize) -> PeerList {
        self.addresses[..count].join(",").parse().unwrap()
    }

    fn config(&self, index: usize, listed: usize) -> PeerConfig {
        let folder = self.home.path().join(index.to_string());
        std::fs::create_dir_all(&folder).unwrap();
        let mut config = PeerConfig::new(self.list(listed), secret(), folder);
        config.address = Some(self.addresses[index].clone());
        config
    }

    async fn spawn(&self, index: usize, listed: usize) -> NodeOf<Sum> {
        let builder = Node::<Sum>::from_peers(self.config(index, listed));
        timeout(PATIENCE, builder.spawn_typed()).await.unwrap().unwrap().with_timeout(PATIENCE)
    }

    /// The reason for which a node waits, once it has this text.
    async fn await_reason(&self, index: usize, listed: usize, text: &str) {
        let (report, mut reasons) = unbounded_channel();
        let builder = Node::<Sum>::from_peers(self.config(index, listed));
        let builder = builder.on_rejoin_wait(move |why| drop(report.send(why.to_owned())));
        let named = async { while !reasons.recv().await.unwrap().contains(text) {} };
        tokio::select! {
            started = builder.spawn() => panic!("the node does not wait: {started:?}"),
            named = timeout(PATIENCE, named) => named.expect(text),
        }
    }

    /// A peer that is empty for ever, and never joins.
    fn idle_peer(&self, index: usize, listed: usize) -> WaitingEndpoint {
        let address = self.addresses[index].clone();
        let terms = FormationTerms {
            peers: self.list(listed),
            service: Sum::NAME.to_owned(),
            policy: paxos_actors::Preset::default().election.policy.full_name().to_owned(),
            restores: false,
        };
        let bind = address.parse().unwrap();
        let answer =
            WaitingPeer { address, nonce: 1, terms, objection: None, reason: String::new() };
        let authority = derive_authority(&secret(), KeyKind::default()).unwrap();
        let credentials = authority.credentials(&Identity::peer(ANY_CLUSTER, NodeId(0))).unwrap();
        let answer = Arc::new(move || answer.clone());
        WaitingEndpoint::bind(bind, &Network::default(), &credentials, Default::default(), answer)
            .unwrap()
    }
}

fn secret() -> ClusterSecret {
    "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6".parse().unwrap()
}

#[tokio::test]
async fn a_cluster_refuses_clients_and_starts_no_leader_task_until_all_peers_vote() {
    let hosts = Hosts::new(3);
    let idle = hosts.idle_peer(2, 3);
    let (first, second) = tokio::join!(hosts.spawn(0, 3), hosts.spawn(1, 3));
    let (starts, mut started) = unbounded_channel();
    for node in [&first, &second] {
        let starts = starts.clone();
        tokio::spawn(node.lead(async move |_, fence| starts.send(fence).unwrap()));
    }
    for node in [&first, &second] {
        node.client().read_index().await.unwrap();
        let client = node.client().with_timeout(Duration::from_millis(300));
        assert!(matches!(client.execute(&1).await, Err(ClientError::Unavailable(_))));
        assert!(client.read(&(), ReadLevel::Stale).await.is_err());
        let mut watcher =
            client.watch::<u64>([TopicFilter::Prefix(String::new())], Position::default());
        assert!(!matches!(
            timeout(Duration::from_millis(100), watcher.next()).await,
            Ok(Some(Ok(_)))
        ));
    }
    let finding = first.readiness().await.unwrap_err();
    assert_eq!(finding.symptom, Symptom::Forming);
    assert_says(finding, &[&hosts.addresses[2]]);
    assert!(started.try_recv().is_err());

    idle.close().await;
    let third = hosts.spawn(2, 3).await;
    assert_eq!(third.client().execute(&1).await, Ok(1));
    assert!(timeout(PATIENCE, started.recv()).await.unwrap().unwrap() > 1 << 50);
    let access = PeerAccess::new(hosts.list(1), secret().admin().unwrap());
    let config = access.discover(PATIENCE, &Network::default()).await.unwrap();
    assert_eq!(config.nodes.len(), 3);
    let client = Client::new(ClientConfig { timeout: PATIENCE, ..config }).unwrap();
    assert_eq!(client.typed::<Sum>().unwrap().query(&()).await, Ok(1));
    tokio::join!(first.stop(), second.stop(), third.stop());
}

#[tokio::test]
async fn a_founder_that_loses_its_disk_before_the_promotion_names_the_remedy() {
    let hosts = Hosts::new(3);
    let _idle = hosts.idle_peer(2, 3);
    let (first, second) = tokio::join!(hosts.spawn(0, 3), hosts.spawn(1, 3));
    first.stop().await;
    std::fs::remove_dir_all(hosts.config(0, 3).folder).unwrap();
    hosts.await_reason(0, 3, "move their folders away").await;
    second.stop().await;
}

#[tokio::test]
async fn a_further_host_promotes_itself_once_and_only_within_the_lists() {
    let hosts = Hosts::new(4);
    let first = hosts.spawn(0, 1).await;
    let admin = first.admin(secret().admin().unwrap()).unwrap();
    let refused = admin.add(&hosts.addresses[3], MemberRole::Voter).await.unwrap_err();
    assert_says(refused, &["could never join"]);
    let voters = async || admin.members().await.unwrap().membership.quorums.acceptors().count();
    let has_intent = |index| hosts.config(index, 3).folder.join("promotion.json").exists();
    let second = hosts.spawn(1, 3).await;
    until("the second host votes", async || !has_intent(1)).await;
    assert_eq!(voters().await, 2);

    // With a third voter, the first host could found a second cluster after the loss of its disk.
    let third = hosts.spawn(2, 3).await;
    assert_eq!(third.client().execute(&1).await, Ok(1));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(voters().await, 2);
    first.stop().await;
    let first = hosts.spawn(0, 3).await;
    until("the third host votes", async || !has_intent(2)).await;
    assert_eq!(voters().await, 3);

    until("the demotion is chosen", async || admin.demote(NodeId(3)).await.is_ok()).await;
    third.stop().await;
    let third = hosts.spawn(2, 3).await;
    assert_eq!(third.client().execute(&1).await, Ok(2));
    assert!(!has_intent(2));
    assert_eq!(voters().await, 2);

    // A survivor that the list omits dials the empty host, which then founds nothing.
    tokio::join!(first.stop(), second.stop());
    std::fs::remove_dir_all(hosts.config(0, 1).folder).unwrap();
    hosts.await_reason(0, 1, "it needs a quorum of the members").await;
    third.stop().await;
}

/// Release 0.4.0 accepted the value that marks a formation, and treated it like 1.
#[actix_rt::test]
async fn a_cluster_of_init_stays_open_without_snapshot_replicas() {
    let cluster = Cluster::started::<Sum>(1).await;
    let admin = cluster.embedded(1).with_identity("admin/test");
    let known = admin.members().await.unwrap();
    let changed = Membership { snapshot_replicas: 0, ..known.membership };
    admin.reconfigure(known.from, changed).await.unwrap();
    assert_eq!(cluster.propose::<Sum>(1, 1).await, 1);
    cluster.stop_all().await;
}

#[tokio::test]
async fn an_embedded_founder_restores_a_whole_single_backup_and_refuses_all_else() {
    let hosts = Hosts::new(1);
    let backup = hosts.home.path().join("backup");
    let node = hosts.spawn(0, 1).await;
    node.client().execute(&7).await.unwrap();
    node.backup(&backup).await.unwrap();
    node.stop().await;
    std::fs::remove_dir_all(hosts.config(0, 1).folder).unwrap();
    let restore = async |path: &Path, until: Option<&str>| {
        let mut config = hosts.config(0, 1);
        config.restore = Some(path.to_owned());
        config.restore_until = until.map(str::to_owned);
        Node::<Sum>::from_peers(config).spawn_typed().await
    };
    assert_says(
        restore(&backup, Some("5")).await.unwrap_err(),
        &["PAXOS_RESTORE_UNTIL", "`serve`"],
    );
    assert_says(restore(hosts.home.path(), None).await.unwrap_err(), &["`serve`"]);
    let node = restore(&backup, None).await.unwrap().with_timeout(PATIENCE);
    assert_eq!(node.client().query(&()).await, Ok(7));
    node.stop().await;
}
