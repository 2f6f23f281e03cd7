//! A link that a peer has opened to this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use paxos_core::internal::{RunAncestry, UpkeepMessage, VersionEnvelope};
use paxos_core::{FrameworkVersion, Message, NodeId};
use quinn::{Connection, RecvStream, SendStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info, warn};

use crate::endpoint::accept::half_open::HalfOpen;
use crate::endpoint::state::Shared;
use crate::legacy;
use crate::transport::addresses::canonical;
use crate::transport::limits::Limits;
use crate::wire::close::{self, Close};
use crate::wire::codec::{Codec, DecodeError};
use crate::wire::frame::{
    self, Ended, FrameReader, PEER_FRAME_MAX, RELAY, RESULT_FRAME_MAX, SNAPSHOTS,
};
use crate::wire::protocol::{Hello, HelloAnswer, PeerRefusal, Relay};
use crate::wire::receipts::{self, ReadBytes};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_net::inbound";

/// Maximum size of a hello, and of the ancestry after it, in bytes.
const HELLO_MAX: usize = 32 << 10;

/// Number of undecodable frames after which a connection is closed.
const UNDECODABLE_MAX: u32 = 2;

/// The connection of a peer after the hello.
struct Inbound {
    shared: Arc<Shared>,
    connection: Connection,
    codec: Codec,
    from: NodeId,
    undecodable: AtomicU32,
    read: Arc<ReadBytes>,
}

/// Serves a connection of the peer `from`, which TLS has authenticated.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    connection: Connection,
    codec: Codec,
    from: NodeId,
    deadline: Instant,
    half_open: HalfOpen,
) {
    let result = timeout_at(deadline, exchange_hello(&shared, &connection, codec, from)).await;
    drop(half_open);
    let read = Arc::<ReadBytes>::default();
    match result {
        Ok(Ok(incarnation)) => shared.peers.register(from, incarnation, &connection, read.clone()),
        Ok(Err(None)) | Err(_) => return Close::NO_HELLO.apply(&connection),
        Ok(Err(Some(refusal))) => {
            warn!(target: LOG_TARGET, %from, "refused: {refusal}");
            // The peer closes the connection after reading the answer. Closing it here first could
            // discard the answer.
            timeout_at(deadline, connection.closed()).await.ok();
            return Close::REFUSED.apply(&connection);
        }
    }
    Limits::raise_for_peer(&connection);
    info!(target: LOG_TARGET, %from, address = %connection.remote_address(), "peer connected");
    let inbound = Inbound { shared, connection, codec, from, undecodable: AtomicU32::new(0), read };
    Arc::new(inbound).run().await;
}

/// Exchanges hellos, and returns the incarnation of the peer. `Err(None)`: no valid hello arrived.
async fn exchange_hello(
    shared: &Shared,
    connection: &Connection,
    codec: Codec,
    from: NodeId,
) -> Result<u64, Option<PeerRefusal>> {
    let (mut send, receive) = connection.accept_bi().await.map_err(|_| None)?;
    let mut reader = FrameReader::new(receive, HELLO_MAX);
    let hello: Hello = codec.decode(&reader.next().await.map_err(|_| None)?).map_err(|_| None)?;
    if FrameworkVersion::negotiate(hello.version).is_none() {
        // No refusal that such a peer can decode has a text, but it prints the reason of a close.
        let reason = legacy::node_is_too_old(hello.version);
        warn!(target: LOG_TARGET, %from, "refused: {reason}");
        Close::TOO_OLD.apply_with(connection, &reason);
        return Err(None);
    }
    let ancestry = read_ancestry(&mut reader, codec).await.ok_or(None)?;
    let incarnation = hello.incarnation;
    let checked = check_hello(&shared.hello, &hello, from)
        .and_then(|()| shared.service.check_ancestry(from, &ancestry));
    let verdict = match checked {
        Ok(()) => {
            let decision = shared.service.check_peer(hello, canonical(connection.remote_address()));
            decision.await.unwrap_or(Err(PeerRefusal::NotReady))
        }
        Err(refusal) => Err(refusal),
    };
    let answer = match &verdict {
        Ok(()) => HelloAnswer::Welcome { hello: shared.hello },
        Err(refusal) => HelloAnswer::Refused(refusal.clone()),
    };
    write_frame(&mut send, codec, &answer).await.ok_or(None)?;
    verdict.map(|()| incarnation).map_err(Some)
}

/// The runs that follow a hello, if it has any. `None`: they are invalid.
async fn read_ancestry(reader: &mut FrameReader, codec: Codec) -> Option<RunAncestry> {
    match reader.next().await {
        Ok(frame) => codec.decode(&frame).ok(),
        Err(Ended::Finished) => Some(RunAncestry::default()),
        Err(_) => None,
    }
}

/// Checks everything that does not depend on the node's stored state.
fn check_hello(ours: &Hello, theirs: &Hello, certified: NodeId) -> Result<(), PeerRefusal> {
    if theirs.cluster != ours.cluster {
        return Err(PeerRefusal::ForeignCluster { ours: ours.cluster, theirs: theirs.cluster });
    }
    if theirs.node != certified {
        return Err(PeerRefusal::WrongNode { certified, claimed: theirs.node });
    }
    if theirs.genesis != ours.genesis {
        return Err(PeerRefusal::OtherGenesis { ours: ours.genesis, theirs: theirs.genesis });
    }
    if theirs.node == ours.node {
        let Hello { node, incarnation, .. } = *ours;
        return Err(PeerRefusal::IdentityTaken { node, incarnation });
    }
    Ok(())
}

/// Writes one frame and finishes the stream.
async fn write_frame(send: &mut SendStream, codec: Codec, answer: &HelloAnswer) -> Option<()> {
    let mut bytes = Vec::new();
    frame::append(&mut bytes, codec, answer, HELLO_MAX).ok()?;
    send.write_all(&bytes).await.ok()?;
    send.finish().ok()
}

impl Inbound {
    async fn run(self: Arc<Self>) {
        let mut lanes = JoinSet::new();
        let own = self.clone();
        lanes.spawn(async move { receipts::send(&own.connection, &own.read).await });
        let ended = loop {
            tokio::select! {
                biased;
                stream = self.connection.accept_uni() => match stream {
                    Ok(stream) => { lanes.spawn(self.clone().read(stream)); }
                    Err(error) => break error,
                },
                datagram = self.connection.read_datagram() => match datagram {
                    Ok(bytes) => self.deliver_messages(&[bytes]),
                    Err(error) => break error,
                },
                Some(_) = lanes.join_next() => {}
            }
        };
        let reason = close::describe(&ended);
        info!(target: LOG_TARGET, from = %self.from, "peer disconnected: {reason}");
        self.shared.peers.unregister(self.from, &self.connection);
    }

    /// Reads one lane to its end.
    async fn read(self: Arc<Self>, mut stream: RecvStream) {
        let mut lane = [0];
        if stream.read_exact(&mut lane).await.is_err() {
            return;
        }
        let frame_max = if lane == [SNAPSHOTS] { RESULT_FRAME_MAX } else { PEER_FRAME_MAX };
        let mut reader = FrameReader::new(stream, frame_max);
        reader.count_into(self.read.clone(), lane[0]);
        loop {
            match reader.batch().await {
                Ok(frames) if lane == [RELAY] => {
                    for relay in self.decode(&frames, |frame| self.codec.decode_frame(frame)) {
                        self.shared.service.relayed(self.from, relay);
                    }
                }
                Ok(mut frames) if lane == [SNAPSHOTS] => {
                    frames.retain(|frame| !self.deliver_large_result(frame));
                    self.deliver_messages(&frames);
                }
                Ok(frames) => self.deliver_messages(&frames),
                Err(Ended::TooLarge(error)) => {
                    self.shared.counts.too_large.warn(&self.from, &error);
                    return Close::TOO_LARGE.apply(&self.connection);
                }
                Err(ended) => {
                    return debug!(target: LOG_TARGET, from = %self.from, "lane ended: {ended:?}");
                }
            }
        }
    }

    fn deliver_messages(&self, frames: &[Bytes]) {
        let messages = self.decode(frames, |frame| {
            self.codec.decode_frame(frame).or_else(|error| {
                let envelope = self.codec.decode::<VersionEnvelope<UpkeepMessage>>(frame);
                envelope.map(|envelope| Message::from(envelope.body)).or(Err(error))
            })
        });
        if !messages.is_empty() {
            self.shared.service.messages(self.from, messages);
        }
    }

    /// Delivers a relay from the lane of snapshots. Returns false for any other frame.
    fn deliver_large_result(&self, frame: &[u8]) -> bool {
        let Ok(envelope) = self.codec.decode::<VersionEnvelope<Relay>>(frame) else { return false };
        self.shared.service.relayed(self.from, envelope.body);
        true
    }

    /// Skips a frame that cannot be decoded. The second one closes the connection.
    fn decode<T>(
        &self,
        frames: &[Bytes],
        decode: impl Fn(&Bytes) -> Result<T, DecodeError>,
    ) -> Vec<T> {
        let mut decoded = Vec::with_capacity(frames.len());
        for frame in frames {
            match decode(frame) {
                Ok(value) => decoded.push(value),
                Err(error) => {
                    self.shared.counts.undecodable.warn(&self.from, &error);
                    let before = self.undecodable.fetch_add(1, Ordering::Relaxed);
                    if before + 1 >= UNDECODABLE_MAX {
                        Close::UNDECODABLE.apply(&self.connection);
                        break;
                    }
                }
            }
        }
        decoded
    }
}
