//! Runs complete nodes of a service in virtual time, under faults.

mod deliveries;
mod history;
mod run;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;

use paxos_actors::{Client, ClientOf, DeliveryResult, NodeHandle, NodeOf};
use paxos_core::{Outbox, Random, StateMachine};
use paxos_machines::{CLIENTS_MAX, NODES_MAX};
use serde::de::DeserializeOwned;

use self::deliveries::InjectedFailure;
pub use self::history::OutsideWorld;
use crate::finding::{Finding, expect};
use crate::invariant::Condition;

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
type ClientStep = Rc<dyn for<'a> Fn(&'a Client, &'a mut Random) -> Task<'a>>;
type NodeTask = Rc<dyn Fn(NodeHandle, OutsideWorld) -> Task<'static>>;

/// Checks the service `S` on a cluster under faults, with your clients and leader tasks.
///
/// The nodes are the real actors, with QUIC, TLS and the log. Network, disks and clocks are
/// simulated, and all runs on the thread of the test. So your tasks must use the timers of tokio,
/// and no sockets, files or threads. Call this from a plain `#[test]`, not from an async one.
///
/// Each seed injects faults for at least 10 s of virtual time, and then ends them. A run fails if
/// anything panics, a node stops or raises an alarm, an invariant breaks, an action of
/// [`OutsideWorld::once`] repeats, no command of the clients runs, or the cluster does not recover
/// and [deliver](ClusterCheck::deliver) its effects within 5 minutes.
///
/// A failing run may simulate all those minutes, so it is slower than one that passes. A seed
/// repeats its run exactly, unless tokio chooses at random: in a `select!` without `biased`, or
/// between two tasks that wait for clones of one `watch::Receiver`. Each call of `leadership()`
/// returns a channel of its own.
pub fn cluster<S: StateMachine>() -> ClusterCheck<S> {
    ClusterCheck {
        workload: Workload {
            nodes: 3,
            faults: ClusterFault::ALL.to_vec(),
            clients: Vec::new(),
            identities: BTreeMap::new(),
            node_tasks: Vec::new(),
            outboxes: Vec::new(),
        },
        invariants: Vec::new(),
        goals: Vec::new(),
        seeds: (0..10).collect(),
    }
}

/// The settings of [`cluster()`].
#[must_use = "nothing is checked before `run`"]
pub struct ClusterCheck<S> {
    workload: Workload,
    invariants: Vec<Condition<'static, S>>,
    goals: Vec<Condition<'static, S>>,
    seeds: Vec<u64>,
}

/// The settings that do not depend on the types of the service.
struct Workload {
    nodes: u64,
    faults: Vec<ClusterFault>,
    clients: Vec<ClientStep>,
    /// The identities that the test has chosen, by the number of the client.
    identities: BTreeMap<u64, String>,
    node_tasks: Vec<NodeTask>,
    /// The outboxes that have a handler.
    outboxes: Vec<&'static str>,
}

/// A kind of fault. Half of the faults of single nodes hit the leader. Each lasts up to 2 s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterFault {
    /// A node loses power, and with it its tasks and all data that is not synced.
    Crash,
    /// All nodes lose power at once.
    CrashAll,
    /// A node stands still. Its tasks continue, and it still believes that it leads.
    Pause,
    /// Links between nodes fail, in one or both directions.
    Partition,
    /// Packets are delayed, lost, duplicated and reordered, all the time.
    LossyNetwork,
    /// The disk of a node is full.
    FullDisk,
    /// An operator transfers leadership.
    LeadershipTransfer,
}

impl ClusterFault {
    /// All kinds.
    pub const ALL: &[ClusterFault] = &[
        Self::Crash,
        Self::CrashAll,
        Self::Pause,
        Self::Partition,
        Self::LossyNetwork,
        Self::FullDisk,
        Self::LeadershipTransfer,
    ];
}

impl<S: StateMachine> ClusterCheck<S> {
    /// Sets the number of voters. Default: 3.
    ///
    /// # Panics
    /// Unless it is from 1 to 7.
    #[track_caller]
    pub fn nodes(mut self, nodes: u64) -> Self {
        assert!((1..=NODES_MAX).contains(&nodes), "a cluster has 1 to {NODES_MAX} nodes here");
        self.workload.nodes = nodes;
        self
    }

    /// Sets the kinds of faults. Default: [`ClusterFault::ALL`].
    pub fn faults(mut self, faults: &[ClusterFault]) -> Self {
        self.workload.faults = faults.to_vec();
        self
    }

    /// Adds a client on a host of its own. It repeats `step` for as long as faults occur, with
    /// pauses of up to 100 ms. Its calls can fail, as they do in production.
    ///
    /// # Panics
    /// For more than 16 clients.
    #[track_caller]
    pub fn caller(self, step: impl AsyncFn(&ClientOf<S>, &mut Random) + 'static) -> Self {
        self.client(async move |client, random| {
            step(&client.typed().expect("the cluster runs this service"), random).await;
        })
    }

    /// Like [`caller`](Self::caller), with a client that lacks the types of the service.
    ///
    /// # Panics
    /// For more than 16 clients.
    #[track_caller]
    pub fn client(mut self, step: impl AsyncFn(&Client, &mut Random) + 'static) -> Self {
        let clients = &mut self.workload.clients;
        assert!((clients.len() as u64) < CLIENTS_MAX, "a cluster has {CLIENTS_MAX} clients here");
        let step = Rc::new(step);
        clients.push(Rc::new(move |client, random| {
            let step = step.clone();
            Box::pin(async move { step(client, random).await })
        }));
        self
    }

    /// Adds a task that runs at each start of each node, until that node stops. It is the place to
    /// await [`NodeOf::lead`].
    pub fn task(self, task: impl AsyncFn(NodeOf<S>, OutsideWorld) + 'static) -> Self {
        self.on_node(async move |node, world| {
            task(node.typed().expect("the cluster runs this service"), world).await;
        })
    }

    /// Delivers an outbox on each node, as [`NodeOf::deliver`] does in production.
    ///
    /// While faults occur, some attempts fail before `handler`, and some after it has succeeded. So
    /// it gets repeats, and should pass each effect to a stand-in for the receiver that ignores
    /// them. The run fails unless every effect is delivered or dead after the faults.
    pub fn deliver<E: DeserializeOwned + 'static>(
        mut self,
        outbox: Outbox<E>,
        handler: impl AsyncFn(E, u64) -> DeliveryResult + 'static,
    ) -> Self {
        self.workload.outboxes.push(outbox.name());
        self.task(async move |node, world| {
            let attempt = async |effect, id| {
                let injected = world.history.lock().deliveries.draw_failure();
                if injected != Some(InjectedFailure::BeforeHandler) {
                    let result = handler(effect, id).await;
                    world.history.lock().deliveries.on_result(id, &result);
                    result?;
                }
                injected.map_or(Ok(()), |_| Err("the test kit has injected this failure".into()))
            };
            node.deliver(outbox, &attempt).await;
        })
    }

    /// Like [`task`](Self::task), with a handle that lacks the types of the service.
    pub fn on_node(mut self, task: impl AsyncFn(NodeHandle, OutsideWorld) + 'static) -> Self {
        let task = Rc::new(task);
        self.workload.node_tasks.push(Rc::new(move |node, world| {
            let task = task.clone();
            Box::pin(async move { task(node, world).await })
        }));
        self
    }

    /// Adds a condition that must hold after each slot.
    #[track_caller]
    pub fn invariant(mut self, holds: impl Fn(&S) -> bool + 'static) -> Self {
        self.invariants.push(Condition::new(holds));
        self
    }

    /// Adds a condition that must become true after faults and clients have ended.
    #[track_caller]
    pub fn eventually(mut self, holds: impl Fn(&S) -> bool + 'static) -> Self {
        self.goals.push(Condition::new(holds));
        self
    }

    /// Like [`caller`](Self::caller), with this identity. `client/NAME` and `admin/NAME` get a
    /// certificate and a host. Any other identity, such as `user/NAME`, calls as an HTTP request
    /// does: each step runs within a random node, and is cancelled if that node stops.
    ///
    /// # Panics
    /// For more than 16 clients.
    #[track_caller]
    pub fn caller_as(
        mut self,
        identity: &str,
        step: impl AsyncFn(&ClientOf<S>, &mut Random) + 'static,
    ) -> Self {
        self.workload.identities.insert(self.workload.clients.len() as u64, identity.to_owned());
        self.caller(step)
    }

    /// Sets the seeds, one for each run. Default: `0..10`.
    pub fn seeds(self, seeds: impl IntoIterator<Item = u64>) -> Self {
        ClusterCheck { seeds: seeds.into_iter().collect(), ..self }
    }

    /// Runs all seeds.
    ///
    /// # Panics
    /// With the first finding: what is wrong, the seed, and the last faults and leaders before it.
    #[track_caller]
    pub fn run(self) {
        expect(self.try_run());
    }

    /// Like [`run`](Self::run), but returns the finding.
    ///
    /// # Errors
    /// The first finding.
    ///
    /// # Panics
    /// If there are no seeds, or neither clients nor tasks, so that nothing would be checked.
    #[track_caller]
    pub fn try_run(self) -> Result<(), Finding> {
        let Workload { clients, node_tasks, .. } = &self.workload;
        assert!(clients.len() + node_tasks.len() > 0, "call `caller` or `task` before this");
        assert!(!self.seeds.is_empty(), "there are no seeds");
        self.seeds.iter().try_for_each(|&seed| {
            run::run(&self, seed).map_err(|finding| Finding { seed: Some(seed), ..finding })
        })
    }
}
