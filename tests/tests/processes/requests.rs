//! Tests of lost answers and repeated requests: each request counts exactly once.

use std::fs;

use paxos_core::Rejection;
use paxos_core::service::batch::COMMAND_MAX;
use paxos_net::{Client, ClientError};
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::proxy::Proxy;
use paxos_tests::processes::{Cluster, Process};
use tempfile::TempDir;

/// The number of datagrams from the node after which the connection is cut: early in the handshake,
/// between two answers, or never.
const DATAGRAMS: std::ops::Range<usize> = 2..20;

/// Maximum number of rounds until one outcome is unknown.
const ROUNDS_MAX: usize = 20;

#[test]
#[ignore = "slow"]
fn a_request_with_unknown_outcome_can_be_repeated_by_its_id() {
    let cluster = Cluster::started();
    let leader = cluster.leader();
    let (mut count, mut unknown) = (0, 0);
    // The number of datagrams per request depends on QUIC. On a busy machine, no cut of a round may
    // hit the right moment.
    for _ in 0..ROUNDS_MAX {
        let start = |cut| Attempt::start(&cluster, leader, cut);
        for attempt in DATAGRAMS.map(start).collect::<Vec<_>>() {
            let output = attempt.process.wait();
            match output.code {
                Some(0) => count += 1,
                Some(69) if output.stderr.contains("outcome unknown") => {
                    let id = request_id(&output.stderr);
                    let line = ["incr", "hits", "--request-id", &id, "--timeout", "60s"];
                    let first = cluster.run(&line).assert_ok().to_owned();
                    assert_eq!(
                        cluster.run(&line).assert_ok(),
                        first,
                        "a repeated request gets the same answer"
                    );
                    (count, unknown) = (count + 1, unknown + 1);
                }
                // The request had no effect.
                Some(69 | 75) => {}
                _ => panic!("after {} datagrams: {output:?}", attempt.cut),
            }
        }
        if unknown > 0 {
            break;
        }
    }
    assert!(unknown > 0, "no outcome was ever unknown");
    assert_eq!(cluster.get_via("hits", 1), count);

    let line = ["incr", "hits", "--request-id", "999999:1"];
    // The request may have been executed before its session expired.
    cluster.run(&line).assert_error(69, &["session 999999 has expired"]);
    assert_eq!(cluster.get_via("hits", 2), count);
}

/// An increment through a proxy that stops forwarding after some datagrams.
struct Attempt {
    cut: usize,
    process: Process,
    _proxy: Proxy,
    _folder: TempDir,
}

impl Attempt {
    fn start(cluster: &Cluster, node: u64, cut: usize) -> Attempt {
        let proxy = Proxy::start(cluster.address(node), cut);
        let address = proxy.address().to_string();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("cluster.toml");
        let text = fs::read_to_string(cluster.file()).unwrap();
        fs::write(&file, text.replace(cluster.address(node), &address)).unwrap();
        let client = cluster.folder().join("client");
        let mut line = vec!["incr", "hits", "--timeout", "1s", "--via", &address];
        line.extend(["--cluster", path_text(&file), "--identity", path_text(&client)]);
        let process = Process::start(counter_command(line));
        Attempt { cut, process, _proxy: proxy, _folder: folder }
    }
}

/// The request id in the error message.
fn request_id(error: &str) -> String {
    let line = error.lines().last().unwrap();
    assert!(line.contains("incr hits"), "{error}");
    let id = line.rsplit_once("--request-id ").expect(error).1.to_owned();
    assert!(error.contains(&format!("request id {id}\n")), "{error}");
    id
}

#[tokio::test]
async fn requests_have_a_size_limit_and_belong_to_one_client() {
    let cluster = Cluster::started();
    let client = Client::new(cluster.client_config()).unwrap();

    let long = vec![0; COMMAND_MAX + 1];
    let error = client.execute(long.into()).await.unwrap_err();
    let (size, limit) = (COMMAND_MAX as u64 + 1, COMMAND_MAX as u64);
    assert_eq!(error, ClientError::TooLarge { size, limit });
    assert!(error.to_string().contains("exceed the limit of 1048576: split it"), "{error}");

    let session = client.open().await.unwrap();
    let command = |by| {
        let command = counter::CounterCommand::Incr { name: "hits".to_owned(), by };
        postcard::to_stdvec(&command).unwrap().into()
    };
    let first = client.execute_in(session, 1, command(1)).await.unwrap();
    assert_eq!(client.execute_in(session, 1, command(1)).await.unwrap(), first);
    let reused = client.execute_in(session, 1, command(2)).await.unwrap_err();
    let rejection = Rejection::SequenceReused { session, sequence: 1 };
    assert_eq!(reused, ClientError::Rejected(rejection));
    let skipped = client.execute_in(session, 3, command(1)).await.unwrap_err();
    let rejection = Rejection::BadSequence { session, expected: 2, found: 3 };
    assert_eq!(skipped, ClientError::Rejected(rejection));
    client.close().await;

    // Another client cannot use the session.
    let admin = cluster.folder().join("admin");
    let id = format!("{session}:2");
    let line = ["incr", "hits", "--request-id", &id, "--identity", path_text(&admin)];
    cluster.run(&line).assert_error(77, &["belongs to another client"]);
    assert_eq!(cluster.get_via("hits", 3), 1);
}
