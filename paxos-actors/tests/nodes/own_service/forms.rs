//! `serde_json::Value`, `tag`, `untagged`, `skip_serializing_if` and `flatten`, in both encodings.

use std::assert_matches;

use paxos_actors::NodeId;
use paxos_actors::client::{ClientError, ReadLevel, TopicFilter, Watched, Watcher};
use paxos_actors::service::Position;

use super::fixtures::board::{
    Command, CompactBoard, DescribedBoard, Note, Query, REMEDY, all_samples, samples,
};
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

fn watch(cluster: &Cluster) -> Watcher {
    cluster.via(1).watch(vec![TopicFilter::Exact("notes".to_owned())], Position::default())
}

async fn next_event(watcher: &mut Watcher) -> Result<Note, ClientError> {
    loop {
        match watcher.next_as().await? {
            Watched::Event { event, .. } => return Ok(event),
            other => assert!(matches!(other, Watched::Idle { .. }), "{other:?}"),
        }
    }
}

#[actix_rt::test]
async fn every_form_works_everywhere_in_a_self_describing_service() {
    let mut cluster = Cluster::started::<DescribedBoard>(1).await;
    let mut watcher = watch(&cluster);
    for (_, note) in samples() {
        assert_eq!(cluster.run::<DescribedBoard>(1, Command::Post(note.clone())).await, note);
        assert_eq!(next_event(&mut watcher).await.unwrap(), note);
        let found = cluster.read::<DescribedBoard>(1, Query::Find(note.clone())).await;
        assert_eq!(found, Note::All(vec![note]));
    }
    // The first restart reads the log, and the second one a snapshot.
    for _ in 0..2 {
        cluster.restart::<DescribedBoard>(1).await;
        assert_eq!(cluster.read::<DescribedBoard>(1, Query::All).await, all_samples());
        cluster.snapshot(1).await;
    }
    assert_eq!(cluster.alarms().await, [""; 0]);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_compact_service_refuses_an_unsupported_request_with_its_type_and_the_remedy() {
    let cluster = Cluster::started::<CompactBoard>(1).await;
    let client = cluster.via(1);
    for (name, note) in samples() {
        let command = client.execute_as::<CompactBoard>(&Command::Post(note.clone())).await;
        let query = client.query_as::<CompactBoard>(&Query::Find(note), ReadLevel::Stale).await;
        for error in [command.unwrap_err(), query.unwrap_err()] {
            assert_says(&error, &[name, REMEDY]);
            assert!(error.certainly_not_applied() && !error.may_be_temporary(), "{error:?}");
        }
    }
    assert_eq!(cluster.read::<CompactBoard>(1, Query::Count).await, Note::Number(0));
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn an_unsupported_reply_answer_event_or_state_ends_no_node_and_loses_nothing() {
    for (index, (name, _)) in samples().into_iter().enumerate() {
        let mut cluster = Cluster::started::<CompactBoard>(1).await;
        let client = cluster.via(1);
        let reply = client.execute_as::<CompactBoard>(&Command::PostSample(index)).await;
        assert_says(reply.unwrap_err(), &["the command ran", name, REMEDY]);
        let answer = client.query_as::<CompactBoard>(&Query::All, ReadLevel::Linearizable).await;
        assert_says(answer.unwrap_err(), &[name, REMEDY]);
        assert_says(next_event(&mut watch(&cluster)).await.unwrap_err(), &[name, REMEDY]);
        cluster.admin.take_snapshot(NodeId(1)).await.unwrap();
        assert_says(cluster.alarm("snapshot").await, &[name, REMEDY]);
        let mut alarms = Vec::new();
        until("a client sees the alarm", async || {
            let details = client.statuses().await.into_values().flatten();
            alarms.extend(details.flat_map(|details| details.alarms));
            !alarms.is_empty()
        })
        .await;
        assert!(alarms[0].contains("only admins") && !alarms[0].contains(REMEDY), "{alarms:?}");

        cluster.restart::<CompactBoard>(1).await;
        cluster.run::<CompactBoard>(1, Command::Post(Note::Number(7))).await;
        assert_eq!(cluster.read::<CompactBoard>(1, Query::Count).await, Note::Number(2));
        cluster.stop_all().await;
    }
}

#[actix_rt::test]
async fn a_compact_service_keeps_the_bytes_of_postcard() {
    let cluster = Cluster::started::<CompactBoard>(1).await;
    let note = Note::All(vec![Note::Number(300), Note::Number(70_000)]);
    let bytes = postcard::to_stdvec(&note).unwrap();
    let command = postcard::to_stdvec(&Command::Post(note.clone())).unwrap();
    assert_eq!(cluster.via(1).execute(command.into()).await.unwrap(), bytes);
    let watched = watch(&cluster).next().await.unwrap();
    assert_matches!(&watched, Watched::Event { event, .. } if *event == bytes);
    // A snapshot contains the state after its length.
    let state = postcard::to_stdvec(&postcard::to_stdvec(&vec![note]).unwrap()).unwrap();
    assert!(cluster.backup().await.windows(state.len()).any(|part| part == state));
    cluster.stop_all().await;
}
