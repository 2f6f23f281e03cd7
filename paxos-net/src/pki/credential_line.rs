//! Credentials as one line of text, which fits into a variable.
//!
//! The line is `paxos1`, followed by the certificate, its key in PKCS #8 and each trusted
//! authority. These parts are DER in Base64 for URLs without padding, and dots separate them.

use std::path::PathBuf;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use pem::Pem;

use crate::pki::chain::Certificate;
use crate::pki::credentials::{Credentials, CredentialsError};
use crate::pki::leaf::Leaf;
use crate::pki::variables::clean;

const PREFIX: &str = "paxos1.";

/// The maximum length of a line in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;

impl Credentials {
    /// Reads the value of `PAXOS_CREDENTIAL`, which `certs new` writes.
    ///
    /// # Errors
    /// If the text is no such line, or is incomplete. The error does not quote it.
    pub fn from_line(line: &str) -> Result<Self, CredentialsError> {
        let leaf = leaf_of(clean(line)).and_then(|leaf| Self::of_leaf(&leaf).ok());
        leaf.ok_or_else(|| CredentialsError::NotPem {
            path: PathBuf::from("credential"),
            error: "it is no complete line of `certs new`: copy the whole file of that name"
                .to_owned(),
        })
    }

    /// The text for [`Credentials::from_line`]. It contains the private key, and omits intermediate
    /// authorities and revocation lists.
    pub fn to_line(&self) -> String {
        let own = [self.chain()[0].as_ref(), self.key().secret_der()];
        let parts = own.into_iter().chain(self.authorities().iter().map(AsRef::as_ref));
        let parts: Vec<_> = parts.map(|der| BASE64_URL_SAFE_NO_PAD.encode(der)).collect();
        format!("{PREFIX}{}", parts.join("."))
    }
}

fn leaf_of(line: &str) -> Option<Leaf> {
    let parts = line.strip_prefix(PREFIX).filter(|_| line.len() <= LINE_BYTES_MAX)?.split('.');
    let parts: Vec<_> =
        parts.map(|part| BASE64_URL_SAFE_NO_PAD.decode(part).ok()).collect::<Option<_>>()?;
    let [certificate, key, authorities @ ..] = &parts[..] else { return None };
    let is_complete = |der: &Vec<u8>| Certificate::parse(der).is_some();
    let pem = |tag, der: &Vec<u8>| pem::encode(&Pem::new(tag, der.clone()));
    authorities.iter().all(is_complete).then(|| Leaf {
        certificate: pem("CERTIFICATE", certificate),
        key: pem("PRIVATE KEY", key),
        authority: authorities.iter().map(|der| pem("CERTIFICATE", der)).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority::Authority;
    use crate::pki::identity::{ANY_CLUSTER, Identity};

    #[test]
    fn only_a_whole_line_gives_the_credentials_back() {
        let ada = Identity::client(ANY_CLUSTER, "ada").unwrap();
        let leaf = Authority::create(ANY_CLUSTER).unwrap().issue(&ada).unwrap();
        let credentials = Credentials::of_leaf(&leaf).unwrap();
        let line = credentials.to_line();
        assert!(line.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)));
        let read = Credentials::from_line(&format!("\u{feff}{line}\r\n")).unwrap();
        assert_eq!((read.identity(), read.report()), (&ada, credentials.report()));
        for length in 0..line.len() {
            assert!(Credentials::from_line(&line[..length]).is_err(), "{length}");
        }
    }
}
