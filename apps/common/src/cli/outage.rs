//! Tells the user of a watcher that the cluster does not answer. A watcher itself only waits.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use paxos_net::Client;
use tokio::time::sleep;

use crate::cli::output::Output;

/// The pause between two checks. Each one takes a round trip to a quorum.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `work`, and writes one message when an outage begins and one when it ends.
pub async fn with_outage_reports<T>(
    client: &Client,
    output: &Output,
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        done = work => done,
        never = report(client, output) => match never {},
    }
}

async fn report(client: &Client, output: &Output) -> Infallible {
    let mut began = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let asked = Instant::now();
        match (client.read_index().await, began) {
            (Err(error), None) => {
                began = Some(asked);
                output.message(format_args!("waiting for the cluster: {}", error.reason()));
            }
            (Ok(_), Some(since)) => {
                began = None;
                let seconds = since.elapsed().as_secs();
                output.message(format_args!("the cluster answers again after {seconds} s"));
            }
            _ => {}
        }
    }
}
