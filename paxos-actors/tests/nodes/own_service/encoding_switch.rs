//! A running compact cluster switches to the self-describing encoding. The two programs differ only
//! in `ENCODING` and `VERSION`.

use paxos_actors::client::ClientError;
use paxos_actors::service::IdempotencyKey;
use paxos_actors::{NodeId, StateMachine};

use super::fixtures::board::{
    Board, Command, CompactBoard, DescribedBoard, Note, Query, REMEDY, all_samples, samples,
};
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

/// A client of the program `S` posts a note through a node, and finds it there once.
async fn post<S>(cluster: &Cluster, node: u64, posted: &mut Vec<Note>)
where
    S: StateMachine<Command = Command, Reply = Note, Query = Query, Answer = Note>,
{
    let note = Note::Number(posted.len());
    let key = IdempotencyKey::new(&posted.len().to_string(), b"");
    let command = Command::Post(note.clone());
    until("the outcome is known", async || {
        match cluster.via(node).execute_once_as::<S>(key.clone(), &command).await {
            Err(ClientError::KeyedOutcomeUnknown(_)) => return false,
            reply => assert_eq!(reply.unwrap(), note),
        }
        true
    })
    .await;
    posted.push(note.clone());
    assert_eq!(cluster.read::<S>(node, Query::Find(note.clone())).await, Note::All(vec![note]));
}

async fn post_with_old_and_new_clients(cluster: &Cluster, posted: &mut Vec<Note>) {
    for node in 1..=3 {
        post::<CompactBoard>(cluster, node, posted).await;
        post::<DescribedBoard>(cluster, node, posted).await;
    }
}

/// Restarts one node after the other with the new program, and checks that nothing is lost.
async fn switch(cluster: &mut Cluster, mut posted: Vec<Note>) {
    for node in 1..=3 {
        post_with_old_and_new_clients(cluster, &mut posted).await;
        cluster.restart::<DescribedBoard>(node).await;
        post_with_old_and_new_clients(cluster, &mut posted).await;
        cluster.transfer_leadership(node).await;
    }
    until("the cluster accepts every form", async || {
        let key = IdempotencyKey::new("samples", b"");
        let command = Command::Post(all_samples());
        cluster.admin.execute_once_as::<DescribedBoard>(key, &command).await.is_ok()
    })
    .await;
    posted.push(all_samples());
    post_with_old_and_new_clients(cluster, &mut posted).await;
    for node in 1..=3 {
        cluster.snapshot(node).await;
    }
    assert_eq!(cluster.alarms().await, [""; 0]);

    cluster.stop(1).await;
    assert_says(cluster.start::<CompactBoard>(1).await.unwrap_err(), &["version 2"]);
    cluster.start::<DescribedBoard>(1).await.unwrap();
    let posted = Note::All(posted);
    for node in 1..=3 {
        assert_eq!(cluster.read::<DescribedBoard>(node, Query::All).await, posted);
    }
}

#[actix_rt::test]
async fn a_cluster_switches_node_by_node_and_serves_old_and_new_clients() {
    let mut cluster = Cluster::started::<CompactBoard>(3).await;
    let mut posted = Vec::new();
    post::<CompactBoard>(&cluster, 1, &mut posted).await;
    cluster.snapshot(2).await;

    // Until the last node has changed, the old program reads what the new one writes.
    cluster.restart::<DescribedBoard>(3).await;
    cluster.transfer_leadership(3).await;
    post::<DescribedBoard>(&cluster, 3, &mut posted).await;
    cluster.snapshot(3).await;
    cluster.restart::<CompactBoard>(3).await;

    // A new client repeats a request id before and after the switch.
    let client = cluster.admin.typed::<DescribedBoard>().unwrap();
    let (session, note) = (client.open().await.unwrap(), Note::Number(posted.len()));
    let command = Command::Post(note.clone());
    let has_run = async || client.execute_in(session, 1, &command).await.as_ref() == Ok(&note);
    until("the command runs", &has_run).await;
    posted.push(note.clone());

    switch(&mut cluster, posted).await;
    until("the repeat gets the first reply", &has_run).await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_cluster_with_unreadable_snapshots_switches_and_loses_nothing() {
    let mut cluster = Cluster::started::<CompactBoard>(3).await;
    cluster.snapshot(2).await;
    for index in 0..samples().len() {
        let reply = cluster.admin.execute_as::<CompactBoard>(&Command::PostSample(index)).await;
        assert_says(reply.unwrap_err(), &["the command ran"]);
    }
    cluster.read::<CompactBoard>(1, Query::Count).await;
    cluster.admin.take_snapshot(NodeId(1)).await.unwrap();
    cluster.alarm(REMEDY).await;
    switch(&mut cluster, samples().map(|(_, note)| note).into()).await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn another_encoding_without_a_new_version_is_refused() {
    let mut cluster = Cluster::started::<CompactBoard>(1).await;
    cluster.run::<CompactBoard>(1, Command::Post(Note::Number(7))).await;
    // First from the log, then from a snapshot.
    for _ in 0..2 {
        cluster.stop(1).await;
        assert_says(cluster.start::<Board<1, true>>(1).await.unwrap_err(), &["`VERSION`"]);
        cluster.start::<CompactBoard>(1).await.unwrap();
        assert_eq!(cluster.read::<CompactBoard>(1, Query::Count).await, Note::Number(1));
        cluster.snapshot(1).await;
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_program_that_has_lost_its_encoding_is_refused() {
    let mut cluster = Cluster::started::<Board<1, true>>(1).await;
    cluster.run::<DescribedBoard>(1, Command::Post(Note::Number(7))).await;
    // First from the log, then from a snapshot.
    for _ in 0..2 {
        cluster.stop(1).await;
        assert_says(cluster.start::<CompactBoard>(1).await.unwrap_err(), &[REMEDY]);
        cluster.start::<Board<1, true>>(1).await.unwrap();
        assert_eq!(cluster.read::<DescribedBoard>(1, Query::Count).await, Note::Number(1));
        cluster.snapshot(1).await;
    }
    cluster.stop_all().await;
}
