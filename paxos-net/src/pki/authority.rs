//! The certificate authority of a cluster. It creates, renews and revokes the certificates of
//! nodes, clients and admins.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use paxos_core::internal::ClusterId;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, RevokedCertParams, SanType, SerialNumber,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::pki::certs::{self, CertsError};
use crate::pki::credentials::{self, Credentials, Serial};
use crate::pki::host_name::{FURTHER_NAMES_MAX, HostName};
use crate::pki::identity::{Identity, IdentityRole, server_name};
use crate::pki::leaf::{
    AUTHORITY_FILE, AUTHORITY_KEY_FILE, CERTIFICATE_FILE, EARLIER_FILE, KEY_FILE, Leaf,
};
use crate::pki::validity::Validity;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How long the certificate of an authority is valid.
pub const AUTHORITY_LIFE: Duration = Duration::from_secs(3650 * DAY.as_secs());

/// How long a leaf is valid, unless another time is given.
pub const LEAF_LIFE: Duration = Duration::from_secs(825 * DAY.as_secs());

/// Certificates become valid this long before their creation, because clocks differ. The warnings
/// about their end count this time as a part of the lifetime, so it must be short.
const BACKDATE: Duration = Duration::from_secs(5 * 60);

/// The type of the keys of an authority and its leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyKind {
    /// ECDSA on P-256, which every tool supports.
    #[default]
    EcdsaP256,
    /// Ed25519. Its signatures have a constant length, and so do the handshakes. OpenSSL 3.0 cannot
    /// read the form in which these keys are saved.
    Ed25519,
}

/// The certificate authority of a cluster. While it is being replaced, it consists of the new
/// authority, which signs certificates, and of the old one, which is still trusted.
pub struct Authority {
    /// Newest first.
    signers: Vec<Signer>,
    revoked: BTreeSet<Serial>,
}

pub(super) struct Signer {
    pub(super) certificate: CertificateDer<'static>,
    pub(super) issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates the authority of a cluster. Its certificate can sign leaves only.
    ///
    /// # Errors
    /// [`CertsError::Making`] if the system provides no randomness.
    pub fn create(cluster: ClusterId) -> Result<Self, CertsError> {
        Self::create_with(cluster, KeyKind::default())
    }

    /// [`Authority::create`] with keys of the given type.
    ///
    /// # Errors
    /// [`CertsError::Making`] if the system provides no randomness.
    pub fn create_with(cluster: ClusterId, keys: KeyKind) -> Result<Self, CertsError> {
        Ok(Self::of_signers(vec![Signer::create(cluster, keys)?], BTreeSet::new()))
    }

    pub(super) fn of_signers(signers: Vec<Signer>, revoked: BTreeSet<Serial>) -> Self {
        Authority { signers, revoked }
    }

    /// Reads a saved authority.
    ///
    /// # Errors
    /// [`CertsError::Io`], [`CertsError::Unusable`]. [`CertsError::Credentials`] if the key is
    /// missing, or if other users can read it.
    pub fn load(folder: &Path) -> Result<Self, CertsError> {
        let trusted = certs::read(&folder.join(AUTHORITY_FILE))?;
        let keys = credentials::read_key(&folder.join(AUTHORITY_KEY_FILE))?;
        Self::parse(trusted.as_bytes(), keys.as_bytes())
            .map_err(|error| CertsError::Unusable { path: folder.to_owned(), error })
    }

    fn parse(trusted: &[u8], keys: &[u8]) -> Result<Self, String> {
        let mut pairs = Vec::new();
        for key in PrivateKeyDer::pem_slice_iter(keys) {
            let key = key.map_err(|error| error.to_string())?;
            pairs.push(KeyPair::try_from(&key).map_err(|error| error.to_string())?);
        }
        let mut signers = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(trusted) {
            let certificate = certificate.map_err(|error| error.to_string())?;
            signers.push(Signer::with_key_of(certificate, &mut pairs)?);
        }
        if signers.is_empty() {
            return Err("it holds no certificate".to_owned());
        }
        let mut revoked = BTreeSet::new();
        for list in CertificateRevocationListDer::pem_slice_iter(trusted) {
            revoked.extend(credentials::revoked(&list.map_err(|error| error.to_string())?)?);
        }
        Ok(Self::of_signers(signers, revoked))
    }

    /// Writes the certificate and the key to a folder that only its owner can access.
    ///
    /// # Errors
    /// [`CertsError::Exists`], [`CertsError::Io`].
    pub fn save(&self, folder: &Path) -> Result<(), CertsError> {
        certs::create_folder(folder)?;
        certs::write(&folder.join(AUTHORITY_KEY_FILE), &self.keys(), 0o600)?;
        certs::write(&folder.join(AUTHORITY_FILE), &self.trusted()?, 0o644)
    }

    /// Replaces the files of a saved authority, after it has changed. If this is interrupted, the
    /// folder contains the old authority or the new one.
    ///
    /// # Errors
    /// [`CertsError::Io`].
    pub fn save_again(&self, folder: &Path) -> Result<(), CertsError> {
        // The keys of both authorities are there while the certificates are replaced.
        let path = folder.join(AUTHORITY_KEY_FILE);
        let old = certs::read(&path)?;
        certs::replace(&path, &(self.keys() + &old), 0o600)?;
        self.update_trust(folder)?;
        certs::replace(&path, &self.keys(), 0o600)
    }

    /// Replaces the file with the trusted authorities and revoked certificates in a folder. Running
    /// nodes use it without a restart.
    ///
    /// # Errors
    /// [`CertsError::Io`].
    pub fn update_trust(&self, folder: &Path) -> Result<(), CertsError> {
        certs::replace(&folder.join(AUTHORITY_FILE), &self.trusted()?, 0o644)
    }

    /// Creates a certificate, with a key of the same type as the authority's. Nodes can use theirs
    /// as servers and clients, all others only as clients.
    ///
    /// # Errors
    /// [`CertsError::Identity`] if the name is invalid in a certificate.
    pub fn issue(&self, identity: &Identity) -> Result<Leaf, CertsError> {
        self.issue_for(identity, LEAF_LIFE)
    }

    /// [`Authority::issue`] for a certificate that is valid for `life`.
    ///
    /// # Errors
    /// [`CertsError::Identity`] if the name is invalid in a certificate.
    pub(crate) fn issue_for(
        &self,
        identity: &Identity,
        life: Duration,
    ) -> Result<Leaf, CertsError> {
        self.issue_with_names(identity, life, &[])
    }

    /// [`Authority::issue_for`] for a node that HTTPS clients call by these host names or IP
    /// addresses. The certificates of clients and admins contain no names.
    ///
    /// # Errors
    /// [`CertsError::Identity`] if the name is invalid in a certificate.
    pub fn issue_with_names(
        &self,
        identity: &Identity,
        life: Duration,
        names: &[HostName],
    ) -> Result<Leaf, CertsError> {
        self.issue_for_key(identity, validity_of_leaf(identity, life), names, &self.new_key()?)
    }

    /// A key of the same type as the authority's.
    pub(super) fn new_key(&self) -> Result<KeyPair, CertsError> {
        Ok(KeyPair::generate_for(self.issuer().key().algorithm())?)
    }

    pub(super) fn issue_for_key(
        &self,
        identity: &Identity,
        validity: Validity,
        names: &[HostName],
        key: &KeyPair,
    ) -> Result<Leaf, CertsError> {
        let certificate = self.certificate(identity, validity, names, key)?;
        Ok(Leaf { certificate, key: key.serialize_pem(), authority: self.trusted()? })
    }

    /// Replaces the certificate in a folder by a new one for the same identity, key and names,
    /// which is valid for `life`. Running nodes use it without a restart.
    ///
    /// # Errors
    /// [`CertsError::Revoked`], since someone else may have the key. [`CertsError::Io`],
    /// [`CertsError::Credentials`] and [`CertsError::Unusable`] for invalid files.
    pub fn renew(&self, folder: &Path, life: Duration) -> Result<(), CertsError> {
        self.renew_with_names(folder, life, &Credentials::load(folder)?.host_names())
    }

    /// [`Authority::renew`], with these names instead of the earlier ones.
    ///
    /// # Errors
    /// As for [`Authority::renew`].
    pub fn renew_with_names(
        &self,
        folder: &Path,
        life: Duration,
        names: &[HostName],
    ) -> Result<(), CertsError> {
        let credentials = Credentials::load(folder)?;
        if self.has_revoked(&credentials) {
            return Err(CertsError::Revoked { path: folder.to_owned() });
        }
        let key = KeyPair::from_pem(&certs::read(&folder.join(KEY_FILE))?).map_err(|error| {
            CertsError::Unusable { path: folder.to_owned(), error: error.to_string() }
        })?;
        self.update_trust(folder)?;
        let validity = validity_of_leaf(credentials.identity(), life);
        let certificate = self.certificate(credentials.identity(), validity, names, &key)?;
        // If the key is stolen, the earlier certificates have to be revoked too.
        let path = folder.join(CERTIFICATE_FILE);
        let earlier = folder.join(EARLIER_FILE);
        let known = if earlier.exists() { certs::read(&earlier)? } else { String::new() };
        certs::replace(&earlier, &(certs::read(&path)? + &known), 0o644)?;
        certs::replace(&path, &certificate, 0o644)
    }

    /// Adds a new authority for the cluster, which signs all further certificates. The old one is
    /// trusted until [`Authority::retire_old`].
    ///
    /// # Errors
    /// [`CertsError::Making`] if the system provides no randomness.
    pub fn replace(&mut self, cluster: ClusterId) -> Result<(), CertsError> {
        self.signers.insert(0, Signer::create(cluster, KeyKind::default())?);
        Ok(())
    }

    /// Whether an old authority is still trusted.
    pub fn is_being_replaced(&self) -> bool {
        self.signers.len() > 1
    }

    /// Removes all authorities except the newest one.
    pub fn retire_old(&mut self) {
        self.signers.truncate(1);
    }

    /// Whether the newest authority has signed a certificate.
    pub fn has_signed(&self, credentials: &Credentials) -> bool {
        let name = |certificate: &[u8], of: fn(&X509Certificate<'_>) -> Vec<u8>| {
            X509Certificate::from_der(certificate).map(|(_, parsed)| of(&parsed)).ok()
        };
        let subject =
            name(&self.signers[0].certificate, |parsed| parsed.subject().as_raw().to_vec());
        name(&credentials.chain()[0], |parsed| parsed.issuer().as_raw().to_vec()) == subject
    }

    /// Revokes a certificate. Nodes refuse it once they have the new file, and close its
    /// connections.
    pub fn revoke(&mut self, serial: Serial) {
        self.revoked.insert(serial);
    }

    /// Whether a certificate was revoked.
    pub fn has_revoked(&self, credentials: &Credentials) -> bool {
        self.revoked.contains(&credentials.report().serial)
    }

    fn issuer(&self) -> &Issuer<'static, KeyPair> {
        &self.signers[0].issuer
    }

    /// The private keys in PEM form.
    fn keys(&self) -> String {
        self.signers.iter().map(|signer| signer.issuer.key().serialize_pem()).collect()
    }

    /// The contents of [`AUTHORITY_FILE`]: the certificate of each authority, and its revocation
    /// list if certificates are revoked.
    fn trusted(&self) -> Result<String, CertsError> {
        let mut blocks = Vec::new();
        for signer in &self.signers {
            blocks.push(Pem::new("CERTIFICATE", signer.certificate.to_vec()));
        }
        // The list of every authority contains all serial numbers, since they are unique.
        if !self.revoked.is_empty() {
            for signer in &self.signers {
                blocks.push(Pem::new("X509 CRL", signer.revocation_list(&self.revoked)?.to_vec()));
            }
        }
        Ok(pem::encode_many_config(&blocks, EncodeConfig::new().set_line_ending(LineEnding::LF)))
    }

    fn certificate(
        &self,
        identity: &Identity,
        validity: Validity,
        names: &[HostName],
        key: &KeyPair,
    ) -> Result<String, CertsError> {
        let uri = identity.to_string();
        uri.parse::<Identity>()?;
        let mut params = params(validity)?;
        params.distinguished_name.push(DnType::CommonName, identity.name());
        params.subject_alt_names.push(SanType::URI(uri.try_into()?));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        if let IdentityRole::Peer(node) = identity.role {
            let name = server_name(identity.cluster, node);
            params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
            let names: BTreeSet<_> = names.iter().collect();
            if names.len() > FURTHER_NAMES_MAX + 1 {
                return Err(CertsError::TooManyNames);
            }
            for name in names {
                params.subject_alt_names.push(name.entry()?);
            }
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params.signed_by(key, self.issuer())?.pem())
    }
}

impl Signer {
    fn create(cluster: ClusterId, keys: KeyKind) -> Result<Self, CertsError> {
        let mut params = params(from_now(AUTHORITY_LIFE))?;
        // A cluster may have several authorities over time, and they need different names.
        // Otherwise a certificate would be checked against the wrong authority and reported as
        // forged, not as unknown.
        let tag = getrandom::u32().map_err(|_| rcgen::Error::RingUnspecified)?;
        let name = format!("paxos cluster {cluster} authority {tag:08x}");
        describe_authority(&mut params, name);
        let key = KeyPair::generate_for(match keys {
            KeyKind::EcdsaP256 => &PKCS_ECDSA_P256_SHA256,
            KeyKind::Ed25519 => &PKCS_ED25519,
        })?;
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Signer { certificate, issuer: Issuer::new(params, key) })
    }

    /// The authority with this certificate. Removes its key from `keys`.
    fn with_key_of(
        certificate: CertificateDer<'static>,
        keys: &mut Vec<KeyPair>,
    ) -> Result<Self, String> {
        let parsed = X509Certificate::from_der(&certificate);
        let (_, parsed) = parsed.map_err(|error| error.to_string())?;
        let public = &parsed.public_key().subject_public_key.data;
        let own = keys.iter().position(|key| key.public_key_raw() == public.as_ref());
        let own =
            own.ok_or_else(|| format!("{AUTHORITY_KEY_FILE} lacks the key of {AUTHORITY_FILE}"))?;
        let issuer = Issuer::from_ca_cert_der(&certificate, keys.swap_remove(own));
        Ok(Signer { issuer: issuer.map_err(|error| error.to_string())?, certificate })
    }

    fn revocation_list(
        &self,
        revoked: &BTreeSet<Serial>,
    ) -> Result<CertificateRevocationListDer<'static>, rcgen::Error> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let this_update = rcgen::date_time_ymd(1970, 1, 1) + now.saturating_sub(BACKDATE);
        let revoke = |serial: &Serial| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial.bytes()),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update,
            next_update: this_update + AUTHORITY_LIFE,
            crl_number: SerialNumber::from(now.as_secs()),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(revoke).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer)?.into())
    }
}

/// Makes a certificate that of an authority with this name, which can sign only leaves.
pub(super) fn describe_authority(params: &mut CertificateParams, name: String) {
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
}

/// From shortly before the present time of this host until `life` after it.
fn from_now(life: Duration) -> Validity {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let begins_s = now.saturating_sub(BACKDATE).as_secs();
    Validity { begins_s, expires_s: now.saturating_add(life).as_secs() }
}

/// Apple's systems refuse an HTTPS certificate that spans more than [`LEAF_LIFE`], counting its
/// first and its last second. So that of a node ends a few minutes early, unless `life` is longer.
fn validity_of_leaf(identity: &Identity, life: Duration) -> Validity {
    let mut validity = from_now(life);
    if matches!(identity.role, IdentityRole::Peer(_)) && life <= LEAF_LIFE {
        validity.expires_s = validity.expires_s.min(validity.begins_s + LEAF_LIFE.as_secs() - 1);
    }
    validity
}

fn params(validity: Validity) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(validity.begins_s);
    params.not_after = epoch + Duration::from_secs(validity.expires_s);
    params.distinguished_name = rcgen::DistinguishedName::new();
    // The serial number is positive and its first byte is never 0, so that it always has the same
    // length.
    let mut serial = [0; Serial::OWN_BYTES];
    getrandom::fill(&mut serial).map_err(|_| rcgen::Error::RingUnspecified)?;
    serial[0] = serial[0] & 0x3f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use paxos_core::NodeId;

    const CLUSTER: ClusterId = ClusterId(0xfeed);

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_the_owner_can_read_keys() {
        let root = tempfile::tempdir().unwrap();
        let ca = root.path().join("ca");
        let node = root.path().join("node-1");
        let authority = Authority::create(CLUSTER).unwrap();
        authority.save(&ca).unwrap();
        authority.issue(&Identity::peer(CLUSTER, NodeId(1))).unwrap().save(&node).unwrap();
        assert_eq!(mode(&ca), 0o700);
        assert_eq!(mode(&ca.join(AUTHORITY_KEY_FILE)), 0o600);
        assert_eq!(mode(&node), 0o700);
        assert_eq!(mode(&node.join(KEY_FILE)), 0o600);
    }

    #[test]
    fn the_certificate_of_a_node_spans_less_than_825_days() {
        let folder = tempfile::tempdir().unwrap();
        let node = folder.path().join("node-1");
        let span = || {
            let validity = Credentials::load(&node).unwrap().validities()[0];
            Duration::from_secs(validity.expires_s - validity.begins_s)
        };
        let authority = Authority::create(CLUSTER).unwrap();
        authority.issue(&Identity::peer(CLUSTER, NodeId(1))).unwrap().save(&node).unwrap();
        assert!((824 * DAY..825 * DAY).contains(&span()), "{:?}", span());
        authority.renew(&node, 825 * DAY).unwrap();
        assert!((824 * DAY..825 * DAY).contains(&span()), "{:?}", span());
        authority.renew(&node, 1000 * DAY).unwrap();
        assert_eq!(span(), 1000 * DAY + BACKDATE);
    }

    #[test]
    fn certificates_of_one_identity_have_a_constant_size() {
        let sizes = (0..20).map(|_| {
            let authority = Authority::create_with(CLUSTER, KeyKind::Ed25519).unwrap();
            authority.issue(&Identity::peer(CLUSTER, NodeId(1))).unwrap().certificate.len()
        });
        assert_eq!(sizes.collect::<std::collections::BTreeSet<_>>().len(), 1);
    }

    #[test]
    fn a_saved_authority_keeps_its_predecessor_and_the_revoked_certificates() {
        let root = tempfile::tempdir().unwrap();
        let mut authority = Authority::create(CLUSTER).unwrap();
        authority.save(root.path()).unwrap();
        let ada = Identity::client(CLUSTER, "ada").unwrap();
        let old = Credentials::of_leaf(&authority.issue(&ada).unwrap()).unwrap();
        authority.revoke(old.report().serial);
        authority.replace(CLUSTER).unwrap();
        authority.save_again(root.path()).unwrap();

        // An interrupted change leaves more keys than certificates.
        let keys = root.path().join(AUTHORITY_KEY_FILE);
        let one_more = Authority::create(CLUSTER).unwrap().keys();
        certs::replace(&keys, &(one_more + &certs::read(&keys).unwrap()), 0o600).unwrap();

        let mut loaded = Authority::load(root.path()).unwrap();
        assert!(loaded.is_being_replaced() && !loaded.has_signed(&old));
        assert_eq!(loaded.revoked, authority.revoked);
        let new = Credentials::of_leaf(&loaded.issue(&ada).unwrap()).unwrap();
        assert!(loaded.has_signed(&new));
        assert_eq!((new.authorities().len(), new.revocations().len()), (2, 2));
        loaded.retire_old();
        let new = Credentials::of_leaf(&loaded.issue(&ada).unwrap()).unwrap();
        assert_eq!((new.authorities().len(), new.revocations().len()), (1, 1));
    }

    #[test]
    fn existing_files_are_not_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let authority = Authority::create(CLUSTER).unwrap();
        authority.save(root.path()).unwrap();
        assert_matches!(authority.save(root.path()), Err(CertsError::Exists { .. }));
    }
}
