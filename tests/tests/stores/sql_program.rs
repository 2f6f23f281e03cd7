//! The program `sql`.

use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::send;

#[test]
#[ignore = "slow"]
fn statements_run_from_the_command_line_and_over_http() {
    let mut cluster = Cluster::started_with_http("sql", &["init"]);
    assert_eq!(cluster.run(&["select", "SELECT 1 AS one"]).assert_ok(), "one\n1");
    cluster.run(&["exec", "CREATE TABLE t (name UNIQUE, data)"]).assert_ok();
    let insert =
        ["exec", "INSERT INTO t VALUES (?, ?)", "--param", r#""a\u001b\tb""#, "--param", "-1"];
    assert_eq!(cluster.run(&insert).assert_ok(), "changed rows: 1");
    cluster.run(&insert).assert_error(1, &["UNIQUE constraint failed: t.name"]);
    cluster.run(&["select", "SELEC"]).assert_error(1, &["syntax error"]);
    let printed = cluster.run(&["select", "SELECT * FROM t"]).stdout;
    assert!(!printed.contains('\u{1b}') && printed.matches('\t').count() == 2, "{printed}");

    let post =
        |path: &str, key, body: Value| send(cluster.http_address(2), path, key, &body.to_string());
    let body = json!({"sql": "INSERT INTO t
        VALUES (?, ?) RETURNING *", "params": [1.5, {"blob": "AP8="}]});
    assert_eq!(
        post("POST /v1/command", "1", body.clone()).body["reply"]["rows"],
        json!([body["params"]])
    );
    for _ in 0..2 {
        let refused = post("POST /v1/command", "2", body.clone());
        assert_eq!(
            (refused.status, &refused.body["error"]),
            (409, &json!("UNIQUE constraint failed: t.name"))
        );
    }
    let body = json!({"sql": "SELECT ?, ?, ?, ?", "params": [null, true, "7", i64::MAX]});
    for level in ["linearizable", "lease", "stale"] {
        let answer = post(&format!("POST /v1/query?read={level}"), "", body.clone()).body;
        assert_eq!(answer["answer"]["rows"], json!([[null, 1, "7", i64::MAX]]));
    }

    let fill = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 3000) \
                INSERT INTO t SELECT x, hex(randomblob(200)) FROM n";
    cluster.run(&["exec", fill]).assert_ok();
    cluster.kill_all();
    cluster.start_all();
    let all =
        cluster.run(&["select", "SELECT * FROM t", "--timeout", "60s"]).assert_ok().to_owned();
    assert_eq!(all.lines().count(), 3003);
    until("node 3 has the same rows", || {
        let read = cluster.run(&["select", "SELECT * FROM t", "--via", "3", "--read", "stale"]);
        (read.stdout.trim_end() == all).then_some(())
    });
}

#[test]
fn a_row_that_differs_raises_the_alarm_when_it_is_changed() {
    let mut cluster = Cluster::started_app("sql");
    cluster.run(&["exec", "CREATE TABLE t (n); INSERT INTO t VALUES (1)"]).assert_ok();
    cluster.await_caught_up();
    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    cluster.kill(3);
    paxos_sqlite::initialize().unwrap();
    let file = cluster.node_folder(3).join("data/database/data.sqlite");
    paxos_sqlite::rusqlite::Connection::open(file)
        .unwrap()
        .execute("UPDATE t SET n = 5", [])
        .unwrap();
    cluster.start(3);
    until("the alarm is raised", || {
        cluster.run(&["exec", "UPDATE t SET n = n + 1"]);
        cluster.run(&["status"]).stdout.contains("the replies of node").then_some(())
    });
}
