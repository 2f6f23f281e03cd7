//! Makes a node save a snapshot, and waits for it.

use std::time::Duration;

use paxos_core::internal::printable;
use paxos_core::{NodeId, RoleKind, Slot};
use paxos_net::Client;
use paxos_net::internal::measured_timeout;
use tokio::time::{Instant, sleep};

use super::error::{AdminAdvice, AdminError};

/// The interval between two checks whether a node has saved its snapshot.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between two messages that a node is still creating its snapshot.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Learns how far a snapshot or its copy is.
pub trait CopyListener: Send + Sync {
    /// A line about a step or a long wait.
    fn message(&self, text: &str);

    /// A problem that does not prevent the copy.
    fn warning(&self, text: &str);

    /// A step with this many bytes begins. It ends when the result is dropped, which gets the size
    /// of each part until then.
    fn begin_step(&self, step: String, total: Option<u64>) -> Box<dyn Fn(usize) + Send>;

    /// The words for the advice in errors.
    fn advice(&self) -> &'static AdminAdvice;
}

/// Waits until a node has applied every slot below `end`, makes it save a snapshot of them, and
/// waits until that is on disk. Returns the first slot that the newest snapshot does not cover.
///
/// `timeout` does not include the time in which the node creates a snapshot, because a large state
/// can take minutes. If the client has an adaptive timeout, it grows in a slow cluster.
///
/// # Errors
/// If a call fails, or if the snapshot is not saved in time.
pub async fn save_snapshot(
    client: &Client,
    node: NodeId,
    end: Slot,
    mut timeout: Duration,
    listener: &dyn CopyListener,
) -> Result<Slot, AdminError> {
    let began = Instant::now();
    let mut deadline = began + timeout;
    let mut next_message = began + PROGRESS_INTERVAL;
    let mut last_check = began;
    let mut requested = false;
    loop {
        let report = client.status(node).await?;
        let saved = report.status.snapshot_end;
        // A witness rejects the request, so send it immediately. Send it even if the snapshot
        // exists already, because the node then checks for an administrator's certificate.
        let is_witness = !report.hosts.contains(&RoleKind::Learner);
        // A node ignores the request until it has applied its first slot.
        let is_ready = report.next >= end && (report.next > Slot::FIRST || saved >= end);
        if !requested && (is_witness || is_ready) {
            client.take_snapshot(node).await?;
            requested = true;
            deadline = Instant::now() + timeout;
            // Before the request, a node with a database reports a commit, which has no file.
            continue;
        }
        if requested && saved >= end {
            return Ok(saved);
        }
        let now = Instant::now();
        if report.creating_snapshot {
            deadline += now - last_check;
            if now >= next_message {
                next_message = now + PROGRESS_INTERVAL;
                let took = began.elapsed().as_secs();
                listener.message(&format!("node {}: creating a snapshot, {took} s", node.0));
            }
        }
        last_check = now;
        if now >= deadline {
            let longer = measured_timeout(client).await;
            deadline += longer.saturating_sub(timeout);
            timeout = timeout.max(longer);
        }
        if now >= deadline {
            let alarms = alarms_of(client, node).await;
            let why = match report.status.alarms {
                _ if !alarms.is_empty() => &alarms,
                0 => listener.advice().longer_timeout,
                _ => "it has raised an alarm, see its log",
            };
            let text = format!("node {} saved no snapshot in time: {why}", node.0);
            return Err(AdminError::TryAgain(text));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// An error of [`save_snapshot`] as text that names the node once.
pub fn failure_of(node: NodeId, error: &AdminError) -> String {
    match error {
        AdminError::Call(error) => format!("node {}: {}", node.0, error.reason()),
        error => error.to_string(),
    }
}

/// A hook that keeps failing raises no alarm, but also prevents a snapshot.
async fn alarms_of(client: &Client, node: NodeId) -> String {
    let details = client.diagnoses().await.remove(&node).and_then(Result::ok);
    let mut findings = details.iter().flat_map(|details| &details.findings);
    if let Some(stuck) = findings.find(|finding| finding.is_stuck_service()) {
        return printable(&stuck.text);
    }
    let alarms = details.iter().flat_map(|details| &details.alarms);
    alarms.map(printable).collect::<Vec<_>>().join("; ")
}
