//! Uses renewed certificates in long-running clients.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::sleep;

use crate::client::Inner;
use crate::pki::credentials::Credentials;

/// How often a client reads its certificate folder again.
const INTERVAL: Duration = Duration::from_secs(5);

/// Uses new files in the certificate folder for new connections, until the client is dropped.
pub(super) async fn watch(client: Weak<Inner>, mut credentials: Credentials) {
    loop {
        sleep(INTERVAL).await;
        let Some(inner) = client.upgrade() else { return };
        if let Some(new) = credentials.reload().await {
            inner.set_credentials(&new).ok();
            credentials = new;
        }
    }
}
