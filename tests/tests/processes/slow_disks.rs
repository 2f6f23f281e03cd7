//! HTTP requests to a cluster whose disks all become slow.

use std::fs;
use std::io::read_to_string;

use paxos_tests::processes::{Cluster, Machine};

use crate::http_client::{connect, send};

/// Longer than the time limit of an HTTP request in a fast cluster.
const SYNC_MS: u64 = 5200;

/// The node needs a slow write and a measurement before it raises its limit.
const REQUESTS_MAX: u64 = 20;

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn the_time_limit_of_http_requests_grows_beyond_a_slow_sync() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    for node in 1..=3 {
        cluster.set_machine(node, Machine { sync_delay_ms: 1, ..Machine::default() });
    }
    cluster.start_all();
    let request = "POST /v1/counters/hits/incr";
    assert_eq!(send(cluster.http_address(1), request, "fast", "{}").status, 200);

    fs::write(cluster.slow_file(), SYNC_MS.to_string()).unwrap();
    // Each request has a key of its own, so none can get the reply of an earlier one.
    let succeeds = |key: u64| {
        let header = format!("Idempotency-Key: {key}\r\n");
        let answer = read_to_string(connect(cluster.http_address(1), request, &header, "{}"));
        let answer = answer.unwrap();
        println!("{answer}");
        answer.starts_with("HTTP/1.1 200")
    };
    assert!((0..REQUESTS_MAX).any(succeeds), "no request has outlasted a sync");
}
