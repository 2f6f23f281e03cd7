//! Waits for the name and the addresses of a node, which a host may get late at boot.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use paxos_net::BindError;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::config::NodeConfig;
use crate::config::listen_address;
use crate::config::start_error::StartError;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait for a name that has only loopback or link-local addresses. Some hosts keep
/// those, and each start of their node takes this long.
const PROVISIONAL_WAIT: Duration = Duration::from_secs(5);

/// Returns the address to listen on. Logs each new reason for waiting, and passes it to `on_wait`.
pub(super) async fn wait(
    config: &NodeConfig,
    limit: Duration,
    mut on_wait: impl FnMut(&StartError),
) -> Result<SocketAddr, StartError> {
    let began = Instant::now();
    let mut reported = String::new();
    loop {
        let may_wait = began.elapsed() < PROVISIONAL_WAIT.min(limit);
        let config = config.clone();
        let error = match in_thread(move || check(&config, may_wait)).await? {
            Err(error) if error.is_missing_address() && (may_wait || began.elapsed() < limit) => {
                error
            }
            result => return result,
        };
        if reported != error.to_string() {
            reported = error.to_string();
            tracing::warn!(target: LOG_TARGET, ?limit, "waiting for the network: {error}");
            on_wait(&error);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Runs a lookup. With a blocking task, a silent name server would keep the runtime from stopping.
pub(super) async fn in_thread<T: Send + 'static>(
    lookup: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    let (sender, result) = oneshot::channel();
    let thread = thread::Builder::new().name("lookup".to_owned());
    thread.spawn(move || sender.send(lookup()).ok()).map_err(StartError::no_thread)?;
    result.await.map_err(StartError::no_thread)
}

fn check(config: &NodeConfig, may_wait: bool) -> Result<SocketAddr, StartError> {
    config.address()?;
    config.http.map_or(Ok(()), listen_address::check_http)?;
    let choose = || listen_address::choose(&config.cluster, config.node, may_wait);
    let address = config.bind.map_or_else(choose, Ok)?;
    if listen_address::is_missing(address) {
        return Err(BindError::OtherHost { address }.into());
    }
    Ok(address)
}
