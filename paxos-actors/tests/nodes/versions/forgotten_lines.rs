//! An upgrade without `introduced_in`, or without the old form of the snapshot.

use paxos_actors::client::ClientError;
use paxos_actors::service::Rejection;
use paxos_actors::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

use crate::support::{Cluster, until};

#[derive(Default, Serialize, Deserialize)]
struct Old<const IS_COMPACT: bool> {
    sum: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct New<const IS_COMPACT: bool> {
    sum: u64,
}

/// A successor of `Old<false>` with only a new field.
#[derive(Default, Serialize, Deserialize)]
struct Extended {
    sum: u64,
    #[serde(default)]
    notes: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Add(u64),
}

#[derive(Serialize, Deserialize)]
enum NewCommand {
    Add(u64),
    Double,
}

macro_rules! sum {
    (version $version:literal, $is_compact:expr, $command:ty, $apply:expr) => {
        const NAME: &'static str = "sum";
        const VERSION: u32 = $version;
        const ENCODING: Encoding =
            if $is_compact { Encoding::Compact } else { Encoding::SelfDescribing };
        type Command = $command;
        type Reply = u64;
        type Query = ();
        type Answer = u64;

        fn apply(&mut self, _: &mut Context<'_>, command: $command) -> u64 {
            self.sum = $apply(self.sum, command);
            self.sum
        }

        fn query(&self, (): ()) -> u64 {
            self.sum
        }
    };
}

impl<const IS_COMPACT: bool> StateMachine for Old<IS_COMPACT> {
    sum!(version 1, IS_COMPACT, OldCommand, |sum, OldCommand::Add(by)| sum + by);
}

impl<const IS_COMPACT: bool> StateMachine for New<IS_COMPACT> {
    sum!(version 2, IS_COMPACT, NewCommand, |sum, command| match command {
        NewCommand::Add(by) => sum + by,
        NewCommand::Double => 2 * sum,
    });
}

impl StateMachine for Extended {
    sum!(version 2, false, OldCommand, |sum, OldCommand::Add(by)| sum + by);
}

async fn refuses_a_new_variant_until_the_switch<const IS_COMPACT: bool>() {
    let mut cluster = Cluster::started::<Old<IS_COMPACT>>(3).await;
    cluster.run::<Old<IS_COMPACT>>(1, OldCommand::Add(1)).await;
    cluster.restart::<New<IS_COMPACT>>(1).await;
    cluster.transfer_leadership(1).await;
    let client = cluster.via(1).clone();
    let double = async || client.execute_as::<New<IS_COMPACT>>(&NewCommand::Double).await;

    assert_eq!(cluster.run::<New<IS_COMPACT>>(1, NewCommand::Add(2)).await, 3);
    let too_new = Rejection::TooNew { needs: 2, runs: 1 };
    assert_eq!(double().await, Err(ClientError::Rejected(too_new)));
    for node in 2..=3 {
        assert_eq!(cluster.read::<Old<IS_COMPACT>>(node, ()).await, 3);
        cluster.restart::<New<IS_COMPACT>>(node).await;
    }
    until("the cluster has switched", async || double().await == Ok(6)).await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_new_variant_without_introduced_in_is_refused_by_its_name() {
    refuses_a_new_variant_until_the_switch::<false>().await;
}

#[actix_rt::test]
async fn a_new_variant_without_introduced_in_is_refused_by_its_position() {
    refuses_a_new_variant_until_the_switch::<true>().await;
}

#[actix_rt::test]
async fn an_old_program_reads_a_snapshot_with_an_empty_new_field() {
    let mut cluster = Cluster::started::<Old<false>>(3).await;
    cluster.run::<Old<false>>(1, OldCommand::Add(1)).await;
    cluster.stop(3).await;
    for node in 1..=2 {
        cluster.restart::<Extended>(node).await;
    }
    cluster.run::<Extended>(1, OldCommand::Add(2)).await;
    cluster.snapshot(1).await;

    cluster.restart::<Old<false>>(1).await;
    assert_eq!(cluster.query::<Old<false>>(1, ()).await, 3);
    cluster.stop_all().await;
}
