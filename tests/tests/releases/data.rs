//! Data directories and backups open with all their contents.

use std::fs;

use lock::{LockCommand, LockServiceError, LockServiceV2, LockSession};
use paxos_actors::internal::Snapshots;
use paxos_core::internal::{Life, Replica};
use paxos_core::{SessionId, StateMachine};
use paxos_net::Client;
use paxos_tests::processes::binary::APPS;
use paxos_tests::processes::cluster::copy;
use paxos_tests::processes::until;
use paxos_tests::repetitions;
use serde_json::Value;

use crate::answers::{
    assert_same_fields, assert_same_replies_and_settings, assert_same_values,
    assert_same_values_before_grants, assert_same_values_with_new_tokens,
};
use crate::sample_cluster::SampleCluster;
use crate::samples::{
    FIRST, NEWEST, is_earlier, releases, releases_since_0_2, releases_since_0_3, sample,
};

const REPLICAS: [u64; 5] = [1, 2, 5, 6, 7];

#[test]
fn a_migrated_read_replica_leads_only_if_its_settings_allow_it() {
    let mut cluster = SampleCluster::open(FIRST, "chat");
    for (node, leads) in [(1, false), (2, false), (6, false), (7, true)] {
        let settings = cluster.path(&format!("node-{node}/settings.toml"));
        fs::write(settings, format!("leads = {leads}")).unwrap();
    }
    cluster.restart();
    // Node 5 would rank before node 7.
    until("node 7 leads", || cluster.run("status").stdout.contains("leader: node 7").then_some(()));
}

#[test]
fn counters_and_request_ids_are_kept() {
    assert_counters_are_kept(NEWEST);
}

#[test]
#[ignore = "slow"]
fn counters_and_request_ids_of_earlier_releases_are_kept() {
    releases().filter(is_earlier).for_each(assert_counters_are_kept);
}

fn assert_counters_are_kept(release: &str) {
    let cluster = assert_opens(release, "counter", "list");
    assert_same_fields(&cluster, &sample(release, "counter/reports.jsonl"));
    let has_rejoins = releases_since_0_3().any(|later| later == release);
    let expected: &[u64] = if has_rejoins { &[2, 4] } else { &[] };
    assert_eq!(rejoined_members(&cluster), expected, "{release}");
}

/// The members that are beyond their first life in the backup that a report has taken.
fn rejoined_members(cluster: &SampleCluster) -> Vec<u64> {
    let file = cluster.file();
    let bytes = fs::read(cluster.path("second-backup/state.snap")).unwrap();
    let (_, state) = Snapshots::state_of(file.cluster, bytes).unwrap();
    let replica = Replica::<counter::CounterService>::restore(&state).unwrap();
    let configurations = replica.configurations();
    let nodes = configurations.nodes().into_iter();
    let rejoined = nodes.filter(|node| configurations.newest_life(*node) != Life::FIRST);
    rejoined.map(|node| node.0).collect()
}

#[test]
#[ignore = "slow"]
fn locks_queues_and_tokens_are_kept() {
    for release in releases() {
        assert_opens(release, "lock", "list");
    }
}

#[test]
#[ignore = "slow"]
fn chat_rooms_are_kept() {
    for release in releases() {
        let cluster = assert_opens(release, "chat", "rooms");
        // `verify --all-nodes` connects only to the addresses in the membership.
        cluster.move_members();
        assert_same_fields(&cluster, &sample(release, "chat/reports.jsonl"));
    }
}

#[test]
#[ignore = "slow"]
fn databases_and_their_backups_are_kept() {
    for release in releases_since_0_2() {
        let listing = r#"query {"Range":{"from":"","to":null,"limit":1000}}"#;
        let database = assert_opens(release, "disk_kv", listing);
        let has = |name: &str| database.path("node-1/data/database").join(name).exists();
        assert!(has("keys") && !has("store.redb"));
        let cluster = SampleCluster::restore(release, "disk_kv");
        assert_same_values(&cluster, &sample(release, "disk_kv/restored.jsonl"));
    }
}

#[test]
#[ignore = "slow"]
fn sql_databases_and_their_backups_are_kept() {
    assert_sql_is_kept(NEWEST);
}

#[test]
#[ignore = "slow"]
fn sql_databases_and_backups_of_earlier_releases_are_kept() {
    releases_since_0_3().filter(is_earlier).for_each(assert_sql_is_kept);
}

fn assert_sql_is_kept(release: &str) {
    let cluster = assert_opens(release, "sql", "select SELECT*FROM[entries]");
    assert_same_fields(&cluster, &sample(release, "sql/reports.jsonl"));
    let cluster = SampleCluster::restore(release, "sql");
    assert_same_values(&cluster, &sample(release, "sql/restored.jsonl"));
}

#[test]
fn continuous_backups_are_verified_listed_and_restored() {
    assert_continuous_backups_are_kept(NEWEST);
}

#[test]
#[ignore = "slow"]
fn continuous_backups_of_earlier_releases_are_verified_listed_and_restored() {
    releases_since_0_3().filter(is_earlier).for_each(assert_continuous_backups_are_kept);
}

fn assert_continuous_backups_are_kept(release: &str) {
    for app in repetitions(["chat", "sql"]) {
        let recorded = sample(release, app);
        let offline = SampleCluster::empty(app);
        copy(recorded.join("followed"), offline.path("followed"));
        assert_same_values(&offline, &recorded.join("followed.jsonl"));
        let cluster = SampleCluster::restore_from(app, &offline.path("followed"));
        assert_same_values(&cluster, &recorded.join("restored.jsonl"));
    }
}

/// This is the oldest such sample, so its cluster also has to switch to the newest framework.
#[test]
fn a_restored_cluster_keeps_its_first_number() {
    assert_first_number_is_kept("494ae4f");
}

#[test]
#[ignore = "slow"]
fn restored_clusters_of_later_releases_keep_their_first_numbers() {
    releases_since_0_3().for_each(assert_first_number_is_kept);
}

fn assert_first_number_is_kept(release: &str) {
    let mut cluster = SampleCluster::open(release, "chat/restored");
    cluster.restart_from_new_snapshots();
    assert_same_values(&cluster, &sample(release, "chat/restored/contents.jsonl"));
    cluster.await_health();
}

/// A restore converts the backups of the first release.
#[test]
fn backups_are_restored() {
    [NEWEST, FIRST].into_iter().for_each(assert_backups_are_restored);
}

#[test]
#[ignore = "slow"]
fn backups_of_the_other_releases_are_restored() {
    let others = releases().filter(|release| ![NEWEST, FIRST].contains(release));
    others.for_each(assert_backups_are_restored);
}

/// The sessions in these backups have long ttls, so each restored service waits for 60 s.
#[test]
#[ignore = "slow"]
fn restored_lock_services_grant_after_their_wait() {
    let clusters: Vec<_> =
        releases().map(|release| (release, SampleCluster::restore(release, "lock"))).collect();
    for (release, cluster) in clusters {
        // One command must end within the time limit of a test, which is not longer than the wait.
        (0..12).find_map(|_| cluster.run("run waited -w 10 --timeout 60s -- true").ok()).unwrap();
        assert_same_values_with_new_tokens(&cluster, &sample(release, "lock/restored.jsonl"));
    }
}

fn assert_backups_are_restored(release: &str) {
    for app in APPS {
        let cluster = SampleCluster::restore(release, app);
        let file = sample(release, app).join("restored.jsonl");
        match app {
            "lock" => assert_same_values_before_grants(&cluster, &file),
            _ => assert_same_values(&cluster, &file),
        }
    }
}

#[tokio::test]
async fn stored_error_replies_of_the_lock_service_are_kept() {
    let cluster = SampleCluster::open(FIRST, "lock");
    // Two pairs of recorded requests: the first is in the snapshot, the second in the log.
    for (identity, client_session, session) in
        [("client", 6, 1), ("admin", 7, 3), ("client", 15, 7), ("admin", 16, 9)]
    {
        let session = LockSession(session);
        let client = Client::new(cluster.client_config(identity)).unwrap();
        let renew = postcard::to_stdvec(&LockCommand::Renew { session }).unwrap();
        let reply = client.execute_in(SessionId(client_session), 1, renew.into()).await.unwrap();
        let reply: <LockServiceV2 as StateMachine>::Reply = postcard::from_bytes(&reply).unwrap();
        let expected = match identity {
            "admin" => LockServiceError::NotYours { session },
            _ => LockServiceError::SessionExpired { session },
        };
        assert_eq!(reply, Err(expected));
        client.close().await;
    }
}

/// Checks the contents while a voter is down. Then all replicas must print the same `listing`, also
/// from new snapshots.
fn assert_opens(release: &str, app: &'static str, listing: &str) -> SampleCluster {
    let mut cluster = SampleCluster::prepare(release, app);
    cluster.start([1, 2, 4, 5, 7]);
    // After this, stale reads return all contents too.
    let without_voter = list_at(&cluster, &[1, 2, 5, 7], listing);
    let contents = sample(release, app).join("contents.jsonl");
    if app == "lock" {
        // Its tokens change with the version of the service, which waits for all members.
        cluster.start([6]);
        assert_eq!(list_at(&cluster, &REPLICAS, listing), without_voter, "{release}");
        until("the service has risen", || has_newest_lock_service(&cluster).then_some(()));
        assert_same_values_with_new_tokens(&cluster, &contents);
    } else {
        assert_same_values(&cluster, &contents);
        cluster.start([6]);
    }
    let listed = list_at(&cluster, &REPLICAS, listing);
    cluster.restart_from_new_snapshots();
    assert_same_replies_and_settings(&cluster, &contents);
    assert_eq!(list_at(&cluster, &REPLICAS, listing), listed, "{release}");
    let roles = "1 voter, 2 voter, 4 witness, 5 read-replica, 6 voter, 7 read-replica";
    // The memberships of the first release list read replicas as learners.
    let listed = if release == FIRST { &roles.replace("read-replica", "learner") } else { roles };
    assert_eq!(roles_in(&cluster, "members list", "members"), listed);
    until("all nodes report their roles", || {
        (roles_in(&cluster, "status", "nodes") == roles).then_some(())
    });
    cluster.await_health();
    cluster
}

fn list_at(cluster: &SampleCluster, nodes: &[u64], listing: &str) -> String {
    let list = |node: &u64| {
        let line = format!("{listing} --read linearizable --via {node} --timeout 60s");
        cluster.run(&line).assert_ok().to_owned()
    };
    let mut lists: Vec<_> = nodes.iter().map(list).collect();
    lists.dedup();
    assert_eq!(lists.len(), 1, "{lists:?}");
    lists.remove(0)
}

fn roles_in(cluster: &SampleCluster, command: &str, field: &str) -> String {
    let output = cluster.run(&format!("{command} -o json --timeout 60s"));
    let listed: Value = serde_json::from_str(output.assert_ok()).unwrap();
    let role =
        |node: &Value| format!("{} {}", node["node"], node["role"].as_str().unwrap_or("down"));
    listed[field].as_array().unwrap().iter().map(role).collect::<Vec<_>>().join(", ")
}

/// Whether a new session has a date as its number.
fn has_newest_lock_service(cluster: &SampleCluster) -> bool {
    let probe = cluster.run("run probe --timeout 60s -- printenv PAXOS_LOCK_SESSION");
    probe.assert_ok().len() == 16
}
