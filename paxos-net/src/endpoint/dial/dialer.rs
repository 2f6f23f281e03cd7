//! Dials a peer until it accepts a connection.
//!
//! A link tries the address in the membership, the one in the cluster file and that of the peer's
//! last connection: machines can move, and the certificate shows where the peer answers.

use std::sync::Arc;
use std::time::Duration;

use paxos_core::FrameworkVersion;
use quinn::Connection;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::debug;

use crate::endpoint::dial::link_state::LinkState;
use crate::endpoint::state::Shared;
use crate::legacy;
use crate::transport::dial::{self, DialError};
use crate::transport::limits::Limits;
use crate::transport::network::Entropy;
use crate::wire::close::Close;
use crate::wire::frame::{self, Ended, FrameReader, FrameTooLarge, PEER_FRAME_MAX};
use crate::wire::protocol::{Hello, HelloAnswer, PeerRefusal};

/// The name of links in the log and in `RUST_LOG`.
pub(super) const LOG_TARGET: &str = "paxos_net::link";

/// While a peer does not answer, a further handshake starts at this interval. QUIC repeats the
/// first packet of a handshake after 300 ms, and then ever more rarely.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(400);

/// A connection that a peer has accepted.
pub(super) struct Dialed {
    pub(super) connection: Connection,
    /// The incarnation of the peer.
    pub(super) incarnation: u64,
    pub(super) version: FrameworkVersion,
}

/// Makes the connections of one link.
pub(super) struct PeerDialer {
    shared: Arc<Shared>,
    state: Arc<LinkState>,
    /// Notified when the peer connects to this node.
    peer_seen: Arc<Notify>,
    backoff: Backoff,
}

impl PeerDialer {
    pub(super) fn new(shared: Arc<Shared>, state: Arc<LinkState>, peer_seen: Arc<Notify>) -> Self {
        PeerDialer { backoff: Backoff::new(&shared.limits), shared, state, peer_seen }
    }

    /// Returns when the peer has accepted a hello. `ready` is the first connection to try.
    pub(super) async fn dial(&mut self, mut ready: Option<Connection>) -> Dialed {
        loop {
            let connection = match ready.take() {
                Some(connection) => connection,
                None => self.connect().await,
            };
            match self.greet(connection).await {
                Ok(dialed) => {
                    *self.state.refusal.lock() = None;
                    return dialed;
                }
                Err(error) => self.report(&error),
            }
            self.pause().await;
        }
    }

    /// Returns the first connection that completes its handshake.
    ///
    /// Invariant: a new handshake cancels no older one. The round trip is not known yet, so an old
    /// handshake may be lost or just slow.
    pub(super) async fn connect(&mut self) -> Connection {
        let mut attempts = JoinSet::new();
        loop {
            attempts.spawn(handshake(self.shared.clone(), self.state.clone()));
            let mut next = Instant::now() + ATTEMPT_INTERVAL;
            loop {
                let error = tokio::select! {
                    biased;
                    Some(Ok(result)) = attempts.join_next() => match result {
                        Ok(connection) => return connection,
                        Err(error) => error,
                    },
                    () = self.peer_seen.notified() => break,
                    () = sleep_until(next) => break,
                };
                self.report(&error);
                if !matches!(error, DialError::Silent { .. } | DialError::Closed { .. }) {
                    next = Instant::now() + self.backoff.next(&self.shared.network.entropy);
                }
            }
        }
    }

    /// Waits before the next dial, unless the peer connects to this node.
    pub(super) async fn pause(&mut self) {
        let pause = self.backoff.next(&self.shared.network.entropy);
        timeout(pause, self.peer_seen.notified()).await.ok();
    }

    pub(super) fn reset_backoff(&mut self) {
        self.backoff = Backoff::new(&self.shared.limits);
    }

    /// Exchanges hellos, and negotiates a version.
    async fn greet(&self, connection: Connection) -> Result<Dialed, DialError> {
        let PeerDialer { shared, state, .. } = self;
        let deadline =
            dial::hello_deadline(&connection, Instant::now() + shared.limits.hello_deadline);
        let address = connection.remote_address().to_string();
        let hello =
            timeout_at(deadline, exchange_hello(shared, state, &connection, &address)).await;
        let hello = hello.map_err(|_| DialError::Silent { address })??;
        let Some(version) = FrameworkVersion::negotiate(hello.version) else {
            // The peer has accepted the connection, so it logs why it ends.
            Close::TOO_OLD.apply_with(&connection, &legacy::node_is_too_old(hello.version));
            return Err(DialError::OldNode(hello.version));
        };
        if shared.peers.is_former_life(state.peer, hello.incarnation) {
            Close::FORMER_LIFE.apply(&connection);
            return Err(DialError::Failed("only a former life of it answers".to_owned()));
        }
        Ok(Dialed { connection, incarnation: hello.incarnation, version })
    }

    fn report(&self, error: &DialError) {
        let peer = self.state.peer;
        debug!(target: LOG_TARGET, to = %peer, "cannot reach the peer: {error}");
        if self.state.connection().is_some() {
            // The old connection may still recover.
            return;
        }
        *self.state.refusal.lock() = error.refusal();
        *self.state.last_error.lock() = Some(format!("cannot reach node {}: {error}", peer.0));
        match error {
            DialError::Refused(refusal) => self.shared.service.refused(peer, refusal.clone()),
            DialError::Closed { .. } => self.shared.service.port_closed(peer),
            _ => {}
        }
    }
}

async fn handshake(shared: Arc<Shared>, state: Arc<LinkState>) -> Result<Connection, DialError> {
    let deadline = Instant::now() + shared.limits.hello_deadline;
    let cluster = shared.hello.cluster;
    let config = shared.certificate.dialing_config();
    let sockets = &shared.network.sockets;
    let addresses = state.addresses();
    dial::connect(&shared.quic, sockets, config, cluster, state.peer, &addresses, deadline).await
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
    let failed = |error: FrameTooLarge| DialError::Failed(error.to_string());
    frame::append(&mut bytes, state.codec, &shared.hello, PEER_FRAME_MAX).map_err(failed)?;
    if let Some(ancestry) = shared.service.ancestry() {
        frame::append(&mut bytes, state.codec, ancestry, PEER_FRAME_MAX).map_err(failed)?;
    }
    if send.write_all(&bytes).await.is_err() || send.finish().is_err() {
        return Err(DialError::from_stream(connection, Ended::Finished, address).await);
    }
    let answer = match FrameReader::new(receive, PEER_FRAME_MAX).next().await {
        Ok(frame) => state.codec.decode::<HelloAnswer>(&frame),
        Err(ended) => return Err(DialError::from_stream(connection, ended, address).await),
    };
    match answer.map_err(|error| DialError::Failed(error.to_string()))? {
        HelloAnswer::Welcome { hello } if hello.genesis != shared.hello.genesis => {
            Err(DialError::Refused(PeerRefusal::OtherGenesis {
                ours: shared.hello.genesis,
                theirs: hello.genesis,
            }))
        }
        HelloAnswer::Welcome { hello } => Ok(hello),
        HelloAnswer::Refused(refusal) => {
            Close::DONE.apply(connection);
            Err(DialError::Refused(refusal))
        }
    }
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
