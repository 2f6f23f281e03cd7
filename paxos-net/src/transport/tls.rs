//! The TLS configuration: version 1.3, certificates on both sides, no resumed sessions.

pub(crate) mod choice;
mod post_quantum;
mod verifier;

use std::any::Any;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::X25519;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, UnixTime};
use thiserror::Error;
use tokio::sync::watch;

use crate::pki::chain::Certificate;
use crate::pki::credentials::{Credentials, ring_provider};
use crate::pki::identity::{Identity, IdentityRole};
use crate::transport::tls::post_quantum::X25519MlKem768;
use crate::transport::tls::verifier::ChainVerifier;
use crate::wire::codec::{ALPNS, Codec, Protocol};
use crate::wire::discovery::DISCOVERY_ALPN;
use crate::wire::founding::FOUNDING_ALPN;

/// Why credentials cannot be used for TLS.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The certificate or the key was rejected.
    #[error("the certificates cannot be used: {0}; create new ones")]
    Refused(#[from] rustls::Error),
    /// The certificate of the authority was rejected.
    #[error("ca.pem cannot be used: {0}; copy it from the authority's folder")]
    Authority(#[from] rustls::server::VerifierBuilderError),
    /// This build lacks a cipher that QUIC needs.
    #[error("this build lacks the cipher for the first packets of QUIC: {0}")]
    Cipher(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
}

/// The configuration of the listening side, which requires a certificate of the authority.
pub(crate) fn listening(credentials: &Credentials) -> Result<QuicServerConfig, TlsError> {
    Ok(server_config(credentials)?.try_into()?)
}

/// The configuration of the dialing side, which offers one protocol.
pub(crate) fn dialing(
    credentials: &Credentials,
    alpn: &'static str,
) -> Result<QuicClientConfig, TlsError> {
    Ok(client_config(credentials, alpn)?.try_into()?)
}

/// The configuration of a node that waits for its peers. It completes a handshake only to answer
/// a discovery or an order, but must learn what the other end has asked for.
pub(crate) fn waiting(credentials: &Credentials) -> Result<Arc<ServerConfig>, TlsError> {
    let mut config = server_config(credentials)?;
    config.alpn_protocols.splice(..0, [DISCOVERY_ALPN.into(), FOUNDING_ALPN.into()]);
    Ok(Arc::new(config))
}

/// The configuration of a discovery, which accepts any node of a trusted authority. A member
/// chooses the protocol of clients, and a node that waits chooses the other one.
pub(crate) fn discovering(credentials: &Credentials) -> Result<QuicClientConfig, TlsError> {
    let mut config = client_config(credentials, Protocol::Client.alpn(Codec::Binary))?;
    config.alpn_protocols.push(DISCOVERY_ALPN.into());
    for_any_node(config, credentials)
}

/// The configuration with which an admin orders a founding. Only a node that waits accepts it.
pub(crate) fn ordering(credentials: &Credentials) -> Result<QuicClientConfig, TlsError> {
    for_any_node(client_config(credentials, FOUNDING_ALPN)?, credentials)
}

fn for_any_node(
    mut config: ClientConfig,
    credentials: &Credentials,
) -> Result<QuicClientConfig, TlsError> {
    let verifier = chain_verifier(credentials)?.for_any_node();
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(config.try_into()?)
}

/// The protocol name that a handshake has chosen.
pub(crate) fn alpn_of(handshake_data: Box<dyn Any>) -> Option<Vec<u8>> {
    handshake_data.downcast::<HandshakeData>().ok()?.protocol
}

/// Not the default provider of the process, because another library may have set it.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring_provider();
    provider.kx_groups.insert(0, &X25519MlKem768);
    Arc::new(provider)
}

fn chain_verifier(credentials: &Credentials) -> Result<ChainVerifier, TlsError> {
    // rustls refuses invalid authorities, and the lists that would be misread: those with only the
    // changes to another list, and those with entries of other issuers.
    let mut roots = RootCertStore::empty();
    for authority in credentials.authorities() {
        roots.add(authority.clone())?;
    }
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
        .with_crls(credentials.revocations().to_vec())
        .build()?;
    Ok(ChainVerifier::new(credentials, provider())?)
}

/// Verifies the certificates of other nodes and of clients.
pub(crate) type Verifier = Arc<dyn ClientCertVerifier>;

/// The verifier for the authorities and revocations in these credentials.
pub(crate) fn verifier(credentials: &Credentials) -> Result<Verifier, TlsError> {
    Ok(Arc::new(chain_verifier(credentials)?))
}

/// Returns when the certificate of an open connection is not trusted any more. `verifiers` must be
/// older than the handshake, so that no change is missed.
pub(crate) async fn distrusted(
    connection: &quinn::Connection,
    mut verifiers: watch::Receiver<Verifier>,
) {
    while verifiers.changed().await.is_ok() {
        if !is_trusted(&verifiers.borrow_and_update(), connection) {
            return;
        }
    }
    // The endpoint was dropped, which has closed the connection.
    pending().await
}

/// A connection may outlive the end of its chain, so an expired chain is verified as of its last
/// second.
fn is_trusted(verifier: &Verifier, connection: &quinn::Connection) -> bool {
    let Some(chain) = chain_of(connection) else { return false };
    let Some((certificate, rest)) = chain.split_first() else { return false };
    let is_valid_at = |time| verifier.verify_client_cert(certificate, rest, time).is_ok();
    let end_s = Certificate::parse_all(&chain)
        .iter()
        .map(|certificate| certificate.validity.expires_s)
        .min();
    let end = UnixTime::since_unix_epoch(Duration::from_secs(end_s.unwrap_or_default()));
    let now = UnixTime::now();
    is_valid_at(now) || (end < now && is_valid_at(end))
}

fn server_config(credentials: &Credentials) -> Result<ServerConfig, TlsError> {
    let verifier = verifier(credentials)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(credentials.chain().to_vec(), credentials.key().clone_key())?;
    config.alpn_protocols = ALPNS.iter().map(|(alpn, ..)| alpn.as_bytes().to_vec()).collect();
    // A resumed connection would skip the check of the certificates, and early data can be
    // replayed.
    config.max_early_data_size = 0;
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

/// The configuration of the dialing side, before it is converted for QUIC.
pub(crate) fn client_config(
    credentials: &Credentials,
    alpn: &str,
) -> Result<ClientConfig, TlsError> {
    // rustls sends a key share for both groups. A third group could cause a HelloRetryRequest,
    // after which an older node that waits for its cluster drops the connection.
    let provider = CryptoProvider { kx_groups: vec![&X25519MlKem768, X25519], ..ring_provider() };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(chain_verifier(credentials)?))
        .with_client_auth_cert(credentials.chain().to_vec(), credentials.key().clone_key())?;
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    config.enable_early_data = false;
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The identity in the certificate with which the other side authenticated itself.
pub(crate) fn identity_of(connection: &quinn::Connection) -> Option<Identity> {
    Identity::of_certificate(chain_of(connection)?.first()?).ok()
}

fn chain_of(connection: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast().ok().map(|chain| *chain)
}

/// Whether a role may use a protocol. A client's certificate does not allow it to act as a node.
pub(crate) fn allows(protocol: Protocol, role: &IdentityRole) -> bool {
    match protocol {
        Protocol::Peer => matches!(role, IdentityRole::Peer(_)),
        Protocol::Client => {
            matches!(role, IdentityRole::Peer(_) | IdentityRole::Client(_) | IdentityRole::Admin(_))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority::Authority;
    use paxos_core::NodeId;
    use paxos_core::internal::ClusterId;
    use rustls::{ClientConnection, HandshakeKind, NamedGroup, ServerConnection};

    fn credentials() -> Credentials {
        let cluster = ClusterId(0xfeed);
        let authority = Authority::create(cluster).unwrap();
        let leaf = authority.issue(&Identity::peer(cluster, NodeId(1))).unwrap();
        Credentials::of_leaf(&leaf).unwrap()
    }

    #[test]
    fn g1_no_early_data_and_no_tickets() {
        let server = server_config(&credentials()).unwrap();
        assert_eq!(server.max_early_data_size, 0);
        assert_eq!(server.send_tls13_tickets, 0);
        assert!(!server.session_storage.can_cache());
        let client = client_config(&credentials(), "paxos-peer/1").unwrap();
        assert!(!client.enable_early_data);
        assert_eq!(client.alpn_protocols, [b"paxos-peer/1"]);
    }

    /// The group that a node with this provider takes from the first ClientHello.
    fn group_without_retry(provider: Arc<CryptoProvider>) -> NamedGroup {
        let credentials = credentials();
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(credentials.chain().to_vec(), credentials.key().clone_key());
        let mut server = ServerConnection::new(Arc::new(server.unwrap())).unwrap();
        let client = Arc::new(client_config(&credentials, "paxos-peer/1").unwrap());
        let mut client = ClientConnection::new(client, "node".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        server.read_tls(&mut hello.as_slice()).unwrap();
        server.process_new_packets().unwrap();
        assert_eq!(server.handshake_kind(), Some(HandshakeKind::Full));
        server.negotiated_key_exchange_group().unwrap().name()
    }

    #[test]
    fn the_key_exchange_is_post_quantum_and_an_older_node_needs_no_retry() {
        let own = server_config(&credentials()).unwrap().crypto_provider().clone();
        assert_eq!(group_without_retry(own), NamedGroup::X25519MLKEM768);
        assert_eq!(group_without_retry(Arc::new(ring_provider())), NamedGroup::X25519);
    }

    #[test]
    fn only_nodes_may_use_the_peer_protocol() {
        let client = IdentityRole::Client("ada".to_owned());
        assert!(!allows(Protocol::Peer, &client));
        assert!(!allows(Protocol::Peer, &IdentityRole::Admin("root".to_owned())));
        assert!(allows(Protocol::Client, &client));
        assert!(allows(Protocol::Peer, &IdentityRole::Peer(NodeId(1))));
    }
}
