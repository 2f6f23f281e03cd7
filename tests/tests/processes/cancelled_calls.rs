//! Cancelled calls do not fill the table of sessions.

use std::future::ready;

use counter::{CounterCommand, CounterService};
use paxos_net::Client;
use paxos_tests::processes::{Cluster, until};
use tokio::task::{JoinSet, spawn_blocking};

use crate::http_client::text_of;

/// The sessions that a client keeps for later calls.
const KEPT_SESSIONS: u64 = 64;

#[tokio::test]
async fn the_sessions_of_a_flood_of_cancelled_calls_are_closed() {
    let cluster = Cluster::started_with_http("counter", &["init"]);
    let client = Client::new(cluster.client_config()).unwrap();
    let mut callers = JoinSet::new();
    for _ in 0..32 {
        let client = client.clone();
        callers.spawn(async move {
            let command = CounterCommand::Incr { name: "hits".to_owned(), by: 1 };
            for _ in 0..25 {
                // It leaves an idle session for the next call. It may fail on a loaded machine.
                client.execute_as::<CounterService>(&command).await.ok();
                tokio::select! {
                    biased;
                    _ = client.execute_as::<CounterService>(&command) => {}
                    () = ready(()) => {}
                }
            }
        });
    }
    callers.join_all().await;
    assert!(client.open().await.unwrap().0 > 4 * KEPT_SESSIONS);

    let address = cluster.http_address(1).to_owned();
    let has_few_sessions = move || {
        let metrics = text_of(&address, "/metrics");
        let sessions = metrics.lines().find_map(|line| line.strip_prefix("paxos_sessions "))?;
        (sessions.parse::<u64>().unwrap() <= KEPT_SESSIONS + 1).then_some(())
    };
    cluster.await_caught_up();
    spawn_blocking(move || until("the sessions are closed", has_few_sessions)).await.unwrap();
}
