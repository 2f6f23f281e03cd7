//! The protocol of a connection, as soon as its first hello has arrived.
//!
//! rustls chooses the protocol only when it sends the certificate. If it first asks for a second
//! hello with another key, quinn reports handshake data without a protocol. Programs with an older
//! rustls always cause that.

use std::sync::{Arc, OnceLock};

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// Learns the offer of one caller, because rustls asks for the certificate at the first hello.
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
