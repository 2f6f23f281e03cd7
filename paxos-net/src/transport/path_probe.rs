//! Finds a path whose MTU is too small for QUIC, also if no router reports it.
//!
//! A handshake needs datagrams of 1,200 bytes, so such a path looks like a firewall. A probe is a
//! packet of any size for a reserved connection id. A node answers it with a stateless reset, which
//! is smaller than the probe and limited in rate (RFC 9000, section 10.3).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use quinn::udp::UdpSocketState;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid};
use tokio::time::sleep;

/// The connection id of probes.
const PROBE_ID: [u8; 8] = *b"mtuprobe";

/// The first byte of a packet with a short header.
const SHORT_HEADER: u8 = 0x40;

const SMALL_BYTES: usize = 64;

/// The UDP payload that every path of QUIC must carry (RFC 9000, section 14).
const LARGE_BYTES: usize = 1200;

/// Interval between two probes. It exceeds the interval between two resets of a node.
const INTERVAL: Duration = Duration::from_millis(20);

/// The same, while the node answers nothing.
const SILENT_INTERVAL: Duration = Duration::from_millis(200);

/// The MTU is too small if this many small probes get an answer, and no large one between them.
const ANSWERS_MIN: usize = 10;

/// Without a result after this many pairs of probes, the node counts as silent again.
const PAIRS_MAX: usize = 50;

/// The connection ids of a node, and the one of probes.
pub(crate) struct WithProbeId<G>(pub(crate) G);

impl<G: ConnectionIdGenerator> ConnectionIdGenerator for WithProbeId<G> {
    fn generate_cid(&mut self) -> ConnectionId {
        self.0.generate_cid()
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if id[..] == PROBE_ID { Ok(()) } else { self.0.validate(id) }
    }

    fn cid_len(&self) -> usize {
        self.0.cid_len()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        self.0.cid_lifetime()
    }
}

/// The smallest MTU with which QUIC reaches an address: 1,228 for IPv4, and 1,248 for IPv6.
pub fn required_mtu(address: SocketAddr) -> u32 {
    let headers = if address.ip().to_canonical().is_ipv4() { 28 } else { 48 };
    LARGE_BYTES as u32 + headers
}

/// Whether large probes reach a node that answers small ones. `connect` opens a socket to the node.
pub(super) async fn carries_quic(connect: impl Fn() -> io::Result<UdpSocket>) -> io::Result<bool> {
    loop {
        let first = ProbeSocket::new(connect()?, SMALL_BYTES)?;
        while !first.exchange(SILENT_INTERVAL).await {}
        // New sockets receive no late answers to those probes.
        let small = ProbeSocket::new(connect()?, SMALL_BYTES)?;
        let large = ProbeSocket::new(connect()?, LARGE_BYTES)?;
        let mut answers = 0;
        for _ in 0..PAIRS_MAX {
            if large.exchange(INTERVAL).await {
                return Ok(true);
            }
            if answers == ANSWERS_MIN {
                return Ok(false);
            }
            answers += usize::from(small.exchange(INTERVAL).await);
        }
    }
}

/// A socket for probes of one size. Only the socket shows to which size an answer belongs.
struct ProbeSocket {
    socket: UdpSocket,
    packet: Vec<u8>,
}

impl ProbeSocket {
    fn new(socket: UdpSocket, bytes: usize) -> io::Result<Self> {
        // With the options of QUIC, the socket neither blocks nor fragments.
        UdpSocketState::new((&socket).into())?;
        let mut packet = [&[SHORT_HEADER], &PROBE_ID[..]].concat();
        packet.resize(bytes, 0);
        Ok(ProbeSocket { socket, packet })
    }

    /// Sends a probe, and returns whether this or an earlier one has an answer after `wait`.
    async fn exchange(&self, wait: Duration) -> bool {
        // A probe that is too large for the interface counts as lost.
        self.socket.send(&self.packet).ok();
        sleep(wait).await;
        self.socket.recv(&mut [0; SMALL_BYTES]).is_ok()
    }
}
