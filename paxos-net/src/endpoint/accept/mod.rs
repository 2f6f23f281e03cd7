//! Accepts connections. [`admission`] limits the handshakes and checks the role in the certificate.
//! Then [`peer`] or [`client`] exchanges hellos, and passes what arrives to the service.

pub(super) mod admission;
mod client;
mod half_open;
mod peer;
