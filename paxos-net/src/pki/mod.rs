//! The public key infrastructure of a cluster: the identity in a certificate, the authority that
//! issues certificates, their files, and the checked credentials of a node or a client.

pub mod authority;
pub mod certs;
pub(crate) mod chain;
mod credential_line;
pub mod credentials;
pub(crate) mod git_ignore;
pub(crate) mod host_name;
pub mod identity;
pub(crate) mod leaf;
pub(crate) mod private_file;
pub(crate) mod revocations;
#[cfg(feature = "secret")]
pub(crate) mod secret;
#[cfg(feature = "secret")]
pub(crate) mod secret_authority;
pub(crate) mod validity;
pub(crate) mod variables;
#[cfg(feature = "secret")]
pub use secret::ClusterSecret;
