//! The secret of a cluster, from which each host derives the same certificate authority.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use crate::pki::authority::KeyKind;
use crate::pki::certs::CertsError;
use crate::pki::credentials::{self, Credentials, Serial};
use crate::pki::identity::{ANY_CLUSTER, Identity};
use crate::pki::secret_authority::{SecretAuthority, SecretBytes};
use crate::pki::variables::{VariableError, Variables, clean, items};
use data_encoding::HEXLOWER_PERMISSIVE;

/// A rotation needs two.
const SECRETS_MAX: usize = 4;

/// Of 32 random bytes, fewer than this many differ with a probability below 10^-16.
const DIFFERENT_BYTES_MIN: usize = 16;

const HOW_TO_CREATE: &str = "create one with `openssl rand -hex 32`";

/// The secret of a cluster: 32 random bytes. **It allows everything that a node or an admin can
/// do.** Its `Debug` form does not show it.
///
/// Its text has 64 hexadecimal digits. During a rotation it is a list: the first secret signs all
/// certificates, and those of the others are still trusted.
#[derive(Clone)]
pub struct ClusterSecret {
    secrets: Vec<SecretBytes>,
    revoked: BTreeSet<Serial>,
    /// Further authorities and their revocation lists, in PEM form.
    further_trust: String,
}

impl ClusterSecret {
    /// The variables that give the secret. Remove them from the environment of a child process.
    pub const VARIABLES: [&str; 2] = ["PAXOS_SECRET", "PAXOS_SECRET_FILE"];

    /// Reads `PAXOS_SECRET` or `PAXOS_SECRET_FILE`, with the serial numbers in `PAXOS_REVOKED` and
    /// the further authorities of `PAXOS_EXTRA_CA_FILE`. `None` if there is no secret.
    ///
    /// # Errors
    /// If one of these variables is invalid.
    pub fn from_variables(variables: Variables<'_>) -> Result<Option<Self>, VariableError> {
        let Some(secret) = variables.secret("PAXOS_SECRET", Self::from_str)? else {
            return Ok(None);
        };
        let revoked: BTreeSet<Serial> = variables.list("PAXOS_REVOKED")?.into_iter().collect();
        let further_trust = variables.file("PAXOS_EXTRA_CA_FILE")?;
        if let Some(Err(error)) =
            further_trust.as_ref().map(|pem| credentials::certificates(pem, Path::new("its file")))
        {
            return Err(VariableError::new("PAXOS_EXTRA_CA_FILE", error));
        }
        for serial in &revoked {
            let checked = serial.check_revocable(further_trust.is_some());
            checked.map_err(|why| VariableError::new("PAXOS_REVOKED", why))?;
        }
        Ok(Some(ClusterSecret {
            revoked,
            further_trust: further_trust.unwrap_or_default(),
            ..secret
        }))
    }

    /// New credentials with the identity `admin/admin`, for any cluster with this secret.
    ///
    /// # Errors
    /// [`CertsError::Making`] if the system provides no randomness.
    pub fn admin(&self) -> Result<Credentials, CertsError> {
        let identity = Identity::admin(ANY_CLUSTER, "admin")?;
        derive_authority(self, KeyKind::default())?.credentials(&identity)
    }

    /// New credentials with the identity `client/NAME`, for any cluster with this secret.
    ///
    /// # Errors
    /// If the name is invalid, or if the system provides no randomness.
    pub fn client(&self, name: &str) -> Result<Credentials, CertsError> {
        let identity = Identity::client(ANY_CLUSTER, name)?;
        derive_authority(self, KeyKind::default())?.credentials(&identity)
    }

    /// Like [`ClusterSecret::client`], but the credentials expire after `life`. They suit another
    /// process, which must not get the secret itself.
    ///
    /// # Errors
    /// If the name is invalid, or if the system provides no randomness.
    pub fn brief_client(&self, name: &str, life: Duration) -> Result<Credentials, CertsError> {
        let identity = Identity::client(ANY_CLUSTER, name)?;
        derive_authority(self, KeyKind::default())?.brief_credentials(&identity, life)
    }
}

/// The authority of a secret. Only simulations need another kind of keys than the default.
///
/// # Errors
/// [`CertsError::Making`].
pub fn derive_authority(
    secret: &ClusterSecret,
    keys: KeyKind,
) -> Result<SecretAuthority, CertsError> {
    let ClusterSecret { secrets, revoked, further_trust } = secret.clone();
    SecretAuthority::derive(&secrets, keys, revoked, further_trust)
}

impl FromStr for ClusterSecret {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut secrets = Vec::new();
        for item in items(clean(text)) {
            let secret = bytes_of(item)?;
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
            if secrets.len() > SECRETS_MAX {
                return Err(format!("it has more than {SECRETS_MAX} secrets: remove the old ones"));
            }
        }
        if secrets.is_empty() {
            return Err(format!("it has no secret: {HOW_TO_CREATE}"));
        }
        Ok(ClusterSecret { secrets, revoked: BTreeSet::new(), further_trust: String::new() })
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSecret").finish_non_exhaustive()
    }
}

/// A node shows its certificate to every caller, which can then test guesses against it offline.
fn bytes_of(digits: &str) -> Result<SecretBytes, String> {
    let decoded = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok();
    let Some(bytes) = decoded.and_then(|bytes| SecretBytes::try_from(bytes).ok()) else {
        return Err(format!(
            "a secret has 64 hexadecimal digits, without quotes. For a new cluster, {HOW_TO_CREATE}"
        ));
    };
    if BTreeSet::from(bytes).len() < DIFFERENT_BYTES_MIN {
        return Err(format!("this secret is not random, so others can guess it: {HOW_TO_CREATE}"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use proptest::prelude::*;

    use super::*;

    const SECRET: &str = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";

    fn read(pairs: &[(&str, &str)]) -> Result<Option<ClusterSecret>, VariableError> {
        ClusterSecret::from_variables(Variables::new(pairs))
    }

    /// A change of this hash would separate the nodes of two releases.
    #[test]
    fn every_host_derives_the_same_authority() {
        let trust =
            |text: &str| text.parse::<ClusterSecret>().unwrap().admin().unwrap().report().trust;
        assert_eq!(trust(SECRET), "9d0506114deb384e");
        assert_eq!(trust(&SECRET.to_uppercase()), trust(SECRET));
        assert_ne!(trust(&SECRET.replace("d6", "d7")), trust(SECRET));
    }

    #[test]
    fn the_certificate_of_an_operator_outlasts_its_process() {
        let report = SECRET.parse::<ClusterSecret>().unwrap().admin().unwrap().report();
        let in_2060 = UNIX_EPOCH + Duration::from_hours(90 * 365 * 24);
        assert!(report.days_left(in_2060) > 0);
    }

    #[test]
    fn a_secret_may_have_a_byte_order_mark_and_line_ends() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("\u{feff}{SECRET}\r\n")).unwrap();
        let path = file.path().to_str().unwrap();
        assert_eq!(read(&[("PAXOS_SECRET_FILE", path)]).unwrap().unwrap().secrets.len(), 1);
        assert!(read(&[("PAXOS_SECRET_FILE", path), ("PAXOS_SECRET", SECRET)]).is_err());
        assert!(read(&[("PAXOS_SECRET", &format!("\u{feff}{SECRET}\r\n"))]).unwrap().is_some());
        assert!(read(&[("PAXOS_SECRET", " ")]).unwrap().is_none());
    }

    #[test]
    fn weak_and_misplaced_secrets_are_refused_and_never_shown() {
        for (name, value) in [
            ("PAXOS_SECRET", &SECRET[1..]),
            ("PAXOS_SECRET", &"0123456789abcdef".repeat(4)),
            ("PAXOS_SECRET", &format!("{SECRET}x")),
            ("PAXOS_SECRET_FILE", SECRET),
        ] {
            let error = read(&[(name, value)]).unwrap_err().to_string();
            assert!(error.starts_with(name) && !error.contains(&value[..8]), "{error}");
        }
        assert_eq!(
            format!("{:?}", SECRET.parse::<ClusterSecret>().unwrap()),
            "ClusterSecret { .. }"
        );
    }

    #[test]
    fn a_serial_number_that_can_revoke_nothing_is_refused() {
        for serial in ["12".repeat(19), "12".repeat(8)] {
            let error = read(&[("PAXOS_SECRET", SECRET), ("PAXOS_REVOKED", &serial)]).unwrap_err();
            assert!(error.to_string().starts_with("PAXOS_REVOKED: "), "{error}");
        }
    }

    proptest! {
        #[test]
        fn random_bytes_are_a_secret(bytes: [u8; 32]) {
            let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            prop_assert_eq!(text.parse::<ClusterSecret>().unwrap().secrets, [bytes]);
        }
    }
}
