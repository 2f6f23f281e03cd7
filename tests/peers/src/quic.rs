//! Bare QUIC connections on loopback, with a certificate in a folder.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use quinn::{
    AckFrequencyConfig, ClientConfig, Connection, Endpoint, ServerConfig, TransportConfig, VarInt,
};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

const CERTIFICATE: &str = "certificate";
const KEY: &str = "key";

pub fn create_certificate(folder: &Path) -> anyhow::Result<()> {
    let created = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    fs::write(folder.join(CERTIFICATE), created.cert.der())?;
    Ok(fs::write(folder.join(KEY), created.signing_key.serialize_der())?)
}

pub fn listen(folder: &Path, at: SocketAddr) -> anyhow::Result<Endpoint> {
    let key = PrivatePkcs8KeyDer::from(fs::read(folder.join(KEY))?);
    let mut config = ServerConfig::with_single_cert(vec![certificate(folder)?], key.into())?;
    config.transport_config(transport());
    Ok(Endpoint::server(config, at)?)
}

pub fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn certificate(folder: &Path) -> anyhow::Result<CertificateDer<'static>> {
    Ok(CertificateDer::from(fs::read(folder.join(CERTIFICATE))?))
}

/// The same settings for acknowledgements as in the project.
fn transport() -> Arc<TransportConfig> {
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(VarInt::from_u32(9));
    let mut transport = TransportConfig::default();
    transport.ack_frequency_config(Some(acknowledgements));
    Arc::new(transport)
}

pub async fn connect(folder: &Path, to: SocketAddr) -> anyhow::Result<(Endpoint, Connection)> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate(folder)?)?;
    let mut config = ClientConfig::with_root_certificates(Arc::new(roots))?;
    config.transport_config(transport());
    let endpoint = Endpoint::client(address(0))?;
    let connection = endpoint.connect_with(config, to, "localhost")?.await?;
    Ok((endpoint, connection))
}
