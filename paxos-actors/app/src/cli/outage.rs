//! Tells a user that the cluster does not answer, and why. A watcher itself only waits, and the
//! error of a call does not know the cause.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use paxos_net::internal::is_timeout;
use paxos_net::{Client, ClientError};
use tokio::time::{sleep, timeout};

use crate::cli::output::Output;

/// The pause between two checks. Each one takes a round trip to a quorum.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// After a timeout, the nodes have this long to name its cause, besides their round trips.
const DIAGNOSIS_TIME: Duration = Duration::from_millis(500);

impl Output {
    /// Runs `work`, and writes one message when an outage of the cluster begins and one when it
    /// ends. A watcher alone waits in silence.
    pub async fn with_outage_reports<T>(
        &self,
        client: &Client,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            done = work => done,
            never = report(client, self) => match never {},
        }
    }
}

/// Adds the finding of a stuck service to an error, if its cause is the timeout of a call.
pub(crate) async fn with_stuck_service(client: &Client, error: anyhow::Error) -> anyhow::Error {
    if !error.downcast_ref::<ClientError>().is_some_and(is_timeout) {
        return error;
    }
    let asking = client.clone().with_timeout(DIAGNOSIS_TIME + 4 * client.round_trip());
    let answers = timeout(2 * asking.timeout(), asking.diagnoses()).await.unwrap_or_default();
    let mut findings = answers.into_values().flatten().flat_map(|details| details.findings);
    match findings.find(|finding| finding.is_stuck_service()) {
        Some(finding) => error.context(format!("{finding}. This call has ended with")),
        None => error,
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
