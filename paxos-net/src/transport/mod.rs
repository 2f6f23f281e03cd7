//! What nodes and clients both need for a connection: sockets, the TLS configurations, limits, and
//! the QUIC handshake with a `host:port`.

pub(crate) mod addresses;
pub(crate) mod busy_port;
pub(crate) mod congestion;
pub(crate) mod connection_ids;
pub mod dial;
pub(crate) mod first_packets;
pub mod https;
pub mod limits;
pub mod network;
pub(crate) mod packets;
pub(crate) mod path_probe;
pub(crate) mod round_trips;
mod system;
pub mod tls;
pub(crate) mod token_clock;
