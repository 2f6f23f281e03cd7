//! A cluster with nodes that run two versions of a service.

use std::assert_matches;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use paxos_actors::node::Failure;
use paxos_actors::{Context, StateMachine};
use paxos_core::{NodeId, Rejection, RestoreError};
use paxos_net::{Client, ClientError};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use crate::support::{Cluster, answered};

/// The first version.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Old(u64);

#[derive(Debug, Serialize, Deserialize)]
pub enum OldCommand {
    Add(u64),
}

impl StateMachine for Old {
    const NAME: &'static str = "sum";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    type Command = OldCommand;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, OldCommand::Add(by): OldCommand) -> u64 {
        self.0 += by;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// The next program, with one more command and one more field in its state. Its author may have
/// forgotten to declare a new version.
#[derive(Debug, Default, Serialize, Deserialize)]
struct New<const DECLARED: bool> {
    sum: u64,
    doubled: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum NewCommand {
    Add(u64),
    Double,
}

impl<const DECLARED: bool> StateMachine for New<DECLARED> {
    const NAME: &'static str = Old::NAME;
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    const VERSION: u32 = if DECLARED { 2 } else { 1 };
    type Command = NewCommand;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn introduced_in(command: &NewCommand) -> u32 {
        match command {
            NewCommand::Double if DECLARED => 2,
            _ => 1,
        }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: NewCommand) -> u64 {
        match command {
            NewCommand::Add(by) => self.sum += by,
            NewCommand::Double => {
                assert_eq!(context.version, Self::VERSION);
                self.sum *= 2;
                self.doubled += 1;
            }
        }
        self.sum
    }

    fn query(&self, (): ()) -> u64 {
        self.sum
    }

    fn snapshot(&self, version: u32) -> Vec<u8> {
        match version {
            1 => Old(self.sum).snapshot(1),
            _ => postcard::to_stdvec(self).unwrap(),
        }
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        match version {
            1 => Old::restore(snapshot, 1).map(|Old(sum)| New { sum, doubled: 0 }),
            _ => postcard::from_bytes(snapshot).map_err(|error| RestoreError(error.to_string())),
        }
    }
}

#[actix_rt::test]
async fn a_replica_stops_at_a_command_it_cannot_decode_and_continues_after_its_upgrade() {
    // The old node is a read replica: a leader with the old program would refuse the new command.
    let mut cluster =
        Cluster::init_with::<Old>(3, |it| it.read_replicas = it.addresses.split_off(2));
    for node in 1..=2 {
        cluster.restart::<New<false>>(node).await;
    }
    cluster.restart::<Old>(3).await;
    assert_eq!(cluster.propose::<New<false>>(1, NewCommand::Add(10)).await, 10);
    assert_eq!(cluster.query::<Old>(3, ()).await, 10);

    assert_eq!(cluster.propose::<New<false>>(1, NewCommand::Double).await, 20);
    let failure = cluster.failure(3).await;
    assert_matches!(*failure, Failure::Undecodable(_), "{failure}");
    assert_eq!(failure.exit_code(), 78);
    // The node fails again when it reads its log or receives the command again.
    assert_eq!(cluster.refusal::<Old>(3).await, failure.to_string());

    cluster.restart::<New<false>>(3).await;
    for node in 1..=3 {
        assert_eq!(cluster.query::<New<false>>(node, ()).await, 20);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_leader_refuses_a_command_it_cannot_decode_and_the_session_continues() {
    let cluster = Cluster::started::<Old>(1).await;
    let client = cluster.via(1);
    let encoded = |command: &NewCommand| postcard::to_stdvec(command).unwrap().into();

    let session = answered(async || client.open().await).await;
    let add = encoded(&NewCommand::Add(1));
    client.execute_in(session, 1, add).await.unwrap();
    let refused = client.execute(encoded(&NewCommand::Double)).await;
    assert_eq!(refused, Err(ClientError::Rejected(Rejection::NotACommand)));
    // With a request id that the caller chose, an earlier leader may have accepted the command.
    let refused = client.execute_in(session, 2, encoded(&NewCommand::Double)).await;
    assert_matches!(refused, Err(ClientError::Unknown { sequence: 2, .. }));
    client.execute_in(session, 2, encoded(&NewCommand::Add(5))).await.unwrap();
    assert_eq!(cluster.query::<Old>(1, ()).await, 6);
    cluster.stop_all().await;
}

/// A single node needs no answers, so it would raise the version as soon as it leads.
#[actix_rt::test]
async fn a_node_that_holds_the_upgrade_can_go_back_to_the_old_service() {
    let mut cluster = Cluster::init::<Old>(1);
    std::fs::write(cluster.folder(1).join("settings.toml"), "hold_upgrade = true").unwrap();
    cluster.restart::<New<true>>(1).await;
    for _ in 0..50 {
        cluster.propose::<New<true>>(1, NewCommand::Add(1)).await;
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let admin = cluster.admin.clone();
    let holds = async || admin.statuses().await[&NodeId(1)].as_ref().unwrap().facts.holds_upgrade;
    assert!(holds().await, "an operator must see the hold before the last restart");
    cluster.restart::<Old>(1).await;
    assert_eq!(cluster.query::<Old>(1, ()).await, 50);
    assert!(!holds().await, "the old program has nothing to hold");
    cluster.stop_all().await;
}

/// Adds 1 again and again until it is stopped. Returns the possible sums: each acknowledged command
/// counts, and one with an unknown outcome may count.
fn start_load(client: Client) -> (Arc<AtomicBool>, JoinHandle<RangeInclusive<u64>>) {
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let load = async move {
        let (mut acknowledged, mut unknown) = (0, 0);
        while !stopped.load(Ordering::Relaxed) {
            match client.execute_as::<Old>(&OldCommand::Add(1)).await {
                Ok(_) => acknowledged += 1,
                Err(error) => unknown += u64::from(!error.certainly_not_applied()),
            }
        }
        client.close().await;
        acknowledged..=acknowledged + unknown
    };
    (stop, actix_rt::spawn(load))
}

#[actix_rt::test]
#[ignore = "slow"]
async fn up1_a_service_is_upgraded_node_by_node_under_load() {
    let mut cluster = Cluster::started::<Old>(3).await;
    let (stop, load) = start_load(Client::from_cluster_file(cluster.path("cluster.toml")).unwrap());

    // One node runs the new program, behaves like the others, and can go back.
    cluster.restart::<New<true>>(3).await;
    cluster.propose::<New<true>>(3, NewCommand::Add(0)).await;
    let too_new = ClientError::Rejected(Rejection::TooNew { needs: 2, runs: 1 });
    let old_leader = ClientError::Rejected(Rejection::NotACommand);
    let refused = cluster.embedded(3).execute_as::<New<true>>(&NewCommand::Double).await;
    assert!(refused == Err(too_new) || refused == Err(old_leader), "{refused:?}");
    cluster.restart::<Old>(3).await;

    // All nodes change. Then the cluster accepts the new command.
    cluster.start_all::<New<true>>().await;
    stop.store(true, Ordering::Relaxed);
    let acknowledged = load.await.unwrap();
    let sum = cluster.query::<New<true>>(1, ()).await;
    assert!(sum > 0 && acknowledged.contains(&sum), "{sum} is not in {acknowledged:?}");
    for node in 1..=3 {
        assert_eq!(cluster.query::<New<true>>(node, ()).await, sum);
    }
    assert_eq!(cluster.propose::<New<true>>(1, NewCommand::Double).await, 2 * sum);
    for node in 1..=3 {
        assert_eq!(cluster.query::<New<true>>(node, ()).await, 2 * sum);
    }

    // The old program is refused.
    cluster.stop(3).await;
    let refused = cluster.refusal::<Old>(3).await;
    assert!(refused.contains("new program"), "{refused}");
    cluster.restart::<New<true>>(3).await;
    assert_eq!(cluster.query::<New<true>>(3, ()).await, 2 * sum);
    cluster.stop_all().await;
}
