//! The identity in a certificate: a role in a cluster.

use std::fmt;
use std::str::FromStr;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use thiserror::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

const SCHEME: &str = "paxos://";
const NAME_MAX: usize = 64;

/// In any identity but that of a node: any cluster that trusts the authority. Such a certificate
/// can precede its cluster, and stays valid after a restore.
pub const ANY_CLUSTER: ClusterId = ClusterId(0);

/// The identity of a node or a user: one role in one cluster.
///
/// The certificate contains it as the URI `paxos://<cluster>/<role>/<name>`. Everything that a
/// frame says about its sender is checked against it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The cluster. Certificates of one cluster are invalid in another one, even with the same
    /// authority, except those of [`ANY_CLUSTER`].
    pub cluster: ClusterId,
    /// The role in the cluster.
    pub role: IdentityRole,
}

/// The role of the holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IdentityRole {
    /// A node.
    Peer(NodeId),
    /// A user of the service, by name.
    Client(String),
    /// An operator, by name.
    Admin(String),
    /// A collector of metrics, by name. It can read only those and the probes, over HTTPS.
    Monitor(String),
}

/// Why a certificate or a text contains no valid identity.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The certificate cannot be parsed.
    #[error("not an X.509 certificate: use a folder created by `init` or `members add`")]
    NotACertificate,
    /// The certificate was not made for a cluster.
    #[error(
        "the certificate contains no paxos:// identity: use a folder created by `init` or \
         `members add`"
    )]
    Missing,
    /// The certificate contains several identities.
    #[error(
        "the certificate contains more than one paxos:// identity: create one certificate for each"
    )]
    Several,
    /// The text does not have the right form.
    #[error("{0:?} does not have the form paxos://<cluster>/peer|client|admin|monitor/<name>")]
    Malformed(String),
    /// The name is too long or has invalid characters.
    #[error("{0:?} is not a valid name: use 1 to 64 letters, digits, '-', '_' and '.'")]
    BadName(String),
}

impl Identity {
    /// The identity of a node.
    pub fn peer(cluster: ClusterId, node: NodeId) -> Self {
        Identity { cluster, role: IdentityRole::Peer(node) }
    }

    /// The identity of a client.
    ///
    /// # Errors
    /// [`IdentityError::BadName`].
    pub fn client(cluster: ClusterId, name: &str) -> Result<Self, IdentityError> {
        Ok(Identity { cluster, role: IdentityRole::Client(check_name(name)?) })
    }

    /// The identity of an admin.
    ///
    /// # Errors
    /// [`IdentityError::BadName`].
    pub fn admin(cluster: ClusterId, name: &str) -> Result<Self, IdentityError> {
        Ok(Identity { cluster, role: IdentityRole::Admin(check_name(name)?) })
    }

    /// The identity of a collector of metrics.
    ///
    /// # Errors
    /// [`IdentityError::BadName`].
    pub fn monitor(cluster: ClusterId, name: &str) -> Result<Self, IdentityError> {
        Ok(Identity { cluster, role: IdentityRole::Monitor(check_name(name)?) })
    }

    /// Reads the identity from a certificate in DER format. Does not check whether the certificate
    /// can be trusted.
    ///
    /// # Errors
    /// See [`IdentityError`].
    pub(crate) fn of_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        let (_, certificate) =
            X509Certificate::from_der(der).map_err(|_| IdentityError::NotACertificate)?;
        let names = certificate
            .subject_alternative_name()
            .map_err(|_| IdentityError::NotACertificate)?
            .ok_or(IdentityError::Missing)?;
        let mut found = names.value.general_names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) if uri.starts_with(SCHEME) => Some(*uri),
            _ => None,
        });
        let uri = found.next().ok_or(IdentityError::Missing)?;
        match found.next() {
            None => uri.parse(),
            Some(_) => Err(IdentityError::Several),
        }
    }

    /// Whether a cluster accepts this identity. A node belongs to only one cluster.
    pub(crate) fn belongs_to(&self, cluster: ClusterId) -> bool {
        let is_node = matches!(self.role, IdentityRole::Peer(_));
        self.cluster == cluster || (self.cluster == ANY_CLUSTER && !is_node)
    }

    /// The name to which sessions are bound, such as `client/ada`.
    pub fn name(&self) -> String {
        self.role.to_string()
    }
}

/// The DNS name in a node's certificate. The dialing side verifies it, and it is never resolved.
pub fn server_name(cluster: ClusterId, node: NodeId) -> String {
    format!("peer-{}.{cluster}.paxos.internal", node.0)
}

/// The cluster and the node that a [`server_name`] stands for.
pub(crate) fn node_of_server_name(name: &str) -> Option<(ClusterId, NodeId)> {
    let ids = name.strip_prefix("peer-")?.strip_suffix(".paxos.internal")?;
    let (node, cluster) = ids.split_once('.')?;
    Some((cluster.parse().ok()?, NodeId(node.parse().ok()?)))
}

/// Whether the role with this name, as printed by [`IdentityRole`], may manage the cluster. Only
/// admins may.
pub fn is_admin(name: &str) -> bool {
    name.strip_prefix("admin/").is_some_and(|name| check_name(name).is_ok())
}

impl fmt::Display for IdentityRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdentityRole::Peer(node) => write!(f, "peer/{}", node.0),
            IdentityRole::Client(name) => write!(f, "client/{name}"),
            IdentityRole::Admin(name) => write!(f, "admin/{name}"),
            IdentityRole::Monitor(name) => write!(f, "monitor/{name}"),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.cluster, self.role)
    }
}

impl FromStr for Identity {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let malformed = || IdentityError::Malformed(text.to_owned());
        let rest = text.strip_prefix(SCHEME).ok_or_else(malformed)?;
        let (cluster, role) = rest.split_once('/').ok_or_else(malformed)?;
        let cluster = cluster.parse().map_err(|_| malformed())?;
        match role.split_once('/').ok_or_else(malformed)? {
            ("peer", id) if !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_digit()) => {
                Ok(Identity::peer(cluster, NodeId(id.parse().map_err(|_| malformed())?)))
            }
            ("client", name) => Identity::client(cluster, name),
            ("admin", name) => Identity::admin(cluster, name),
            ("monitor", name) => Identity::monitor(cluster, name),
            _ => Err(malformed()),
        }
    }
}

pub(super) fn check_name(name: &str) -> Result<String, IdentityError> {
    let valid = !name.is_empty()
        && name.len() <= NAME_MAX
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if valid { Ok(name.to_owned()) } else { Err(IdentityError::BadName(name.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(0xfeed);

    #[test]
    fn printed_identities_can_be_parsed() {
        let all = [
            Identity::peer(CLUSTER, NodeId(3)),
            Identity::client(CLUSTER, "ada").unwrap(),
            Identity::admin(CLUSTER, "root-1").unwrap(),
            Identity::monitor(CLUSTER, "metrics").unwrap(),
        ];
        for identity in all {
            assert_eq!(identity.to_string().parse(), Ok(identity));
        }
        let ada = Identity::client(CLUSTER, "ada").unwrap();
        assert_eq!(ada.name(), "client/ada");
        assert_eq!(
            server_name(CLUSTER, NodeId(3)),
            "peer-3.0000000000000000000000000000feed.paxos.internal"
        );
    }

    #[test]
    fn only_a_user_can_belong_to_any_cluster() {
        assert!(Identity::client(ANY_CLUSTER, "ada").unwrap().belongs_to(CLUSTER));
        assert!(!Identity::admin(ClusterId(1), "ada").unwrap().belongs_to(CLUSTER));
        assert!(!Identity::peer(ANY_CLUSTER, NodeId(1)).belongs_to(CLUSTER));
    }

    #[test]
    fn only_the_names_of_admins_are_admin_names() {
        assert!(is_admin(&Identity::admin(CLUSTER, "ada").unwrap().name()));
        let others = [
            Identity::client(CLUSTER, "admin").unwrap().name(),
            Identity::peer(CLUSTER, NodeId(3)).name(),
            "admin".to_owned(),
            "admin/".to_owned(),
            "client/admin/ada".to_owned(),
        ];
        for name in others {
            assert!(!is_admin(&name), "{name}");
        }
    }

    #[test]
    fn invalid_identities_are_refused() {
        let cluster = CLUSTER.to_string();
        for role in
            ["", "peer/", "peer/+3", "peer/x", "root/ada", "client/", "client/a/b", "client"]
        {
            let text = format!("paxos://{cluster}/{role}");
            assert!(text.parse::<Identity>().is_err(), "{text}");
        }
        assert!("http://x/peer/1".parse::<Identity>().is_err());
        assert!("paxos://feed/peer/1".parse::<Identity>().is_err());
    }
}
