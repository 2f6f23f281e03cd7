//! The private rooms of `chat`, on the command line and over HTTP.

use paxos_tests::processes::Cluster;
use paxos_tests::processes::cluster::path_text;
use serde_json::json;

use crate::http_client::{first_event, get, send};

const MEMBERS: &str = "/v1/rooms/plans/members";
const MESSAGES: &str = "/v1/rooms/plans/messages";

#[test]
fn a_private_room_serves_only_its_present_members() {
    let mut cluster = Cluster::started_with_http("chat", &["init"]);
    let [ada, bob] = ["ada", "bob"].map(|name| {
        cluster.run(&["certs", "new", "client", name]).assert_ok();
        path_text(&cluster.folder().join(name)).to_owned()
    });
    let run = |cluster: &Cluster, identity: &str, line: &str| {
        let options = ["--identity", identity, "--timeout", "60s"];
        cluster.run(&line.split(' ').chain(options).collect::<Vec<_>>())
    };
    let invited = run(&cluster, &ada, "invite plans bob");
    assert_eq!(invited.assert_ok(), "client/bob is a member of plans");
    assert_eq!(run(&cluster, &bob, "who plans").assert_ok(), "client/ada\nclient/bob");
    // `tail` uses the members that its node knows.
    cluster.await_caught_up();
    let mut tail = cluster.spawn(&["tail", "plans", "-f", "--identity", &bob]);
    run(&cluster, &ada, "say plans first").assert_ok();
    tail.wait_for_line("first");
    let mistyped = run(&cluster, &ada, "remove plans bbo");
    mistyped.assert_failed(1);
    assert!(mistyped.stdout.starts_with("client/bbo was not a member of plans"));
    let removed = run(&cluster, &ada, "remove plans bob");
    assert_eq!(removed.assert_ok(), "client/bob is no longer a member of plans");
    run(&cluster, &ada, "say plans second").assert_ok();
    assert_eq!(tail.next_line(), None);
    tail.wait().assert_error(77, &["access denied"]);

    cluster.kill_all();
    cluster.start_all();
    for line in ["say plans x", "who plans", "invite plans bob", "verify plans --all-nodes"] {
        run(&cluster, &bob, line).assert_error(77, &["access denied"]);
    }
    let http = cluster.http_address(2);
    let status = |request: String| send(http, &request, &request.replace(' ', "-"), "").status;
    assert_eq!(get(http, "/v1/rooms")["rooms"], json!([]));
    for request in [
        format!("GET {MESSAGES}"),
        format!("GET {MESSAGES}?follow&after=0"),
        format!("POST {MESSAGES}?text=x"),
        format!("GET {MEMBERS}"),
        format!("POST {MEMBERS}?member=http"),
        format!("DELETE {MEMBERS}?member=ada"),
        "DELETE /v1/rooms/plans".to_owned(),
    ] {
        assert_eq!(status(request.clone()), 403, "{request}");
    }

    run(&cluster, &ada, "invite plans http").assert_ok();
    assert_eq!(first_event(http, MESSAGES, Some("1")).1["text"], "second");
    assert_eq!(status(format!("POST {MEMBERS}?member=root/bob")), 400);
    assert_eq!(status(format!("POST {MEMBERS}?member=bob")), 200);
    assert_eq!(status(format!("DELETE {MEMBERS}?member=client/ada")), 200);
    assert_eq!(get(http, MEMBERS)["members"], json!(["client/bob", "http"]));
    assert_eq!(get(http, "/v1/rooms")["rooms"][0]["room"], "plans");
}
