//! The links from a certificate to its authorities. Signatures are not checked here: TLS does that.

use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use crate::pki::validity::Validity;

/// The fields that place a certificate in a chain.
#[derive(Debug)]
pub(crate) struct Certificate {
    /// The subject as a text, such as `CN=team`.
    pub(crate) name: String,
    /// The name of the issuer in DER format.
    pub(crate) issuer: Vec<u8>,
    pub(crate) serial: Vec<u8>,
    pub(crate) validity: Validity,
    subject: Vec<u8>,
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
}

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let mut key_id = None;
        let mut issuer_key_id = None;
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(issuer) => {
                    issuer_key_id = issuer.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        Some(Certificate {
            name: parsed.subject().to_string(),
            issuer: parsed.issuer().as_raw().to_vec(),
            serial: parsed.raw_serial().to_vec(),
            validity: Validity {
                begins_s: parsed.validity().not_before.timestamp().max(0) as u64,
                expires_s: parsed.validity().not_after.timestamp().max(0) as u64,
            },
            subject: parsed.subject().as_raw().to_vec(),
            key_id,
            issuer_key_id,
        })
    }

    /// Skips the certificates that cannot be parsed.
    pub(crate) fn parse_all(all: &[impl AsRef<[u8]>]) -> Vec<Self> {
        all.iter().filter_map(|der| Self::parse(der.as_ref())).collect()
    }

    /// An authority can keep its name with a new key, so the key identifiers must match too.
    pub(crate) fn is_issued_by(&self, authority: &Certificate) -> bool {
        let key_ids = self.issuer_key_id.as_ref().zip(authority.key_id.as_ref());
        self.issuer == authority.subject && key_ids.is_none_or(|(wanted, found)| wanted == found)
    }

    pub(crate) fn is_root(&self) -> bool {
        self.is_issued_by(self)
    }

    /// The certificates from this one to its root. Of several paths, the one that lasts longest
    /// counts, and one through a `trusted` authority is preferred.
    ///
    /// All paths are tried, so the certificates must not come from the network.
    pub(crate) fn path<'a>(
        &'a self,
        intermediates: &'a [Certificate],
        trusted: &'a [Certificate],
    ) -> Vec<&'a Certificate> {
        let intermediates = intermediates.iter().map(|certificate| (false, certificate));
        let authorities: Vec<_> =
            intermediates.chain(trusted.iter().map(|certificate| (true, certificate))).collect();
        self.best_path(&authorities).1
    }

    /// Whether the best path has a trusted authority, and its certificates. Each authority comes
    /// with whether it is trusted.
    fn best_path<'a>(
        &'a self,
        authorities: &[(bool, &'a Certificate)],
    ) -> (bool, Vec<&'a Certificate>) {
        let (issuers, others): (Vec<_>, Vec<_>) =
            authorities.iter().copied().partition(|(_, authority)| self.is_issued_by(authority));
        let paths = issuers.into_iter().map(|(is_trusted, issuer)| {
            let above = if issuer.is_root() { &[][..] } else { &others[..] };
            let (has_trusted, path) = issuer.best_path(above);
            (is_trusted || has_trusted, path)
        });
        let best = paths.max_by_key(|(has_trusted, path)| {
            (*has_trusted, path.iter().map(|certificate| certificate.validity.expires_s).min())
        });
        let (has_trusted, mut path) = best.unwrap_or_default();
        path.insert(0, self);
        (has_trusted, path)
    }
}
