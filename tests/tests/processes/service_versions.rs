//! The example services rise to their newest version once no node holds the upgrade.

use std::fs;

use paxos_tests::processes::{Cluster, until};

use crate::http_client::send;

fn restored_from_056cc99(app: &'static str) -> Cluster {
    let backup = format!("{}/releases/056cc99/{app}/backup", env!("CARGO_MANIFEST_DIR"));
    Cluster::with_http(app, &["restore", &backup])
}

#[test]
fn a_new_command_is_refused_until_the_cluster_rises() {
    let mut cluster = restored_from_056cc99("counter");
    let settings = cluster.node_folder(1).join("settings.toml");
    fs::write(&settings, "hold_upgrade = true").unwrap();
    cluster.start_all();
    cluster.incr("new", 5);
    cluster.await_caught_up();
    cluster.run(&["delete", "new"]).assert_error(75, &["version 2"]);

    fs::remove_file(settings).unwrap();
    cluster.kill(1);
    cluster.start(1);
    until("the counter is deleted", || cluster.run(&["delete", "new"]).ok());
    assert_eq!(cluster.get_via("new", 1), 0);
}

#[test]
fn a_held_upgrade_says_that_it_ignores_a_new_ttl() {
    let mut cluster = restored_from_056cc99("lock");
    let settings = cluster.node_folder(1).join("settings.toml");
    fs::write(&settings, "hold_upgrade = true").unwrap();
    cluster.start_all();
    let http = cluster.http_address(2).to_owned();
    // The restored service grants nothing yet, so the session is that of a waiter.
    let waits = r#"{"ttl":600,"wait":true}"#;
    let session = send(&http, "POST /v1/locks/new", "1", waits).body["session"].take();
    let renew = || send(&http, &format!("PUT /v1/sessions/{session}"), "2", r#"{"ttl":"1h"}"#);
    assert!(renew().body["warning"].as_str().unwrap().contains("ttl and command are ignored"));

    fs::remove_file(settings).unwrap();
    cluster.kill(1);
    cluster.start(1);
    until("the ttl is obeyed", || {
        let answer = renew();
        (answer.status == 200 && answer.body["warning"].is_null()).then_some(())
    });
}
