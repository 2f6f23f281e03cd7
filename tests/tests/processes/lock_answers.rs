//! The answers of the lock service describe the present: its times, and its answers to repeats.
use paxos_tests::processes::locks::LOCK;
use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::{get, send};

const ACQUIRE: &str = "POST /v1/locks/job";
const SHORT: &str = r#"{"ttl":"1s"}"#;
const WAIT: &str = r#"{"ttl":"1h","wait":true}"#;

#[test]
fn the_times_of_a_lock_advance_without_commands() {
    let cluster = Cluster::for_clients(LOCK);
    let node = cluster.http_address(1);
    assert_eq!(send(node, ACQUIRE, "a", WAIT).status, 200);
    until("the time advances within one slot", || {
        let [before, after] = [(); 2].map(|()| get(node, "/v1/locks/job"));
        (before["slot"] == after["slot"] && left_ms(&after) < left_ms(&before)).then_some(())
    });
    until("`lock show` counts down", || {
        let before = get(node, "/v1/locks/job");
        let shown = cluster.run(&["show", "job", "-o", "json", "--timeout", "60s"]);
        let after = serde_json::from_str(shown.assert_ok()).unwrap();
        (left_ms(&after) < left_ms(&before)).then_some(())
    });
}

fn left_ms(lock: &Value) -> u64 {
    lock["holders"][0]["left_ms"].as_u64().unwrap()
}

#[test]
fn a_repeat_gets_the_present_state_and_is_marked() {
    let mut cluster = Cluster::with_http(LOCK, &["init"]);
    cluster.start_all();
    let first = |request: &str, key: &str, body: &str| {
        let answer = send(cluster.http_address(1), request, key, body);
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.body
    };
    let repeat = |status: u16, request: &str, key: &str, body: &str| {
        let answer = send(cluster.http_address(2), request, key, body);
        assert_eq!((answer.status, answer.is_replayed), (status, true), "{answer:?}");
        answer.body
    };
    let show = || get(cluster.http_address(3), "/v1/locks/job");

    // On a busy machine, the short session can expire before its first answer.
    let mut keys = (0..).map(|attempt| format!("a{attempt}"));
    let a = until("A acquires the lock in its first attempt", || {
        let key = keys.next()?;
        let answer = send(cluster.http_address(1), ACQUIRE, &key, SHORT);
        (answer.status == 200 && !answer.is_replayed).then_some(key)
    });
    until("the session of A expires", || (show()["holding"] == 0).then_some(()));
    let b = first(ACQUIRE, "b", WAIT);
    repeat(409, ACQUIRE, &a, SHORT);
    assert_eq!(repeat(200, ACQUIRE, "b", WAIT), b);

    let renew = format!("PUT /v1/sessions/{}", b["session"]);
    assert_eq!(first(&renew, "renew", ""), repeat(200, &renew, "renew", ""));
    let [c, d] = ["c", "d"].map(|key| first(ACQUIRE, key, WAIT));
    assert_eq!(d["place"], 2);
    first(&format!("DELETE /v1/sessions/{}", b["session"]), "close b", "");
    repeat(409, &renew, "renew", "");
    repeat(409, ACQUIRE, "b", WAIT);
    let token = show()["last"].take();
    assert_eq!(repeat(200, ACQUIRE, "c", WAIT)["token"], token);
    assert_eq!(repeat(200, ACQUIRE, "d", WAIT)["place"], 1);
    first(&format!("DELETE /v1/sessions/{}", d["session"]), "close d", "");
    repeat(409, ACQUIRE, "d", WAIT);

    let release = json!({ "Release": { "session": c["session"], "name": "job", "token": token } });
    first("POST /v1/command", "release c", &release.to_string());
    repeat(409, ACQUIRE, "c", WAIT);
    assert_eq!(show()["holding"], 0, "a repeat has acquired the lock again");
}
