//! The limits on idempotency keys in a running cluster.

use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::send;

fn shown(cluster: &Cluster) -> Value {
    serde_json::from_str(cluster.run(&["keys", "show", "-o", "json"]).assert_ok()).unwrap()
}

#[test]
fn the_limits_survive_a_restart_and_leave_room_for_other_identities() {
    let mut cluster = Cluster::for_clients("chat");
    let defaults = shown(&cluster);
    assert_eq!(
        (&defaults["lifetime_s"], &defaults["bytes_max"]),
        (&json!(3600), &json!(512 << 20))
    );
    let set = ["keys", "set", "--size", "64KiB", "--lifetime", "2h"];
    cluster.run(&set).assert_error(77, &["--identity"]);
    cluster.run_as_admin(&["keys", "set", "--lifetime", "1s"]).assert_error(64, &["10s to 720h"]);
    assert!(cluster.run_as_admin(&set).assert_ok().ends_with("of 64.0 KiB; each is kept for 2h"));

    let say = |cluster: &Cluster, key: &str| {
        send(cluster.http_address(1), "POST /v1/rooms/tea/messages", key, r#"{"text":"hi"}"#)
    };
    std::thread::scope(|scope| {
        for thread in 0..16 {
            let address = cluster.http_address(1);
            // 1,200 keys of about 38 bytes fill 93 % of a share.
            let send_all = move || {
                for key in 0..75 {
                    let (key, body) = (format!("{thread}-{key}"), r#"{"text":"hi"}"#);
                    assert_eq!(
                        send(address, "POST /v1/rooms/tea/messages", &key, body).status,
                        200
                    );
                }
            };
            scope.spawn(send_all);
        }
    });
    until("a node warns", || cluster.node(1).stderr().contains("keys of http take").then_some(()));
    let command = r#"{"Say":{"room":"tea","lines":[{"said_at":0,"text":"ho"}]}}"#;
    cluster.run(&["command", command, "--idempotency-key", "other"]).assert_ok();

    cluster.run_as_admin(&["snapshot", "now"]).assert_ok();
    cluster.kill_all();
    cluster.start_all();
    assert!(say(&cluster, "0-0").is_replayed);
    let after =
        until("all keys are shown", || Some(shown(&cluster)).filter(|it| it["keys"] == 1201));
    assert_eq!((&after["lifetime_s"], &after["largest_identity"]), (&json!(7200), &json!("http")));
    assert!(after["percent_of_share"].as_u64() >= Some(80), "{after}");
}
