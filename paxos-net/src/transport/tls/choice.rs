//! The ALPN protocol of a connection, known from its first ClientHello.
//!
//! rustls chooses the protocol only when it sends the certificate. If it first sends a
//! HelloRetryRequest, quinn reports handshake data without a protocol. That happens with every
//! caller that has an older rustls, because its key share is for another group.

use std::sync::{Arc, OnceLock};

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// Records the protocols that one caller offers. It is a certificate resolver, because rustls shows
/// each resolver the first ClientHello.
#[derive(Debug)]
pub(crate) struct ProtocolChoice {
    config: Arc<ServerConfig>,
    offered: OnceLock<Vec<Vec<u8>>>,
}

impl ProtocolChoice {
    /// Also returns the configuration with which the connection must be accepted.
    pub(crate) fn new(config: Arc<ServerConfig>) -> (Arc<Self>, ServerConfig) {
        let mut of_connection = ServerConfig::clone(&config);
        let choice = Arc::new(ProtocolChoice { config, offered: OnceLock::new() });
        of_connection.cert_resolver = choice.clone();
        (choice, of_connection)
    }

    /// What rustls will choose: the first of our protocols that the caller has offered.
    pub(crate) fn protocol(&self) -> Option<&[u8]> {
        let offered = self.offered.get()?;
        self.config.alpn_protocols.iter().find(|ours| offered.contains(ours)).map(Vec::as_slice)
    }
}

impl ResolvesServerCert for ProtocolChoice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.offered.get_or_init(|| hello.alpn().into_iter().flatten().map(Vec::from).collect());
        self.config.cert_resolver.resolve(hello)
    }
}
