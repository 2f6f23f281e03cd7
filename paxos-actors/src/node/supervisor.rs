//! Runs a node for its [`NodeHandle`]: reports its leader and its failure, restarts it after a
//! promotion, and stops it.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use actix_rt::System;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::handle::{HandleEnds, NodeHandle, Order};
use super::running::{Launch, RunningNode};
use crate::config::start_error::StartError;
use crate::runtime::failure::Failure;
use crate::runtime::leadership::Leadership;
use crate::runtime::router::STACK_BYTES;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

/// Time limit for a promoted node to stop, unless its cluster is slow. A call into the service may
/// never return, and then only a new process helps.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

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
    let (handle, ends) = NodeHandle::of(&node);
    actix_rt::spawn(Supervisor { ends, launch: None }.run(node));
    handle
}

fn run_thread(launch: Launch, report: oneshot::Sender<Result<NodeHandle, StartError>>) {
    let system = System::new();
    match system.block_on(RunningNode::start(launch.clone())) {
        Ok(node) => {
            let (handle, ends) = NodeHandle::of(&node);
            // If the caller has gone, the handle is dropped, and that stops the node.
            report.send(Ok(handle)).ok();
            let _until_released = ends.failure.clone();
            system.block_on(Supervisor { ends, launch: Some(launch) }.run(node));
            drop(system);
        }
        Err(error) => {
            drop(system);
            report.send(Err(error)).ok();
        }
    }
}

struct Supervisor {
    ends: HandleEnds,
    /// `None` if the node cannot restart.
    launch: Option<Launch>,
}

impl Supervisor {
    async fn run(self, node: RunningNode) {
        let mut order = self.ends.order.clone();
        tokio::select! {
            biased;
            Ok(_) = order.wait_for(|order| *order == Order::Abort) => {}
            () = self.supervise(node) => {}
        }
        self.report(Failure::Stopped);
        self.ends.client.close_now();
    }

    async fn supervise(&self, mut node: RunningNode) {
        loop {
            let failure = self.watch(&mut node).await;
            self.publish(Leadership::default());
            node = match (failure, &self.launch) {
                (failure @ Failure::Promoted { .. }, Some(launch)) => {
                    match self.restart(node, launch.clone(), failure).await {
                        Ok(node) => node,
                        Err(failure) => return self.report(failure),
                    }
                }
                (failure @ (Failure::Promoted { .. } | Failure::Stopped), _) => {
                    node.transfer_leadership().await;
                    node.release(Some(&self.ends.client)).await;
                    return self.report(failure);
                }
                (failure, _) => {
                    self.report(failure);
                    self.ends.client.close_now();
                    node.graph.actors.router.abort_actors();
                    return node.release(None).await;
                }
            };
        }
    }

    /// Publishes the leader until the node fails or has to stop.
    async fn watch(&self, node: &mut RunningNode) -> Failure {
        let router = node.graph.actors.router.clone();
        let mut reports = router.upkeep.status.subscribe();
        let mut order = self.ends.order.clone();
        loop {
            let leadership = Leadership::of(&reports.borrow_and_update());
            self.publish(leadership);
            tokio::select! {
                biased;
                failure = node.failed() => return failure,
                // The channel closes when the last handle is dropped.
                _ = order.wait_for(|order| *order != Order::Run) => return Failure::Stopped,
                _ = reports.changed() => {}
            }
        }
    }

    async fn restart(
        &self,
        node: RunningNode,
        launch: Launch,
        promoted: Failure,
    ) -> Result<RunningNode, Failure> {
        tracing::info!(target: LOG_TARGET, "restarting: {promoted}");
        node.transfer_leadership().await;
        self.ends.client.detach();
        let launch = launch.at_addresses_of(&node);
        let allowed = RELEASE_TIMEOUT.max(8 * node.graph.actors.router.slot_time());
        timeout(allowed, node.release(None)).await.map_err(|_| promoted)?;
        let node = RunningNode::start(launch).await.map_err(|why| Failure::Restart(why.into()))?;
        self.ends.graph.set_if(node.graph.description.clone(), |_| true);
        self.ends.client.attach(&node.graph.listener.endpoint);
        *self.ends.detector.router.lock() = node.graph.actors.router.clone();
        Ok(node)
    }

    fn publish(&self, leadership: Leadership) {
        self.ends.leadership.set_if(leadership, |present| *present != leadership);
    }

    /// Only the first reason counts.
    fn report(&self, failure: Failure) {
        self.publish(Leadership::default());
        self.ends.failure.set_if(Some(Arc::new(failure)), Option::is_none);
    }
}
