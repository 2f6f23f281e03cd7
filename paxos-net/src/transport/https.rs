//! The TLS configuration of an HTTPS server with the certificate of a node.

use std::sync::Arc;

use paxos_core::internal::ClusterId;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::sync::watch;

use crate::pki::credentials::Credentials;
use crate::pki::identity::{ANY_CLUSTER, Identity};
use crate::transport::tls::{self, TlsError, Verifier};

/// The certificate of an HTTPS server, and the authorities and revocations for its clients. All can
/// be replaced while the server runs.
#[derive(Debug)]
pub struct HttpsCertificate {
    current: watch::Sender<(Arc<CertifiedKey>, Verifier)>,
    /// Whether clients without a certificate may connect.
    allow_anonymous: bool,
    cluster: ClusterId,
}

/// A connected client with a certificate, which may be revoked after the handshake.
#[derive(Clone, Debug)]
pub struct HttpsClient {
    identity: Identity,
    certificate: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    server: watch::Receiver<(Arc<CertifiedKey>, Verifier)>,
    is_trusted: bool,
}

impl HttpsCertificate {
    /// Uses these credentials. With `allow_anonymous`, the server also accepts clients without a
    /// certificate.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn new(credentials: &Credentials, allow_anonymous: bool) -> Result<Arc<Self>, TlsError> {
        let current = watch::Sender::new(load(credentials)?);
        let cluster = credentials.identity().cluster;
        Ok(Arc::new(HttpsCertificate { current, allow_anonymous, cluster }))
    }

    /// Uses other credentials for all new connections. An [`HttpsClient`] of an open connection
    /// is checked again.
    ///
    /// # Errors
    /// [`TlsError`] if they cannot be used. The old ones then stay in use.
    pub fn replace(&self, credentials: &Credentials) -> Result<(), TlsError> {
        self.current.send_replace(load(credentials)?);
        Ok(())
    }

    /// The configuration of the server.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn server_config(self: &Arc<Self>) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(tls::provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(self.clone())
            .with_cert_resolver(self.clone());
        // A resumed connection would skip the check of the client's certificate.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }

    /// The client that has shown this certificate in its handshake. `None` if it has no identity
    /// in the cluster of the server.
    pub fn client(&self, certificate: &CertificateDer<'static>) -> Option<HttpsClient> {
        self.client_with_chain(std::slice::from_ref(certificate))
    }

    /// Like [`HttpsCertificate::client`], for a certificate that is followed by those of
    /// intermediate authorities.
    pub fn client_with_chain(&self, chain: &[CertificateDer<'static>]) -> Option<HttpsClient> {
        let (certificate, intermediates) = chain.split_first()?;
        let identity = Identity::of_certificate(certificate).ok()?;
        // Several clusters can share an authority. A node that waits for its peers has no cluster.
        if self.cluster != ANY_CLUSTER && !identity.belongs_to(self.cluster) {
            return None;
        }
        let mut server = self.current.subscribe();
        // The credentials may have been replaced during the handshake.
        server.mark_changed();
        let certificate = certificate.clone();
        let intermediates = intermediates.to_vec();
        Some(HttpsClient { identity, certificate, intermediates, server, is_trusted: false })
    }

    fn verifier(&self) -> Verifier {
        self.current.borrow().1.clone()
    }
}

impl HttpsClient {
    /// The identity in the certificate.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the current credentials of the server accept the certificate.
    pub fn is_trusted(&mut self) -> bool {
        let server = self.server.borrow_and_update();
        if server.has_changed() {
            let verified = server.1.verify_client_cert(
                &self.certificate,
                &self.intermediates,
                UnixTime::now(),
            );
            self.is_trusted = verified.is_ok();
        }
        self.is_trusted
    }

    /// Waits until the server no longer accepts the certificate, or is dropped.
    pub async fn revoked(&mut self) {
        while self.is_trusted() && self.server.clone().changed().await.is_ok() {}
    }
}

fn load(credentials: &Credentials) -> Result<(Arc<CertifiedKey>, Verifier), TlsError> {
    let chain = credentials.chain().to_vec();
    let key = credentials.key().clone_key();
    let key = CertifiedKey::from_der(chain, key, &tls::provider())?;
    Ok((Arc::new(key), tls::verifier(credentials)?))
}

impl ResolvesServerCert for HttpsCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.borrow().0.clone())
    }
}

impl ClientCertVerifier for HttpsCertificate {
    fn client_auth_mandatory(&self) -> bool {
        !self.allow_anonymous
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verifier().verify_client_cert(certificate, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier().verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier().verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier().supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority::Authority;
    use crate::pki::identity::server_name;
    use paxos_core::NodeId;
    use rustls::{ClientConnection, ServerConnection};

    const CLUSTER: ClusterId = ClusterId(0xfeed);

    fn credentials(authority: &Authority, identity: &Identity) -> Credentials {
        Credentials::of_leaf(&authority.issue(identity).unwrap()).unwrap()
    }

    /// The certificate that the server shows to this client, unless one of them refuses the other.
    fn connect(
        server: &Arc<HttpsCertificate>,
        client: &Credentials,
    ) -> Result<CertificateDer<'static>, Error> {
        let config = tls::client_config(client, "http/1.1").unwrap();
        let name = server_name(CLUSTER, NodeId(1)).try_into().unwrap();
        let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
        let mut config = server.server_config().unwrap();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let mut server = ServerConnection::new(Arc::new(config)).unwrap();
        while client.is_handshaking() || server.is_handshaking() {
            let mut bytes = Vec::new();
            client.write_tls(&mut bytes).unwrap();
            server.read_tls(&mut bytes.as_slice()).unwrap();
            server.process_new_packets()?;
            let mut bytes = Vec::new();
            server.write_tls(&mut bytes).unwrap();
            client.read_tls(&mut bytes.as_slice()).unwrap();
            client.process_new_packets()?;
        }
        Ok(client.peer_certificates().unwrap()[0].clone().into_owned())
    }

    #[test]
    fn a_user_of_another_cluster_with_the_same_authority_has_no_identity() {
        let authority = Authority::create(CLUSTER).unwrap();
        let node = credentials(&authority, &Identity::peer(CLUSTER, NodeId(1)));
        let server = HttpsCertificate::new(&node, false).unwrap();
        let is_known = |cluster| {
            let user = credentials(&authority, &Identity::client(cluster, "ada").unwrap());
            server.client(&user.chain()[0]).is_some()
        };
        assert_eq!([CLUSTER, ANY_CLUSTER, ClusterId(1)].map(is_known), [true, true, false]);
    }

    #[test]
    fn new_connections_use_replaced_certificates() {
        let old = Authority::create(CLUSTER).unwrap();
        let new = Authority::create(CLUSTER).unwrap();
        let node = Identity::peer(CLUSTER, NodeId(1));
        let ada = Identity::client(CLUSTER, "ada").unwrap();
        let first = credentials(&old, &node);
        let server = HttpsCertificate::new(&first, false).unwrap();
        let client = credentials(&old, &ada);
        assert_eq!(connect(&server, &client).unwrap(), first.chain()[0]);
        let second = credentials(&old, &node);
        server.replace(&second).unwrap();
        assert_eq!(connect(&server, &client).unwrap(), second.chain()[0]);
        // The client of another authority is refused until the server uses that authority.
        let client = credentials(&new, &ada);
        assert!(connect(&server, &client).is_err());
        server.replace(&credentials(&new, &node)).unwrap();
        assert!(connect(&server, &client).is_ok());
    }
}
