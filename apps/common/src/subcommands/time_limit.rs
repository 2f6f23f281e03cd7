//! Time limits that follow the speed of the cluster.

use std::time::Duration;

use paxos_net::Client;
use paxos_net::internal::measured_timeout;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cli::app::poll;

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

/// Polls for at most `floor`. With an adaptive timeout, a slow cluster then gets further time.
pub(super) async fn poll_patiently<T>(
    client: &Client,
    floor: Duration,
    attempt: impl AsyncFnMut() -> Option<T>,
) -> Option<T> {
    let expiry = async {
        let began = Instant::now();
        sleep(floor).await;
        // Slow disks show only while they write.
        while let Some(rest) = measured_timeout(client).await.checked_sub(began.elapsed()) {
            sleep(rest).await;
        }
    };
    tokio::select! {
        biased;
        result = poll(Duration::MAX, attempt) => result,
        () = expiry => None,
    }
}
