//! The probes and the metrics of one run of a node, for its HTTP server and for its handle.

#[cfg(feature = "metrics")]
mod metric_help;
#[cfg(feature = "metrics")]
mod metric_page;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "metrics")]
mod service_metrics;

use std::time::Duration;

use paxos_net::internal::LocalNode;
use paxos_net::{Client, HealthFinding, NodeStatus, Severity, Symptom};
use tokio::time::timeout;

#[cfg(feature = "metrics")]
use self::metrics::Metrics;
use crate::runtime::router::SharedRouter;
use crate::runtime::status;

/// Time limit for the answer of the node to a health check.
pub(crate) const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads the health of a node in its own process.
pub(crate) struct NodeMonitor {
    router: SharedRouter,
    client: Client,
    #[cfg(feature = "metrics")]
    metrics: Metrics,
}

impl NodeMonitor {
    #[cfg_attr(not(feature = "metrics"), allow(unused_variables, reason = "only metrics count"))]
    pub(crate) fn new(router: SharedRouter, client: Client, endpoint: LocalNode) -> Self {
        NodeMonitor {
            #[cfg(feature = "metrics")]
            metrics: Metrics::new(router.clone(), endpoint),
            router,
            client,
        }
    }

    /// Fails if the node does not answer, or has a finding of at least this severity. The text is
    /// fit for any caller.
    pub(crate) async fn probe(&self, severity: Severity) -> Result<(), HealthFinding> {
        let status = self.ask("").await?;
        let mut findings = HealthFinding::of_node(&status);
        findings.retain(|finding| finding.severity >= severity);
        // No other remedy lets such a node serve.
        let stuck = findings.iter().position(HealthFinding::is_stuck_service);
        findings.into_iter().nth(stuck.unwrap_or(0)).map_or(Ok(()), Err)
    }

    /// The figures that this identity may read, in the text format of Prometheus.
    #[cfg(feature = "metrics")]
    pub(crate) async fn metrics_for(&self, identity: &str) -> Result<String, HealthFinding> {
        let status = self.ask(identity).await?;
        Ok(self.metrics.render(&status))
    }

    /// Counts an answer of the HTTP server.
    #[cfg(feature = "http")]
    pub(crate) fn count_response(&self, status: &str) {
        self.metrics.count_response(status);
    }

    /// What this identity may know about the node.
    async fn ask(&self, identity: &str) -> Result<NodeStatus, HealthFinding> {
        let me = self.router.me;
        let Ok(Ok(report)) = timeout(HEALTH_TIMEOUT, self.client.status(me)).await else {
            return Err(HealthFinding::new(Symptom::Down, Some(me), "the node does not answer"));
        };
        // That answer is restricted to what the client of this monitor may know.
        Ok(status::of_node(&self.router, identity, report.status, report.next))
    }
}
