//! Controls a node that runs in the background.

use std::fmt;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use paxos_core::NodeId;
use paxos_net::Client;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::external_detector::ExternalDetector;
use super::ordered_watch::{self, ValueWriter, WatchedValue};
use super::running::RunningNode;
use crate::runtime::failure::Failure;
use crate::runtime::leadership::Leadership;

/// A handle to a node that runs in the background: see
/// [`NodeBuilder::spawn`](crate::NodeBuilder::spawn). Clones can be sent to any thread. The handle,
/// its client and its subscriptions keep working when the node restarts after a promotion.
///
/// The node stops when the last clone is dropped. Call [`stop`](Self::stop) before the program
/// ends, or the other nodes have to detect a failure.
#[derive(Clone)]
#[must_use = "the node stops when its last handle is dropped"]
pub struct NodeHandle(Arc<HandleState>);

struct HandleState {
    id: NodeId,
    address: SocketAddr,
    http_address: Option<SocketAddr>,
    graph: WatchedValue<String>,
    client: Client,
    detector: ExternalDetector,
    order: watch::Sender<Order>,
    leadership: WatchedValue<Leadership>,
    failure: WatchedValue<Option<Arc<Failure>>>,
}

/// What the application asks of a node. A later variant overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Run,
    Stop,
    Abort,
}

/// The other ends of the channels of a handle.
pub(super) struct HandleEnds {
    pub(super) client: Client,
    pub(super) detector: ExternalDetector,
    pub(super) graph: ValueWriter<String>,
    pub(super) order: watch::Receiver<Order>,
    pub(super) leadership: ValueWriter<Leadership>,
    /// Invariant: every clone lives until the node has released its ports and files.
    pub(super) failure: ValueWriter<Option<Arc<Failure>>>,
}

impl NodeHandle {
    pub(super) fn of(node: &RunningNode) -> (Self, HandleEnds) {
        let (order, ordered) = watch::channel(Order::Run);
        let (graph_writer, graph) = ordered_watch::new(node.graph.description.clone());
        let (leadership_writer, leadership) = ordered_watch::new(Leadership::default());
        let (failure_writer, failure) = ordered_watch::new(None);
        let ends = HandleEnds {
            client: node.graph.listener.client.clone(),
            detector: node.external_detector(),
            graph: graph_writer,
            order: ordered,
            leadership: leadership_writer,
            failure: failure_writer,
        };
        let state = HandleState {
            id: node.graph.actors.router.me,
            address: node.graph.listener.address,
            http_address: node.http_address(),
            graph,
            client: ends.client.clone(),
            detector: ends.detector.clone(),
            order,
            leadership,
            failure,
        };
        (NodeHandle(Arc::new(state)), ends)
    }

    /// The id of the node.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// The address on which the node began to listen. A node with a host name follows that name to
    /// a new address.
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// The address on which the node serves HTTP, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.0.http_address
    }

    /// A readable description of the actors and the configuration of the node. It changes when the
    /// node has restarted.
    pub fn graph(&self) -> watch::Receiver<String> {
        self.0.graph.subscribe()
    }

    /// The client of this node: see [`Node::client`](crate::Node::client).
    pub fn client(&self) -> Client {
        self.0.client.clone()
    }

    /// Lets an external failure detector report suspicions to this node. A restart clears them.
    pub fn external_detector(&self) -> ExternalDetector {
        self.0.detector.clone()
    }

    /// The current leader and its changes. A slow reader sees only the newest value. The channel
    /// closes when the node has stopped.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// Starts `task` each time that this node becomes the leader, and cancels it when that
    /// leadership ends. The argument is the [fencing number](Leadership::fencing_number). A task
    /// that returns starts again with the next leadership.
    ///
    /// **The tasks of two nodes can overlap.** A leader that is paused or cut off notices late that
    /// it was replaced, and its commands still reach the new leader. Put the fencing number into
    /// each command and each write to another system, and refuse numbers below the highest one.
    ///
    /// The tasks run on the tokio runtime of the caller. The result completes when the node has
    /// stopped, or with an error when a task panics. No task starts after that.
    /// [`NodeOf::lead`](crate::NodeOf::lead) also takes an async closure that captures values.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn while_leader<F>(&self, task: impl FnMut(u64) -> F + Send + 'static) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        tokio::spawn(during_each_leadership(self.leadership(), task))
    }

    /// Waits until the node does no more work, and returns the reason. That is
    /// [`Failure::Stopped`] if the application has stopped it.
    pub async fn failed(&self) -> Arc<Failure> {
        let mut failure = self.0.failure.subscribe();
        let reported =
            failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        reported.unwrap_or_else(|| Arc::new(Failure::Actor("node")))
    }

    /// Stops the node as [`Node::stop`](crate::Node::stop) does, for all clones. Afterwards its
    /// ports and its data directory are free, also if it has failed before.
    pub async fn stop(&self) {
        self.order(Order::Stop);
        let mut failure = self.0.failure.subscribe();
        while failure.changed().await.is_ok() {}
    }

    /// Stops the node at once, without a transfer of leadership. No acknowledged command is lost.
    pub fn abort(&self) {
        self.order(Order::Abort);
    }

    fn order(&self, order: Order) {
        self.0.order.send_modify(|current| *current = order.max(*current));
    }
}

impl fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the handle of {} at {}", self.0.id, self.0.address)
    }
}

/// Runs a task during each leadership, until the node has stopped.
pub(super) async fn during_each_leadership<F: Future<Output = ()>>(
    mut leadership: watch::Receiver<Leadership>,
    mut task: impl FnMut(u64) -> F,
) {
    while let Some(number) = next_number(&mut leadership).await {
        let work = async {
            task(number).await;
            pending().await
        };
        tokio::select! {
            biased;
            () = end_of(number, &mut leadership) => {}
            () = work => {}
        }
    }
}

/// Waits until the node leads. `None` if it has stopped.
async fn next_number(leadership: &mut watch::Receiver<Leadership>) -> Option<u64> {
    leadership.has_changed().ok()?;
    leadership.wait_for(|state| state.fencing_number.is_some()).await.ok()?.fencing_number
}

async fn end_of(number: u64, leadership: &mut watch::Receiver<Leadership>) {
    leadership.wait_for(|state| state.fencing_number != Some(number)).await.ok();
}
