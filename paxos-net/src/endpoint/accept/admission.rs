//! Decides whether an incoming connection is served, and whether as a peer or as a client.

use std::future::pending;
use std::sync::Arc;

use quinn::{Connection, Incoming};
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::endpoint::accept::half_open::{HalfOpen, HalfOpenCounts};
use crate::endpoint::accept::{client, peer};
use crate::endpoint::state::Shared;
use crate::pki::identity::IdentityRole;
use crate::transport::{dial, tls};
use crate::wire::close::{self, Close};
use crate::wire::codec::{Codec, Protocol};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::endpoint";

/// Accepts connections until the endpoint is closed, and closes those of slow clients.
pub(crate) async fn accept(shared: Arc<Shared>) {
    let half_open = Arc::<HalfOpenCounts>::default();
    loop {
        tokio::select! {
            biased;
            () = shared.clients.queues.exceeded.notified() => shared.clients.shorten_queues(),
            incoming = shared.quic.accept() => match incoming {
                Some(incoming) => admit(&shared, &half_open, incoming),
                None if shared.is_closing() => return,
                // The task in which quinn reads the socket has ended.
                None => return shared.service.task_failed("endpoint"),
            },
        }
    }
}

/// Starts a handshake unless too many are in progress.
fn admit(shared: &Arc<Shared>, half_open: &Arc<HalfOpenCounts>, incoming: Incoming) {
    let limits = &shared.limits;
    let open = half_open.total();
    if (limits.half_open_retry..limits.half_open_max).contains(&open)
        && !incoming.remote_address_validated()
        && incoming.may_retry()
    {
        // A source with a forged address never receives the retry packet, so it does not come back.
        incoming.retry().ok();
        return;
    }
    let source = incoming.remote_address().ip();
    match half_open.add(source, limits.half_open_max, limits.half_open_per_source) {
        Some(guard) => drop(tokio::spawn(serve(shared.clone(), incoming, guard))),
        None => {
            shared.counts.handshakes_refused.warn(&incoming.remote_address(), &"too many at once");
            incoming.refuse();
        }
    }
}

/// Serves an incoming connection from its first packet to its end.
async fn serve(shared: Arc<Shared>, incoming: Incoming, guard: HalfOpen) {
    let from = incoming.remote_address();
    let verifiers = shared.certificate.verifiers();
    let deadline = Instant::now() + shared.limits.hello_deadline;
    let handshake = async { incoming.accept()?.await };
    let connection = match timeout_at(deadline, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) if close::is_abandoned(&error) => {
            return debug!(target: LOG_TARGET, %from, "a handshake was abandoned");
        }
        Ok(Err(error)) => {
            let what = format!("handshake failed: {}", close::describe(&error));
            return shared.counts.handshakes_refused.warn(&from, &what);
        }
        Err(_) => {
            return shared.counts.handshakes_refused.warn(&from, &"handshake not done in time");
        }
    };
    let (protocol, codec, role) = match check_role(&shared, &connection) {
        Ok(allowed) => allowed,
        Err(reason) => {
            shared.counts.roles_refused.warn(&from, &reason);
            return reason.apply(&connection);
        }
    };
    let close_if_distrusted = async {
        tls::distrusted(&connection, verifiers).await;
        Close::DISTRUSTED.apply(&connection);
        // The other future ends because the connection is closed.
        pending().await
    };
    let deadline = dial::hello_deadline(&connection, deadline);
    let own = shared.clone();
    let connection = connection.clone();
    let serving = async {
        match (protocol, role) {
            (Protocol::Peer, IdentityRole::Peer(peer)) => {
                peer::serve(own, connection, codec, peer, deadline, guard).await;
            }
            (_, role) => client::serve(own, connection, codec, role, deadline, guard).await,
        }
    };
    tokio::select! {
        biased;
        () = serving => {}
        () = close_if_distrusted => {}
    }
}

/// Determines the protocol and the role of a connection, and checks that its certificate allows
/// them.
fn check_role(
    shared: &Shared,
    connection: &Connection,
) -> Result<(Protocol, Codec, IdentityRole), Close> {
    let (protocol, codec) = connection
        .handshake_data()
        .and_then(|data| Protocol::of_alpn(&tls::alpn_of(data)?))
        .ok_or(Close::ROLE)?;
    let identity = tls::identity_of(connection).ok_or(Close::NO_IDENTITY)?;
    if !identity.belongs_to(shared.hello.cluster) {
        return Err(Close::FOREIGN);
    }
    if !tls::allows(protocol, &identity.role) {
        let is_monitor = matches!(identity.role, IdentityRole::Monitor(_));
        return Err(if is_monitor { Close::MONITOR } else { Close::ROLE });
    }
    Ok((protocol, codec, identity.role))
}
