//! Migrations, hooks and handled errors of a service on SQLite.

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use paxos_actors::{Context, DiskStateMachine, Node, OnDisk, PeerConfig, ServiceRefusal, Time};
use paxos_core::{Membership, NodeId, ReadLevel};
use paxos_machines::{
    ClusterSpec, LinkProfile, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time,
    node_address,
};
use paxos_net::ClientError;
use paxos_sqlite::{QueryContext, SqlReader, SqlService, SqlStore, SqlTransaction, params};
use paxos_testkit::Local;
use serde_json::json;
use sql::{SqlCommand, SqlText, SqlValue};

use crate::bare_store::BareStore;

static OUTSIDE: AtomicU32 = AtomicU32::new(0);

/// Runs each text of a command, and replies which have succeeded. A note expires after a minute.
pub struct Notes<const VERSION: u32>;

impl<const VERSION: u32> SqlService for Notes<VERSION> {
    const NAME: &'static str = "notes";
    const VERSION: u32 = VERSION;
    type Command = Vec<String>;
    type Reply = Vec<bool>;
    type Query = String;
    type Answer = Vec<String>;

    fn migrate(database: &SqlTransaction, to: u32) -> Result<(), ServiceRefusal> {
        assert_eq!(database.version(), to - 1);
        let sql = match to {
            1 => "CREATE TABLE notes (text UNIQUE, until)",
            2 => "ALTER TABLE notes ADD COLUMN loud; UPDATE notes SET loud = upper(text)",
            _ => "ALTER TABLE missing ADD COLUMN x",
        };
        database.execute(sql, params![])?;
        Ok(())
    }

    fn apply(
        database: &SqlTransaction,
        context: &mut Context,
        texts: Vec<String>,
    ) -> Result<Vec<bool>, ServiceRefusal> {
        let until = context.time.after(Duration::from_secs(60)).0 as i64;
        let run = |text: &String| match text.as_str() {
            "outside" => {
                insert(database, &OUTSIDE.fetch_add(1, Ordering::Relaxed).to_string(), until)
            }
            sql if sql.contains(' ') => database.execute(sql, params![]).is_ok(),
            text => insert(database, text, until),
        };
        context.publish("notes", &texts);
        Ok(texts.iter().map(run).collect())
    }

    fn query(
        database: &SqlReader,
        _: &QueryContext,
        column: String,
    ) -> Result<Vec<String>, ServiceRefusal> {
        Ok(database.query(&format!("SELECT {column} FROM notes"), params![], |row| row.get(0))?)
    }

    fn next_deadline(database: &SqlReader) -> Result<Option<Time>, ServiceRefusal> {
        let first = database.query_row("SELECT min(until) FROM notes", params![], |row| {
            row.get::<_, Option<i64>>(0)
        })?;
        Ok(first.map(|time| Time(time as u64)))
    }

    fn on_timer(database: &SqlTransaction, context: &mut Context) -> Result<(), ServiceRefusal> {
        database.execute("DELETE FROM notes WHERE until <= ?", params![context.time.0 as i64])?;
        Ok(())
    }

    fn on_restore(database: &SqlTransaction, first_number: u64) -> Result<(), ServiceRefusal> {
        database.execute("UPDATE notes SET text = text || ?", params![first_number as i64])?;
        Ok(())
    }
}

fn insert(database: &SqlTransaction, text: &str, until: i64) -> bool {
    database.execute("INSERT INTO notes (text, until) VALUES (?, ?)", params![text, until]).is_ok()
}

pub fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| text.to_string()).collect()
}

#[test]
fn migrations_run_once_before_any_query_sees_their_version() {
    let mut notes = Local::<OnDisk<SqlStore<Notes<2>>>>::in_version(1);
    assert!(notes.query("text".into()).is_empty());
    notes.execute(texts(&["a"]));
    assert!(notes.try_query("loud".into()).unwrap_err().contains("no such column"));
    notes.upgrade();
    assert_eq!(notes.query("loud".into()), ["A"]);
    notes.restart();
    notes.execute(texts(&["b"]));
    assert_eq!(notes.query("ifnull(loud, text)".into()), ["A", "b"]);
    assert!(Local::<OnDisk<SqlStore<Notes<2>>>>::new().query("loud".into()).is_empty());
}

#[test]
fn on_slow_links_no_query_precedes_a_migration_and_a_lagging_node_imports_it() {
    type Service = OnDisk<SqlStore<Notes<2>>>;
    in_virtual_time(async {
        let nodes = [1, 2, 3].map(NodeId);
        let members = Membership::of_voters(nodes.map(|node| (node, node_address(node)))).unwrap();
        let mut spec = ClusterSpec::of::<Service>(members);
        spec.file.snapshots.every_bytes = 500;
        spec.settings.catch_up_bytes = Some(500);
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, |_| NoCheckers).unwrap();
        cluster.set_links(LinkProfile::of(Duration::from_millis(200)));
        nodes[..2].iter().for_each(|node| cluster.start(*node).unwrap());
        let mut via = |node| {
            cluster.client_with_timeout(node, Some(NodeId(node)), Duration::from_secs(60)).unwrap()
        };
        let (second, third) = (via(2), via(3));
        let loud = "ifnull(loud, text)".to_owned();
        assert!(
            second.query_as::<Service>(&loud, ReadLevel::Stale).await.unwrap().answer.is_empty()
        );
        for count in 1..=20 {
            second.execute_as::<Service>(&vec![count.to_string()]).await.unwrap();
            let refused =
                second.execute_as::<Service>(&texts(&["lost", "COMMIT TRANSACTION"])).await;
            assert_matches!(refused, Err(ClientError::RefusedByService(_)));
            let read = second.query_as::<Service>(&loud, ReadLevel::Linearizable).await.unwrap();
            assert_eq!(read.answer.len(), count);
        }
        cluster.start(nodes[2]).unwrap();
        let read = third.query_as::<Service>(&loud, ReadLevel::Linearizable).await.unwrap();
        assert_eq!(read.answer.len(), 20);
    });
}

#[test]
fn a_crash_between_a_migration_and_its_commit_repeats_it() {
    let mut notes = BareStore::<SqlStore<Notes<3>>>::new();
    notes.apply(texts(&["a"])).unwrap();
    notes.sync();
    notes.version = 2;
    for _ in 0..2 {
        notes.call(|store, context| store.on_upgrade(context, 2)).unwrap();
        assert!(notes.store().hides_changes() && notes.query("loud".into()).unwrap() == ["A"]);
        notes.crash();
        assert!(notes.query("loud".into()).is_err());
    }
    notes.version = 3;
    let error = notes.call(|store, context| store.on_upgrade(context, 3)).unwrap_err();
    assert!(
        ServiceRefusal::within(&error).is_none()
            && error.to_string().contains("version 3: no such table")
    );
}

#[test]
fn a_service_may_handle_a_conflict_but_cannot_hide_a_rollback() {
    let mut notes = Local::<OnDisk<SqlStore<Notes<1>>>>::new();
    assert_eq!(notes.execute(texts(&["a", "a", "b"])), [true, false, true]);
    for (sql, reason) in [
        ("INSERT OR ROLLBACK INTO notes (text) VALUES ('a')", "UNIQUE"),
        ("PRAGMA foreign_keys = 0", "PRAGMA"),
    ] {
        assert!(notes.try_execute(texts(&["c", sql, "d"])).unwrap_err().contains(reason));
    }
    assert_eq!(notes.query("text".into()), ["a", "b"]);
    assert_eq!(notes.take_events::<Vec<String>>("notes").len(), 1);
}

#[test]
fn timers_and_restores_reach_the_service() {
    let mut notes = Local::<OnDisk<SqlStore<Notes<1>>>>::new();
    for text in ["a", "b"] {
        notes.execute(texts(&[text]));
        notes.advance(Duration::from_secs(40));
    }
    notes.restore_backup(7);
    assert_eq!(notes.query("text".into()), ["b7"]);
}

#[test]
fn a_call_that_differs_when_it_is_repeated_stops_the_node() {
    let mut notes = BareStore::<SqlStore<Notes<1>>>::new();
    notes.apply(texts(&["a", "outside"])).unwrap();
    notes.apply(texts(&["INSERT OR ROLLBACK INTO notes (text) VALUES ('a')"])).unwrap_err();
    assert!(notes.store().commit(b"").unwrap_err().to_string().contains("not deterministic"));
}

#[test]
fn sql_text_changes_values_only_in_its_old_versions() {
    let values = |version, params| {
        let mut service = Local::<OnDisk<SqlStore<SqlText>>>::in_version(version);
        let command = SqlCommand::new("SELECT ?, 9e999, CAST(x'ff' AS TEXT)", params);
        service.try_execute(command).map(|reply| json!(reply.rows[0]))
    };
    let large = || vec![SqlValue::TooLarge(u64::MAX)];
    let nan = || vec![SqlValue::Real(f64::NAN)];
    assert_eq!(values(2, large()), Ok(json!([u64::MAX as f64, "Inf", {"blob": "/w=="}])));
    assert_eq!(values(2, nan()).unwrap()[0], json!(null));
    assert!(values(3, large()).unwrap_err().contains("an integer of SQLite"));
    assert!(values(3, nan()).unwrap_err().contains("no NaN"));
}

/// Stores the argument of each `on_restore`.
struct Restores;

impl SqlService for Restores {
    const NAME: &'static str = "restores";
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = Vec<i64>;

    fn migrate(database: &SqlTransaction, _: u32) -> Result<(), ServiceRefusal> {
        database.execute("CREATE TABLE restores (first)", params![])?;
        Ok(())
    }

    fn apply(_: &SqlTransaction, _: &mut Context, (): ()) -> Result<(), ServiceRefusal> {
        Ok(())
    }

    fn query(database: &SqlReader, _: &QueryContext, (): ()) -> Result<Vec<i64>, ServiceRefusal> {
        Ok(database.query("SELECT first FROM restores", params![], |row| row.get(0))?)
    }

    fn on_restore(database: &SqlTransaction, first_number: u64) -> Result<(), ServiceRefusal> {
        database.execute("INSERT INTO restores VALUES (?)", params![first_number as i64])?;
        Ok(())
    }
}

#[tokio::test]
async fn a_cluster_that_is_founded_on_waiting_hosts_calls_on_restore_once() {
    type Service = OnDisk<SqlStore<Restores>>;
    let home = tempfile::tempdir().unwrap();
    let address = paxos_app::internal::free_addresses(1).unwrap().remove(0);
    let secret =
        "7c1f0e9ab35d48c6a2f4e81b90d7653c4be8a1f27d0c9356e4b1a8f03c7d92e5".parse().unwrap();
    let config = PeerConfig::new(address.parse().unwrap(), secret, home.path());
    let builder = Node::<Service>::from_peers(config.clone()).allow_volatile_data();
    let (node, founded) = tokio::join!(builder.spawn_typed(), config.init::<Service>());
    founded.unwrap();
    let node = node.unwrap().with_timeout(Duration::from_secs(60));
    let calls = node.client().query(&()).await.unwrap();
    assert_matches!(calls[..], [first] if first > 1_000_000_000_000_000, "{calls:?}");
    node.stop().await;
}
