//! Runs a node for its [`NodeHandle`]: reports its leader and its failure, restarts it after a
//! promotion or a failure of its service, and stops it.
//!
//! A restart renews the whole node, and not only its replica. So a hold still begins only at a
//! start, and each gate has a new incarnation, as if the process had ended.

use std::fmt::Display;
use std::thread;
use std::time::Duration;

use actix_rt::System;
use futures_util::future::BoxFuture;
use paxos_core::{Slot, format_duration};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::handle::{HandleEnds, NodeHandle, Order};
use super::launch::Launch;
use super::running::RunningNode;
use crate::config::start_error::StartError;
use crate::runtime::failure::Failure;
use crate::runtime::leadership::Leadership;
use crate::runtime::router::STACK_BYTES;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

/// Time limit for a node to stop before its restart, unless its cluster is slow. A call into the
/// service may never return, and then only a new process helps.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a restart doubles from the first to the second value, while the service fails
/// in the same slot.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// During a pause of this length, the HTTP port answers with the reason.
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// Starts a node on a new thread.
pub(super) fn spawn(launch: Launch) -> BoxFuture<'static, Result<NodeHandle, StartError>> {
    Box::pin(async move {
        let (report, started) = oneshot::channel();
        let name = format!("node-{}", launch.config.node.0);
        let thread = thread::Builder::new().name(name).stack_size(STACK_BYTES);
        thread.spawn(|| run_thread(launch, report)).map_err(StartError::no_thread)?;
        let panicked = "the node has panicked at its start: read the reason in the log";
        started.await.unwrap_or_else(|_| Err(StartError::Panicked(panicked.to_owned())))
    })
}

/// Takes over a node on the current actix `System`.
pub(super) fn adopt(node: RunningNode) -> NodeHandle {
    let (handle, ends) = NodeHandle::of(&node, None);
    actix_rt::spawn(Supervisor { ends, starter: None }.run(node));
    handle
}

fn run_thread(launch: Launch, mut report: oneshot::Sender<Result<NodeHandle, StartError>>) {
    let system = System::new();
    let mut starter = Starter { launch, pauses: RestartPauses::default() };
    match system.block_on(starter.start(None, report.closed())) {
        Ok(Some(node)) => {
            let (handle, ends) = NodeHandle::of(&node, Some(&starter.launch));
            // If the caller has gone, the handle is dropped, and that stops the node.
            report.send(Ok(handle)).ok();
            let _until_released = ends.failure.clone();
            system.block_on(Supervisor { ends, starter: Some(starter) }.run(node));
            drop(system);
        }
        Ok(None) => {}
        Err(error) => {
            drop(starter);
            drop(system);
            report.send(Err(error)).ok();
        }
    }
}

struct Supervisor {
    ends: HandleEnds,
    /// `None` if the node cannot restart.
    starter: Option<Starter>,
}

/// Starts the runs of one node.
struct Starter {
    launch: Launch,
    pauses: RestartPauses,
}

#[derive(Default)]
struct RestartPauses {
    /// The highest slot in which the service has failed, and the pause after its last failure.
    last: Option<(Slot, Duration)>,
}

impl Supervisor {
    async fn run(mut self, node: RunningNode) {
        let mut order = self.ends.order.clone();
        tokio::select! {
            biased;
            Ok(_) = order.wait_for(|order| *order == Order::Abort) => {}
            () = self.supervise(node) => {}
        }
        self.ends.report(Failure::Stopped);
    }

    async fn supervise(&mut self, mut node: RunningNode) {
        let ends = &self.ends;
        loop {
            let failure = watch(ends, &mut node).await;
            ends.publish(Leadership::default());
            node = match (failure, &mut self.starter) {
                (failure, Some(starter)) if starter.restarts_after(&failure) => {
                    match starter.restart(ends, node, failure).await {
                        Ok(node) => node,
                        Err(failure) => return ends.report(failure),
                    }
                }
                (failure @ (Failure::Promoted { .. } | Failure::Stopped), _) => {
                    node.transfer_leadership().await;
                    node.release(Some(&ends.client)).await;
                    return ends.report(failure);
                }
                (failure, _) => {
                    ends.report(failure);
                    ends.client.close_now();
                    node.graph.actors.router.abort_actors();
                    return node.release(None).await;
                }
            };
        }
    }
}

impl Drop for Supervisor {
    /// Also after a panic in a restart, when calls would otherwise wait for the next run.
    fn drop(&mut self) {
        self.ends.client.close_now();
    }
}

impl Starter {
    fn restarts_after(&self, failure: &Failure) -> bool {
        failure.needs_restart() || (failure.is_of_service() && self.launch.restarts_after_panics())
    }

    /// The error is the reason for which the node stays down.
    async fn restart(
        &mut self,
        ends: &HandleEnds,
        node: RunningNode,
        failure: Failure,
    ) -> Result<RunningNode, Failure> {
        node.pass_addresses_to(&mut self.launch);
        let allowed = RELEASE_TIMEOUT.max(8 * node.graph.actors.router.slot_time());
        let mut pause = None;
        let is_released = if failure.is_of_service() {
            ends.detach(self.reason());
            pause = Some(self.next_pause(&failure));
            ends_within(allowed, node.release_at_once()).await
        } else {
            tracing::info!(target: LOG_TARGET, "restarting: {failure}");
            node.transfer_leadership().await;
            ends.detach("it restarts after its promotion".to_owned());
            ends_within(allowed, node.release(None)).await
        };
        if !is_released {
            return Err(failure);
        }
        let started = self.start(pause, ends.stop_ordered()).await;
        let node = started.map_err(|why| Failure::Restart(why.into()))?.ok_or(Failure::Stopped)?;
        ends.attach(&node);
        Ok(node)
    }

    /// Starts the node after a pause. If it may restart, it repeats that while the service fails in
    /// a slot. Returns `None` if `stopped` completes during a pause.
    async fn start(
        &mut self,
        mut pause: Option<Duration>,
        stopped: impl Future<Output = ()>,
    ) -> Result<Option<RunningNode>, StartError> {
        let mut stopped = std::pin::pin!(stopped);
        loop {
            if let Some(pause) = pause {
                if pause >= LONG_PAUSE {
                    // The start reports the same error.
                    self.launch.serve_wait(self.reason()).ok();
                }
                tokio::select! {
                    biased;
                    () = &mut stopped => return Ok(None),
                    () = sleep(pause) => {}
                }
            }
            match RunningNode::start(self.launch.clone()).await {
                Err(error) if error.is_failure_in_slot() && self.launch.restarts_after_panics() => {
                    pause = Some(self.next_pause(&error));
                }
                started => return started.map(Some),
            }
        }
    }

    /// Logs a failure of the service, and returns the pause before the next start.
    fn next_pause(&mut self, failure: &dyn Display) -> Duration {
        let pause = self.pauses.after_failure_in(self.launch.supervision.call.last_slot());
        tracing::error!(target: LOG_TARGET, "restarting in {}: {failure}", format_duration(pause));
        self.launch.report_service_wait(&self.reason());
        pause
    }

    /// The reason for any caller. It omits the message of the failure, which can quote the state.
    fn reason(&self) -> String {
        let Slot(slot) = self.launch.supervision.call.last_slot();
        format!(
            "it restarts, because its service has failed in or after slot {slot}: if this lasts, \
             read its log, and correct the service"
        )
    }
}

impl RestartPauses {
    /// A failure in a higher slot shows that the earlier ones have completed.
    fn after_failure_in(&mut self, slot: Slot) -> Duration {
        let (_, pause) = *self.last.insert(match self.last {
            Some((highest, pause)) if slot <= highest => (highest, PAUSE_MAX.min(2 * pause)),
            _ => (slot, PAUSE_MIN),
        });
        pause
    }
}

/// Whether a release ends in time. A snapshot in progress blocks this thread until it is written,
/// and that time does not count.
async fn ends_within(limit: Duration, release: impl Future<Output = ()>) -> bool {
    const STEPS: u32 = 100;
    let mut release = std::pin::pin!(release);
    for _ in 0..STEPS {
        if timeout(limit / STEPS, &mut release).await.is_ok() {
            return true;
        }
    }
    false
}

/// Publishes the leader until the node fails or has to stop.
async fn watch(ends: &HandleEnds, node: &mut RunningNode) -> Failure {
    let router = node.graph.actors.router.clone();
    let mut reports = router.upkeep.status.subscribe();
    loop {
        let mut leadership = Leadership::of(&reports.borrow_and_update());
        // A cluster that is forming may never open, so the work of its leader must not begin.
        if leadership.fencing_number.is_some() && router.is_forming() {
            leadership.fencing_number = None;
        }
        ends.publish(leadership);
        tokio::select! {
            biased;
            failure = node.failed() => return failure,
            () = ends.stop_ordered() => return Failure::Stopped,
            _ = reports.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_blocked_thread_does_not_use_up_the_time_of_a_release() {
        let blocked = async {
            tokio::time::advance(10 * RELEASE_TIMEOUT).await;
            sleep(RELEASE_TIMEOUT / 2).await;
        };
        assert!(ends_within(RELEASE_TIMEOUT, blocked).await);
        assert!(!ends_within(RELEASE_TIMEOUT, std::future::pending()).await);
    }

    #[test]
    fn the_pause_doubles_within_a_slot_and_begins_anew_in_a_later_one() {
        let mut pauses = RestartPauses::default();
        let slots = [7, 7, 7, 5, 7, 7, 7, 7, 8, 8];
        let millis = slots.map(|slot| pauses.after_failure_in(Slot(slot)).as_millis());
        assert_eq!(millis, [100, 200, 400, 800, 1600, 3200, 5000, 5000, 100, 200]);
    }
}
