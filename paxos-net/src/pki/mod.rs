//! The public key infrastructure of a cluster: the identity in a certificate, the authority that
//! issues certificates, their files, and the checked credentials of a node or a client.

pub mod authority;
pub mod certs;
pub(crate) mod chain;
pub mod credentials;
pub(crate) mod host_name;
pub mod identity;
mod leaf;
pub(crate) mod revocations;
pub(crate) mod validity;

pub use host_name::{HostName, InvalidHostName};
pub use validity::{ExpiryWarning, Validity};
