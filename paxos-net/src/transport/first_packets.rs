//! Drops the first packet of a connection unless it is authentic.
//!
//! A handshake packet can arrive after its connection has ended, for example after a pause. quinn
//! takes it for the start of a new connection, and derives the wrong keys. It then checks only two
//! reserved bits, which are random under those keys. So one such packet in four would begin a
//! handshake that fails. That would cause a false warning, and no seed could repeat the run.

use std::sync::Arc;

use bytes::BytesMut;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::crypto::{HeaderKey, Keys, PacketKey, ServerConfig, Session, UnsupportedVersion};
use quinn_proto::ConnectionId;
use quinn_proto::transport_parameters::TransportParameters;

/// These bits of the first byte must be zero in a long header (RFC 9000, section 17.2).
const RESERVED_BITS: u8 = 0x0c;

/// These bits of the first byte are the length of the packet number, less one.
const NUMBER_LENGTH_BITS: u8 = 0x03;

/// The TLS configuration of a listener that accepts only authentic first packets.
pub(crate) struct AuthenticFirstPackets(pub(crate) Arc<QuicServerConfig>);

impl ServerConfig for AuthenticFirstPackets {
    /// quinn calls this only for packets without a connection.
    fn initial_keys(&self, version: u32, id: &ConnectionId) -> Result<Keys, UnsupportedVersion> {
        let mut keys = self.0.initial_keys(version, id)?;
        // A key cannot be cloned.
        let payload = self.0.initial_keys(version, id)?.packet.remote;
        keys.header.remote = Box::new(AuthenticatingKey { header: keys.header.remote, payload });
        Ok(keys)
    }

    fn retry_tag(&self, version: u32, id: &ConnectionId, packet: &[u8]) -> [u8; 16] {
        self.0.retry_tag(version, id, packet)
    }

    fn start_session(
        self: Arc<Self>,
        version: u32,
        parameters: &TransportParameters,
    ) -> Box<dyn Session> {
        self.0.clone().start_session(version, parameters)
    }
}

/// A header key that sets the reserved bits if the payload cannot be decrypted.
struct AuthenticatingKey {
    header: Box<dyn HeaderKey>,
    payload: Box<dyn PacketKey>,
}

impl AuthenticatingKey {
    /// The header of `packet` is decrypted already.
    fn is_authentic(&self, number_offset: usize, packet: &[u8]) -> bool {
        let number_length = usize::from(packet[0] & NUMBER_LENGTH_BITS) + 1;
        let Some((header, payload)) = packet.split_at_checked(number_offset + number_length) else {
            return false;
        };
        let number_bytes = header[number_offset..].iter();
        let number = number_bytes.fold(0, |number, byte| number << 8 | u64::from(*byte));
        self.payload.decrypt(number, header, &mut BytesMut::from(payload)).is_ok()
    }
}

impl HeaderKey for AuthenticatingKey {
    fn decrypt(&self, number_offset: usize, packet: &mut [u8]) {
        self.header.decrypt(number_offset, packet);
        if !self.is_authentic(number_offset, packet) {
            packet[0] |= RESERVED_BITS;
        }
    }

    fn encrypt(&self, number_offset: usize, packet: &mut [u8]) {
        self.header.encrypt(number_offset, packet);
    }

    fn sample_size(&self) -> usize {
        self.header.sample_size()
    }
}
