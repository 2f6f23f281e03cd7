//! What a program adds to each node that `serve` or `dev` runs.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use paxos_actors::http::Routes;
use paxos_actors::{NodeBuilder, NodeHandle};
use paxos_core::StateMachine;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cli::system;

/// Time limit for an orderly shutdown. Acknowledged commands are on disk already, so a node that is
/// abandoned after this time loses nothing.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

type NodeOption<S> = Box<dyn Fn(NodeBuilder<S>) -> NodeBuilder<S>>;
type Task = Pin<Box<dyn Future<Output = anyhow::Result<()>>>>;

/// The routes, the options and the tasks of a program.
pub(crate) struct NodeSetup<S> {
    pub(crate) routes: Vec<Routes>,
    pub(crate) options: Vec<NodeOption<S>>,
    pub(crate) tasks: NodeTasks,
}

/// What runs beside each node.
#[derive(Default)]
pub(crate) struct NodeTasks(pub(crate) Vec<Box<dyn Fn(NodeHandle) -> Task>>);

impl<S: StateMachine> NodeSetup<S> {
    pub(crate) fn new() -> Self {
        NodeSetup { routes: Vec::new(), options: Vec::new(), tasks: NodeTasks::default() }
    }

    /// Gives a node the routes of the program, and its options.
    pub(super) fn complete(&self, node: NodeBuilder<S>) -> NodeBuilder<S> {
        let node = self.routes.iter().copied().fold(node, NodeBuilder::routes);
        self.options.iter().fold(node, |node, option| option(node))
    }
}

impl NodeTasks {
    /// Runs the tasks for these nodes until one of them fails or panics.
    pub(super) async fn failure(&self, nodes: &[NodeHandle]) -> anyhow::Error {
        let mut tasks = JoinSet::new();
        for node in nodes {
            for task in &self.0 {
                tasks.spawn_local(task(node.clone()));
            }
        }
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended.unwrap_or_else(|panic| Err(panic.into())) {
                return error.context("a task of the program has failed");
            }
        }
        pending().await
    }
}

/// Adjusts the process for running nodes.
pub(super) fn prepare_process<S: StateMachine>() {
    // Huge pages make a start and large commands faster. With a database, a low peak of memory
    // matters more.
    if S::default().external_state().is_some() {
        system::disable_huge_pages();
    }
    // The usual soft limit of 256 or 1,024 files allows few HTTP connections.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: highest_file_limit(files), ..files }).ok();
}

/// macOS has no hard limit by default, but setrlimit(2) may refuse more than its `OPEN_MAX`.
fn highest_file_limit(files: Rlimit) -> Option<u64> {
    const OPEN_MAX: u64 = 10_240;
    files.maximum.or(files.current.map(|current| current.max(OPEN_MAX)))
}

/// Stops a node in order. Returns false if that takes too long.
pub(super) async fn stop_in_time(node: &NodeHandle) -> bool {
    timeout(SHUTDOWN_TIMEOUT, node.stop()).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_files_rises_to_a_number_that_the_system_accepts() {
        let highest = |current, maximum| highest_file_limit(Rlimit { current, maximum });
        assert_eq!(highest(Some(1024), Some(524_288)), Some(524_288));
        assert_eq!(highest(Some(256), None), Some(10_240));
        assert_eq!(highest(Some(65_536), None), Some(65_536));
        assert_eq!(highest(None, None), None);
    }
}
