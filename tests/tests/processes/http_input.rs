//! Each part of an HTTP request is obeyed, or refused by its name.

use std::io::{BufRead, BufReader, Write, read_to_string};
use std::net::TcpStream;

use paxos_tests::processes::Cluster;
use paxos_tests::processes::locks::LOCK;
use paxos_tests::processes::wait::TIMEOUT;
use serde_json::{Value, json};

use crate::http_client::{get, send};

/// A node, and a new key for each request.
struct Api<'a>(&'a str, u32);

impl Api<'_> {
    fn ok(&mut self, request: &str, body: &str) -> Value {
        self.1 += 1;
        let answer = send(self.0, request, &self.1.to_string(), body);
        assert_eq!(answer.status, 200, "{request} {body}: {answer:?}");
        answer.body
    }

    fn refuses(&mut self, request: &str, body: &str, status: u16, words: &str) {
        self.1 += 1;
        let answer = send(self.0, request, &self.1.to_string(), body);
        let error = answer.body["error"].as_str().unwrap_or_default();
        assert!(answer.status == status && error.contains(words), "{request}: {answer:?}");
        assert!(error.len() < 500, "{request}: {} bytes", error.len());
    }

    fn open(&self, head: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.0).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let length = body.len();
        write!(stream, "{head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
            .unwrap();
        stream
    }

    fn raw(&self, head: &str, body: &str) -> String {
        read_to_string(self.open(head, body)).unwrap()
    }
}

#[test]
fn the_counter_obeys_or_refuses_each_argument() {
    let cluster = Cluster::for_clients("counter");
    let mut api = Api(cluster.http_address(1), 0);
    let incr = "POST /v1/counters/i/incr";
    assert_eq!(api.ok(&format!("{incr}?by=5&_=17"), "")["value"], 5);
    assert_eq!(api.ok(&format!("{incr}?by=2"), "\u{feff}{\"by\":2}")["value"], 7);
    api.refuses(&format!("{incr}?by=1"), r#"{"by":2}"#, 400, "duplicate field `by`");
    api.refuses(&format!("{incr}?step=1"), "", 400, "`step`");
    api.refuses(incr, &json!({"by": "x".repeat(9000)}).to_string(), 400, "by: invalid type");
    api.refuses("PUT /v1/counters/i?if_value=77", r#"{"value":9}"#, 409, "the value is 7, not");
    let misspelt = r#"{"Set":{"name":"i","value":9,"ifValue":77}}"#;
    api.refuses("POST /v1/command", misspelt, 400, "ifValue");
    api.refuses(
        "POST /v1/command?if_value=77",
        r#"{"Set":{"name":"i","value":9}}"#,
        400,
        "if_value",
    );
    api.refuses("POST /v1/query?raed=stale", r#"{"Get":{"name":"i"}}"#, 400, "raed");
    api.refuses("POST /v1/counters/caf%E9/incr", "", 400, "caf%E9 in the URL is not UTF-8");
    api.refuses("GET /v1/counters?after=%E9", "", 400, "not UTF-8");
    api.refuses("GET /v1/counters/i?follow=perhaps", "", 400, "follow");
    assert_eq!(get(api.0, "/v1/counters/i?follow=false")["value"], 7);

    let wide = format!("{{\"by\":[{}0]}}", "0,".repeat(20_000));
    api.refuses(incr, &wide, 400, "expected u64 at line 1");
    let large = r#"{"Set":{"name":"i","value":"9007199254740993","if_value":"7"}}"#;
    assert_eq!(api.ok("POST /v1/command", large)["reply"]["Ok"], 9_007_199_254_740_993_u64);
    assert_eq!(api.ok("PUT /v1/counters/caf%C3%A9", r#"{"value":"3"}"#)["name"], "café");
}

#[test]
#[ignore = "slow"]
fn a_full_page_of_counters_says_whether_more_follow() {
    let cluster = Cluster::for_clients("counter");
    let address = cluster.http_address(1);
    std::thread::scope(|scope| {
        for thread in 0..7 {
            scope.spawn(move || {
                let mut api = Api(address, thread * 1000);
                for number in (thread..1001).step_by(7) {
                    api.ok(&format!("POST /v1/counters/{number:04}/incr"), "");
                }
            });
        }
    });
    assert_eq!(get(address, "/v1/counters")["more"], true);
    let last = get(address, "/v1/counters?after=0000");
    assert_eq!((&last["more"], last["counters"].as_array().unwrap().len()), (&json!(false), 1000));
}

#[test]
fn a_room_has_ranges_and_its_stream_begins_with_an_id() {
    let cluster = Cluster::for_clients("chat");
    let mut api = Api(cluster.http_address(1), 0);
    for text in ["a", "b", "c", "d"] {
        api.ok(&format!("POST /v1/rooms/tea/messages?text={text}"), "");
    }
    let page = get(api.0, "/v1/rooms/tea/messages?after=1&before=3");
    let texts: Vec<_> = page["messages"].as_array().unwrap().iter().map(|it| &it["text"]).collect();
    assert_eq!(texts, ["b"]);
    api.refuses("GET /v1/rooms/tea/messages?follow&limit=2", "", 400, "`limit`");
    api.refuses("GET /v1/rooms?prefix=t", "", 400, "`prefix`");

    let stream = api.open("GET /v1/rooms/tea/messages?follow HTTP/1.1\r\nHost: localhost", "");
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(
        lines
            .by_ref()
            .take_while(|line| !line.is_empty())
            .filter(|it| it == "x-accel-buffering: no")
            .count()
            == 1
    );
    assert_eq!(lines.nth(1).unwrap(), "id: 4");
}

#[test]
fn locks_have_a_prefix_and_a_ttl_in_seconds() {
    let cluster = Cluster::for_clients(LOCK);
    let mut api = Api(cluster.http_address(1), 0);
    let session = api.ok("POST /v1/locks/job", r#"{"ttl":3600}"#)["session"].clone();
    assert!(get(api.0, "/v1/locks/job")["holders"][0]["left_ms"].as_u64().unwrap() > 3_000_000);
    api.refuses("POST /v1/locks/other", r#"{"ttl":"3,600s"}"#, 400, "ttl: ");
    api.ok(&format!("PUT /v1/sessions/{session}"), r#"{"ttl":"1h"}"#);
    let count = |prefix| {
        get(api.0, &format!("/v1/locks?prefix={prefix}"))["locks"].as_array().unwrap().len()
    };
    assert_eq!((count("jo"), count("zz")), (1, 0));

    let description = get(api.0, "/v1/openapi.json");
    for parameter in
        description["paths"]["/v1/locks/{name}"]["get"]["parameters"].as_array().unwrap()
    {
        let is_name = parameter["name"] == "name";
        let other = if parameter["name"] == "Last-Event-ID" { "header" } else { "query" };
        assert_eq!(parameter["in"], if is_name { "path" } else { other });
        assert_eq!(parameter["required"], is_name, "{parameter}");
    }
}

#[test]
fn ordinary_forms_of_methods_and_headers_work() {
    let cluster = Cluster::for_clients("counter");
    let api = Api(cluster.http_address(1), 0);
    get(api.0, "/v1/counters");
    for host in ["LOCALHOST", "[::1]", "localhost.:80"] {
        let head =
            format!("POST /v1/query HTTP/1.1\r\nHost: {host}\r\nContent-Type: Application/JSON");
        let answer = api.raw(&head, r#"{"Get":{"name":"i"}}"#);
        assert!(!answer.contains(" 403 ") && !answer.contains(" 415 "), "{answer}");
    }
    assert!(api.raw("GET /livez HTTP/1.0", "").ends_with(r#"{"v":1,"status":"ok"}"#));
    assert!(
        api.raw("GET /v1/counters HTTP/1.1\r\nHost: localhost", "x").starts_with("HTTP/1.1 200")
    );
    let mut probe = TcpStream::connect(api.0).unwrap();
    probe.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(probe, "GET /livez HTTP/1.1\r\nHost: other\r\nContent-Length: 9000\r\n\r\n").unwrap();
    let answer = read_to_string(probe).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("connection: close"), "{answer}");
    for path in ["/livez", "/", "/v1/counters/i?follow"] {
        let answer = api.raw(&format!("HEAD {path} HTTP/1.1\r\nHost: localhost"), "");
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("\r\n\r\n"), "{answer}");
    }
    let answer = api.raw("PATCH /v1/counters/i HTTP/1.1\r\nHost: localhost", "");
    assert!(
        answer.starts_with("HTTP/1.1 405") && answer.contains("allow: GET, HEAD, PUT"),
        "{answer}"
    );
}

#[test]
fn lists_have_a_prefix_and_pages() {
    let names = |page: &Value, list: &str| {
        let names = page[list].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap());
        (names.collect::<Vec<_>>().join(" "), page["more"] == true)
    };
    for (app, list, suffix) in [("counter", "counters", "/incr"), (LOCK, "locks", "")] {
        let cluster = Cluster::for_clients(app);
        let mut api = Api(cluster.http_address(1), 0);
        for name in ["a", "az", "b", "b1", "b2", "c"] {
            api.ok(&format!("POST /v1/{list}/{name}{suffix}"), "");
        }
        let page = |query: &str| names(&get(api.0, &format!("/v1/{list}?{query}")), list);
        assert_eq!(page("prefix=b&limit=2"), ("b b1".to_owned(), true));
        assert_eq!(page("prefix=b&limit=2&after=b"), ("b1 b2".to_owned(), false));
        assert_eq!(page("prefix=b&after=a"), ("b b1 b2".to_owned(), false));
        assert_eq!(page("prefix=a&after=b"), (String::new(), false));
    }
}

#[test]
fn a_renewal_obeys_its_ttl_and_command() {
    let cluster = Cluster::for_clients(LOCK);
    let mut api = Api(cluster.http_address(1), 0);
    let session = api.ok("POST /v1/locks/a", r#"{"ttl":120}"#)["session"].take();
    let holder = |address| get(address, "/v1/locks/a")["holders"][0].take();
    let renew = format!("PUT /v1/sessions/{session}");
    api.ok(&renew, r#"{"ttl":"1h","command":"backup"}"#);
    api.ok(&renew, "");
    assert!(holder(api.0)["left_ms"].as_u64() > Some(3_000_000));
    assert_eq!(holder(api.0)["client"]["command"], "backup");
    api.ok("POST /v1/locks/b", &json!({"session": session, "ttl": "2h"}).to_string());
    assert!(holder(api.0)["left_ms"].as_u64() > Some(6_000_000));
    api.refuses(&renew, r#"{"ttl":"1ms"}"#, 400, "ttl");
    api.refuses(&renew, r#"{"ttl":true}"#, 400, "ttl: expected a duration");
    api.refuses(&renew, r#"{"tll":"1h"}"#, 400, "`tll`");
    api.refuses(&renew, r#"{"session":0}"#, 400, "session: ");
    api.ok(&renew, &json!({"session": session, "wait": true, "mode": "shared"}).to_string());
    let plain = api.raw(&format!("{renew} HTTP/1.1\r\nHost: localhost"), r#"{"ttl":"2h"}"#);
    assert!(plain.starts_with("HTTP/1.1 200 "), "{plain}");
}

#[test]
fn a_refused_or_repeated_request_does_not_change_its_session() {
    let cluster = Cluster::for_clients(LOCK);
    let mut api = Api(cluster.http_address(1), 0);
    let session = api.ok("POST /v1/locks/a", r#"{"ttl":120}"#)["session"].take();
    let holder = |address| get(address, "/v1/locks/a")["holders"][0].take();
    api.ok("POST /v1/locks/taken", r#"{"ttl":600}"#);
    let body = json!({"session": session, "ttl": "2h"}).to_string();
    api.refuses("POST /v1/locks/taken", &body, 409, "held by another client");
    assert!(holder(api.0)["left_ms"].as_u64() < Some(200_000));

    let renew = format!("PUT /v1/sessions/{session}");
    for command in ["old", "new", "old"] {
        let body = json!({"command": command}).to_string();
        assert_eq!(send(api.0, &renew, command, &body).status, 200);
    }
    assert_eq!(holder(api.0)["client"]["command"], "new");
}

#[test]
fn only_an_explicit_null_deletes_a_key() {
    let cluster = Cluster::for_clients("disk_kv");
    let mut api = Api(cluster.http_address(1), 0);
    let (command, read) = ("POST /v1/command", r#"{"Get":{"key":"k"}}"#);
    api.ok(command, r#"{"CompareAndSet":{"key":"k","value":"kept"}}"#);
    let without_value = r#"{"CompareAndSet":{"key":"k","expected":"kept"}}"#;
    api.refuses(command, without_value, 400, "missing field `value`");
    cluster.run(&["command", without_value]).assert_error(64, &["missing field `value`"]);
    assert_eq!(api.ok("POST /v1/query", read)["answer"], json!([["k", "kept"]]));

    api.ok(command, r#"{"CompareAndSet":{"key":"k","expected":"kept","value":null}}"#);
    assert_eq!(api.ok("POST /v1/query", read)["answer"], json!([]));
}

#[test]
fn a_command_of_disk_kv_that_stores_nothing_fails() {
    let cluster = Cluster::for_clients("disk_kv");
    let mut api = Api(cluster.http_address(1), 0);
    let put = json!({"Put": {"key": "k", "value": "x".repeat(300_000)}}).to_string();
    api.refuses("POST /v1/command", &put, 409, "at most 262144 bytes");
    let swap = r#"{"CompareAndSet":{"key":"k","expected":"old","value":"new"}}"#;
    assert_eq!(api.ok("POST /v1/command", swap)["reply"], json!({"Differs": {"present": null}}));
    cluster.run(&["command", swap]).assert_failed(1);
}

#[test]
fn sql_parameters_arrive_unchanged_or_are_refused() {
    let cluster = Cluster::for_clients("sql");
    let mut api = Api(cluster.http_address(1), 0);
    let floats: Vec<_> = (1..=500).map(|number| f64::from(number).sqrt() / 7.0).collect();
    let query = json!({"sql": format!("SELECT ?{}", ",?".repeat(499)), "params": floats});
    assert_eq!(api.ok("POST /v1/query", &query.to_string())["answer"]["rows"], json!([floats]));
    let printed = cluster.run(&["query", &query.to_string()]);
    assert!(printed.assert_ok().contains(&json!(floats).to_string()));

    let odd = json!([{"real": "-Inf"}, "-Inf", {"raw_text": "/w=="}, {"blob": "/w=="}, 1e19]);
    let query = json!({"sql": "SELECT ?, ?, ?, ?, ?", "params": odd}).to_string();
    assert_eq!(api.ok("POST /v1/query", &query)["answer"]["rows"], json!([odd]));
    assert_eq!(api.ok("POST /v1/command", &query)["reply"]["rows"], json!([odd]));
    let unsigned = json!({"sql": "SELECT ?", "params": [u64::MAX]}).to_string();
    for path in ["POST /v1/command", "POST /v1/query"] {
        api.refuses(path, &unsigned, 409, "an integer of SQLite");
    }
    for integer in ["9223372036854775808", "-9223372036854775809", "18446744073709551617"] {
        cluster.run(&["exec", "SELECT ?", "--param", integer]).assert_error(64, &["64 bits"]);
    }
    let alike = r"SELECT NULL, 'NULL', '\N', char(9), '\t', x'00ff', '\x00ff'";
    let printed = cluster.run(&["select", alike]);
    let cells: Vec<_> = printed.assert_ok().lines().last().unwrap().split('\t').collect();
    assert_eq!(cells, [r"\N", "NULL", r"\\N", r"\t", r"\\t", r"\x00ff", r"\\x00ff"]);

    let in_hex = r#"{"sql":"SELECT ?","params":[{"blob":"00ff","encoding":"hex"}]}"#;
    api.refuses("POST /v1/command", in_hex, 400, "BASE64");
    cluster.run(&["command", in_hex]).assert_error(64, &["BASE64"]);
    // SQLite itself would take NULL for a missing parameter.
    api.refuses("POST /v1/command", r#"{"sql":"SELECT ?"}"#, 409, "has too few");
}
