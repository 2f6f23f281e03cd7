//! The cluster under test: local nodes, or the one from the command line.

use std::time::Duration;

use paxos_app::internal::{Children, Layout, PolicyOptions};
use paxos_app::options::Common;
use paxos_core::StateMachine;
use paxos_net::ClientConfig;

/// Timeout for the first election in a cluster that the command starts.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster under test. Dropping it stops the nodes that it started.
pub struct TestCluster {
    /// The nodes, if the command started them.
    pub children: Option<Children>,
    /// The configuration of a client, with the timeout from the command line.
    pub config: ClientConfig,
}

impl TestCluster {
    /// The cluster that `--cluster` names. Without this option, starts three nodes of this program
    /// and waits until they have a leader. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the cluster file or a certificate is invalid, or if the nodes do not start.
    pub async fn open<S: StateMachine>(
        common: &Common,
        policy: &PolicyOptions,
    ) -> anyhow::Result<TestCluster> {
        Self::open_with::<S>(common, policy, Layout::THREE_VOTERS).await
    }

    /// Like [`TestCluster::open`], with other nodes than three voters.
    pub(crate) async fn open_with<S: StateMachine>(
        common: &Common,
        policy: &PolicyOptions,
        layout: Layout,
    ) -> anyhow::Result<TestCluster> {
        if common.names_cluster() {
            return Ok(TestCluster { children: None, config: common.client_config()? });
        }
        let program = std::env::current_exe()?;
        let children = Children::start::<S>(program, layout, policy.preset()).await?;
        children.leader_within(ELECTION_TIMEOUT).await?;
        let config = ClientConfig { timeout: common.timeout, ..children.client_config()? };
        Ok(TestCluster { children: Some(children), config })
    }
}
