//! The size of packets. Encryption and the kernel cost most for each packet, not for each byte, so
//! a connection uses larger ones on loopback and in networks with jumbo frames.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::{ClientConfig, MtuDiscoveryConfig, TransportConfig};

use crate::transport::network::Sockets;

/// The largest UDP payload. quinn sends ten packets in one system call of at most 64 KiB.
pub(crate) const LARGE_PACKET_BYTES: u16 = 6000;

/// The headers of IPv6 and UDP.
const HEADER_BYTES: u32 = 48;

/// The configuration of outgoing connections.
#[derive(Clone)]
pub(crate) struct DialConfig {
    usual: ClientConfig,
    with_large_packets: ClientConfig,
}

impl DialConfig {
    pub(crate) fn new(mut usual: ClientConfig, transport: impl Fn() -> TransportConfig) -> Self {
        usual.transport_config(Arc::new(transport()));
        let mut discovery = MtuDiscoveryConfig::default();
        let mut large = transport();
        discovery.upper_bound(LARGE_PACKET_BYTES);
        large.mtu_discovery_config(Some(discovery));
        let mut with_large_packets = usual.clone();
        with_large_packets.transport_config(Arc::new(large));
        DialConfig { usual, with_large_packets }
    }

    /// QUIC probes each size before it uses it (RFC 8899). Probes that cannot even leave this host
    /// would only delay that search.
    pub(crate) fn towards(&self, target: SocketAddr, sockets: &dyn Sockets) -> ClientConfig {
        let needed = u32::from(LARGE_PACKET_BYTES) + HEADER_BYTES;
        if sockets.route_mtu(target).is_some_and(|mtu| mtu >= needed) {
            self.with_large_packets.clone()
        } else {
            self.usual.clone()
        }
    }
}
