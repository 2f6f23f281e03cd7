//! Reads and checks the certificate folder of a node or a client.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use paxos_core::internal::without_bom;
use ring::digest::{SHA256, digest};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::task::spawn_blocking;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::pki::chain::Certificate;
use crate::pki::host_name::HostName;
use crate::pki::identity::{self, Identity, IdentityError};
use crate::pki::leaf::{AUTHORITY_FILE, CERTIFICATE_FILE, KEY_FILE, Leaf};
use crate::pki::private_file::{PrivateFileError, open_private};
use crate::pki::validity::{ExpiryWarning, Validity};

/// The certificate and private key of a node or a client, and the authorities that it trusts.
#[derive(Debug)]
pub struct Credentials {
    /// The folder or the file from which they were read; empty if they are not stored.
    source: PathBuf,
    identity: Identity,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: Vec<CertificateDer<'static>>,
    revocations: Vec<CertificateRevocationListDer<'static>>,
}

/// The serial number of a certificate, which identifies it among all certificates of a cluster.
///
/// Its encoding is a text, because bytes have different lengths in JSON. All messages with a serial
/// number then have the same length, and simulated runs repeat exactly.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Serial(Vec<u8>);

/// A text is not a serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a serial number has up to 40 hexadecimal digits: copy it from `certs show`")]
pub struct NotASerial;

/// The certificate that a node or a user has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateReport {
    /// Its serial number.
    pub serial: Serial,
    /// When the first certificate of its chain expires, in seconds since 1970. The chain includes
    /// its authorities in `ca.pem`.
    pub expires_s: u64,
    /// The hash of the authorities and the revoked serial numbers in `ca.pem`. Different values
    /// reveal an old copy of the file.
    pub trust: String,
}

impl Serial {
    /// The maximum length in bytes (RFC 5280, section 4.1.2.2).
    const BYTES_MAX: usize = 20;

    /// The length in bytes of all numbers that this program issues.
    pub(crate) const OWN_BYTES: usize = 16;

    /// Checks an entry of `PAXOS_REVOKED`, because a wrong number would silently revoke nothing.
    /// Only with `has_further_authorities` can a certificate have a number of another length.
    ///
    /// # Errors
    /// If the number is decimal, or if no trusted authority issues numbers of its length.
    pub fn check_revocable(&self, has_further_authorities: bool) -> Result<(), String> {
        let text = self.to_string();
        let digits = 2 * Self::OWN_BYTES;
        // One in 8 million hexadecimal numbers of 34 digits has no letter.
        let is_decimal = text.len() > digits && text.bytes().all(|digit| digit.is_ascii_digit());
        if text.len() == digits || (has_further_authorities && !is_decimal) {
            return Ok(());
        }
        Err(format!(
            "a number of {} digits would revoke nothing. Give all {digits} hexadecimal digits, as \
             `certs new` has printed them",
            text.len()
        ))
    }

    /// The number with these bytes.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Serial(bytes.to_vec())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl From<Serial> for String {
    fn from(serial: Serial) -> String {
        serial.to_string()
    }
}

impl TryFrom<String> for Serial {
    type Error = NotASerial;

    fn try_from(text: String) -> Result<Self, NotASerial> {
        // Reports of unreadable certificates have no number.
        if text.is_empty() { Ok(Self::default()) } else { text.parse() }
    }
}

impl FromStr for Serial {
    type Err = NotASerial;

    fn from_str(text: &str) -> Result<Self, NotASerial> {
        match HEXLOWER_PERMISSIVE.decode(text.as_bytes()) {
            Ok(bytes) if (1..=Self::BYTES_MAX).contains(&bytes.len()) => Ok(Serial(bytes)),
            _ => Err(NotASerial),
        }
    }
}

impl CertificateReport {
    /// See [`expiry_warning`]. A report lacks the lifetime of the certificate, so prefer
    /// [`Credentials::expiry_warning`] or [`certificate_warning`][details].
    ///
    /// [details]: crate::wire::NodeStatus::certificate_warning
    pub fn warning(&self, now: SystemTime) -> Option<String> {
        expiry_warning(self.days_left(now))
    }

    /// The number of full days until the certificate expires; negative if it has expired.
    pub fn days_left(&self, now: SystemTime) -> i64 {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        (self.expires_s as i64 - now as i64).div_euclid(24 * 3600)
    }
}

/// Says when a certificate expires if fewer than 60 days are left: "expires in 9 days", or "has
/// expired" for a negative number.
pub fn expiry_warning(days_left: i64) -> Option<String> {
    match days_left {
        ..0 => Some("has expired".to_owned()),
        0..60 => Some(format!("expires in {days_left} days")),
        _ => None,
    }
}

/// Why a certificate folder is invalid.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// A file could not be read.
    #[error("{path}: {error}; a certificate folder holds cert.pem, key.pem and ca.pem")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// Other users can read the key.
    #[error("{path}: other users can read this key (mode {mode:04o}); run: chmod 600 {path}")]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// A file has invalid contents.
    #[error("{path}: {error}")]
    NotPem {
        /// The file.
        path: PathBuf,
        /// The error.
        error: String,
    },
    /// The certificate contains no valid identity.
    #[error("{path}: {error}")]
    Identity {
        /// The file.
        path: PathBuf,
        /// The error.
        error: IdentityError,
    },
    /// The key belongs to another certificate or is invalid.
    #[error("{path}: the key does not belong to {CERTIFICATE_FILE} in the same folder: {error}")]
    KeyMismatch {
        /// The file.
        path: PathBuf,
        /// The error.
        error: rustls::Error,
    },
}

impl Clone for Credentials {
    fn clone(&self) -> Self {
        Credentials {
            source: self.source.clone(),
            identity: self.identity.clone(),
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            authorities: self.authorities.clone(),
            revocations: self.revocations.clone(),
        }
    }
}

impl Credentials {
    /// Checks that the certificate of a client or an admin can have this name.
    ///
    /// # Errors
    /// The reason why it cannot.
    pub fn check_name(name: &str) -> Result<(), String> {
        identity::check_name(name).map(drop).map_err(|error| error.to_string())
    }

    /// Reads `cert.pem`, `key.pem` and `ca.pem`.
    ///
    /// # Errors
    /// See [`CredentialsError`]; each names the file.
    pub fn load(folder: &Path) -> Result<Self, CredentialsError> {
        let leaf = Leaf {
            key: read_key(&folder.join(KEY_FILE))?,
            certificate: read(&folder.join(CERTIFICATE_FILE))?,
            authority: read(&folder.join(AUTHORITY_FILE))?,
        };
        Self::check(&leaf, folder)
    }

    /// Checks certificates that are not stored in files.
    ///
    /// # Errors
    /// See [`CredentialsError`]. The paths in the errors have no folder.
    #[doc(hidden)]
    pub fn of_leaf(leaf: &Leaf) -> Result<Self, CredentialsError> {
        Self::check(leaf, Path::new(""))
    }

    fn check(leaf: &Leaf, folder: &Path) -> Result<Self, CredentialsError> {
        let path = folder.join(CERTIFICATE_FILE);
        let chain = certificates(&leaf.certificate, &path)?;
        let identity = Identity::of_certificate(&chain[0])
            .map_err(|error| CredentialsError::Identity { path, error })?;
        let path = folder.join(AUTHORITY_FILE);
        let authorities = certificates(&leaf.authority, &path)?;
        let revocations = CertificateRevocationListDer::pem_slice_iter(leaf.authority.as_bytes());
        let revocations = revocations.collect::<Result<_, _>>().map_err(|error| {
            let error = format!("invalid list of revoked certificates: {error}");
            CredentialsError::NotPem { path, error }
        })?;
        let path = folder.join(KEY_FILE);
        let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).map_err(|error| {
            CredentialsError::NotPem {
                path: path.clone(),
                error: format!("no private key: {error}"),
            }
        })?;
        CertifiedKey::from_der(chain.clone(), key.clone_key(), &ring_provider())
            .map_err(|error| CredentialsError::KeyMismatch { path, error })?;
        let source = folder.to_owned();
        Ok(Credentials { source, identity, chain, key, authorities, revocations })
    }

    /// Notes the regular file that has their line, so that a client follows its renewals.
    pub(crate) fn stored_in(self, file: PathBuf) -> Self {
        Credentials { source: file, ..self }
    }

    /// Whether they were read from files, which can change.
    pub fn are_stored(&self) -> bool {
        !self.source.as_os_str().is_empty()
    }

    /// Reads the files again. Returns the new credentials if they differ and have the same
    /// identity. While files are being replaced, they may not match; then the result is `None`.
    #[doc(hidden)]
    pub async fn reload(&self) -> Option<Self> {
        let source = self.source.clone();
        let load = move || {
            if source.is_file() {
                Ok(Self::from_line(&read_key(&source)?)?.stored_in(source))
            } else {
                Self::load(&source)
            }
        };
        // A disk that does not answer must not block the runtime.
        let loaded = spawn_blocking(load).await.ok()?.ok()?;
        (loaded.identity == self.identity && !loaded.is_same_as(self)).then_some(loaded)
    }

    /// The identity in the certificate.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The names by which HTTPS clients can call the node with this certificate.
    #[doc(hidden)]
    pub fn host_names(&self) -> Vec<HostName> {
        HostName::all_in(&self.chain[0])
    }

    /// The serial number of the certificate, and the end of its chain.
    pub fn report(&self) -> CertificateReport {
        let expires_s = self.expiry().map_or(0, |(expires_s, _)| expires_s);
        CertificateReport { serial: serial(&self.chain[0]), expires_s, trust: self.trust() }
    }

    /// The name of the authority that ends the chain, if it expires before the certificate itself.
    /// A renewal by that authority does not extend the chain.
    #[doc(hidden)]
    pub fn limiting_authority(&self) -> Option<String> {
        self.expiry()?.1
    }

    /// A warning if the certificate or one of its authorities is
    /// [near its end](Validity::warns_from_s).
    #[doc(hidden)]
    pub fn expiry_warning(&self, now: SystemTime) -> Option<ExpiryWarning> {
        let (validities, mut authorities): (Vec<_>, Vec<_>) = self.path().into_iter().unzip();
        let (position, text) = Validity::most_urgent(&validities, now)?;
        Some(ExpiryWarning { text, authority: authorities.swap_remove(position) })
    }

    /// The validity of the certificate, followed by those of its authorities.
    pub(crate) fn validities(&self) -> Vec<Validity> {
        self.path().into_iter().map(|(validity, _)| validity).collect()
    }

    /// When the chain ends, and the name of the authority that ends it.
    fn expiry(&self) -> Option<(u64, Option<String>)> {
        let ends = self.path().into_iter().map(|(validity, name)| (validity.expires_s, name));
        ends.min_by_key(|(expires_s, _)| *expires_s)
    }

    /// The validity of each certificate from this one to its root, with the name of each authority.
    fn path(&self) -> Vec<(Validity, Option<String>)> {
        let Some(leaf) = Certificate::parse(&self.chain[0]) else { return Vec::new() };
        let intermediates = Certificate::parse_all(&self.chain[1..]);
        let trusted = Certificate::parse_all(&self.authorities);
        let mut path = vec![(leaf.validity, None)];
        for authority in &leaf.path(&intermediates, &trusted)[1..] {
            path.push((authority.validity, Some(authority.name.clone())));
        }
        path
    }

    /// See [`CertificateReport::trust`]. Each copy of a revocation list has another signature, so
    /// only the numbers count.
    fn trust(&self) -> String {
        let mut parts: BTreeSet<Vec<u8>> =
            self.authorities.iter().map(|authority| authority.to_vec()).collect();
        for list in &self.revocations {
            parts.extend(revoked(list).into_iter().flatten().map(|serial| serial.0));
        }
        let hash = digest(&SHA256, &parts.into_iter().collect::<Vec<_>>().concat());
        Serial::of(&hash.as_ref()[..8]).to_string()
    }

    /// Whether both have the same certificate, and trust the same ones.
    fn is_same_as(&self, other: &Credentials) -> bool {
        self.chain == other.chain
            && self.authorities == other.authorities
            && self.revocations == other.revocations
    }

    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    pub(crate) fn key(&self) -> &PrivateKeyDer<'static> {
        &self.key
    }

    pub(crate) fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    pub(crate) fn revocations(&self) -> &[CertificateRevocationListDer<'static>] {
        &self.revocations
    }
}

/// The serial number of a certificate; empty if it cannot be parsed.
pub(crate) fn serial(certificate: &[u8]) -> Serial {
    Certificate::parse(certificate).map(|parsed| Serial(parsed.serial)).unwrap_or_default()
}

/// The serial numbers in a revocation list.
pub(crate) fn revoked(list: &[u8]) -> Result<Vec<Serial>, String> {
    let (_, list) = CertificateRevocationList::from_der(list).map_err(|error| error.to_string())?;
    Ok(list.iter_revoked_certificates().map(|revoked| Serial::of(revoked.raw_serial())).collect())
}

/// The certificates in a text. `path` is the file that it comes from.
pub(crate) fn certificates(
    pem: &str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let not_pem = |error: String| CredentialsError::NotPem { path: path.to_owned(), error };
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| not_pem(format!("not in PEM form: {error}")))?;
    if found.is_empty() { Err(not_pem("holds no certificate".to_owned())) } else { Ok(found) }
}

fn read(path: &Path) -> Result<String, CredentialsError> {
    let text = fs::read_to_string(path).map(|text| without_bom(text.as_str()).to_owned());
    text.map_err(|error| CredentialsError::Io { path: path.to_owned(), error })
}

/// Reads a key that other users cannot read.
pub(super) fn read_key(path: &Path) -> Result<String, CredentialsError> {
    let text = open_private(path).and_then(|file| Ok(io::read_to_string(file)?));
    let path = path.to_owned();
    text.map(|text| without_bom(text.as_str()).to_owned()).map_err(|error| match error {
        PrivateFileError::Io(error) => CredentialsError::Io { path, error },
        PrivateFileError::Exposed(mode) => CredentialsError::Exposed { path, mode },
    })
}

/// The other provider of rustls needs a large C library. In each process, that library gathers
/// entropy for longer than a whole command takes.
#[allow(deprecated, reason = "rustls 0.23.48 deprecates ring for its lack of post-quantum TLS")]
pub(crate) fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::time::Duration;

    use crate::client::peer_access::PeerAccess;
    use crate::pki::authority::Authority;
    use crate::pki::variables::Variables;
    use paxos_core::NodeId;
    use paxos_core::internal::ClusterId;

    const CLUSTER: ClusterId = ClusterId(0xfeed);

    fn folder_of(identity: &Identity) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::create(CLUSTER).unwrap();
        authority.issue(identity).unwrap().save(folder.path()).unwrap();
        folder
    }

    #[test]
    fn a_decimal_or_shortened_serial_number_is_not_revocable() {
        let serial = "4f2c41d07be85a3396c1f4e20d7a68b5";
        let decimal = (u128::from_str_radix(serial, 16).unwrap() / 10).to_string();
        let of_company = format!("{serial}0a0b0c0d");
        for (text, alone, with_further) in [
            (serial, true, true),
            (&"4".repeat(32), true, true),
            (&decimal, false, false),
            (&serial[..16], false, true),
            (&of_company, false, true),
        ] {
            let serial: Serial = text.parse().unwrap();
            assert_eq!(serial.check_revocable(false).is_ok(), alone, "{text}");
            assert_eq!(serial.check_revocable(true).is_ok(), with_further, "{text}");
        }
    }

    #[test]
    fn files_can_begin_with_a_byte_order_mark() {
        let ada = Identity::client(CLUSTER, "ada").unwrap();
        let client = folder_of(&ada);
        let ca = tempfile::tempdir().unwrap();
        Authority::create(CLUSTER).unwrap().save(ca.path()).unwrap();
        for file in
            [&client, &ca].into_iter().flat_map(|folder| fs::read_dir(folder.path()).unwrap())
        {
            let path = file.unwrap().path();
            fs::write(&path, format!("\u{feff}{}", fs::read_to_string(&path).unwrap())).unwrap();
        }
        assert_eq!(Credentials::load(client.path()).unwrap().identity(), &ada);
        Authority::load(ca.path()).unwrap();
    }

    #[test]
    fn saved_credentials_and_authorities_can_be_loaded() {
        let ada = Identity::client(CLUSTER, "ada").unwrap();
        assert_eq!(Credentials::load(folder_of(&ada).path()).unwrap().identity(), &ada);
        let ca = tempfile::tempdir().unwrap();
        Authority::create(CLUSTER).unwrap().save(ca.path()).unwrap();
        let leaf = Authority::load(ca.path()).unwrap().issue(&ada).unwrap();
        assert_eq!(Credentials::of_leaf(&leaf).unwrap().identity(), &ada);
    }

    #[test]
    fn sec14_a_key_that_others_can_read_is_refused_by_name() {
        let folder = folder_of(&Identity::peer(CLUSTER, NodeId(1)));
        let key = folder.path().join(KEY_FILE);
        let is_root = fs::metadata(&key).unwrap().uid() == 0;
        for mode in [0o640, 0o604, 0o620] {
            fs::set_permissions(&key, fs::Permissions::from_mode(mode)).unwrap();
            if is_root && mode == 0o640 {
                Credentials::load(folder.path()).unwrap();
                continue;
            }
            let error = Credentials::load(folder.path()).unwrap_err();
            assert_matches!(error, CredentialsError::Exposed { .. }, "{error}");
            assert!(error.to_string().contains("key.pem"), "{error}");
        }
    }

    #[test]
    fn the_key_of_an_authority_that_others_can_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        Authority::create(CLUSTER).unwrap().save(folder.path()).unwrap();
        let key = folder.path().join(crate::pki::leaf::AUTHORITY_KEY_FILE);
        fs::set_permissions(key, fs::Permissions::from_mode(0o644)).unwrap();
        let error = Authority::load(folder.path()).err().unwrap().to_string();
        assert!(error.contains("other users can read"), "{error}");
    }

    #[tokio::test]
    async fn a_client_follows_the_file_of_its_credential() {
        let authority = Authority::create(CLUSTER).unwrap();
        let ada = Identity::client(CLUSTER, "ada").unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let renew = || {
            let credentials = Credentials::of_leaf(&authority.issue(&ada).unwrap()).unwrap();
            fs::write(&file, credentials.to_line()).unwrap();
            credentials.report()
        };
        renew();
        let pairs =
            [("PAXOS_PEERS", "h1:1"), ("PAXOS_CREDENTIAL_FILE", file.path().to_str().unwrap())];
        let access = PeerAccess::from_variables(Variables::new(&pairs)).unwrap();
        let mut credentials = access.credentials;
        assert!(credentials.are_stored() && credentials.reload().await.is_none());
        for _ in 0..2 {
            let renewed = renew();
            credentials = credentials.reload().await.unwrap();
            assert_eq!(credentials.report(), renewed);
        }
    }

    #[test]
    fn warnings_begin_60_days_before_a_certificate_expires() {
        let report = CertificateReport { expires_s: 86_400 * 100, ..Default::default() };
        let warning = |day: u64| report.warning(UNIX_EPOCH + Duration::from_secs(86_400 * day));
        assert_eq!(warning(40), None);
        assert_eq!(warning(41).unwrap(), "expires in 59 days");
        assert_eq!(warning(101).unwrap(), "has expired");
    }

    #[test]
    fn the_key_of_another_certificate_is_refused() {
        let one = folder_of(&Identity::peer(CLUSTER, NodeId(1)));
        let two = folder_of(&Identity::peer(CLUSTER, NodeId(2)));
        fs::copy(two.path().join(KEY_FILE), one.path().join(KEY_FILE)).unwrap();
        let error = Credentials::load(one.path()).unwrap_err();
        assert_matches!(error, CredentialsError::KeyMismatch { .. }, "{error}");
    }

    #[test]
    fn errors_name_missing_and_invalid_files() {
        let folder = folder_of(&Identity::peer(CLUSTER, NodeId(1)));
        let certificate = folder.path().join(CERTIFICATE_FILE);
        fs::write(&certificate, "hello").unwrap();
        let error = Credentials::load(folder.path()).unwrap_err().to_string();
        assert!(error.contains("cert.pem: holds no certificate"), "{error}");
        fs::remove_file(&certificate).unwrap();
        let error = Credentials::load(folder.path()).unwrap_err().to_string();
        assert!(error.contains("cert.pem"), "{error}");
    }
}
