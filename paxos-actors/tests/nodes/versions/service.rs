//! A cluster with nodes that run two versions of a service.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use paxos_actors::{ClusterFile, Context, Failure, InitOptions, Node, StateMachine, init};
use paxos_core::{Rejection, RestoreError};
use paxos_net::{Client, ClientError, Credentials};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::{answered, propose, query, start};
use crate::support::addresses;

/// The first version.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Old(u64);

#[derive(Debug, Serialize, Deserialize)]
pub enum OldCommand {
    Add(u64),
}

impl StateMachine for Old {
    const NAME: &'static str = "sum";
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
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    let [first, second, third] = addresses(3).try_into().unwrap();
    // The old node is a read replica: a leader with the old program would refuse the new command.
    let options = InitOptions::new(&folder, vec![first, second]);
    init::<Old>(&InitOptions { read_replicas: vec![third], ..options }).unwrap();
    let new: [Node<New<false>>; 2] =
        [start(&folder, 1).await.unwrap(), start(&folder, 2).await.unwrap()];
    let mut old: Node<Old> = start(&folder, 3).await.unwrap();
    assert_eq!(answered(async || propose(&new[0], NewCommand::Add(10)).await).await, 10);
    assert_eq!(answered(async || query(&old).await).await, 10);

    assert_eq!(answered(async || propose(&new[0], NewCommand::Double).await).await, 20);
    let failure = old.failed().await;
    assert!(matches!(failure, Failure::Undecodable(_)), "{failure}");
    assert_eq!(failure.exit_code(), 78);
    old.stop().await;
    // The node fails again when it reads its log or receives the command again.
    let again = match start::<Old>(&folder, 3).await {
        Err(error) => error.to_string(),
        Ok(mut old) => {
            let failure = old.failed().await.to_string();
            old.stop().await;
            failure
        }
    };
    assert_eq!(again, failure.to_string());

    let upgraded: Node<New<false>> = start(&folder, 3).await.unwrap();
    for node in new.iter().chain([&upgraded]) {
        assert_eq!(answered(async || query(node).await).await, 20);
    }
    for node in new.into_iter().chain([upgraded]) {
        node.stop().await;
    }
}

#[actix_rt::test]
async fn a_leader_refuses_a_command_it_cannot_decode_and_the_session_continues() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    init::<Old>(&InitOptions::new(&folder, addresses(1))).unwrap();
    let node: Node<Old> = start(&folder, 1).await.unwrap();
    let cluster = ClusterFile::load(&folder.join("cluster.toml")).unwrap();
    let credentials = Credentials::load(&folder.join("client")).unwrap();
    let client = Client::new(cluster.client(credentials)).unwrap();
    let encoded = |command: &NewCommand| postcard::to_stdvec(command).unwrap().into();

    let session = answered(async || client.open().await).await;
    let add = encoded(&NewCommand::Add(1));
    client.execute_in(session, 1, add).await.unwrap();
    let refused = client.execute(encoded(&NewCommand::Double)).await;
    assert_eq!(refused, Err(ClientError::Rejected(Rejection::NotACommand)));
    // With a request id that the caller chose, an earlier leader may have accepted the command.
    let refused = client.execute_in(session, 2, encoded(&NewCommand::Double)).await;
    assert!(matches!(refused, Err(ClientError::Unknown { sequence: 2, .. })), "{refused:?}");
    client.execute_in(session, 2, encoded(&NewCommand::Add(5))).await.unwrap();
    assert_eq!(query(&node).await, Ok(6));
    client.close().await;
    node.stop().await;
}

/// A single node needs no answers, so it would raise the version as soon as it leads.
#[actix_rt::test]
async fn a_node_that_holds_the_upgrade_can_go_back_to_the_old_service() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    init::<Old>(&InitOptions::new(&folder, addresses(1))).unwrap();
    std::fs::write(folder.join("node-1/settings.toml"), "hold_upgrade = true").unwrap();
    let node: Node<New<true>> = start(&folder, 1).await.unwrap();
    for _ in 0..50 {
        answered(async || propose(&node, NewCommand::Add(1)).await).await;
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    node.stop().await;
    let node: Node<Old> = start(&folder, 1).await.unwrap();
    assert_eq!(answered(async || query(&node).await).await, 50);
    node.stop().await;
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
async fn up1_a_service_is_upgraded_node_by_node_under_load() {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    init::<Old>(&InitOptions::new(&folder, addresses(3))).unwrap();
    let cluster = ClusterFile::load(&folder.join("cluster.toml")).unwrap();
    let credentials = Credentials::load(&folder.join("client")).unwrap();
    let client = Client::new(cluster.client(credentials)).unwrap();
    let mut old = Vec::new();
    for node in 1..=3 {
        old.push(start::<Old>(&folder, node).await.unwrap());
    }
    let (stop, load) = start_load(client.clone());

    // One node runs the new program, behaves like the others, and can go back.
    old.pop().unwrap().stop().await;
    let third = start::<New<true>>(&folder, 3).await.unwrap();
    answered(async || propose(&third, NewCommand::Add(0)).await).await;
    let too_new = ClientError::Rejected(Rejection::TooNew { needs: 2, runs: 1 });
    let old_leader = ClientError::Rejected(Rejection::NotACommand);
    let refused = propose(&third, NewCommand::Double).await.unwrap_err();
    assert!(refused == too_new || refused == old_leader, "{refused}");
    third.stop().await;
    old.push(start::<Old>(&folder, 3).await.unwrap());

    // All nodes change. Then the cluster accepts the new command.
    let mut new = Vec::new();
    for node in 1..=3 {
        old.remove(0).stop().await;
        new.push(start::<New<true>>(&folder, node).await.unwrap());
    }
    stop.store(true, Ordering::Relaxed);
    let acknowledged = load.await.unwrap();
    let sum = answered(async || query(&new[0]).await).await;
    assert!(sum > 0 && acknowledged.contains(&sum), "{sum} is not in {acknowledged:?}");
    for node in &new {
        assert_eq!(answered(async || query(node).await).await, sum);
    }
    assert_eq!(answered(async || propose(&new[0], NewCommand::Double).await).await, 2 * sum);
    for node in &new {
        assert_eq!(answered(async || query(node).await).await, 2 * sum);
    }

    // The old program is refused.
    new.pop().unwrap().stop().await;
    let refused = match start::<Old>(&folder, 3).await {
        Err(error) => error.to_string(),
        Ok(mut node) => {
            let failure = node.failed().await;
            assert_eq!(failure.exit_code(), 78, "{failure}");
            node.stop().await;
            failure.to_string()
        }
    };
    assert!(refused.contains("new program"), "{refused}");
    new.push(start::<New<true>>(&folder, 3).await.unwrap());
    assert_eq!(answered(async || query(&new[2]).await).await, 2 * sum);
    for node in new {
        node.stop().await;
    }
}
