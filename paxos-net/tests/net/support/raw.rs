//! Connections that the client library would never open.

use std::net::SocketAddr;
use std::sync::Arc;

use paxos_net::internal::{Leaf, provider, server_name};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, RecvStream, ServerConfig};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP384R1, X25519};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::support::CLUSTER;

/// Dials node 1 with the given certificate, or with none.
///
/// Like a program with an older rustls, it sends a key share only for X25519. The node prefers
/// P-384, and answers with a HelloRetryRequest.
pub async fn dial(
    address: SocketAddr,
    authority: &str,
    leaf: Option<&Leaf>,
    alpn: &str,
) -> Result<(Endpoint, Connection), ConnectionError> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
    let older = CryptoProvider { kx_groups: vec![X25519, SECP384R1], ..(*provider()).clone() };
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(older))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match leaf {
        None => builder.with_no_client_auth(),
        Some(leaf) => {
            let chain = vec![CertificateDer::from_pem_slice(leaf.certificate.as_bytes()).unwrap()];
            let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).unwrap();
            builder.with_client_auth_cert(chain, key).unwrap()
        }
    };
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).unwrap()));
    let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let name = server_name(CLUSTER, paxos_core::NodeId(1));
    let connection = endpoint.connect_with(config, address, &name).unwrap().await?;
    Ok((endpoint, connection))
}

/// Listens with the given certificate, and accepts every other side.
pub fn listen(leaf: &Leaf, alpn: &str) -> Endpoint {
    let chain = vec![CertificateDer::from_pem_slice(leaf.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).unwrap();
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    let config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(config).unwrap()));
    Endpoint::server(config, SocketAddr::from(([127, 0, 0, 1], 0))).unwrap()
}

/// Encodes one frame.
pub fn frame(body: &[u8]) -> Vec<u8> {
    let mut bytes = (body.len() as u32).to_le_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

/// Reads one frame.
pub async fn read(stream: &mut RecvStream) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await.unwrap();
    let mut body = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut body).await.unwrap();
    body
}
