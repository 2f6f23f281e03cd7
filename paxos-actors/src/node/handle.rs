//! Controls a node that runs in the background.

use std::fmt;
use std::future::pending;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{NodeId, Slot};
use paxos_net::{Client, ClientError, Credentials, HealthFinding, Severity, Symptom};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::admin::{self, AdminError, ClusterAdmin};
use super::config::NodeConfig;
use super::delivery::handlers::OutboxHandlers;
use super::external_detector::ExternalDetector;
use super::ordered_watch::{self, ValueWriter, WatchedValue};
use super::running::RunningNode;
use crate::monitor::NodeMonitor;
use crate::runtime::failure::Failure;
use crate::runtime::leadership::Leadership;
use crate::runtime::service::AnyService;
use crate::runtime::supervision::NodeSupervision;

/// A handle to a node that runs in the background: see
/// [`NodeBuilder::spawn`](crate::NodeBuilder::spawn). Clones can be sent to any thread. The handle,
/// its client and its subscriptions keep working when the node restarts, after a promotion or
/// [a panic](crate::NodeBuilder::restart_after_panics).
///
/// The node stops when the last clone is dropped. Call [`stop`](Self::stop) before the program
/// ends, or the other nodes have to detect a failure.
#[derive(Clone)]
#[must_use = "the node stops when its last handle is dropped"]
pub struct NodeHandle {
    state: Arc<HandleState>,
    client: Client,
}

struct HandleState {
    config: NodeConfig,
    /// `None` if the node has a list of peers.
    cluster_file: Option<PathBuf>,
    service: AnyService,
    address: SocketAddr,
    http_address: Option<SocketAddr>,
    graph: WatchedValue<String>,
    detector: ExternalDetector,
    monitor: CurrentMonitor,
    supervision: NodeSupervision,
    order: watch::Sender<Order>,
    leadership: WatchedValue<Leadership>,
    outbox_end: WatchedValue<u64>,
    handlers: OutboxHandlers,
    failure: WatchedValue<Option<Arc<Failure>>>,
}

/// The monitor of the present run, or the reason why there is none.
type CurrentMonitor = Arc<Mutex<Result<Arc<NodeMonitor>, String>>>;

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
    detector: ExternalDetector,
    monitor: CurrentMonitor,
    graph: ValueWriter<String>,
    pub(super) order: watch::Receiver<Order>,
    leadership: ValueWriter<Leadership>,
    outbox_end: ValueWriter<u64>,
    pub(super) handlers: OutboxHandlers,
    /// Invariant: every clone lives until the node has released its ports and files.
    pub(super) failure: ValueWriter<Option<Arc<Failure>>>,
}

impl NodeHandle {
    pub(super) fn of(node: &RunningNode, supervision: NodeSupervision) -> (Self, HandleEnds) {
        let (order, ordered) = watch::channel(Order::Run);
        let (graph_writer, graph) = ordered_watch::new(node.graph.description.clone());
        let (leadership_writer, leadership) = ordered_watch::new(Leadership::default());
        let (outbox_end_writer, outbox_end) = ordered_watch::new(0);
        let (failure_writer, failure) = ordered_watch::new(None);
        let ends = HandleEnds {
            client: node.graph.listener.client.clone(),
            detector: node.external_detector(),
            monitor: Arc::new(Mutex::new(Ok(node.monitor.clone()))),
            graph: graph_writer,
            order: ordered,
            leadership: leadership_writer,
            outbox_end: outbox_end_writer,
            handlers: OutboxHandlers::default(),
            failure: failure_writer,
        };
        let state = HandleState {
            config: node.member.config.clone(),
            cluster_file: node.member.cluster_file.clone(),
            service: node.service,
            address: node.graph.listener.address,
            http_address: node.http_address(),
            graph,
            detector: ends.detector.clone(),
            monitor: ends.monitor.clone(),
            supervision,
            order,
            leadership,
            outbox_end,
            handlers: ends.handlers.clone(),
            failure,
        };
        (NodeHandle { state: Arc::new(state), client: ends.client.clone() }, ends)
    }

    /// The id of the node.
    pub fn id(&self) -> NodeId {
        self.state.config.node
    }

    /// The address on which the node began to listen. A node with a host name follows that name to
    /// a new address.
    pub fn address(&self) -> SocketAddr {
        self.state.address
    }

    /// The address on which the node serves HTTP, if it does.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.state.http_address
    }

    /// A readable description of the actors and the configuration of the node. It changes when the
    /// node has restarted.
    #[doc(hidden)]
    pub fn graph(&self) -> watch::Receiver<String> {
        self.state.graph.subscribe()
    }

    /// A client of this node for the application that runs it. It needs no network, and works until
    /// the node stops. Its clones can be sent to other threads.
    ///
    /// At every node, the state machine sees it with the identity `app`. So if an application
    /// repeats a command of [`Client::execute_once_as`] at another node, it does not run again.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Sets the [timeout](Client::with_timeout) of the client of this clone, and of its later
    /// clones. Default: 5 s. A call that should outlast the drop of a command needs more than two
    /// starts of the node.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        NodeHandle { client: self.client.with_timeout(timeout), ..self }
    }

    /// Checks that the node can serve, as its `/readyz` does. The answer takes at most 2 s.
    ///
    /// # Errors
    /// The most severe finding. Its text has no data of the service or its callers. If it has
    /// [`Severity::Stuck`], the process should end, so a `/livez` of the application should fail.
    pub async fn readiness(&self) -> Result<(), HealthFinding> {
        self.monitor()?.probe(Severity::Unready).await
    }

    /// The figures of the node in the text format of Prometheus, as its `/metrics` has them. A
    /// restart of the node resets its counters.
    ///
    /// # Errors
    /// If the node restarts, has stopped, or does not answer within 2 s.
    #[cfg(feature = "metrics")]
    pub async fn metrics(&self) -> Result<String, HealthFinding> {
        self.monitor()?.metrics_for("").await
    }

    /// Changes the members of the cluster with the certificate of an admin, such as that of
    /// [`ClusterSecret::admin`](crate::client::ClusterSecret::admin). Call it within a tokio
    /// runtime.
    ///
    /// # Errors
    /// If the certificate belongs to another cluster, or if no socket can be opened.
    pub fn admin(&self, credentials: Credentials) -> Result<ClusterAdmin, ClientError> {
        ClusterAdmin::of_node(
            &self.state.config,
            &self.client,
            credentials,
            self.state.cluster_file.clone(),
        )
    }

    /// Writes a backup into a new or empty folder, as the command `backup` does. It has every
    /// command that was acknowledged before this call. Returns its last slot.
    ///
    /// The state comes from this node, so it needs no certificate, and a witness cannot do it. The
    /// work has a thread of its own. Dropping the future ends it, and removes the unfinished files.
    ///
    /// # Errors
    /// If the folder is not empty, if no quorum answers, if the service is stuck, or if the disk
    /// fails.
    pub async fn backup(&self, folder: impl AsRef<Path>) -> Result<Slot, AdminError> {
        if let Some(stuck) = self.readiness().await.err().filter(HealthFinding::is_stuck_service) {
            return Err(AdminError::TryAgain(stuck.to_string()));
        }
        let HandleState { config, service, .. } = &*self.state;
        admin::backup::of_node(config, *service, &self.client, folder.as_ref()).await
    }

    /// Lets an external failure detector report suspicions to this node. A restart clears them.
    pub fn external_detector(&self) -> ExternalDetector {
        self.state.detector.clone()
    }

    /// The current leader and its changes. A slow reader sees only the newest value. The channel
    /// closes when the node has stopped.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.state.leadership.subscribe()
    }

    /// It changes when the replica of this node has new effects that may be delivered.
    pub(super) fn outbox_end(&self) -> watch::Receiver<u64> {
        self.state.outbox_end.subscribe()
    }

    pub(super) fn outbox_handlers(&self) -> &OutboxHandlers {
        &self.state.handlers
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
        let mut failure = self.state.failure.subscribe();
        let reported =
            failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        reported.unwrap_or_else(|| Arc::new(Failure::Actor("node")))
    }

    /// Stops the node, for all clones. It transfers leadership if it leads, closes its connections,
    /// and writes all queued records. Afterwards its ports and its data directory are free, also if
    /// it has failed before.
    ///
    /// It waits for a call into the service that does not return, and logs that call. To limit the
    /// wait, use `tokio::time::timeout`, and then [`abort`](Self::abort).
    pub async fn stop(&self) {
        self.order(Order::Stop);
        let mut failure = self.state.failure.subscribe();
        while failure.changed().await.is_ok() {}
    }

    /// Stops the node at once, without a transfer of leadership. No acknowledged command is lost.
    pub fn abort(&self) {
        self.order(Order::Abort);
    }

    fn monitor(&self) -> Result<Arc<NodeMonitor>, HealthFinding> {
        if let Some(call) = &*self.state.supervision.blocked_start.lock() {
            return Err(call.finding(self.id()));
        }
        let current = self.state.monitor.lock().clone();
        current.map_err(|why| HealthFinding::new(Symptom::Down, Some(self.id()), why))
    }

    fn order(&self, order: Order) {
        self.state.order.send_modify(|current| *current = order.max(*current));
    }
}

impl HandleEnds {
    /// Completes when the application stops the node, or has dropped its last handle.
    pub(super) async fn stop_ordered(&self) {
        self.order.clone().wait_for(|order| *order != Order::Run).await.ok();
    }

    /// The node is about to restart for this reason. Calls wait for the next run.
    pub(super) fn detach(&self, why: String) {
        *self.monitor.lock() = Err(why);
        self.client.detach();
    }

    /// The handle continues with this run.
    pub(super) fn attach(&self, node: &RunningNode) {
        self.graph.set_if(node.graph.description.clone(), |_| true);
        self.client.attach(&node.graph.listener.endpoint);
        *self.detector.router.lock() = node.graph.actors.router.clone();
        *self.monitor.lock() = Ok(node.monitor.clone());
    }

    pub(super) fn publish(&self, leadership: Leadership) {
        self.leadership.set_if(leadership, |present| *present != leadership);
    }

    pub(super) fn publish_outbox_end(&self, end: u64) {
        self.outbox_end.set_if(end, |present| *present != end);
    }

    /// The node does no more work. Only the first reason counts.
    pub(super) fn report(&self, failure: Failure) {
        self.publish(Leadership::default());
        *self.monitor.lock() = Err("it has stopped".to_owned());
        self.failure.set_if(Some(Arc::new(failure)), Option::is_none);
    }
}

impl fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the handle of {} at {}", self.id(), self.address())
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
