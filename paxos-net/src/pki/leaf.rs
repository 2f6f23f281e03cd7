//! A certificate with its key, and the names of the files in a certificate folder.

/// The certificate in a folder written by [`Leaf::save`].
pub const CERTIFICATE_FILE: &str = "cert.pem";
/// The former certificates with the same key, newest first. Only folders with a renewed certificate
/// have it.
pub(crate) const EARLIER_FILE: &str = "earlier-certs.pem";
/// The private key in a folder written by [`Leaf::save`].
pub(crate) const KEY_FILE: &str = "key.pem";
/// The authorities that are trusted, and the certificates that are revoked. Every folder has it.
pub(crate) const AUTHORITY_FILE: &str = "ca.pem";
/// The private keys of the authorities. Only the creation of certificates needs them: keep them off
/// the nodes.
pub(crate) const AUTHORITY_KEY_FILE: &str = "ca-key.pem";

/// A certificate and its private key, with the trusted authorities.
pub struct Leaf {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
    /// The contents of `AUTHORITY_FILE`.
    pub authority: String,
}
