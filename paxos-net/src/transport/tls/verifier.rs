//! Verifies the whole chain of a node or a client against all revocation lists.
//!
//! The verifiers of rustls read only the first list of an issuer, and never check an authority that
//! is itself in `ca.pem`. So they get no lists here, and only certificates that are not revoked.

use std::sync::Arc;

use paxos_core::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::pki::chain::Certificate;
use crate::pki::credentials::Credentials;
use crate::pki::identity::{ANY_CLUSTER, Identity, IdentityRole};
use crate::pki::revocations::Revocations;
use crate::wire::close::OTHER_NODE;
use crate::wire::discovery::WAITS_FOR_CLUSTER;

/// The verifier for both ends of a connection.
#[derive(Debug)]
pub(super) struct ChainVerifier {
    revocations: Revocations,
    /// All authorities in `ca.pem`.
    authorities: Vec<Certificate>,
    /// The authorities that are not revoked.
    anchors: Arc<RootCertStore>,
    /// `None` if all authorities are revoked. That is no error, because after an error a node
    /// continues with its old file.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
    /// False if the caller does not know yet which node has an address.
    checks_name: bool,
}

impl ChainVerifier {
    pub(super) fn new(
        credentials: &Credentials,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let revocations = Revocations::parse(credentials.revocations())
            .ok_or(CertRevocationListError::ParseError)?;
        let authorities = Certificate::parse_all(credentials.authorities());
        let known: Vec<_> = authorities.iter().collect();
        let mut anchors = RootCertStore::empty();
        let valid = credentials.authorities().iter().filter(|der| {
            Certificate::parse(der)
                .is_none_or(|certificate| !revocations.block_all_paths(&certificate, &known))
        });
        anchors.add_parsable_certificates(valid.cloned());
        let anchors = Arc::new(anchors);
        let algorithms = provider.signature_verification_algorithms;
        let clients = WebPkiClientVerifier::builder_with_provider(anchors.clone(), provider);
        let clients = if anchors.is_empty() { None } else { Some(clients.build()?) };
        Ok(ChainVerifier {
            revocations,
            authorities,
            anchors,
            clients,
            algorithms,
            checks_name: true,
        })
    }

    pub(super) fn for_any_node(self) -> Self {
        ChainVerifier { checks_name: false, ..self }
    }

    /// The intermediates that are not revoked, or an error if the certificate depends on a revoked
    /// one. The other end can avoid the error with a forged issuer, but then lacks a signed path.
    fn without_revoked<'a>(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'a>],
    ) -> Result<Vec<CertificateDer<'a>>, CertificateError> {
        if self.revocations.is_empty() {
            return Ok(intermediates.to_vec());
        }
        let leaf = Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let sent: Vec<_> =
            intermediates.iter().filter_map(|der| Some((der, Certificate::parse(der)?))).collect();
        let known: Vec<_> =
            sent.iter().map(|(_, certificate)| certificate).chain(&self.authorities).collect();
        if self.revocations.contains(&leaf) || self.revocations.block_all_paths(&leaf, &known) {
            return Err(CertificateError::Revoked);
        }
        let valid = sent.iter().filter(|(_, certificate)| !self.revocations.contains(certificate));
        Ok(valid.map(|(der, _)| CertificateDer::clone(der)).collect())
    }
}

/// Says which node has answered in the place of the dialled one. The caller has verified the chain.
fn explain_other_name(certificate: &CertificateDer<'_>) -> Option<Error> {
    let identity = Identity::of_certificate(certificate).ok()?;
    let text = match identity.role {
        IdentityRole::Peer(NodeId(0)) if identity.cluster == ANY_CLUSTER => {
            WAITS_FOR_CLUSTER.to_owned()
        }
        IdentityRole::Peer(node) => {
            format!("{OTHER_NODE}: node {} of cluster {}", node.0, identity.cluster)
        }
        _ => return None,
    };
    Some(Error::General(text))
}

impl ClientCertVerifier for ChainVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.as_ref().map(|clients| clients.root_hint_subjects()).unwrap_or_default()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let intermediates = self.without_revoked(certificate, intermediates)?;
        let clients = self.clients.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        clients.verify_client_cert(certificate, &intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let intermediates = self.without_revoked(certificate, intermediates)?;
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.anchors,
            &intermediates,
            now,
            self.algorithms.all,
        )?;
        if self.checks_name {
            verify_server_name(&parsed, name)
                .map_err(|error| explain_other_name(certificate).unwrap_or(error))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
