//! Scheduled messages and outboxes in real nodes: panics, and large tables.

use paxos_actors::{ClientOf, NodeId, StateMachine};
use paxos_core::ReadLevel;
use paxos_core::internal::{PendingOrder, PendingQuery, PendingSelection};
use paxos_net::internal::{order_pending, read_pending};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError};
use paxos_test_stores::agenda::in_memory::{Agenda, calls};
use paxos_test_stores::agenda::{Delay, MAILS, on_keys, on_sqlite};

use crate::access::nodes::{HttpSender, NODE_TOKEN, Nodes, settled, until};

async fn order(admin: &Client, order: PendingOrder) {
    until(async || order_pending(admin, &order).await.ok()).await;
}

async fn a_hundred_panics_cause_one_drop<S: StateMachine>() {
    let home = tempfile::tempdir().unwrap();
    let corrected = home.path().join("corrected");
    let nodes = Nodes::start::<S>(|node| node.restart_after_panics()).await;
    let client: ClientOf<Agenda> = nodes.remote(1, "client").typed().unwrap();
    let crashes = calls::CrashLater { count: 100, unless: corrected.to_str().unwrap().into() };
    until(async || client.send_once("crashes", crashes.clone()).await.ok()).await;
    let admin = nodes.remote(1, "admin");
    let status = until(async || {
        let status = admin.status(NodeId(1)).await.ok()?;
        (status.facts.pending?.suspended == 99).then_some(status)
    })
    .await;
    assert_eq!((status.drops.count, status.facts.pending.unwrap().dead), (1, 1));

    std::fs::write(corrected, "").unwrap();
    order(&admin, PendingOrder::ResumeMessages(None)).await;
    order(&admin, PendingOrder::Retry(PendingSelection::default())).await;
    until(async || (client.send(calls::Count).await == Ok(100)).then_some(())).await;
    assert_eq!(admin.status(NodeId(1)).await.unwrap().drops.count, 1);
    nodes.stop().await;
}

#[tokio::test]
async fn a_hundred_panics_on_keys_cause_one_drop() {
    a_hundred_panics_cause_one_drop::<on_keys::Service>().await;
}

#[tokio::test]
async fn a_hundred_panics_on_sqlite_cause_one_drop() {
    a_hundred_panics_cause_one_drop::<on_sqlite::Service>().await;
}

async fn a_large_table_is_stored_by_its_changes<S: StateMachine>() {
    let mut nodes = Nodes::start::<S>(|node| node).await;
    let client: ClientOf<Agenda> = nodes.remote(2, "client").typed().unwrap();
    let admin = nodes.remote(2, "admin");
    let schedule = async |count: u64| {
        let later = calls::PutLater { count, delay: Delay::Date(u64::MAX) };
        until(async || client.send_once(&count.to_string(), later.clone()).await.ok()).await
    };
    let folder = nodes.path("node-1/data/database");
    let journals = || -> Vec<_> {
        let files = std::fs::read_dir(&folder).unwrap().flatten();
        let own = files.filter(|file| file.file_name().to_str().unwrap().starts_with("paxos-"));
        own.filter_map(|file| Some((file.file_name(), file.metadata().ok()?.len()))).collect()
    };
    let last = schedule(10_000).await;
    nodes.save(1).await;
    let [(name, bytes)] = journals().try_into().unwrap();

    let selection = PendingSelection { ids: vec![last], ..PendingSelection::default() };
    order(&admin, PendingOrder::Discard(selection)).await;
    schedule(3).await;
    nodes.save(1).await;
    let [(same_name, more_bytes)] = journals().try_into().unwrap();
    assert!(same_name == name && (bytes + 1..bytes + 500).contains(&more_bytes));

    nodes.try_restart::<S>(1).await.unwrap();
    let messages = async || Some(admin.status(NodeId(1)).await.ok()?.facts.pending?.messages);
    assert_eq!(until(messages).await, 10_002);
    order(&admin, PendingOrder::Discard(PendingSelection::default())).await;
    nodes.save(1).await;
    until(async || journals().is_empty().then_some(())).await;
    nodes.stop().await;
}

#[tokio::test]
async fn a_large_table_on_keys_is_stored_by_its_changes() {
    a_large_table_is_stored_by_its_changes::<on_keys::Service>().await;
}

#[tokio::test]
async fn a_large_table_on_sqlite_is_stored_by_its_changes() {
    a_large_table_is_stored_by_its_changes::<on_sqlite::Service>().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_full_table_refuses_new_data_until_an_admin_makes_room() {
    let nodes = Nodes::start::<Agenda>(|node| node).await;
    let client: ClientOf<Agenda> = nodes.remote(1, "client").typed().unwrap();
    let plan = calls::Plan { token: 7, delay: Delay::Date(u64::MAX), declines: false };
    settled(async || client.send_once("plan", plan.clone()).await).await.unwrap().unwrap();
    let fill = calls::Mail { count: 512, text: "x".repeat(512 << 10) };
    let last = until(async || client.send_once("fill", fill.clone()).await.ok()).await;
    let put = async || client.send(calls::Put { key: 1, value: 1 }).await;
    let full = ClientError::Refused(Refused::PendingFull);
    until(async || (put().await == Err(full.clone())).then_some(())).await;
    assert!(full.certainly_not_applied() && full.may_be_temporary());

    let operator = HttpSender(None, NODE_TOKEN);
    let refusal =
        nodes.http_once(1, operator, "POST /v1/command/put", r#"{"key":1,"value":1}"#).await;
    assert_eq!(refusal.status, 429);
    assert!(refusal.text().contains("pending list"));
    let internal = nodes.http(1, operator, "POST /v1/command/ring", "").await;
    assert_eq!(internal.status, 404);
    assert_eq!(
        settled(async || client.send_once("c", calls::Cancel { token: 7 }).await).await,
        Ok(true)
    );

    let selection = PendingSelection { ids: vec![last], ..PendingSelection::default() };
    let list = PendingQuery::List { selection: selection.clone(), from: 0 };
    let as_client = nodes.remote(1, "client");
    let denied = settled(async || read_pending(&as_client, &list, ReadLevel::Stale).await).await;
    assert_eq!(denied, Err(ClientError::Denied));
    let admin = nodes.remote(1, "admin");
    order(&admin, PendingOrder::Discard(selection)).await;
    until(async || put().await.ok()).await;
    let pending = admin.status(NodeId(1)).await.unwrap().facts.pending.unwrap();
    assert!(pending.effects >= 511 && pending.problems().concat().contains("of 256 MiB"));
    nodes.stop().await;
}

#[test]
fn a_second_handler_for_an_outbox_is_refused() {
    let check = paxos_testkit::cluster::<Agenda>()
        .client(async |client, _| drop(client.read_index().await))
        .deliver(MAILS, async |_, _| Err("the receiver is down".into()))
        .deliver(MAILS, async |_, _| Ok(()));
    let finding = check.seeds([0]).try_run().unwrap_err().to_string();
    assert!(finding.contains("the outbox `mails` has a handler already"), "{finding}");
}
