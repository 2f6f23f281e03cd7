//! Requests that are nested too deeply.

use bytes::Bytes;
use paxos_actors::Encoding;
use paxos_actors::client::ReadLevel;
use serde::Serialize;

use super::fixtures::board::{self, DescribedBoard, Note};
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

    let replica =
        paxos_core::internal::Replica::<DescribedBoard>::restore(&cluster.backup().await).unwrap();
    assert!(replica.log_bytes().unwrap() < 20_000, "the log contains a deep command");
    assert_eq!(cluster.read::<DescribedBoard>(1, board::Query::Count).await, Note::Number(1));
    cluster.stop_all().await;
}
