//! The task of a link: it dials the peer, writes the lanes, and detects a dead connection.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::{FrameworkVersion, NodeId};
use quinn::{Connection, WriteError};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, info};

use crate::endpoint::dial::link_state::LinkState;
use crate::endpoint::state::Shared;
use crate::transport::dial::{self, DialError};
use crate::transport::limits::Limits;
use crate::transport::network::Entropy;
use crate::transport::tls;
use crate::wire::close::{self, Close};
use crate::wire::frame::{
    self, CONTROL, Ended, FrameReader, PEER_FRAME_MAX, RELAY, SNAPSHOTS, VALUES,
};
use crate::wire::protocol::{Hello, HelloAnswer, PeerRefusal};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::link";

/// If the peer connects to this node while a dial has been in progress for longer than this, the
/// dial is restarted.
const DIAL_RESTART_AFTER: Duration = Duration::from_millis(100);

/// How often a closed port is reported while the link is silent. Together, the intervals are longer
/// than the usual time between two packets.
const CLOSED_PORT_REPORTS: u32 = 5;
/// Interval between two of these reports.
const CLOSED_PORT_INTERVAL: Duration = Duration::from_millis(20);

/// Dials the peer, writes to the connection until it ends, and dials again.
pub(super) async fn keep_dialing(
    shared: Arc<Shared>,
    state: Arc<LinkState>,
    peer_seen: Arc<Notify>,
    mut alive: watch::Receiver<()>,
) {
    let peer = state.peer;
    let mut backoff = Backoff::new(&shared.limits);
    while !shared.is_closing() {
        let verifiers = shared.certificate.verifiers();
        let dialed = tokio::select! {
            biased;
            _ = alive.changed() => break,
            dialed = dial(&shared, &state) => dialed,
            () = connected_during_old_dial(&state, &peer_seen) => continue,
        };
        let began = Instant::now();
        *state.refusal.lock() = dialed.as_ref().err().and_then(DialError::refusal);
        let (was_up, reason) = match dialed {
            Ok(Dialed { connection, incarnation, version }) => {
                state.set_connection(&connection, version);
                let address = connection.remote_address();
                shared.clients.change_addresses(|addresses| addresses.set_reached(peer, address));
                let protocol = version.protocol();
                info!(target: LOG_TARGET, to = %peer, %address, protocol, "link up");
                shared.service.link_changed(peer, true);
                // Each lane has a task, so that a message wakes no other lane.
                let mut lanes: JoinSet<_> = [CONTROL, VALUES, RELAY, SNAPSHOTS]
                    .map(|lane| write(connection.clone(), state.clone(), lane))
                    .into_iter()
                    .collect();
                let reason = tokio::select! {
                    biased;
                    _ = alive.changed() => None,
                    reason = wait_for_end(&connection, &mut lanes) => Some(reason),
                    reason = wait_for_restart(&shared, peer, incarnation, &peer_seen) => {
                        Some(reason)
                    }
                    () = tls::distrusted(&connection, verifiers) => {
                        Some(Close::DISTRUSTED.to_string())
                    }
                    reason = wait_for_closed_port(&shared, peer, &connection) => Some(reason),
                };
                lanes.shutdown().await;
                let Some(reason) = reason else { break };
                state.disconnect();
                info!(target: LOG_TARGET, to = %peer, "link down: {reason}");
                shared.service.link_changed(peer, false);
                (true, reason)
            }
            Err(error) => {
                debug!(target: LOG_TARGET, to = %peer, "cannot reach the peer: {error}");
                match &error {
                    DialError::Refused(refusal) => shared.service.refused(peer, refusal.clone()),
                    DialError::Closed { .. } => shared.service.port_closed(peer),
                    _ => {}
                }
                (false, format!("cannot reach node {}: {error}", peer.0))
            }
        };
        *state.last_error.lock() = Some(reason);
        // A lost connection is dialed again immediately, unless connections are lost repeatedly.
        if was_up && began.elapsed() > shared.limits.redial_max {
            backoff = Backoff::new(&shared.limits);
            continue;
        }
        tokio::select! {
            biased;
            _ = alive.changed() => break,
            () = peer_seen.notified() => {}
            () = sleep(backoff.next(&shared.network.entropy)) => {}
        }
    }
    if state.disconnect() {
        shared.service.link_changed(peer, false);
    }
}

/// Returns when the peer connects to this node from a new address, or while a dial has been in
/// progress for some time. The first packets of that dial were probably lost because the peer was
/// not running yet, and QUIC may not repeat them for seconds.
async fn connected_during_old_dial(state: &LinkState, peer_seen: &Notify) {
    let began = Instant::now();
    let addresses = state.addresses();
    loop {
        peer_seen.notified().await;
        if began.elapsed() > DIAL_RESTART_AFTER || state.addresses() != addresses {
            return;
        }
    }
}

/// Returns the reason when the connection or one of its lanes ends.
async fn wait_for_end(
    connection: &Connection,
    lanes: &mut JoinSet<Result<(), WriteError>>,
) -> String {
    tokio::select! {
        biased;
        error = connection.closed() => close::describe(&error),
        Some(Ok(Err(error))) = lanes.join_next() => error.to_string(),
    }
}

/// Returns when the peer connects with a higher incarnation. The connection to its previous process
/// is dead, but the idle timeout would detect that late.
async fn wait_for_restart(
    shared: &Shared,
    peer: NodeId,
    incarnation: u64,
    peer_seen: &Notify,
) -> String {
    loop {
        let mut seen = pin!(peer_seen.notified());
        seen.as_mut().enable();
        if shared.peers.has_restarted(peer, incarnation) {
            return "the peer has restarted".to_owned();
        }
        seen.await;
    }
}

/// Returns when the host of the peer reports a closed port, and no more packets arrive.
async fn wait_for_closed_port(shared: &Shared, peer: NodeId, connection: &Connection) -> String {
    shared.network.sockets.closed_port(connection.remote_address()).await;
    let before = connection.stats().udp_rx.datagrams;
    for _ in 0..CLOSED_PORT_REPORTS {
        shared.service.port_closed(peer);
        sleep(CLOSED_PORT_INTERVAL).await;
        if connection.stats().udp_rx.datagrams != before {
            // A firewall rejects the probes, because they come from another port than the link.
            return pending().await;
        }
    }
    "its port is closed".to_owned()
}

/// A connection that a peer has accepted.
struct Dialed {
    connection: Connection,
    /// The incarnation of the peer.
    incarnation: u64,
    version: FrameworkVersion,
}

/// Dials a peer, and negotiates a version.
async fn dial(shared: &Shared, state: &LinkState) -> Result<Dialed, DialError> {
    let deadline = Instant::now() + shared.limits.hello_deadline;
    let cluster = shared.hello.cluster;
    let config = shared.certificate.dialing_config();
    let sockets = &shared.network.sockets;
    let addresses = state.addresses();
    let connection =
        dial::connect(&shared.quic, sockets, config, cluster, state.peer, &addresses, deadline)
            .await?;
    let address = connection.remote_address().to_string();
    let hello = timeout_at(deadline, exchange_hello(shared, state, &connection, &address)).await;
    let silent = || DialError::Silent { address };
    let hello = hello.map_err(|_| silent())??;
    let too_old = PeerRefusal::Version { ours: shared.hello.version, theirs: hello.version };
    let version = FrameworkVersion::negotiate(hello.version).ok_or(DialError::Refused(too_old))?;
    Ok(Dialed { connection, incarnation: hello.incarnation, version })
}

/// Exchanges hellos, and returns that of the peer. Only after this round trip is it certain
/// that the peer has accepted the connection.
async fn exchange_hello(
    shared: &Shared,
    state: &LinkState,
    connection: &Connection,
    address: &str,
) -> Result<Hello, DialError> {
    let lost = |error| DialError::from_connection(&error, address);
    let (mut send, receive) = connection.open_bi().await.map_err(lost)?;
    let mut bytes = Vec::new();
    frame::append(&mut bytes, state.codec, &shared.hello, PEER_FRAME_MAX)
        .map_err(|error| DialError::Failed(error.to_string()))?;
    if send.write_all(&bytes).await.is_err() || send.finish().is_err() {
        return Err(DialError::from_stream(connection, Ended::Finished, address).await);
    }
    let answer = match FrameReader::new(receive, PEER_FRAME_MAX).next().await {
        Ok(frame) => state.codec.decode::<HelloAnswer>(&frame),
        Err(ended) => return Err(DialError::from_stream(connection, ended, address).await),
    };
    match answer.map_err(|error| DialError::Failed(error.to_string()))? {
        HelloAnswer::Welcome { hello } if hello.genesis != shared.hello.genesis => {
            let (ours, theirs) = (shared.hello.genesis, hello.genesis);
            Err(DialError::Refused(PeerRefusal::OtherGenesis { ours, theirs }))
        }
        HelloAnswer::Welcome { hello } => Ok(hello),
        HelloAnswer::Refused(refusal) => {
            Close::DONE.apply(connection);
            Err(DialError::Refused(refusal))
        }
    }
}

/// Writes one lane. If several lanes have data, small messages are sent first and snapshots last.
async fn write(connection: Connection, state: Arc<LinkState>, lane: u8) -> Result<(), WriteError> {
    let mut stream = connection.open_uni().await?;
    let (outbox, priority) = match lane {
        SNAPSHOTS => (&state.snapshots, -1),
        VALUES => (&state.values, 0),
        RELAY => (&state.relay, 1),
        _ => (&state.control, 1),
    };
    stream.set_priority(priority).map_err(|_| WriteError::ClosedStream)?;
    stream.write_all(&[lane]).await?;
    // The idle timeout closes the connection if the peer does not answer.
    outbox.drain_into(&mut stream, Duration::MAX).await
}

/// The delay between two dials. It doubles up to a limit, and a random part is subtracted, so that
/// nodes that were disconnected together do not dial at the same moment.
struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    fn new(limits: &Limits) -> Self {
        Backoff { next: limits.redial_first, max: limits.redial_max }
    }

    fn next(&mut self, entropy: &Entropy) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.max);
        // Without randomness, the full delay is used.
        let thousandths = entropy.draw().map_or(1000, |random| 500 + random % 501);
        pause * thousandths as u32 / 1000
    }
}
