//! Waits for the name and the addresses of a node, which a host may get late at boot.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use paxos_net::internal::BindError;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::config::listen_address::{self, HostAddresses};
use crate::config::start_error::StartError;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait for a name that has only loopback or link-local addresses. Some hosts keep
/// those, and each start of their node takes this long.
const PROVISIONAL_WAIT: Duration = Duration::from_secs(5);

/// Returns the address to listen on: `bind`, or else one of the node's own name. Logs each new
/// reason for waiting, and passes it to `on_wait`.
pub(super) async fn wait(
    addresses: &HostAddresses,
    bind: Option<SocketAddr>,
    http: Option<SocketAddr>,
    limit: Option<Duration>,
    mut on_wait: impl FnMut(&StartError),
) -> Result<SocketAddr, StartError> {
    let began = Instant::now();
    let mut reported = String::new();
    loop {
        let waited = began.elapsed();
        let may_wait = waited < PROVISIONAL_WAIT && limit.is_none_or(|limit| waited < limit);
        let addresses = addresses.clone();
        let checked = in_thread(move || check(&addresses, bind, http, may_wait)).await?;
        let has_time = may_wait || limit.is_none_or(|limit| began.elapsed() < limit);
        let error = match checked {
            Err(error) if error.is_missing_address() && has_time => error,
            result => return result,
        };
        if reported != error.to_string() {
            reported = error.to_string();
            let limit = limit.map(tracing::field::debug);
            tracing::warn!(target: LOG_TARGET, limit, "waiting for the network: {error}");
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

fn check(
    addresses: &HostAddresses,
    bind: Option<SocketAddr>,
    http: Option<SocketAddr>,
    may_wait: bool,
) -> Result<SocketAddr, StartError> {
    http.map_or(Ok(()), listen_address::check_http)?;
    let address = bind.map_or_else(|| addresses.choose(may_wait), Ok)?;
    if listen_address::is_missing(address) {
        return Err(BindError::OtherHost { address }.into());
    }
    Ok(address)
}
