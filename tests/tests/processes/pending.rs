//! What an operator sees and does about scheduled messages and outboxes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::text_of;
use crate::peer_hosts::PeerHosts;

const AGENDA: &str = "agenda";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Waits until a command of the admin ends with this code and prints this text.
fn await_output(cluster: &Cluster, line: &str, code: i32, text: &str) -> String {
    until(&format!("`{line}` prints {text:?}"), || {
        let output = cluster.run_as_admin(&words(line));
        (output.code == Some(code) && output.stdout.contains(text)).then_some(output.stdout)
    })
}

/// Runs a command once, although the nodes may restart meanwhile.
fn command(cluster: &Cluster, key: &str, line: &str) -> String {
    await_output(cluster, &format!("command {line} --idempotency-key {key}"), 0, "")
}

fn mail(cluster: &Cluster, count: u32, text: &str) -> String {
    command(cluster, text, &format!("mail count={count} text={text}")).trim().to_owned()
}

fn await_mails(file: &Path, count: usize) -> BTreeSet<String> {
    until("the mails have arrived", || {
        let lines: BTreeSet<_> = fs::read_to_string(file).ok()?.lines().map(String::from).collect();
        (lines.len() == count).then_some(lines)
    })
}

#[test]
#[ignore = "slow"]
fn a_hundred_panicking_messages_cause_one_drop_and_run_after_a_correction() {
    let mut cluster = Cluster::with_http(AGENDA, &["init"]);
    for node in 1..=3 {
        let settings = cluster.node_folder(node).join("settings.toml");
        fs::write(settings, "restart_after_panics = true").unwrap();
    }
    cluster.start_all();
    let corrected = cluster.folder().join("corrected");
    command(
        &cluster,
        "crashes",
        &format!("crash_later count=100 unless={}", path_text(&corrected)),
    );
    await_output(&cluster, "status --check", 0, "(due messages: 99)");
    await_output(&cluster, "doctor", 1, "(dead entries: 1)");
    let dead = await_output(&cluster, "pending list --dead -o json", 0, "crash");
    let dead: Value = dead.parse().unwrap();
    assert_eq!((&dead["kind"], &dead["content"]["Crash"]["key"]), (&json!("message"), &json!(0)));
    let show = dead["reason"].as_str().unwrap().split('`').nth(1).unwrap();
    await_output(&cluster, show, 0, "a planted bug\n{\"Crash\":{\"key\":0,");
    let listed = await_output(&cluster, "pending list --name crash --limit 3", 0, "suspended");
    assert_eq!(listed.lines().filter(|line| line.contains("message crash")).count(), 3);

    fs::write(corrected, "").unwrap();
    let misspelt = cluster.run_as_admin(&words("pending resume messages crush"));
    misspelt.assert_error(1, &["Suspended methods: crash"]);
    await_output(&cluster, "pending resume messages crash", 0, "messages: 99");
    await_output(&cluster, &format!("pending retry {}", dead["id"]), 0, "entries: 1");
    await_output(&cluster, "query count", 0, "100");
    await_output(&cluster, "drops list", 0, "dropped commands: 1\n");
}

#[test]
fn bad_receivers_block_no_other_and_stay_visible() {
    let cluster = Cluster::started_with_http(AGENDA, &["init"]);
    let [good, late] = ["good", "missing/late"].map(|name| cluster.folder().join(name));
    let nobody = mail(&cluster, 1, "nobody");
    for text in ["hang", "panic", path_text(&late)] {
        mail(&cluster, 5, text);
    }
    mail(&cluster, 2000, path_text(&good));
    await_mails(&good, 2000);
    let listed = await_output(&cluster, "pending list --dead", 0, "no such address");
    assert!(listed.starts_with(&format!("{nobody}  effect mails  dead  since 2")), "{listed}");
    await_output(&cluster, "status --check", 0, "undelivered effects: 15;");
    until("the metrics have the entries", || {
        let metrics = text_of(cluster.http_address(1), "/metrics");
        let lines = [r#"{kind="effect"} 15"#, r#"{kind="dead"} 1"#, "\npaxos_pending_stuck 1"];
        lines.iter().all(|line| metrics.contains(line)).then_some(())
    });

    fs::create_dir(late.parent().unwrap()).unwrap();
    await_mails(&late, 5);
    cluster.run(&words("pending list")).assert_failed(77);
    cluster.run_as_admin(&words("pending discard")).assert_failed(64);
    await_output(&cluster, "pending discard --dead", 0, "discarded entries: 1\n");
    let again = cluster.run_as_admin(&words("pending retry --dead"));
    again.assert_error(1, &["no dead entry was retried"]);
    cluster.run(&words("command ring")).assert_error(64, &["no command `ring`"]);
}

#[test]
fn a_restored_cluster_delivers_nothing_until_it_is_resumed() {
    let old = Cluster::started_with_http(AGENDA, &["init"]);
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("missing/mails");
    let id = mail(&old, 1, path_text(&file));
    let backup = home.path().join("backup");
    old.run_as_admin(&["backup", path_text(&backup)]).assert_ok();
    drop(old);

    fs::create_dir(file.parent().unwrap()).unwrap();
    let new = Cluster::started_with_http(AGENDA, &["restore", path_text(&backup)]);
    // This message has run after 2 s of a leader that could have delivered.
    command(&new, "wait", r#"plan token=1 delay={"Time":2000} declines=false"#);
    await_output(&new, "status --check", 0, "(waiting effects: 2)");
    await_output(&new, "pending list", 0, &format!("{id}  effect mails  paused"));
    assert!(!file.exists());
    let ring = await_output(&new, "pending list -o json", 0, "ring");
    let ring: Value = ring.lines().last().unwrap().parse().unwrap();
    await_output(&new, &format!("pending discard {}", ring["id"]), 0, "entries: 1");
    await_output(&new, "pending resume outboxes", 0, "resumed effects: 1");
    assert_eq!(await_mails(&file, 1), [format!("{id} 0")].into());
}

#[test]
#[ignore = "slow"]
fn hosts_with_a_list_of_peers_deliver_unless_they_have_formed_from_a_backup() {
    let old = PeerHosts::formed(AGENDA);
    let file = old.path("mails");
    let text = format!("text={}", path_text(&file));
    old.call(&["command", "mail", "count=1", &text]);
    await_mails(&file, 1);
    let backup = old.path("backup");
    old.call(&["backup", path_text(&backup)]);

    let mut new = PeerHosts::new(AGENDA, 3, 3);
    new.start_all(1..=3);
    new.call(&["restore", path_text(&backup)]);
    new.call(&["command", "mail", "count=1", &text]);
    assert!(new.call(&["pending", "list"]).contains("effect mails  paused"));
}
