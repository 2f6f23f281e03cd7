//! Scenario NET13 with the production actors over QUIC in virtual time: messages between a client
//! and the leader are lost in one or both directions.

use paxos_checkers::sum::Sum;
use paxos_core::{NodeId, ReadLevel};
use paxos_net::Client;

use crate::virtual_time::three_nodes;

async fn leader(client: &Client) -> NodeId {
    loop {
        for report in client.statuses().await.into_values().flatten() {
            if let Some(ballot) = report.status.leader {
                return ballot.node;
            }
        }
    }
}

#[test]
fn net13_a_client_that_cannot_reach_the_leader_is_served_through_another_node() {
    three_nodes(async |mut cluster, client| {
        assert_eq!(client.execute_as::<Sum>(&1).await, Ok(1));
        let leading = leader(&client).await;
        let led = cluster.checkers().leaders();
        cluster.cut_client(leading, 0);
        for sum in 2..=4 {
            assert_eq!(client.execute_as::<Sum>(&1).await, Ok(sum));
        }
        let read = client.query_as::<Sum>(&(), ReadLevel::Linearizable).await;
        assert_eq!(read.map(|read| read.answer), Ok(4));
        assert_eq!(cluster.checkers().leaders(), led, "the leader did not change");
        // A new client cannot reach the leader either.
        cluster.cut_client(leading, 1);
        let late = cluster.client(1, None).unwrap();
        assert_eq!(late.execute_as::<Sum>(&1).await, Ok(5));
        cluster.check().await.unwrap();
    });
}

#[test]
fn net13_a_command_with_a_lost_reply_is_repeated_elsewhere_and_runs_once() {
    three_nodes(async |mut cluster, client| {
        let mut sum = 0;
        for _ in 0..4 {
            sum += 1;
            assert_eq!(client.execute_as::<Sum>(&1).await, Ok(sum));
            let leading = leader(&client).await;
            // The leader executes the command, but the client does not get the reply.
            cluster.lose_replies(leading, 0);
            sum += 5;
            assert_eq!(
                client.execute_as::<Sum>(&5).await,
                Ok(sum),
                "the command runs exactly once"
            );
            cluster.heal();
        }
        let other = cluster.client(1, None).unwrap();
        let read = other.query_as::<Sum>(&(), ReadLevel::Linearizable).await;
        assert_eq!(read.map(|read| read.answer), Ok(sum));
        cluster.check().await.unwrap();
    });
}
