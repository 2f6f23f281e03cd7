//! What callers and operators learn about a command that fails on every replica.

use std::io::{Write, read_to_string};
use std::net::TcpStream;

use counter::{CounterCommand, CounterService};
use paxos_core::internal::CommandPlace;
use paxos_core::{IdempotencyKey, NodeId, Slot};
use paxos_net::internal::read_failure;
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientConfig, ClientError};
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::{CORRECTED, FAILING, program_with};
use paxos_tests::processes::output::{run, run_command};
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Cluster, FailingCluster, until};
use serde_json::{Value, json};

use crate::http_client::{connect, first_event, get, send};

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

fn await_json(cluster: &Cluster, line: &str, text: &str) -> Value {
    serde_json::from_str(&await_output(cluster, &format!("{line} -o json"), 0, text)).unwrap()
}

/// Waits until an answer of node 1 has these texts. The node may restart meanwhile.
fn await_answer(cluster: &Cluster, path: &str, texts: &[&str]) {
    until(&format!("{path} has {texts:?}"), || {
        let mut stream = TcpStream::connect(cluster.http_address(1)).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            .ok()?;
        let answer = read_to_string(stream).ok()?;
        texts.iter().all(|text| answer.contains(text)).then_some(())
    });
}

fn incr(name: &str) -> CounterCommand {
    CounterCommand::Incr { name: name.to_owned(), by: 1 }
}

fn with_client(cluster: &Cluster, calls: impl AsyncFnOnce(&Client)) {
    actix_rt::System::new().block_on(async {
        let config = ClientConfig { timeout: TIMEOUT, ..cluster.client_config() };
        let client = Client::new(config).unwrap();
        calls(&client).await;
        client.close().await;
    });
}

fn first_drop(cluster: &Cluster) -> Value {
    await_json(cluster, "drops list", "identity")["recent"][0].take()
}

#[test]
#[ignore = "slow"]
fn the_caller_and_every_display_learn_of_a_drop() {
    let mut nodes = FailingCluster::started("memory");
    let cluster = &nodes.cluster;
    with_client(cluster, async |client| {
        let counters = client.typed::<CounterService>().unwrap();
        let session = client.open().await.unwrap();
        for _ in 0..2 {
            let dropped = Err(ClientError::Dropped);
            assert_eq!(counters.execute_in(session, 1, &incr("panic")).await, dropped);
            let key = IdempotencyKey::new("key", b"");
            assert_eq!(
                client.execute_once_as::<CounterService>(key, &incr("panic")).await,
                dropped
            );
        }
        let error = counters.execute(&incr("panic")).await.unwrap_err();
        assert!(error.certainly_not_applied() && !error.may_be_temporary(), "{error}");
        assert_eq!(counters.execute(&incr("hits")).await, Ok(Ok(1)), "the session continues");
    });
    nodes.counter(&["incr", "panic"]).assert_error(1, &["has dropped it", "no effect"]);

    let dropped = first_drop(cluster);
    let Value::Number(slot) = &dropped["slot"] else { panic!("{dropped}") };
    let index = &dropped["index"];
    let identity = cluster.client_config().credentials.identity().name();
    let text = format!("command {index} of {identity} in slot {slot}");
    await_output(cluster, "status --check", 0, &text);
    await_output(cluster, "status", 0, "add memory");
    await_output(cluster, "doctor", 1, &text);
    await_output(cluster, "drops list", 0, &text);
    let show = format!("drops show {slot}");
    await_output(cluster, &show, 0, "panic at panic\n{\"Incr\":");
    until("the caller sees its own name", || {
        (cluster.status()["drops"]["recent"][0] == dropped).then_some(())
    });

    let hidden = format!("of client/* in slot {slot}");
    await_answer(cluster, "/v1/status", &["command_dropped", &hidden]);
    let page = || first_event(cluster.http_address(1), "/v1/status", None).1;
    until("the page has the drop", || page()["findings"].to_string().find(&hidden));
    let labels = format!(r#"identity="client/*",index="{index}",slot="{slot}""#);
    let info = format!("paxos_dropped_command_info{{{labels}}} 1");
    let metrics = [&info, "\npaxos_dropped_commands_total 1", "\npaxos_awaits_verdict 0"];
    await_answer(cluster, "/metrics", &metrics);

    await_output(cluster, "drops show 1", 1, "");
    for line in ["drops list", &show] {
        cluster.run(&words(line)).assert_error(77, &["--identity"]);
    }
    with_client(cluster, async |client| {
        let place = CommandPlace::first_in(Slot(slot.as_u64().unwrap()));
        let refused = Err(Refused::NotAllowed { identity }.into());
        assert_eq!(read_failure(client, NodeId(1), place).await, refused);
    });

    nodes.start_all(FAILING);
    await_answer(&nodes.cluster, "/metrics", &metrics);
    nodes.kill_all();
    let dumps = ["1", "2"].map(|node| nodes.cluster.run(&["log", "dump", "--node", node]).stdout);
    assert!(
        dumps.concat().contains(&format!("for slot {slot}: drop command {index}")),
        "{dumps:?}"
    );
}

#[test]
#[ignore = "slow"]
fn an_admin_reads_a_command_beyond_a_frame_from_the_only_node_that_has_it() {
    let nodes = FailingCluster::started("memory");
    let cluster = &nodes.cluster;
    let command = incr(&format!("abort-{}", "\u{1b}\u{1b}\"\u{202e}".repeat(90_000)));
    with_client(cluster, async |client| {
        assert_eq!(client.execute_as::<CounterService>(&command).await, Err(ClientError::Dropped));
    });
    let dropped = first_drop(cluster);
    let [slot, index] = ["slot", "index"].map(|field| dropped[field].as_u64().unwrap());
    for node in [1, 2] {
        let report = format!("data/failed-{slot:020}-{index:06}.json");
        std::fs::remove_file(cluster.node_folder(node).join(report)).unwrap();
    }
    let text = await_output(cluster, &format!("drops show {slot}"), 0, "without a message");
    assert!(!text.contains(['\u{1b}', '\u{202e}']));
    assert!(
        serde_json::from_str::<CounterCommand>(text.lines().last().unwrap()).unwrap() == command
    );
}

#[test]
fn a_panic_during_a_restore_is_a_fault_of_the_service() {
    let mut nodes = FailingCluster::create("memory", &["init"]);
    nodes.start_all(CORRECTED);
    nodes.counter(&["incr", "panic"]).assert_ok();
    nodes.cluster.await_caught_up();
    // The next vote also syncs the record that this command is chosen.
    nodes.await_serving();
    nodes.kill_all();
    let source = nodes.cluster.node_folder(1);
    let target = nodes.cluster.folder().join("restored");
    let mut restore = app_command(program_with("memory"), ["restore", path_text(&source)]);
    restore.args(["--nodes", nodes.cluster.address(1), "--dir", path_text(&target)]);
    restore.env("FAILS", FAILING).env_remove("STORE");
    let output = run_command(restore);
    assert_eq!(output.code, Some(70), "{output:?}");
    assert!(output.stderr.contains("the service that has written this log"), "{output:?}");
    assert!(!output.stderr.contains("start the nodes"), "{output:?}");
}

#[test]
fn an_unknown_outcome_of_command_names_an_option_that_it_has() {
    let mut nodes = FailingCluster::started("memory");
    nodes.kill(3);
    let command = json!(incr("panic")).to_string();
    let output = until("the command is sent", || {
        let output = nodes.cluster.run(&["command", &command, "--timeout", "2s"]);
        output.stderr.contains("outcome unknown").then_some(output)
    });
    output.assert_error(69, &["--idempotency-key"]);
    assert!(!output.stderr.contains("request id"), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn a_wait_names_the_missing_replica_and_ends_with_an_error_over_http() {
    let mut nodes = FailingCluster::started("memory");
    nodes.kill(3);
    let cluster = &nodes.cluster;
    let command = json!(incr("panic"));
    let body = command.to_string();
    until("the command ends a node", || {
        let key = "Idempotency-Key: key\r\n";
        let request = connect(cluster.http_address(1), "POST /v1/command", key, &body);
        let is_cut = read_to_string(request).unwrap_or_default().is_empty();
        (is_cut || nodes.node(1).exits() + nodes.node(2).exits() > 0).then_some(())
    });
    let list = await_json(cluster, "drops list", r#""nodes":[1,2]"#);
    let status = await_output(cluster, "status --check", 1, "waits for node 3 to");
    for remedy in ["restart it", "--never-drop", "corrected program"] {
        assert!(status.contains(remedy), "{status}");
    }
    until("only the wait and its cause are faults", || {
        let status = await_json(cluster, "status", "awaits_verdict");
        let findings = status["findings"].as_array()?.iter();
        let faults = findings.filter(|finding| finding["severity"] != "warning");
        let symptoms: Vec<_> = faults.map(|finding| &finding["symptom"]).collect();
        (symptoms == ["down", "awaits_verdict", "awaits_verdict"]).then_some(())
    });
    await_answer(cluster, "/readyz", &["HTTP/1.1 503", "waits for node 3"]);
    await_answer(cluster, "/metrics", &["\npaxos_awaits_verdict 1"]);
    until("a query points to the status", || {
        let line = ["get", "hits", "--read", "stale", "--timeout", "1s"];
        let file = cluster.file();
        run([&line[..], &["--cluster", path_text(&file)]].concat()).stderr.find("`status` shows")
    });

    // Without a quorum, no retry interrupts the hold.
    nodes.kill(2);
    let cluster = &nodes.cluster;
    let show = format!("drops show {}", list["waiting"][0]["slot"]);
    let shown = await_json(cluster, &show, "a planted panic at panic");
    assert_eq!(shown["command"], command);
    assert_eq!(shown["identity"], "http");
    assert_eq!(shown["dropped"], false);
    await_answer(cluster, "/livez", &["HTTP/1.1 200"]);

    nodes.start(2, FAILING, &[]);
    nodes.start(3, FAILING, &[]);
    nodes.await_serving();
    let cluster = &nodes.cluster;
    for (node, key) in [(1, "key"), (2, "key"), (3, "another")] {
        let answer = send(cluster.http_address(node), "POST /v1/command", key, &body);
        assert!(answer.status == 409 && answer.body["code"] == "dropped", "{answer:?}");
    }
    await_json(cluster, &show, r#""dropped":true"#);
    let api = get(cluster.http_address(1), "/v1/openapi.json");
    assert_eq!(api["components"]["schemas"]["HttpError"]["properties"]["code"]["type"], "string");
}
