//! The data of a user's service survives restarts with other programs.

mod framework;
mod service;
mod unreadable_snapshots;

use std::path::Path;

use paxos_actors::{ClusterFile, Node, NodeConfig, NodeId, ReadLevel, StartError, StateMachine};
use paxos_net::{Client, ClientError, Credentials};

use crate::support::until;

async fn start<S: StateMachine>(folder: &Path, node: u64) -> Result<Node<S>, StartError> {
    let file = folder.join("cluster.toml");
    loop {
        match Node::start(NodeConfig::load(&file, NodeId(node), None).unwrap()).await {
            // The port of the previous run is still in use.
            Err(StartError::Bind(_)) => tokio::task::yield_now().await,
            started => return started,
        }
    }
}

async fn propose<S: StateMachine>(
    node: &Node<S>,
    command: S::Command,
) -> Result<S::Reply, ClientError> {
    node.client().execute_as::<S>(&command).await
}

async fn query<S: StateMachine<Query = ()>>(node: &Node<S>) -> Result<S::Answer, ClientError> {
    Ok(node.client().query_as::<S>(&(), ReadLevel::Linearizable).await?.answer)
}

/// Repeats a call until the cluster can answer it.
async fn answered<T>(mut call: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(error) if error.certainly_not_applied() => {}
            Err(error) => panic!("{error}"),
        }
    }
}

fn admin(folder: &Path) -> Client {
    let cluster = ClusterFile::load(&folder.join("cluster.toml")).unwrap();
    Client::new(cluster.client(Credentials::load(&folder.join("admin")).unwrap())).unwrap()
}
