//! Requests that are nested too deeply, and results that are too large.

use bytes::Bytes;
use paxos_actors::{Encoding, ReadLevel};
use serde::Serialize;

use super::fixtures::board::{self, DescribedBoard, Note};
use super::fixtures::jobs::{Command, Jobs, Query};
use super::fixtures::{Cluster, assert_says};

fn nested(depth: usize) -> Note {
    (0..depth).fold(Note::Number(7), |note, _| Note::All(vec![note]))
}

/// A request with 20,000 nested notes. No encoder creates it, so this repeats the bytes of a level.
fn too_deep<T: Serialize>(encoding: Encoding, request: fn(Note) -> T) -> Bytes {
    let [flat, deeper] = [0, 1].map(|depth| encoding.encode(&request(nested(depth))).unwrap());
    let common = flat.iter().zip(&deeper).take_while(|(flat, deeper)| flat == deeper).count();
    let level = &deeper[common..][..deeper.len() - flat.len()];
    [&flat[..common], &level.repeat(20_000), &flat[common..]].concat().into()
}

#[actix_rt::test]
async fn a_deeply_nested_request_is_refused_by_a_stated_limit_before_it_is_proposed() {
    let cluster = Cluster::started::<DescribedBoard>(1).await;
    let client = cluster.via(1);
    let reply = cluster.run::<DescribedBoard>(1, board::Command::Post(nested(120))).await;
    assert_eq!(reply, nested(120));
    for encoding in [Encoding::Compact, Encoding::SelfDescribing] {
        let command = client.execute(too_deep(encoding, board::Command::Post)).await;
        let query = client.query(too_deep(encoding, board::Query::Find), ReadLevel::Stale).await;
        for error in [command.unwrap_err(), query.unwrap_err()] {
            assert_says(&error, &["256 levels"]);
            assert!(error.certainly_not_applied(), "{error:?}");
        }
    }
    let typed = client.execute_as::<DescribedBoard>(&board::Command::Post(nested(300))).await;
    assert_says(typed.unwrap_err(), &["256 levels"]);

    let replica = paxos_core::Replica::<DescribedBoard>::restore(&cluster.backup().await).unwrap();
    assert!(replica.log_bytes().unwrap() < 20_000, "the log contains a deep command");
    assert_eq!(cluster.read::<DescribedBoard>(1, board::Query::Count).await, Note::Number(1));
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_result_that_is_too_large_names_the_limit_at_the_leader_and_at_a_follower() {
    let cluster = Cluster::started::<Jobs>(2).await;
    for node in [1, 2] {
        let client = cluster.via(node);
        // The second size does not even fit into a frame between nodes.
        for size in [2_000_000, paxos_net::frame::PEER_FRAME_MAX + 1] {
            let error = client.execute_as::<Jobs>(&Command::Export(size)).await.unwrap_err();
            assert_says(&error, &["the command ran", "exceeds the limit of 1048576 bytes"]);
            assert!(!error.certainly_not_applied() && !error.may_be_temporary(), "{error:?}");

            let answer = client.query_as::<Jobs>(&Query::Export(size), ReadLevel::Stale).await;
            let error = answer.unwrap_err();
            assert_says(&error, &["the limit of 1048576"]);
            assert!(!error.may_be_temporary(), "{error:?}");
        }
        let id = cluster.run::<Jobs>(node, Command::Add).await.number();
        assert_eq!(id, 3 * node, "each command has run once");
    }
    cluster.stop_all().await;
}
