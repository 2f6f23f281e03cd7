//! A long call is alive while its steps advance, and a rule for access has a limit of time.

use std::fs;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use paxos_actors::client::TopicFilter;
use paxos_actors::{Access, AccessContext, Context, DiskStateMachine, Node, NodeId, OnDisk};
use paxos_app::internal::free_addresses;
use paxos_sqlite::{
    QueryContext, ServiceRefusal, SqlConfig, SqlReader, SqlService, SqlStore, SqlTransaction,
};
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::until;

use crate::bare_store::numbers;
use crate::http_client::{status_of, text_of};

const ADVANCES: u8 = 0;
const HANGS: u8 = 1;
const ENDS: u8 = 2;

static MIGRATION: AtomicU8 = AtomicU8::new(ADVANCES);

/// Its migration does what the test says, and its rule for readers never ends.
struct Slow;

impl SqlService for Slow {
    const NAME: &'static str = "sql";
    const VERSION: u32 = <sql::SqlText as SqlService>::VERSION;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn migrate(database: &SqlTransaction, _: u32) -> Result<(), ServiceRefusal> {
        while let state @ (ADVANCES | HANGS) = MIGRATION.load(Ordering::Relaxed) {
            if state == ADVANCES {
                database.execute(&format!("{} SELECT count(*) FROM n", numbers(100)), &[])?;
            }
            std::thread::park_timeout(Duration::from_millis(5));
        }
        Ok(())
    }

    fn allows(
        database: &SqlReader,
        _: AccessContext,
        access: Access<(), ()>,
    ) -> Result<bool, ServiceRefusal> {
        let rows = if let Access::Command(()) = access { 50_000 } else { 1 << 40 };
        let count = format!("{} SELECT count(*) FROM n", numbers(rows));
        Ok(database.query_row(&count, &[], |row| row.get(0))?)
    }

    fn apply(_: &SqlTransaction, _: &mut Context, (): ()) -> Result<(), ServiceRefusal> {
        Ok(())
    }

    fn query(_: &SqlReader, _: &QueryContext, (): ()) -> Result<(), ServiceRefusal> {
        Ok(())
    }
}

fn assert_alive_until_it_hangs(http: &str) {
    until("the node is alive", || (status_of(http, "/livez") == 200).then_some(()));
    MIGRATION.store(HANGS, Ordering::Relaxed);
    until("the node is stuck", || (status_of(http, "/livez") == 503).then_some(()));
    MIGRATION.store(ENDS, Ordering::Relaxed);
}

#[test]
#[ignore = "slow"]
fn a_node_is_alive_while_the_steps_of_a_migration_or_of_its_replay_advance() {
    let folder = tempfile::tempdir().unwrap();
    let [address, http] = free_addresses(2).unwrap().try_into().unwrap();
    run_app("sql", ["init", "--nodes", &address, "--dir", path_text(folder.path())]).assert_ok();
    fs::write(folder.path().join("node-1/settings.toml"), "blocked_after = \"500ms\"").unwrap();
    let file = folder.path().join("cluster.toml");
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let start = || {
        let node = Node::<OnDisk<SqlStore<Slow>>>::builder(&file, NodeId(1)).allow_volatile_data();
        runtime().block_on(node.http(http.parse().unwrap()).spawn_typed()).unwrap()
    };

    let node = start();
    until("the status says why commands wait", || {
        let status = run_app("sql", ["status", "--cluster", path_text(&file)]);
        status.stdout.contains("has run one command or migration for").then_some(())
    });
    assert_alive_until_it_hangs(&http);
    runtime().block_on(async {
        while node.client().execute(&()).await.is_err() {}
        node.stop().await;
    });

    fs::remove_dir_all(folder.path().join("node-1/data/database")).unwrap();
    MIGRATION.store(ADVANCES, Ordering::Relaxed);
    std::thread::scope(|scope| {
        let starting = scope.spawn(start);
        let checks = scope.spawn(|| {
            until("the port is open", || TcpStream::connect(&http).ok());
            assert!(text_of(&http, "/readyz").contains("replays its log"));
            assert_alive_until_it_hangs(&http);
        });
        let checked = checks.join();
        MIGRATION.store(ENDS, Ordering::Relaxed);
        runtime().block_on(starting.join().unwrap().stop());
        checked.unwrap();
    });
}

#[test]
fn only_the_rule_for_a_command_has_no_limit_of_time() {
    let mut migrated = crate::bare_store::BareSql::new();
    migrated.sync();
    let mut config = SqlConfig::default();
    config.queries.time = Duration::from_millis(1);
    let (store, _) = SqlStore::<Slow>::open(&config, migrated.folder.path()).unwrap();
    let allows = |access| store.allows(AccessContext::new("client/ada", 1), access).unwrap();
    let topics = TopicFilter::Prefix(String::new());
    assert!(!allows(Access::Query(&())) && !allows(Access::Watch(&topics)));
    assert!(allows(Access::Command(&())));
}
