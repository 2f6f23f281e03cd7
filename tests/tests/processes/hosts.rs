//! What happens to a node in the life of its host: signals, short certificates, and limits.

use std::io::{Read, Write};
use std::net::TcpStream;

use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Cluster, Machine, until};
use paxos_tests::repetitions;
use rustix::process::Signal;

#[test]
fn a_node_without_a_terminal_continues_after_sighup() {
    let mut cluster = Cluster::init();
    cluster.start(1);
    let mut node = cluster.take(1);
    node.signal(Signal::HUP);
    until("the node reacts", || {
        (node.has_exited() || node.stderr().contains("SIGHUP has no effect")).then_some(())
    });
    node.signal(Signal::TERM);
    assert_eq!(node.wait().code, Some(0));
}

#[test]
fn a_short_certificate_causes_no_warning_while_it_is_new() {
    let mut cluster = Cluster::init();
    cluster.run(&["certs", "renew", "--all", "--days", "1"]).assert_ok();
    cluster.start(1);
    // The other nodes are down, so `doctor` has other complaints.
    let status = until("the node answers", || {
        let status = cluster.run(&["status", "--timeout", "1s"]);
        status.ok().map(|()| status)
    });
    let doctor = cluster.run(&["doctor", "--timeout", "1s"]);
    let log = cluster.node(1).stderr();
    for text in [status.stdout, status.stderr, doctor.stdout, doctor.stderr, log] {
        assert!(!text.contains("expires"), "{text}");
    }
}

/// Whether the HTTP server at this address answers.
fn answers(address: &str) -> bool {
    let Ok(mut stream) = TcpStream::connect(address) else { return false };
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n").is_ok() && stream.read_exact(&mut [0]).is_ok()
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn a_node_with_too_few_threads_names_that_cause_and_does_not_run_in_part() {
    for app in repetitions(["sql", "counter", "disk_kv"]) {
        let mut cluster = Cluster::with_http(app, &["init"]);
        let needed = (1..100).find(|threads_max| {
            cluster.set_machine(1, Machine { threads_max: *threads_max, ..Machine::default() });
            let mut node = cluster.serve(1, &[]);
            let has_exited = until("the node answers or exits", || {
                assert!(!node.stderr().contains("panicked"), "{app}: {}", node.stderr());
                let has_exited = node.has_exited();
                (has_exited || answers(cluster.http_address(1))).then_some(has_exited)
            });
            if has_exited {
                node.wait().assert_error(70, &["too few threads", "TasksMax"]);
            }
            !has_exited
        });
        assert!(needed > Some(1), "{app}: {needed:?}");
    }
}
