//! The methods of an actor on the command line, and what its operator sees.

use paxos_tests::processes::Cluster;
use paxos_tests::processes::output::run;
use serde_json::{Value, json};

fn json_of(text: &str) -> Value {
    text.parse().unwrap()
}

#[test]
fn each_method_is_a_subcommand() {
    let cluster = Cluster::started();
    let call = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(call("command incr name=a=b by=2 --timeout 60s").assert_ok(), "2");
    assert_eq!(call(r#"command --timeout 60s set {"name":"7","value":5}"#).assert_ok(), "5");
    for order in ["name=7 by=1", "by=1 name=7"] {
        let keyed = call(&format!("command incr {order} --idempotency-key once --timeout 60s"));
        assert_eq!(keyed.assert_ok(), "6");
    }
    assert_eq!(call("query list after=7 --timeout 60s").assert_ok(), r#"[["a=b",2]]"#);
    let read = json_of(call("query get name=7 -o json --timeout 60s").assert_ok());
    assert_eq!((&read["result"], &read["read"]), (&json!(6), &json!("linearizable")));

    let differs = "command set name=7 value=0 if_value=1 --timeout 60s";
    call(differs).assert_error(1, &["refused: the value is 6"]);
    let refusal = call(&format!("{differs} -o json"));
    assert_eq!(refusal.code, Some(1));
    assert_eq!(json_of(&refusal.stdout)["detail"], json!({ "Differs": { "present": 6 } }));

    let show = ["snapshot", "show"];
    let state = json_of(cluster.run_as_admin(&show).assert_ok());
    assert_eq!(state, json!({ "values": { "7": 6, "a=b": 2 } }));
    cluster.run(&show).assert_failed(77);

    let status = cluster.status();
    assert_eq!(status["service_version"], 2);
    assert_eq!(status["nodes"][0]["program_version"], env!("CARGO_PKG_VERSION"));
    assert!(call("status").assert_ok().contains("the cluster runs service version 2"));
}

#[test]
fn a_wrong_call_is_explained_without_a_cluster() {
    for (line, text) in [
        ("command inrc name=a", "no command `inrc`: the service has incr, set, delete"),
        ("command get name=a", "`get` is a query: write `query get`"),
        ("command incr a 1", "`a` names no argument: write incr name=<String> by=<u64>"),
        ("command incr name=a", "missing field `by`"),
        ("command incr name=a by=-1", "by: invalid type"),
        ("command incr name=a by=1 by=2", "duplicate field `by`"),
        ("query get nme=a", "`get` has no argument `nme`: it has name"),
        (r#"query {"Get":{"name":"a"}} name=b"#, "unexpected argument `name=b`"),
    ] {
        run(line.split(' ')).assert_error(64, &[text]);
    }
}

#[test]
fn the_help_has_the_doc_comments() {
    let of_all = run(["command", "--help"]);
    assert!(of_all.assert_ok().contains("Adds to a counter"), "{of_all:?}");
    let of_one = run(["command", "set", "--help"]);
    for text in [
        "counter command set [OPTIONS] name=<String> value=<u64> [if_value=<Option<u64>>]",
        "if_value  If given, the command applies only",
        "--idempotency-key",
    ] {
        assert!(of_one.assert_ok().contains(text), "{text}: {of_one:?}");
    }
}
