//! Moves a running node to the new address of its name, and warns if its host has lost its address.

use std::net::SocketAddr;
use std::time::Duration;

use paxos_net::internal::EndpointSocket;
use tokio::time::sleep;
use tracing::{info, warn};

use super::address_wait::in_thread;
use crate::config::listen_address;
use crate::runtime::router::SharedRouter;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::node";

/// The pause between two checks. Each one resolves the name of the node.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the address of a node until the node stops. `name` is its `host:port`, unless the
/// operator has chosen the address to listen on.
pub(super) fn start(socket: EndpointSocket, name: Option<String>, router: &SharedRouter) {
    if socket.address().is_some_and(listen_address::can_be_lost) {
        router.spawn_task("check of the address", watch(socket, name));
    }
}

async fn watch(socket: EndpointSocket, name: Option<String>) {
    let mut reported = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(address) = socket.address() else { return };
        let problem = check(&socket, address, name.as_deref()).await.err();
        if problem != reported {
            match &problem {
                Some(problem) => warn!(target: LOG_TARGET, "{problem}"),
                None => info!(target: LOG_TARGET, "this node has a usable address again"),
            }
            reported = problem;
        }
    }
}

/// Follows the name. Fails with the reason for which the node cannot be reached.
async fn check(
    socket: &EndpointSocket,
    address: SocketAddr,
    name: Option<&str>,
) -> Result<(), String> {
    if let Some(name) = name
        && let Some(new) = look_up(name.to_owned(), address).await
    {
        let moved = format!("{name} has moved from {address} to {new}");
        socket.move_to(new).map_err(|error| format!("{moved}, which cannot be used: {error}"))?;
        info!(target: LOG_TARGET, "{moved}: this node listens there now");
        return Ok(());
    }
    if !listen_address::is_missing(address) {
        return Ok(());
    }
    let remedy = match name {
        Some(name) => format!("it moves as soon as {name} resolves to an address of this host"),
        None => "if the host has moved, restart the node with its new address".to_owned(),
    };
    Err(format!("this host has lost the address {address}, so the node is unreachable: {remedy}"))
}

/// Without a thread, the next check tries again.
async fn look_up(name: String, address: SocketAddr) -> Option<SocketAddr> {
    in_thread(move || listen_address::successor(&name, address)).await.ok()?
}
