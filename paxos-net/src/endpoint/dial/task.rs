//! The task of a link: it dials the peer, writes the lanes, and detects a dead connection.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::NodeId;
use quinn::{Connection, WriteError};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::endpoint::dial::dialer::{Dialed, LOG_TARGET, PeerDialer};
use crate::endpoint::dial::link_state::LinkState;
use crate::endpoint::state::Shared;
use crate::transport::addresses::canonical;
use crate::transport::dial::DialError;
use crate::transport::tls;
use crate::wire::close::{self, Close};
use crate::wire::frame::{LANES, RELAY, SNAPSHOTS, VALUES};
use crate::wire::receipts;

/// If a packet has no answer for this long, and for four round trips, the peer is dialed again.
const SILENCE_MIN: Duration = Duration::from_millis(500);

/// Interval at which a link checks whether packets arrive.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often a closed port is reported while the link is silent. Together, the intervals are longer
/// than the usual time between two packets.
const CLOSED_PORT_REPORTS: u32 = 5;
/// Interval between two of these reports.
const CLOSED_PORT_INTERVAL: Duration = Duration::from_millis(20);

/// Interval at which an open link checks the MTU of its path.
const MTU_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Dials the peer, writes to the connection until it ends, and dials again.
pub(super) async fn keep_dialing(
    shared: Arc<Shared>,
    state: Arc<LinkState>,
    peer_seen: Arc<Notify>,
    mut alive: watch::Receiver<()>,
) {
    let closing = async {
        while !shared.is_closing() {
            peer_seen.notified().await;
        }
    };
    let mut lanes = JoinSet::new();
    tokio::select! {
        biased;
        _ = alive.changed() => {}
        () = closing => {}
        () = stay_connected(&shared, &state, &peer_seen, &mut lanes) => {}
    }
    lanes.shutdown().await;
    if state.disconnect() {
        shared.service.link_changed(state.peer, false);
    }
}

async fn stay_connected(
    shared: &Arc<Shared>,
    state: &Arc<LinkState>,
    peer_seen: &Arc<Notify>,
    lanes: &mut JoinSet<Result<(), WriteError>>,
) {
    let peer = state.peer;
    let mut dialer = PeerDialer::new(shared.clone(), state.clone(), peer_seen.clone());
    let mut replacement = None;
    // Certificates can be replaced during a dial. Such a change must reach the new connection.
    let verifiers = shared.certificate.verifiers();
    while !shared.is_closing() {
        let Dialed { connection, incarnation, version } = dialer.dial(replacement.take()).await;
        let began = Instant::now();
        state.set_connection(&connection, version);
        let address = canonical(connection.remote_address());
        shared.clients.change_addresses(|addresses| addresses.set_reached(peer, address));
        let protocol = version.protocol();
        info!(target: LOG_TARGET, to = %peer, %address, protocol, "link up");
        shared.service.link_changed(peer, true);

        // Each lane has a task, so that a message wakes no other lane.
        for lane in LANES {
            lanes.spawn(write(connection.clone(), state.clone(), lane));
        }
        lanes.spawn(state.clone().send_datagrams(connection.clone()));
        let lingering = state.clone();
        lanes.spawn(async move { lingering.limit_lingering().await });
        lanes.spawn(track_arrivals(connection.clone(), state.clone()));
        let reason = tokio::select! {
            biased;
            reason = wait_for_end(&connection, lanes) => reason,
            reason = wait_for_restart(shared, state, incarnation, peer_seen) => reason,
            () = tls::distrusted(&connection, verifiers.clone()) => Close::DISTRUSTED.to_string(),
            never = watch_mtu(shared, state, address) => never,
            new = examine_while_in_doubt(shared, state, &mut dialer, &connection) => {
                replacement = new;
                match replacement {
                    Some(_) => "the peer answers only on a new connection".to_owned(),
                    None => "its port is closed".to_owned(),
                }
            }
        };
        lanes.shutdown().await;
        state.disconnect();
        info!(target: LOG_TARGET, to = %peer, "link down: {reason}");
        shared.service.link_changed(peer, false);
        *state.last_error.lock() = Some(reason);

        // A lost connection is dialed again immediately, unless connections are lost repeatedly.
        if replacement.is_some() || began.elapsed() > shared.limits.redial_max {
            dialer.reset_backoff();
        } else {
            dialer.pause().await;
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

/// Returns when the peer connects with a higher incarnation, or has rejoined. The connection to its
/// previous process is useless, but the idle timeout would detect that late or never.
async fn wait_for_restart(
    shared: &Shared,
    state: &LinkState,
    incarnation: u64,
    peer_seen: &Notify,
) -> String {
    loop {
        let mut seen = pin!(peer_seen.notified());
        seen.as_mut().enable();
        if shared.peers.has_restarted(state.peer, incarnation) {
            return "the peer has restarted".to_owned();
        }
        if shared.peers.is_former_life(state.peer, incarnation) {
            return "the peer has rejoined".to_owned();
        }
        seen.await;
        state.forget_copies();
    }
}

/// Returns when the connection is dead: with its replacement, or with `None` if the port is closed.
async fn examine_while_in_doubt(
    shared: &Shared,
    state: &LinkState,
    dialer: &mut PeerDialer,
    connection: &Connection,
) -> Option<Connection> {
    let mut doubt = state.is_in_doubt.subscribe();
    loop {
        doubt.wait_for(|is_in_doubt| *is_in_doubt).await.ok();
        tokio::select! {
            biased;
            _ = doubt.wait_for(|is_in_doubt| !is_in_doubt) => {}
            () = wait_for_closed_port(shared, state.peer, connection) => return None,
            new = replace_if_silent(dialer, connection) => return Some(new),
        }
    }
}

/// Returns when the host of the peer reports a closed port, and no more packets arrive.
async fn wait_for_closed_port(shared: &Shared, peer: NodeId, connection: &Connection) {
    shared.network.sockets.closed_port(canonical(connection.remote_address())).await;
    let before = connection.stats().udp_rx.datagrams;
    for _ in 0..CLOSED_PORT_REPORTS {
        shared.service.port_closed(peer);
        sleep(CLOSED_PORT_INTERVAL).await;
        if connection.stats().udp_rx.datagrams != before {
            // A firewall rejects the probes, because they come from another port than the link.
            return pending().await;
        }
    }
}

/// Reports an MTU that has become too small as the last error, for as long as that holds. The link
/// stays open, because it still carries small messages.
async fn watch_mtu<T>(shared: &Shared, state: &LinkState, address: SocketAddr) -> T {
    let error = DialError::SmallMtu(address).to_string();
    loop {
        sleep(MTU_CHECK_INTERVAL).await;
        if shared.network.sockets.carries_quic(address).await {
            state.last_error.lock().take_if(|last| *last == error);
        } else {
            *state.last_error.lock() = Some(error.clone());
        }
    }
}

/// Returns a new connection, if one can be made while this one is silent. During a partition, QUIC
/// doubles the time between its probes, so the old connection would recover seconds too late.
async fn replace_if_silent(dialer: &mut PeerDialer, connection: &Connection) -> Connection {
    let heard = || connection.stats().udp_rx.datagrams;
    // Acknowledgements get no answer.
    let asked = || {
        let sent = connection.stats().frame_tx;
        sent.stream + sent.datagram + sent.ping
    };
    loop {
        let before = heard();
        let sent = asked();
        sleep(SILENCE_CHECK_INTERVAL).await;
        if asked() == sent {
            continue;
        }
        let is_heard = async {
            while heard() == before {
                sleep(SILENCE_CHECK_INTERVAL).await;
            }
        };
        let replacement = async {
            sleep(SILENCE_MIN.max(4 * connection.rtt())).await;
            dialer.connect().await
        };
        tokio::select! {
            biased;
            () = is_heard => {}
            new = replacement => {
                if heard() == before {
                    return new;
                }
                Close::DONE.apply(&new);
            }
        }
    }
}

/// Tells the ledgers what has arrived.
async fn track_arrivals(connection: Connection, state: Arc<LinkState>) -> Result<(), WriteError> {
    receipts::receive(&connection, |arrived| state.on_receipt(arrived)).await;
    // The task of the link notices the end of the connection.
    pending().await
}

/// Writes one lane. If several lanes have data, small messages are sent first and snapshots last.
async fn write(connection: Connection, state: Arc<LinkState>, lane: u8) -> Result<(), WriteError> {
    let mut stream = connection.open_uni().await?;
    let priority = match lane {
        SNAPSHOTS => -1,
        VALUES => 0,
        RELAY => 1,
        _ => 2,
    };
    stream.set_priority(priority).map_err(|_| WriteError::ClosedStream)?;
    stream.write_all(&[lane]).await?;
    // The idle timeout closes the connection if the peer does not answer.
    state.send_queue(lane).drain_into(&mut stream, Duration::MAX).await
}
