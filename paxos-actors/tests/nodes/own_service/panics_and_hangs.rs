//! Calls into a service that do not return. Panics that end a node are tested with real processes.

use std::fs;
use std::sync::atomic::Ordering;

use paxos_actors::client::ReadLevel;
use paxos_net::Symptom;

use super::fixtures::jobs::{Command, FIRST_STARTED_CALLS, Jobs, Query, UNBLOCKED};
use super::fixtures::web::{ROUTES, answer};
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

#[actix_rt::test]
async fn a_query_that_panics_is_an_error_for_its_caller_and_is_not_repeated() {
    let cluster = Cluster::started::<Jobs>(3).await;
    for (node, level) in (1..).zip(ReadLevel::ALL) {
        cluster.run::<Jobs>(node, Command::Add).await;
        let answer = cluster.via(node).query_as::<Jobs>(&Query::FirstStarted, level).await;
        let error = answer.unwrap_err();
        assert_says(&error, &["panicked: only admins get the message"]);
        assert!(!error.may_be_temporary(), "{error:?}");
        assert_eq!(FIRST_STARTED_CALLS.load(Ordering::Relaxed), node);
    }
    let answer = cluster.admin.query_as::<Jobs>(&Query::FirstStarted, ReadLevel::Stale).await;
    assert_says(answer.unwrap_err(), &["panicked", "index out of bounds"]);
    for node in 1..=3 {
        assert_eq!(cluster.read::<Jobs>(node, Query::LastId).await.number(), 3);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_blocked_leader_loses_its_leadership_and_fails_its_probes_until_the_call_returns() {
    let mut cluster = Cluster::init::<Jobs>(3);
    fs::write(cluster.folder(1).join("settings.toml"), "blocked_after = \"300ms\"").unwrap();
    let blocked = cluster.serve::<Jobs>(1, ROUTES).await;
    let healthy = cluster.serve::<Jobs>(2, ROUTES).await;
    cluster.start::<Jobs>(3).await.unwrap();
    cluster.transfer_leadership(1).await;
    cluster.read::<Jobs>(1, Query::BlockThisNode).await;

    assert_eq!(cluster.run::<Jobs>(1, Command::Add).await.number(), 1);
    until("another node leads", async || cluster.leader().await != 1).await;
    assert_eq!(cluster.run::<Jobs>(2, Command::Add).await.number(), 2);
    cluster.alarm("does not return").await;
    for probe in ["GET /livez", "GET /readyz"] {
        assert_says(answer(503, blocked, probe, "").await, &["does not return"]);
        answer(200, healthy, probe, "").await;
    }
    until("the node notices its lag", async || {
        let findings = cluster.admin.health().await.findings;
        findings.iter().any(|it| matches!(it.symptom, Symptom::Behind | Symptom::FarBehind))
    })
    .await;

    UNBLOCKED.set(()).unwrap();
    answer(200, blocked, "GET /readyz", "").await;
    until("the alarm ends", async || cluster.alarms().await.is_empty()).await;
    cluster.transfer_leadership(1).await;
    assert_eq!(cluster.run::<Jobs>(1, Command::Add).await.number(), 3);
    cluster.stop_all().await;
}
