//! Limits on everything that a remote node or client could make arbitrarily large.
//!
//! QUIC delays its acknowledgements by 25 ms, also on idle links: immediate ones slow a busy link,
//! and quinn cannot change this on an open connection.

use std::sync::Arc;
use std::time::Duration;

use quinn::{AckFrequencyConfig, Connection, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use serde::{Deserialize, Serialize};

use crate::transport::congestion::CongestionControl;

/// The limits of an endpoint. The fields that a cluster file can set form its section `[limits]`.
///
/// Peers and clients connect to the same port, and the endpoint can distinguish them only after the
/// TLS handshake. So each incoming connection starts with the limits of a client, and they are
/// raised if it belongs to a peer. Settings that cannot change on a live connection (idle timeouts,
/// the window of one stream) have values that suit both. QUIC uses the smaller idle timeout of the
/// two ends, so the dialing side decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// A connection to a peer is closed after this time without packets. Default: 5 s.
    #[serde(skip)]
    pub peer_idle: Duration,
    /// Interval of keep-alive packets on an idle link. Default: 1 s.
    #[serde(skip)]
    pub peer_keep_alive: Duration,
    /// A connection to a client is closed after this time without packets. Default: 30 s.
    #[serde(skip)]
    pub client_idle: Duration,
    /// Interval of a client's keep-alive packets on an idle connection. Default: 10 s.
    #[serde(skip)]
    pub client_keep_alive: Duration,
    /// Time limit for the TLS handshake and the hello together. The hello gets at least six round
    /// trips. Default: 3 s.
    #[serde(skip)]
    pub hello_deadline: Duration,
    /// Time limit for the rest of a request after its first byte. Default: 10 s, enough for the
    /// largest request at 1 Mbit/s.
    #[serde(skip)]
    pub request_deadline: Duration,
    /// If all requests that have arrived in part are larger than this, in bytes, a connection is
    /// closed when its own request exceeds an equal share. With thousands of connections, the total
    /// can reach several times this value. Default: 64 MiB.
    #[serde(skip)]
    pub incomplete_requests_bytes: usize,
    /// With this many handshakes in progress, new sources must first prove their address. Default:
    /// 16.
    #[serde(skip)]
    pub half_open_retry: usize,
    /// With this many handshakes in progress, further ones are refused. Default: 1,024.
    #[serde(skip)]
    pub half_open_max: usize,
    /// Maximum number of handshakes in progress with one source address, so that it cannot keep
    /// others out. Default: 256.
    #[serde(skip)]
    pub half_open_per_source: usize,
    /// Maximum number of connections with one client identity. Default: 8,192, since many programs
    /// may use the same certificate.
    pub connections_per_identity: usize,
    /// Maximum number of requests in progress on one client connection. Further requests are
    /// answered with `Busy`. Default: 1,024.
    pub requests_per_connection: usize,
    /// Maximum size of the responses that wait for one client, in bytes. Before that, results are
    /// postponed: the client repeats their calls. If it reads too slowly and still exceeds the
    /// size, its connection is closed. Default: 16 MiB. Results of more than 512 KiB do not count:
    /// they share another 128 MiB.
    #[serde(skip)]
    pub client_queue_bytes: usize,
    /// Maximum size of the responses that wait for all clients, in bytes. Beyond it, the
    /// connections with the longest queues are closed. Default: 128 MiB.
    #[serde(skip)]
    pub client_queues_bytes: usize,
    /// A connection is closed if its client reads no response for this time although some wait.
    /// Default: 10 s.
    #[serde(skip)]
    pub response_deadline: Duration,
    /// Maximum number of bytes that wait on each of a link's lanes for control messages, relayed
    /// requests and snapshots. Default: 1 MiB.
    pub lane_bytes: usize,
    /// Maximum number of bytes that wait on a link's lane for values. Default: 16 MiB, several full
    /// batches.
    pub values_lane_bytes: usize,
    /// Delay after the first failed dial. It doubles with each further failure. Default: 10 ms.
    #[serde(skip)]
    pub redial_first: Duration,
    /// Maximum delay between two dials. Default: 1 s.
    #[serde(skip)]
    pub redial_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            peer_idle: Duration::from_secs(5),
            peer_keep_alive: Duration::from_secs(1),
            client_idle: Duration::from_secs(30),
            client_keep_alive: Duration::from_secs(10),
            hello_deadline: Duration::from_secs(3),
            request_deadline: Duration::from_secs(10),
            incomplete_requests_bytes: 64 << 20,
            half_open_retry: 16,
            half_open_max: 1024,
            half_open_per_source: 256,
            connections_per_identity: 8192,
            requests_per_connection: 1024,
            client_queue_bytes: 16 << 20,
            client_queues_bytes: 128 << 20,
            response_deadline: Duration::from_secs(10),
            lane_bytes: 1 << 20,
            values_lane_bytes: 16 << 20,
            redial_first: Duration::from_millis(10),
            redial_max: Duration::from_secs(1),
        }
    }
}

const CLIENT_RECEIVE_WINDOW: u32 = 1 << 20;
const CLIENT_SEND_WINDOW: u64 = 4 << 20;
/// Responses that a client has not acknowledged. Thousands of clients can be connected.
const RESPONSE_SEND_WINDOW: u64 = 512 << 10;
/// Invariant: the other lanes cannot fill the windows of a connection, so control messages never
/// wait for them.
const PEER_WINDOW: u32 = PEER_STREAMS * STREAM_RECEIVE_WINDOW;
const STREAM_RECEIVE_WINDOW: u32 = 4 << 20;
const DATAGRAM_BYTES: usize = 64 << 10;

/// The number of unidirectional streams of a link: control, values, relay, snapshots.
pub(crate) const PEER_STREAMS: u32 = 4;

impl Limits {
    /// The transport settings of incoming connections.
    pub(crate) fn incoming(&self, congestion: CongestionControl) -> TransportConfig {
        let mut transport = TransportConfig::default();
        transport
            .congestion_controller_factory(Arc::new(congestion))
            .max_idle_timeout(idle(self.client_idle.max(self.peer_idle)))
            .max_concurrent_bidi_streams(VarInt::from_u32(1))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .stream_receive_window(VarInt::from_u32(STREAM_RECEIVE_WINDOW))
            .receive_window(VarInt::from_u32(CLIENT_RECEIVE_WINDOW))
            .send_window(RESPONSE_SEND_WINDOW)
            .datagram_receive_buffer_size(Some(DATAGRAM_BYTES))
            .datagram_send_buffer_size(DATAGRAM_BYTES)
            .ack_frequency_config(Some(ack_frequency()));
        transport
    }

    /// Raises the limits of an incoming connection that belongs to a peer.
    pub(crate) fn raise_for_peer(connection: &Connection) {
        connection.set_max_concurrent_uni_streams(VarInt::from_u32(PEER_STREAMS));
        connection.set_receive_window(VarInt::from_u32(PEER_WINDOW));
    }

    /// The transport settings of links to peers. The other side opens one stream, for receipts.
    pub(crate) fn link(&self, congestion: CongestionControl) -> TransportConfig {
        let mut transport = TransportConfig::default();
        transport
            .congestion_controller_factory(Arc::new(congestion))
            .max_idle_timeout(idle(self.peer_idle))
            .keep_alive_interval(Some(self.peer_keep_alive))
            // Nodes are usually close to each other. If the first packet is lost because the peer
            // is still starting, this value repeats it three times as fast as the default.
            .initial_rtt(Duration::from_millis(100))
            .max_concurrent_bidi_streams(VarInt::from_u32(0))
            .max_concurrent_uni_streams(VarInt::from_u32(1))
            .stream_receive_window(VarInt::from_u32(CLIENT_RECEIVE_WINDOW))
            .receive_window(VarInt::from_u32(CLIENT_RECEIVE_WINDOW))
            .send_window(PEER_WINDOW.into())
            // Nothing is received, but quinn disables sending datagrams too if the receive buffer
            // is `None`.
            .datagram_receive_buffer_size(Some(DATAGRAM_BYTES))
            .datagram_send_buffer_size(DATAGRAM_BYTES)
            .ack_frequency_config(Some(ack_frequency()));
        transport
    }

    /// The transport settings of a client's connections.
    pub(crate) fn client(&self) -> TransportConfig {
        let mut transport = TransportConfig::default();
        transport
            .congestion_controller_factory(Arc::new(CongestionControl::default()))
            .max_idle_timeout(idle(self.client_idle))
            .keep_alive_interval(Some(self.client_keep_alive))
            .initial_rtt(Duration::from_millis(100))
            .max_concurrent_bidi_streams(VarInt::from_u32(0))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .stream_receive_window(VarInt::from_u32(STREAM_RECEIVE_WINDOW))
            .receive_window(VarInt::from_u32(STREAM_RECEIVE_WINDOW))
            .send_window(CLIENT_SEND_WINDOW)
            .datagram_receive_buffer_size(None)
            .ack_frequency_config(Some(ack_frequency()));
        transport
    }

    /// Applies the settings of the whole server. Connections may migrate to another address:
    /// clients are identified by their sessions, and peers by their certificates.
    pub(crate) fn apply(&self, server: &mut ServerConfig, congestion: CongestionControl) {
        server
            .transport_config(Arc::new(self.incoming(congestion)))
            .migration(true)
            .retry_token_lifetime(Duration::from_secs(15))
            // QUIC does not report the connections that it refuses itself, so at least one always
            // reaches the endpoint, which counts it.
            .max_incoming(self.half_open_max.max(1))
            .incoming_buffer_size(64 << 10)
            .incoming_buffer_size_total(8 << 20);
    }
}

/// Asks the other end to acknowledge every tenth packet, or after at most 25 ms. By default it
/// acknowledges every second packet.
fn ack_frequency() -> AckFrequencyConfig {
    let mut config = AckFrequencyConfig::default();
    config.ack_eliciting_threshold(VarInt::from_u32(9));
    config
}

/// Converts an idle timeout. QUIC reads `None` as "never", so a value that it cannot express
/// becomes the longest possible one.
fn idle(after: Duration) -> Option<IdleTimeout> {
    let longest = IdleTimeout::from(VarInt::from_u32(u32::MAX));
    Some(IdleTimeout::try_from(after).unwrap_or(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g6_every_window_and_stream_count_is_set() {
        let limits = Limits::default();
        let fresh = format!("{:?}", TransportConfig::default());
        assert!(fresh.contains(&format!("receive_window: {}", VarInt::MAX)), "{fresh}");
        let congestion = CongestionControl::default();
        for transport in [limits.incoming(congestion), limits.link(congestion), limits.client()] {
            let text = format!("{transport:?}");
            assert!(!text.contains(&format!("receive_window: {}", VarInt::MAX)), "{text}");
            assert!(!text.contains("max_concurrent_bidi_streams: 100"), "{text}");
            assert!(!text.contains("max_concurrent_uni_streams: 100"), "{text}");
            assert!(!text.contains("stream_receive_window: 1250000"), "{text}");
            assert!(!text.contains("max_idle_timeout: None"), "{text}");
            assert!(!text.contains("ack_frequency_config: None"), "{text}");
        }
    }
}
