//! The machines and the configuration of a cluster.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use paxos_actors::config::{ClusterFile, NodeSettings, StartError};
use paxos_actors::internal::{Surroundings, spawn_in};
use paxos_actors::{NodeBuilder, NodeConfig, NodeHandle};
use paxos_core::{Membership, NodeId, StateMachine};
use paxos_net::ClientConfig;

use crate::credentials::CLUSTER;
use crate::switch::address_of;

/// The port of all nodes.
const PORT: u16 = 7400;

/// Small, so that the log uses many segments.
const SEGMENT_BYTES: u64 = 64 << 10;

/// Receives each reason for which a node waits to rejoin.
type WaitReport = Box<dyn Fn(&str) + Send + Sync>;

/// The start of a node that may wait for a new life.
type Starting = LocalBoxFuture<'static, Result<NodeHandle, StartError>>;

/// The machines and the configuration of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// The first membership.
    pub genesis: Membership,
    /// The cluster file of all nodes and clients.
    pub file: ClusterFile,
    /// The initial settings of each node.
    pub settings: NodeSettings,
    /// Starts the loop of a node of the service. Its data directory is its folder.
    pub start: fn(Surroundings, NodeConfig, NodeSettings) -> Result<NodeHandle, StartError>,
    /// Starts the loop of a node of the service that may rejoin.
    pub rejoin: fn(Surroundings, NodeConfig, WaitReport) -> Starting,
    /// Whether the service has a database. Each machine then has a real, temporary folder for it.
    pub has_database: bool,
    /// Whether the data directories begin in the oldest format, which the first start raises.
    pub upgrades: bool,
    /// The shortest duration of a sync.
    pub sync_min: Duration,
    /// The longest duration of a normal sync.
    pub sync: Duration,
    /// Whether several syncs in a row sometimes take ten times as long.
    pub slow_syncs: bool,
    /// Whether clocks start at different times and run at 0.5 to 1.5 times the normal rate.
    pub drift: bool,
    /// See [`ClientConfig::patience`].
    pub patience: Duration,
}

impl ClusterSpec {
    /// A new cluster of the service `S`, with accurate clocks and syncs of up to 5 ms. Each member
    /// must have its [`node_address`].
    pub fn of<S: StateMachine>(members: Membership) -> Self {
        let nodes = members.members.keys().map(|node| (*node, node_address(*node))).collect();
        let mut file = ClusterFile::new(CLUSTER, S::NAME, nodes);
        file.log.segment_bytes = SEGMENT_BYTES;
        ClusterSpec {
            genesis: members.with_service(S::NAME, S::VERSION),
            file,
            settings: NodeSettings::default(),
            start: |surroundings, config, settings| {
                let data = config.folder.clone();
                let node = NodeBuilder::<S>::from(config).data_dir(data).settings(settings);
                let started = spawn_in(node, surroundings).now_or_never();
                started.expect("a node with a cluster file starts or fails at once")
            },
            rejoin: |surroundings, config, on_wait| {
                let node = NodeBuilder::<S>::from(config).rejoin().on_rejoin_wait(on_wait);
                Box::pin(spawn_in(node, surroundings))
            },
            has_database: S::default().external_state().is_some(),
            upgrades: false,
            sync_min: Duration::ZERO,
            sync: Duration::from_millis(5),
            slow_syncs: false,
            drift: false,
            patience: ClientConfig::PATIENCE,
        }
    }
}

/// The address of a node, with its port.
pub fn node_address(node: NodeId) -> String {
    format!("{}:{PORT}", address_of(node))
}
