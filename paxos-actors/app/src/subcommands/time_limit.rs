//! Time limits that follow the speed of the cluster.

use std::time::Duration;

use paxos_net::Client;
use tokio::time::{Instant, sleep, sleep_until};

/// Enough for a few calls in a row, each with a handshake and a quorum round.
const ROUND_TRIPS: u32 = 20;

/// Runs `work` for at most `floor`, or for [`ROUND_TRIPS`] if that is longer. Measures the round
/// trip only once `floor` has passed.
pub(super) async fn within<T>(
    client: &Client,
    floor: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let began = Instant::now();
    let expiry = async {
        sleep(floor).await;
        let round_trip = client.measure_round_trip().await.unwrap_or_default();
        sleep_until(began + ROUND_TRIPS * round_trip).await;
    };
    tokio::select! {
        biased;
        result = work => Some(result),
        () = expiry => None,
    }
}
