//! States that serde can encode and not decode.

use paxos_actors::{Context, NodeId, StateMachine};
use paxos_core::internal::Replica;
use paxos_core::{Configurations, Membership, RestoreError, Status};
use paxos_net::Client;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::support::{Cluster, answered, until};

trait Job: Default + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Default + Serialize + DeserializeOwned + Send + 'static> Job for T {}

#[derive(Default, Serialize, Deserialize)]
struct Queue<J> {
    padding: Vec<u8>,
    commands: u64,
    jobs: Vec<J>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Pad(usize),
    Add,
    Clear,
}

impl<J: Job> StateMachine for Queue<J> {
    const NAME: &'static str = "queue";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    type Command = Command;
    type Reply = ();
    type Query = ();
    type Answer = (u64, usize);

    fn apply(&mut self, _: &mut Context<'_>, command: Command) {
        self.commands += 1;
        match command {
            Command::Pad(bytes) => self.padding = vec![0; bytes],
            Command::Add => self.jobs.push(J::default()),
            Command::Clear => self.jobs.clear(),
        }
    }

    fn query(&self, (): ()) -> (u64, usize) {
        (self.commands, self.jobs.len())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct SkipsNone {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

/// Requests snapshots until the status shows the result.
async fn snapshot_until(admin: &Client, holds: impl Fn(&Status) -> bool) -> Status {
    let mut status = Status::default();
    until("the snapshot is done", async || {
        answered(async || admin.take_snapshot(NodeId(1)).await).await;
        status = answered(async || admin.status(NodeId(1)).await).await.status;
        holds(&status)
    })
    .await;
    status
}

async fn keeps_its_log_and_raises_an_alarm<J: Job>(padding: usize) {
    let mut cluster =
        Cluster::init_with::<Queue<J>>(1, |options| options.preset.snapshots.keep = 1);
    let admin = cluster.admin.clone();
    let is_saved = |status: &Status| status.snapshot_end == status.next && status.alarms == 0;
    cluster.restart::<Queue<J>>(1).await;
    cluster.propose::<Queue<J>>(1, Command::Pad(padding)).await;
    let readable = snapshot_until(&admin, is_saved).await.snapshot_end;

    cluster.propose::<Queue<J>>(1, Command::Add).await;
    let status = snapshot_until(&admin, |status| status.alarms == 1).await;
    assert!((readable..status.next).contains(&status.snapshot_end), "{status:?}");
    cluster.restart::<Queue<J>>(1).await;
    assert_eq!(cluster.query::<Queue<J>>(1, ()).await, (2, 1));

    // A later state is readable again, and its snapshot contains all commands.
    snapshot_until(&admin, |status| status.alarms == 1).await;
    cluster.propose::<Queue<J>>(1, Command::Clear).await;
    snapshot_until(&admin, is_saved).await;
    cluster.restart::<Queue<J>>(1).await;
    assert_eq!(cluster.query::<Queue<J>>(1, ()).await, (3, 0));
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_skipped_field_loses_no_data() {
    keeps_its_log_and_raises_an_alarm::<SkipsNone>(0).await;
}

#[actix_rt::test]
#[ignore = "slow"]
async fn a_json_value_in_a_large_state_loses_no_data() {
    keeps_its_log_and_raises_an_alarm::<serde_json::Value>(300 << 10).await;
}

/// The bytes 1, 7, 0 also encode the owner 7 without counts.
#[derive(Serialize, Deserialize)]
struct Ambiguous {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<u64>,
    counts: Vec<(u64, u64)>,
}

impl Default for Ambiguous {
    fn default() -> Self {
        Ambiguous { owner: None, counts: vec![(7, 0)] }
    }
}

#[actix_rt::test]
async fn a_state_that_decodes_as_another_one_loses_no_data() {
    keeps_its_log_and_raises_an_alarm::<Ambiguous>(0).await;
}

/// It omits a field, in an encoding that allows it.
#[derive(Default, Serialize, Deserialize)]
struct InJson(SkipsNone);

impl StateMachine for InJson {
    const NAME: &'static str = "json";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (): ()) {}

    fn query(&self, (): ()) {}

    fn snapshot(&self, _: u32) -> Vec<u8> {
        serde_json::to_vec(self).unwrap()
    }

    fn restore(snapshot: &[u8], _: u32) -> Result<Self, RestoreError> {
        Ok(serde_json::from_slice(snapshot).unwrap())
    }
}

#[test]
fn a_service_with_its_own_encoding_may_omit_fields() {
    let genesis = Membership::of_voters([(NodeId(1), "h:1".to_owned())]).unwrap();
    let replica = Replica::<InJson>::new(Configurations::genesis(genesis));
    assert_eq!(replica.verify_encoding(), Ok(()));
    assert!(Replica::<InJson>::restore_verified(&replica.snapshot()).is_ok());
}
