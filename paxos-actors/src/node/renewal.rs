//! Uses new files in the certificate folder without a restart, and warns before the certificate
//! expires.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use paxos_net::Credentials;
use paxos_net::internal::{EndpointCertificate, HttpsCertificate};
use tokio::time::{Instant, sleep};

use crate::runtime::router::SharedRouter;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::renewal";

/// How often the node reads its certificate folder again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// How often the node warns while its certificate expires soon.
const WARN_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Watches the certificate folder of a node until the node stops.
pub fn start(
    credentials: Credentials,
    certificate: EndpointCertificate,
    https: Option<Arc<HttpsCertificate>>,
    router: &SharedRouter,
) {
    router.spawn_task("renewal of the certificate", watch(credentials, certificate, https));
}

async fn watch(
    mut credentials: Credentials,
    certificate: EndpointCertificate,
    https: Option<Arc<HttpsCertificate>>,
) {
    let mut warn_at = Instant::now();
    while !certificate.is_closed() {
        if Instant::now() >= warn_at
            && let Some(warning) = credentials.expiry_warning(SystemTime::now())
        {
            warn_at = Instant::now() + WARN_INTERVAL;
            let warning =
                warning.with_advice("renew it with `certs renew`, and copy it to this node");
            tracing::warn!(
                target: LOG_TARGET,
                "the certificate of this node {warning}; a restart is not necessary"
            );
        }
        sleep(RELOAD_INTERVAL).await;
        let Some(new) = credentials.reload().await else { continue };
        let replaced = certificate.replace(&new);
        match replaced.and_then(|()| https.as_ref().map_or(Ok(()), |https| https.replace(&new))) {
            Ok(()) => {
                tracing::info!(
                    target: LOG_TARGET,
                    "this node uses the new files in its certificate folder"
                )
            }
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    %error, "the new certificate files cannot be used"
                )
            }
        }
        credentials = new;
        warn_at = Instant::now();
    }
}
