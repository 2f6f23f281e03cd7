//! A program founds a cluster on embedded nodes with a list of peers.

use std::assert_matches;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use paxos_actors::client::{
    ClientConfig, ClientError, ClusterSecret, PeerAccess, PeerList, ReadLevel, TopicFilter,
    Variables,
};
use paxos_actors::driver::MemberRole;
use paxos_actors::internal::{Clock, FoundingCommand, RuntimeClock};
use paxos_actors::node::Symptom;
use paxos_actors::service::Position;
use paxos_actors::{Client, Node, NodeId, NodeOf, PeerConfig, StateMachine};
use paxos_core::Membership;
use paxos_net::Network;
use paxos_net::internal::{
    ANY_CLUSTER, FormationTerms, FoundingStance, Identity, KeyKind, WaitingEndpoint, WaitingPeer,
    derive_authority,
};
use tempfile::TempDir;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

use crate::own_service::fixtures::assert_says;
use crate::sum::Sum;
use crate::support::{Cluster, addresses, until};

const PATIENCE: Duration = Duration::from_secs(60);

const SECRET: &str = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";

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
        let builder = Node::<Sum>::from_peers(self.config(index, listed)).allow_volatile_data();
        timeout(PATIENCE, builder.spawn_typed()).await.unwrap().unwrap().with_timeout(PATIENCE)
    }

    /// The first two of three hosts, in a cluster that cannot open. The command is dropped then.
    async fn found_without_third(&self) -> (NodeOf<Sum>, NodeOf<Sum>) {
        let config = self.config(0, 3);
        tokio::select! {
            ended = config.init::<Sum>() => panic!("the command does not wait: {ended:?}"),
            nodes = async { tokio::join!(self.spawn(0, 3), self.spawn(1, 3)) } => nodes,
        }
    }

    /// The only listed host, in a new cluster.
    async fn found_alone(&self) -> NodeOf<Sum> {
        let config = self.config(0, 1);
        let (node, founded) = tokio::join!(self.spawn(0, 1), config.init::<Sum>());
        founded.unwrap();
        node
    }

    /// The reason for which a node waits, once it has this text.
    async fn await_reason(&self, index: usize, listed: usize, text: &str) {
        let (report, mut reasons) = unbounded_channel();
        let builder = Node::<Sum>::from_peers(self.config(index, listed)).allow_volatile_data();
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
            policy: paxos_actors::node::bootstrap::Preset::default()
                .election
                .policy
                .full_name()
                .to_owned(),
            restores: false,
        };
        let bind = address.parse().unwrap();
        let date_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let stance = FoundingStance { obstacle: None, date_s };
        let answer = WaitingPeer::new(address, 1, terms, stance, String::new());
        let authority = derive_authority(&secret(), KeyKind::default()).unwrap();
        let credentials = authority.credentials(&Identity::peer(ANY_CLUSTER, NodeId(0))).unwrap();
        let answer = Arc::new(move || answer.clone());
        WaitingEndpoint::bind(bind, &Network::default(), &credentials, Default::default(), answer)
            .unwrap()
    }
}

fn secret() -> ClusterSecret {
    SECRET.parse().unwrap()
}

#[tokio::test]
async fn a_cluster_refuses_clients_and_starts_no_leader_task_until_all_peers_vote() {
    let hosts = Hosts::new(3);
    let idle = hosts.idle_peer(2, 3);
    let (first, second) = hosts.found_without_third().await;
    let (starts, mut started) = unbounded_channel();
    for node in [&first, &second] {
        let starts = starts.clone();
        tokio::spawn(node.lead(async move |_, fence| starts.send(fence).unwrap()));
    }
    for node in [&first, &second] {
        node.client().read_index().await.unwrap();
        let client = node.client().with_timeout(Duration::from_millis(300));
        assert_matches!(client.execute(&1).await, Err(ClientError::Unavailable(_)));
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
    let graph = second.graph().borrow().clone();
    assert!(graph.contains("not known yet") && !graph.contains(", learner (this"), "{graph}");

    idle.close().await;
    let third = hosts.spawn(2, 3).await;
    assert_eq!(third.client().execute(&1).await, Ok(1));
    assert!(timeout(PATIENCE, started.recv()).await.unwrap().unwrap() > 1 << 50);
    let access = PeerAccess::new(hosts.list(1), secret().admin().unwrap());
    let config = access.discover(PATIENCE, &Network::default()).await.unwrap();
    assert_eq!(config.nodes.len(), 3);
    until("a discovery names the leader", async || {
        let config = access.discover(PATIENCE, &Network::default()).await.unwrap();
        config.likely_leader.is_some()
    })
    .await;
    let client = Client::new(ClientConfig { timeout: PATIENCE, ..config }).unwrap();
    assert_eq!(client.typed::<Sum>().unwrap().query(&()).await, Ok(1));
    tokio::join!(first.stop(), second.stop(), third.stop());
}

#[tokio::test]
async fn a_founder_that_loses_its_disk_before_the_promotion_names_the_remedy() {
    let hosts = Hosts::new(3);
    let _idle = hosts.idle_peer(2, 3);
    let (first, second) = hosts.found_without_third().await;
    first.stop().await;
    std::fs::remove_dir_all(hosts.config(0, 3).folder).unwrap();
    hosts.await_reason(0, 3, "repeat `init` or `restore`").await;
    second.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_grows_only_by_its_admin_and_needs_no_longer_list() {
    let hosts = Hosts::new(3);
    let first = hosts.found_alone().await;
    assert_eq!(first.client().execute(&1).await, Ok(1));
    hosts.await_reason(1, 1, &format!("`members add {}`", hosts.addresses[1])).await;
    let admin = first.admin(secret().admin().unwrap()).unwrap();
    let refused = admin.add(&hosts.addresses[1], MemberRole::Voter).await.unwrap_err();
    assert_says(refused, &["could never join"]);
    let mut added = Vec::new();
    for index in 1..3 {
        let address = &hosts.addresses[index];
        until("it is added", async || admin.add(address, MemberRole::Learner).await.is_ok()).await;
        let node = hosts.spawn(index, 1).await;
        until("it is promoted", async || admin.promote(node.id()).await.is_ok()).await;
        added.push(node);
    }
    until("all vote", async || admin.client().health().await.is_healthy()).await;

    // No listed peer has the cluster now, but the members that dial the host prove it.
    first.stop().await;
    std::fs::remove_dir_all(hosts.config(0, 1).folder).unwrap();
    let first = hosts.spawn(0, 1).await;
    assert_eq!((first.id(), first.client().execute(&1).await), (NodeId(1), Ok(2)));

    // Those members also prevent a second cluster, even if the host cannot verify them.
    first.stop().await;
    std::fs::remove_dir_all(hosts.config(0, 1).folder).unwrap();
    let mut config = hosts.config(0, 1);
    config.secret = SECRET.replace('9', "8").parse().unwrap();
    let (report, mut reasons) = unbounded_channel();
    let builder = Node::<Sum>::from_peers(config.clone()).allow_volatile_data();
    let builder = builder.on_rejoin_wait(move |why| drop(report.send(why.to_owned())));
    let refusal = async {
        while !reasons.recv().await.unwrap().contains("is dialled by") {}
        config.init::<Sum>().await.unwrap_err()
    };
    tokio::select! {
        started = builder.spawn() => panic!("the node does not wait: {started:?}"),
        refusal = timeout(PATIENCE, refusal) => assert_says(refusal.unwrap(), &["is dialled by"]),
    }
    tokio::join!(added[0].stop(), added[1].stop());
}

#[tokio::test]
async fn a_host_with_another_date_than_the_command_is_named() {
    let hosts = Hosts::new(1);
    let _idle = hosts.idle_peer(0, 1);
    for (years, direction) in [(0, "ahead of"), (100, "behind")] {
        // This clock begins in 2001.
        let clock = RuntimeClock::new(tokio::time::Instant::now(), 1000);
        clock.jump(Duration::from_hours(years * 365 * 24));
        let command = FoundingCommand {
            access: PeerAccess::new(hosts.list(1), secret().admin().unwrap()),
            service: Sum::NAME,
            timeout: PATIENCE,
            network: Network::default(),
            clock: Clock::Runtime(clock),
            on_message: &|_| (),
        };
        let refusal = command.init().await.unwrap_err();
        assert_eq!(refusal.exit_code(), 78);
        assert_says(refusal, &[&format!("the clock of {}", hosts.addresses[0]), direction]);
    }
}

#[tokio::test]
async fn an_embedded_node_obeys_the_variables_of_serve_or_refuses_them() {
    let hosts = Hosts::new(1);
    let folder = hosts.config(0, 1).folder;
    let data = hosts.home.path().join("elsewhere");
    let usual = [
        ("PAXOS_PEERS", &*hosts.addresses[0]),
        ("PAXOS_SECRET", SECRET),
        // The packaged unit sets this for nodes of a cluster file.
        ("PAXOS_NODE_FOLDER", "/etc/paxos-sum/node"),
        ("PAXOS_DIR", folder.to_str().unwrap()),
    ];
    let read = |more: &[(&str, &str)]| {
        PeerConfig::from_variables(Variables::new(&[&usual, more].concat()))
    };
    for name in ["PAXOS_NODE", "PAXOS_DATA_DIRECTORY"] {
        assert_says(read(&[(name, "1")]).unwrap_err(), &[name]);
    }
    let config =
        read(&[("PAXOS_DATA_DIR", data.to_str().unwrap()), ("PAXOS_HTTP", "localhost:0")]).unwrap();
    let builder = Node::<Sum>::from_peers(config.clone()).allow_volatile_data();
    let (node, founded) = tokio::join!(timeout(PATIENCE, builder.spawn()), config.init::<Sum>());
    founded.unwrap();
    let node = node.unwrap().unwrap();
    assert!(node.http_address().is_some());
    assert!(data.join("identity.json").exists() && !folder.join("data").exists());
    node.stop().await;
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
async fn a_program_restores_a_whole_single_backup_and_refuses_all_else() {
    let hosts = Hosts::new(1);
    let backup = hosts.home.path().join("backup");
    let node = hosts.found_alone().await;
    node.client().execute(&7).await.unwrap();
    node.backup(&backup).await.unwrap();
    node.stop().await;
    std::fs::remove_dir_all(hosts.config(0, 1).folder).unwrap();
    let config = hosts.config(0, 1);
    let restore = async {
        let refusal = config.init_from::<Sum>(hosts.home.path()).await.unwrap_err();
        assert_says(refusal, &["no folder of a single backup"]);
        let path = backup.join(paxos_actors::internal::STATE);
        let whole = std::fs::read(&path).unwrap();
        std::fs::write(&path, &whole[..whole.len() - 1]).unwrap();
        let refusal = config.init_from::<Sum>(&backup).await.unwrap_err();
        assert_says(refusal, &["nothing was changed", "the first state is unusable"]);
        std::fs::write(&path, whole).unwrap();
        config.init_from::<Sum>(&backup).await.unwrap();
    };
    let (node, ()) = tokio::join!(hosts.spawn(0, 1), restore);
    assert_eq!(node.client().query(&()).await, Ok(7));
    node.stop().await;
}
