//! The one loop of a node: it waits for its data, starts it, reports its leader and its failure,
//! starts it again after a promotion, a failure of its service or a former life, and stops it.
//!
//! A restart renews the whole node, and not only its replica. So a
//! [hold](paxos_core::internal::SlotHold) still begins only at a start, and each
//! [gate](paxos_core::internal::DropGate) has a new incarnation, as if the process had ended.
//!
//! A node restarts when it becomes a voter, so that the new acceptor starts on the same path as
//! after a crash.

use std::fmt::Display;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use actix_rt::System;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use paxos_core::internal::format_duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::handle::{HandleEnds, NodeHandle, Order};
use super::lost_directory::forget_request;
use super::member::MemberSource;
use super::plan::{NodeOrigin, NodePlan};
use super::restarts::RestartPause;
use super::running::RunningNode;
use super::surroundings::Surroundings;
use crate::config::start_error::StartError;
use crate::log::stored_gate::clear_blame;
use crate::runtime::failure::Failure;
use crate::runtime::leadership::Leadership;
use crate::runtime::router::STACK_BYTES;
use crate::runtime::supervision::NodeSupervision;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

/// Time limit for a node to stop before its restart, unless its cluster is slow. A call into the
/// service may never return, and then only a new process helps.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// During a pause of this length, the HTTP port answers with the reason.
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// Runs the loop on a new thread, in the surroundings of this machine.
pub(super) fn spawn(plan: NodePlan) -> BoxFuture<'static, Result<NodeHandle, StartError>> {
    Box::pin(async move {
        let (report, started) = oneshot::channel();
        let name = match &plan.origin {
            NodeOrigin::Files { node, .. } => format!("node-{}", node.0),
            NodeOrigin::Peers { .. } => "node".to_owned(),
        };
        let thread = thread::Builder::new().name(name).stack_size(STACK_BYTES);
        thread.spawn(|| run_thread(plan, report)).map_err(StartError::no_thread)?;
        let panicked = "the node has panicked at its start: read the reason in the log";
        started.await.unwrap_or_else(|_| Err(StartError::Panicked(panicked.to_owned())))
    })
}

/// Runs the loop on the current actix `System`. If the node has its data, the first poll of the
/// result completes it.
pub(super) fn spawn_local(
    plan: NodePlan,
    surroundings: Surroundings,
) -> LocalBoxFuture<'static, Result<NodeHandle, StartError>> {
    Box::pin(async move {
        let (handle, supervisor, node) = Supervisor::start(plan, surroundings).await?;
        actix_rt::spawn(supervisor.run(node));
        Ok(handle)
    })
}

fn run_thread(plan: NodePlan, mut report: oneshot::Sender<Result<NodeHandle, StartError>>) {
    let system = System::new();
    let surroundings = Surroundings::of_machine(plan.network.clone());
    let started = system.block_on(async {
        tokio::select! {
            biased;
            () = report.closed() => None,
            started = Supervisor::start(plan, surroundings) => Some(started),
        }
    });
    match started {
        Some(Ok((handle, supervisor, node))) => {
            // If the caller has gone, the handle is dropped, and that stops the node.
            report.send(Ok(handle)).ok();
            let _until_released = supervisor.ends.failure.clone();
            system.block_on(supervisor.run(node));
            drop(system);
        }
        Some(Err(error)) => {
            drop(system);
            report.send(Err(error)).ok();
        }
        None => {}
    }
}

/// A node that has a handle.
struct Supervisor {
    ends: HandleEnds,
    starter: Starter,
}

/// Starts the runs of one node.
struct Starter {
    plan: Arc<NodePlan>,
    surroundings: Surroundings,
    source: MemberSource,
    supervision: NodeSupervision,
    /// The pause after the last failure of the service.
    pause: Option<RestartPause>,
    /// Whether one of those failures was a panic in this process.
    has_panicked: bool,
}

/// What precedes the next try to start.
enum Remedy {
    None,
    /// The service has failed.
    Pause(RestartPause),
    /// The data cannot be used for this reason, so the node asks for a new life.
    Rejoin(StartError),
}

impl Supervisor {
    async fn start(
        plan: NodePlan,
        surroundings: Surroundings,
    ) -> Result<(NodeHandle, Supervisor, RunningNode), StartError> {
        let plan = Arc::new(plan);
        let pause = plan.process.as_ref().and_then(|process| process.restart.inherited);
        let supervision =
            NodeSupervision { expects_restarts: plan.process.is_some(), ..Default::default() };
        let source = MemberSource::new(plan.clone());
        let mut starter =
            Starter { plan, surroundings, source, supervision, pause, has_panicked: false };
        let node = starter.start(pause.map_or(Remedy::None, Remedy::Pause)).await?;
        let (handle, ends) = NodeHandle::of(&node, starter.supervision.clone());
        Ok((handle, Supervisor { ends, starter }, node))
    }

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
            if matches!(failure, Failure::Stopped) {
                node.transfer_leadership().await;
                node.release(Some(&ends.client)).await;
                return ends.report(failure);
            }
            if !node.restarts_after(&failure) {
                ends.report(failure);
                ends.client.close_now();
                node.graph.actors.router.abort_actors();
                return node.release(None).await;
            }
            node = match self.starter.restart(ends, node, failure).await {
                Ok(node) => node,
                Err(failure) => return ends.report(failure),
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
    /// Tries to start the node, until it runs or needs an operator.
    async fn start(&mut self, mut remedy: Remedy) -> Result<RunningNode, StartError> {
        loop {
            let loss = match remedy {
                Remedy::None => None,
                Remedy::Rejoin(loss) => Some(loss),
                Remedy::Pause(pause) => {
                    self.wait(pause).await;
                    None
                }
            };
            let member = self.source.member(loss, &self.surroundings).await?;
            let data = member.data.clone();
            // If even new data is unusable, each further rejoin would waste a life.
            let may_rejoin = member.settings.rejoins() && !member.has_new_data;
            let may_restart = member.settings.restarts_after_panics();
            let started = RunningNode::start(
                &self.plan,
                member,
                &mut self.surroundings,
                &self.source.reporter,
                self.supervision.clone(),
            );
            remedy = match started.await {
                Ok(node) => {
                    forget_request(&data);
                    self.source.on_started(&node.member);
                    return Ok(node);
                }
                Err(loss) if loss.is_lost_data() && may_rejoin => Remedy::Rejoin(loss),
                Err(error) if error.is_failure_in_slot() && may_restart => {
                    self.after_service_failure(&error, matches!(error, StartError::Panicked(_)))?
                }
                Err(error) => return Err(error),
            };
        }
    }

    /// Ends a run, and starts the next. The error is the reason for which the node stays down.
    async fn restart(
        &mut self,
        ends: &HandleEnds,
        mut node: RunningNode,
        failure: Failure,
    ) -> Result<RunningNode, Failure> {
        let cannot_start = |why: StartError| Failure::Restart(why.into());
        self.source.ports.bind = Some(node.present_address());
        self.source.ports.http = node.http_address();
        self.source.reporter.http = node.http_address();
        let allowed = RELEASE_TIMEOUT.max(8 * node.graph.actors.router.slot_time());
        let remedy = if failure.is_of_service() {
            ends.detach(self.next_pause().reason());
            let is_released = ends_within(allowed, node.release_at_once()).await;
            // A new process ends the threads that still run.
            if !is_released && self.plan.process.is_none() {
                return Err(failure);
            }
            let is_panic = matches!(failure, Failure::Panicked(_));
            self.after_service_failure(&failure, is_panic).map_err(cannot_start)?
        } else if failure.is_former_life() {
            let why = "its data is that of a former life";
            tracing::warn!(target: LOG_TARGET, "restarting: {why}");
            ends.detach(format!("it waits to rejoin, because {why}"));
            if !ends_within(allowed, node.release_at_once()).await {
                return Err(failure);
            }
            Remedy::Rejoin(StartError::Peers(why.to_owned()))
        } else {
            tracing::info!(target: LOG_TARGET, "restarting: {failure}");
            node.transfer_leadership().await;
            // A load balancer already sends requests to a ready learner.
            let socket = node.pause_http().await;
            *self.source.reporter.socket.lock() = socket;
            ends.detach("it restarts after its promotion".to_owned());
            if !ends_within(allowed, node.release(None)).await {
                return Err(failure);
            }
            Remedy::None
        };
        let node = tokio::select! {
            biased;
            () = ends.stop_ordered() => return Err(Failure::Stopped),
            started = self.start(remedy) => started.map_err(cannot_start)?,
        };
        ends.attach(&node);
        Ok(node)
    }

    /// Replaces the process if the node has its own, and otherwise returns the pause before the
    /// next start. The failed run has ended, and has left its
    /// [note](paxos_core::internal::SlotNote) open, as after a crash.
    fn after_service_failure(
        &mut self,
        failure: &dyn Display,
        is_panic: bool,
    ) -> Result<Remedy, StartError> {
        let slot = self.supervision.call.last_slot();
        let is_poisoned = |earlier: RestartPause| earlier.explains(slot, &failure.to_string());
        let is_further_panic = is_panic && std::mem::replace(&mut self.has_panicked, true);
        if self.plan.process.is_none() && is_further_panic && self.pause.is_some_and(is_poisoned) {
            self.clear_blame()?;
            return Err(StartError::Panicked(format!(
                "an earlier panic has broken something outside of the state, such as a static \
                 lock, so only a new process can continue: {failure}"
            )));
        }
        let pause = self.next_pause();
        self.pause = Some(pause);
        let length = format_duration(pause.length);
        tracing::error!(target: LOG_TARGET, "restarting in {length}: {failure}");
        let Some(process) = &self.plan.process else { return Ok(Remedy::Pause(pause)) };
        let error = (process.restart.replace)(pause);
        Err(StartError::Panicked(format!(
            "the program cannot run itself again ({error}): {failure}"
        )))
    }

    fn next_pause(&self) -> RestartPause {
        RestartPause::after(self.pause, self.supervision.call.last_slot())
    }

    /// The next process would otherwise [hold](paxos_core::internal::SlotHold) the slot, and agree
    /// to the drop of a valid command.
    fn clear_blame(&mut self) -> Result<(), StartError> {
        let environment = (self.surroundings.open)(&self.plan.folder, &self.plan.data_directory())?;
        let Some(mut disk) = environment.disk.for_replica() else { return Ok(()) };
        Ok(clear_blame(&mut *disk)?)
    }

    async fn wait(&self, pause: RestartPause) {
        let reporter = &self.source.reporter;
        reporter.announce_service_wait(&pause.reason());
        if pause.length >= LONG_PAUSE {
            // The start reports the same error.
            reporter.serve(pause.reason()).ok();
        }
        sleep(pause.length).await;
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

/// Publishes the leader and the end of the outboxes, until the node fails or has to stop.
async fn watch(ends: &HandleEnds, node: &mut RunningNode) -> Failure {
    let router = node.graph.actors.router.clone();
    let mut reports = router.upkeep.status.subscribe();
    let outboxes = node.service.actor.map(|actor| actor.outboxes).unwrap_or_default();
    let mut warnings = std::pin::pin!(ends.handlers.warn_of_missing(outboxes));
    loop {
        let mut leadership = Leadership::of(&reports.borrow_and_update());
        // A cluster that is forming may never open, so the work of its leader must not begin.
        if leadership.fencing_number.is_some() && router.is_forming() {
            leadership.fencing_number = None;
        }
        ends.publish(leadership);
        let replica = reports.borrow().replica;
        ends.publish_outbox_end(replica.map_or(0, |replica| replica.pending.outbox_end));
        tokio::select! {
            biased;
            failure = node.failed() => return failure,
            () = ends.stop_ordered() => return Failure::Stopped,
            _ = reports.changed() => {}
            () = &mut warnings, if leadership.fencing_number.is_some() => {}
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
}
