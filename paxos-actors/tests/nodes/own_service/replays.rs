//! The stored answer to a repeated idempotency key is marked.

use super::fixtures::jobs::{Jobs, Query};
use super::fixtures::web::{ROUTES, answer};
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

const MARK: &str = "idempotent-replayed: true";

#[actix_rt::test]
async fn a_replayed_answer_is_marked_at_the_leader_and_at_a_follower() {
    let mut cluster = Cluster::init::<Jobs>(2);
    let servers = [cluster.serve::<Jobs>(1, ROUTES).await, cluster.serve::<Jobs>(2, ROUTES).await];
    let add = async |server, id: u64| {
        answer(200, server, "POST /jobs", &format!("Idempotency-Key: {id}\r\n")).await
    };
    let mut id = 0;
    for first_server in servers {
        // During an election, a node may have to repeat even the first request.
        until("a first answer has no mark", async || {
            id += 1;
            let first = add(first_server, id).await;
            first.ends_with(&format!("job {id} is new")) && !first.contains(MARK)
        })
        .await;
        for server in servers {
            assert_says(add(server, id).await, &[MARK, &format!("job {id} is known")]);
        }
    }
    assert_eq!(cluster.read::<Jobs>(1, Query::LastId).await.number(), id);
    cluster.stop_all().await;
}
