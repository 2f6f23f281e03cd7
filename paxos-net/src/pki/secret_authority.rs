//! The certificate authority that each host derives from the secret of its cluster.
//!
//! Invariant: a secret gives the same key and the same certificate in every release. The bytes of
//! that certificate are those of rcgen, so the workspace pins its version.
//!
//! Invariant: a certificate that a process issues for itself does not depend on its clock. An
//! expiry would protect nothing, because that process has the secret too.
//!
//! The key of the authority is HMAC-SHA-256 of a constant under the secret, on the curve P-256. A
//! node keeps its own key, because it derives from that key the resets that end the connections of
//! its last run.
//!
//! Each certificate names a cluster. The id 0 stands for any cluster of its authority. Nodes accept
//! it from clients and admins, but never from a peer. A waiting host keeps such a certificate in
//! memory, and offers only the protocols of discovery and of the order. A discovering client checks
//! the chain without the name, and reads the ids from the certificate.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use p256::ecdsa::signature::Signer as _;
use p256::pkcs8::EncodePrivateKey;
use rcgen::{CertificateParams, Issuer, KeyPair, PublicKeyData, SerialNumber, SignatureAlgorithm};
use ring::digest::{SHA256, digest};
use ring::hmac;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::pki::authority::{Authority, KeyKind, Signer, describe_authority};
use crate::pki::certs::{self, CertsError};
use crate::pki::credentials::{Credentials, Serial};
use crate::pki::host_name::HostName;
use crate::pki::identity::{Identity, IdentityRole};
use crate::pki::leaf::{AUTHORITY_FILE, CERTIFICATE_FILE, KEY_FILE, Leaf};
use crate::pki::revocations::SECRET_AUTHORITY;
use crate::pki::validity::Validity;

pub(super) type SecretBytes = [u8; 32];

/// What precedes the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 10.3).
const ED25519_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The authority of a secret.
pub struct SecretAuthority {
    authority: Authority,
    /// Further authorities and their revocation lists, in PEM form.
    further_trust: String,
}

/// Signs without random numbers (RFC 6979), so that all hosts get the same certificate.
struct RepeatableKey<'a> {
    pair: &'a KeyPair,
    signing: p256::ecdsa::SigningKey,
}

impl SecretAuthority {
    pub(super) fn derive(
        secrets: &[SecretBytes],
        keys: KeyKind,
        revoked: BTreeSet<Serial>,
        further_trust: String,
    ) -> Result<Self, CertsError> {
        let signers = secrets.iter().map(|secret| signer_of(secret, keys));
        let authority = Authority::of_signers(signers.collect::<Result<_, _>>()?, revoked);
        Ok(SecretAuthority { authority, further_trust })
    }

    /// The same as an authority that can be saved, without the further trusted ones.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// A new certificate with a new key, for a user without the secret. It expires after `life`.
    ///
    /// # Errors
    /// See [`Authority::issue_for`].
    pub fn issue(&self, identity: &Identity, life: Duration) -> Result<Leaf, CertsError> {
        Ok(self.with_further_trust(self.authority.issue_for(identity, life)?))
    }

    /// New credentials that expire after `life`. They begin that long ago, so they also work if
    /// the clock of this host is ahead by as much.
    ///
    /// # Errors
    /// See [`Authority::issue_for`].
    pub(crate) fn brief_credentials(
        &self,
        identity: &Identity,
        life: Duration,
    ) -> Result<Credentials, CertsError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let begins_s = now.saturating_sub(life).as_secs();
        let validity = Validity { begins_s, expires_s: (now + life).as_secs() };
        let key = self.authority.new_key()?;
        let leaf = self.authority.issue_for_key(identity, validity, &[], &key)?;
        Ok(Credentials::of_leaf(&self.with_further_trust(leaf))?)
    }

    /// New credentials for this process, which are stored nowhere.
    ///
    /// # Errors
    /// See [`Authority::issue_for`].
    pub fn credentials(&self, identity: &Identity) -> Result<Credentials, CertsError> {
        self.credentials_with_names(identity, &[])
    }

    /// Like [`SecretAuthority::credentials`], for a server that HTTPS clients call by these names.
    ///
    /// # Errors
    /// See [`Authority::issue_for`].
    pub fn credentials_with_names(
        &self,
        identity: &Identity,
        names: &[HostName],
    ) -> Result<Credentials, CertsError> {
        Ok(Credentials::of_leaf(&self.own_leaf(identity, names, &self.authority.new_key()?)?)?)
    }

    /// Gives the folder of a node a current certificate. It writes nothing if the folder has one,
    /// so that a node can start on a full disk. The key stays: the node derives from it the resets
    /// that end the connections of its last run.
    ///
    /// # Errors
    /// [`CertsError::Io`], and those of [`Authority::issue_for`].
    pub fn keep_current(
        &self,
        folder: &Path,
        identity: &Identity,
        names: &[HostName],
    ) -> Result<(), CertsError> {
        let key_path = folder.join(KEY_FILE);
        // Kubernetes lets the group read all files of a volume. The start reports other errors.
        fs::set_permissions(&key_path, Permissions::from_mode(0o600)).ok();
        let stored_key = certs::read(&key_path).ok().and_then(|pem| KeyPair::from_pem(&pem).ok());
        let leaf = match &stored_key {
            Some(key) => self.own_leaf(identity, names, key)?,
            None => self.own_leaf(identity, names, &self.authority.new_key()?)?,
        };
        let fresh = Credentials::of_leaf(&leaf)?;
        if Credentials::load(folder).is_ok_and(|stored| self.is_as_good(&stored, &fresh)) {
            return Ok(());
        }
        if stored_key.is_none() {
            certs::replace(&key_path, &leaf.key, 0o600)?;
        }
        certs::replace(&folder.join(AUTHORITY_FILE), &leaf.authority, 0o644)?;
        certs::replace(&folder.join(CERTIFICATE_FILE), &leaf.certificate, 0o644)
    }

    /// A file that [`SecretAuthority::keep_current`] would replace or use, unless the folder has
    /// the certificate of a node.
    pub fn foreign_file(folder: &Path) -> Option<PathBuf> {
        let certificate = CertificateDer::from_pem_file(folder.join(CERTIFICATE_FILE)).ok();
        let identity = certificate.and_then(|der| Identity::of_certificate(&der).ok());
        if identity.is_some_and(|identity| matches!(identity.role, IdentityRole::Peer(_))) {
            return None;
        }
        let paths = [KEY_FILE, CERTIFICATE_FILE, AUTHORITY_FILE].map(|name| folder.join(name));
        paths.into_iter().find(|path| path.exists())
    }

    fn own_leaf(
        &self,
        identity: &Identity,
        names: &[HostName],
        key: &KeyPair,
    ) -> Result<Leaf, CertsError> {
        let leaf = self.authority.issue_for_key(identity, Validity::LASTING, names, key)?;
        Ok(self.with_further_trust(leaf))
    }

    fn is_as_good(&self, stored: &Credentials, fresh: &Credentials) -> bool {
        stored.identity() == fresh.identity()
            && stored.host_names() == fresh.host_names()
            && stored.report().trust == fresh.report().trust
            && stored.validities() == fresh.validities()
            && self.authority.has_signed(stored)
            && !self.authority.has_revoked(stored)
    }

    fn with_further_trust(&self, leaf: Leaf) -> Leaf {
        Leaf { authority: leaf.authority + &self.further_trust, ..leaf }
    }
}

impl PublicKeyData for RepeatableKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.pair.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.pair.algorithm()
    }
}

impl rcgen::SigningKey for RepeatableKey<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: p256::ecdsa::DerSignature = self.signing.sign(message);
        Ok(signature.as_bytes().to_vec())
    }
}

fn signer_of(secret: &SecretBytes, keys: KeyKind) -> Result<Signer, CertsError> {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let seed = |attempt: u8| hmac::sign(&secret, &[b"paxos authority", &[attempt][..]].concat());
    let (pair, signing) = match keys {
        KeyKind::Ed25519 => {
            (KeyPair::try_from([&ED25519_PREFIX, seed(0).as_ref()].concat())?, None)
        }
        KeyKind::EcdsaP256 => {
            // One in 2^32 seeds is no key, because it exceeds the order of the curve.
            let key_of = |attempt| p256::ecdsa::SigningKey::from_slice(seed(attempt).as_ref()).ok();
            let signing = (0..=u8::MAX).find_map(key_of).ok_or(rcgen::Error::RingUnspecified)?;
            let encoded = signing.to_pkcs8_der().map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
            (KeyPair::try_from(encoded.as_bytes())?, Some(signing))
        }
    };
    let params = params_of(&pair);
    let certificate = match signing {
        Some(signing) => params.self_signed(&RepeatableKey { pair: &pair, signing })?,
        None => params.self_signed(&pair)?,
    };
    Ok(Signer { certificate: certificate.der().clone(), issuer: Issuer::new(params, pair) })
}

/// The name and the serial number follow from the public key, and the dates are constant.
fn params_of(key: &KeyPair) -> CertificateParams {
    let hash = digest(&SHA256, key.der_bytes());
    let tag = Serial::of(&hash.as_ref()[..8]);
    let mut params = CertificateParams::default();
    describe_authority(&mut params, format!("{SECRET_AUTHORITY} {tag}"));
    params.serial_number = Some(SerialNumber::from_slice(&[&[0x40], tag.bytes()].concat()));
    params.not_before = rcgen::date_time_ymd(2000, 1, 1);
    params.not_after = rcgen::date_time_ymd(2200, 1, 1);
    params
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use paxos_core::NodeId;
    use paxos_core::internal::ClusterId;

    use rustls_pki_types::UnixTime;

    use super::*;
    use crate::transport::tls::verifier;

    fn authority(secrets: &[u8]) -> SecretAuthority {
        let secrets: Vec<_> = secrets.iter().map(|byte| [*byte; 32]).collect();
        SecretAuthority::derive(&secrets, KeyKind::default(), BTreeSet::new(), String::new())
            .unwrap()
    }

    #[test]
    fn a_node_keeps_its_key_and_replaces_only_an_outdated_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let node = Identity::peer(ClusterId(7), NodeId(1));
        let serial_after = |secrets: &[u8]| {
            authority(secrets).keep_current(folder, &node, &[]).unwrap();
            Credentials::load(folder).unwrap().report().serial
        };
        let first = serial_after(&[1]);
        let key = fs::read(folder.join(KEY_FILE)).unwrap();
        fs::set_permissions(folder.join(KEY_FILE), Permissions::from_mode(0o666)).unwrap();
        assert_eq!(serial_after(&[1]), first);

        let trusting_both = serial_after(&[1, 2]);
        assert_ne!(trusting_both, first);
        assert_ne!(serial_after(&[2, 1]), trusting_both);

        // Release 0.5.0 has issued certificates for a year.
        authority(&[2, 1]).authority.renew(folder, Duration::from_hours(365 * 24)).unwrap();
        serial_after(&[2, 1]);
        assert_eq!(Credentials::load(folder).unwrap().validities()[0], Validity::LASTING);
        assert_eq!(fs::read(folder.join(KEY_FILE)).unwrap(), key);
    }

    fn accepts(node: &Credentials, caller: &Credentials, at: UnixTime) -> bool {
        verifier(node).unwrap().verify_client_cert(&caller.chain()[0], &[], at).is_ok()
    }

    #[test]
    fn only_the_certificates_of_users_depend_on_the_clock() {
        let authority = authority(&[1]);
        let node = authority.credentials(&Identity::peer(ClusterId(7), NodeId(1))).unwrap();
        let ada = Identity::client(ClusterId(7), "ada").unwrap();
        let user = authority.issue(&ada, Duration::from_hours(24)).unwrap();
        let user = Credentials::of_leaf(&user).unwrap();
        assert!(accepts(&node, &user, UnixTime::now()));
        for years in [0, 20, 229] {
            let at = UnixTime::since_unix_epoch(Duration::from_hours(years * 365 * 24));
            assert!(accepts(&node, &node, at), "{years} years after 1970");
            assert!(!accepts(&node, &user, at), "{years} years after 1970");
        }
    }

    #[test]
    fn a_credential_of_30_days_warns_in_its_last_quarter() {
        let day = Duration::from_hours(24);
        let ada = Identity::client(ClusterId(7), "ada").unwrap();
        let user = Credentials::of_leaf(&authority(&[1]).issue(&ada, 30 * day).unwrap()).unwrap();
        let warns_on = |days: u32| {
            Validity::most_urgent(&user.validities(), SystemTime::now() + days * day).is_some()
        };
        assert_eq!([0, 22, 23].map(warns_on), [false, false, true]);
    }

    #[test]
    fn a_revocation_applies_to_the_certificates_of_a_further_authority() {
        let old = Authority::create(ClusterId(7)).unwrap();
        let leaves = ["ada", "eve"]
            .map(|name| old.issue(&Identity::client(ClusterId(7), name).unwrap()).unwrap());
        let [ada, eve] = leaves.each_ref().map(|leaf| Credentials::of_leaf(leaf).unwrap());
        let revoked = BTreeSet::from([eve.report().serial]);
        let further = leaves[0].authority.clone();
        let new =
            SecretAuthority::derive(&[[1; 32]], KeyKind::default(), revoked, further).unwrap();
        let node = new.credentials(&Identity::peer(ClusterId(7), NodeId(1))).unwrap();
        assert!(accepts(&node, &ada, UnixTime::now()));
        assert!(!accepts(&node, &eve, UnixTime::now()));
    }
}
