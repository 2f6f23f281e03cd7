//! Support for tests with real nodes.

mod cluster;

use std::net::UdpSocket;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use paxos_net::ClientError;

pub use cluster::Cluster;

/// Loopback addresses with ports that were free at the time of the call. They are below those that
/// the system gives to clients, so that no client takes the port of a node that restarts.
pub fn addresses(count: usize) -> Vec<String> {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let ports = std::iter::from_fn(|| {
        let tried = TRIED.fetch_add(1, Ordering::Relaxed);
        Some(10_000 + std::process::id().wrapping_mul(101).wrapping_add(tried) % 22_000)
    });
    let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    addresses.filter(|address| UdpSocket::bind(address).is_ok()).take(count).collect()
}

/// Waits until a condition holds, for at most 60 s.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let mut checks = tokio::time::interval(Duration::from_millis(20));
    let waiting = async {
        while !holds().await {
            checks.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect(what);
}

/// Repeats a call until the cluster can answer it.
pub async fn answered<T>(mut call: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(ClientError::KeyedOutcomeUnknown(_)) => {}
            Err(error) if error.certainly_not_applied() => {}
            Err(error) => panic!("{error}"),
        }
    }
}
