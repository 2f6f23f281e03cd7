//! The certificate of an endpoint, which can be replaced while the endpoint works.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{ClientConfig, ServerConfig};
use tokio::sync::watch;

use crate::endpoint::state::Shared;
use crate::pki::credentials::{CertificateReport, Credentials};
use crate::pki::validity::Validity;
use crate::transport::congestion::CongestionControl;
use crate::transport::connection_ids::{seed_first_ids, seed_tokens};
use crate::transport::first_packets::AuthenticFirstPackets;
use crate::transport::limits::Limits;
use crate::transport::network::Entropy;
use crate::transport::packets::DialConfig;
use crate::transport::tls::{self, TlsError, Verifier};
use crate::transport::token_clock::TokenClock;
use crate::wire::codec::{Codec, Protocol};

/// The certificate of an endpoint.
#[derive(Clone)]
pub struct EndpointCertificate(Weak<Shared>);

impl EndpointCertificate {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        EndpointCertificate(Arc::downgrade(shared))
    }

    /// Whether the endpoint was closed.
    pub fn is_closed(&self) -> bool {
        self.0.upgrade().is_none_or(|shared| shared.is_closing())
    }

    /// Uses another certificate for all new connections. Open connections continue, unless the
    /// certificate of the other end is not trusted any more.
    ///
    /// # Errors
    /// [`TlsError`] if the certificate cannot be used. The old one then stays in use.
    pub fn replace(&self, credentials: &Credentials) -> Result<(), TlsError> {
        let Some(shared) = self.0.upgrade() else { return Ok(()) };
        let entropy = &shared.network.entropy;
        let (server, dialing) =
            tls_configs(credentials, &shared.limits, shared.codec, shared.congestion, entropy)?;
        shared.quic.set_server_config(Some(server));
        shared.certificate.replace(credentials, dialing)
    }
}

/// What an endpoint derives from its current credentials.
pub(crate) struct CurrentCertificate {
    dialing: Mutex<DialConfig>,
    /// Verifies the certificates of others. Every connection verifies again after a change.
    verifier: watch::Sender<Verifier>,
    report: Mutex<CertificateReport>,
    validities: Mutex<Vec<Validity>>,
}

impl CurrentCertificate {
    pub(crate) fn new(credentials: &Credentials, dialing: DialConfig) -> Result<Self, TlsError> {
        Ok(CurrentCertificate {
            dialing: Mutex::new(dialing),
            verifier: watch::Sender::new(tls::verifier(credentials)?),
            report: Mutex::new(credentials.report()),
            validities: Mutex::new(credentials.validities()),
        })
    }

    pub(crate) fn report(&self) -> CertificateReport {
        self.report.lock().clone()
    }

    pub(crate) fn validities(&self) -> Vec<Validity> {
        self.validities.lock().clone()
    }

    /// The verifier of certificates, with a notification when it changes.
    pub(crate) fn verifiers(&self) -> watch::Receiver<Verifier> {
        self.verifier.subscribe()
    }

    pub(crate) fn dialing_config(&self) -> DialConfig {
        self.dialing.lock().clone()
    }

    fn replace(&self, credentials: &Credentials, dialing: DialConfig) -> Result<(), TlsError> {
        *self.dialing.lock() = dialing;
        *self.report.lock() = credentials.report();
        *self.validities.lock() = credentials.validities();
        self.verifier.send_replace(tls::verifier(credentials)?);
        Ok(())
    }
}

/// The configurations for incoming connections and for links.
pub(crate) fn tls_configs(
    credentials: &Credentials,
    limits: &Limits,
    codec: Codec,
    congestion: CongestionControl,
    entropy: &Entropy,
) -> Result<(ServerConfig, DialConfig), TlsError> {
    let server = server_config(tls::listening(credentials)?, limits, congestion, entropy);
    let alpn = Protocol::Peer.alpn(codec);
    let mut dialing = ClientConfig::new(Arc::new(tls::dialing(credentials, alpn)?));
    seed_first_ids(&mut dialing, entropy);
    Ok((server, DialConfig::new(dialing, || limits.link(congestion))))
}

pub(crate) fn server_config(
    tls: QuicServerConfig,
    limits: &Limits,
    congestion: CongestionControl,
    entropy: &Entropy,
) -> ServerConfig {
    let mut server = ServerConfig::with_crypto(Arc::new(AuthenticFirstPackets(Arc::new(tls))));
    server.time_source(Arc::new(TokenClock::new()));
    seed_tokens(&mut server, entropy);
    limits.apply(&mut server, congestion);
    server
}
