//! Bare QUIC connections on loopback, with a certificate in a folder.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use paxos_net::CongestionControl;
use quinn::{
    AckFrequencyConfig, ClientConfig, Connection, Endpoint, EndpointConfig, MtuDiscoveryConfig,
    ServerConfig, TokioRuntime, TransportConfig, VarInt,
};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use socket2::SockRef;

const CERTIFICATE: &str = "certificate";
const KEY: &str = "key";
/// The same sizes as in the project.
const PACKET_BYTES: u16 = 6000;
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

pub fn create_certificate(folder: &Path) -> anyhow::Result<()> {
    let created = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    fs::write(folder.join(CERTIFICATE), created.cert.der())?;
    Ok(fs::write(folder.join(KEY), created.signing_key.serialize_der())?)
}

pub fn listen(folder: &Path, at: SocketAddr) -> anyhow::Result<Endpoint> {
    let key = PrivatePkcs8KeyDer::from(fs::read(folder.join(KEY))?);
    let mut config = ServerConfig::with_single_cert(vec![certificate(folder)?], key.into())?;
    config.transport_config(transport());
    let mut endpoint = EndpointConfig::default();
    endpoint.max_udp_payload_size(PACKET_BYTES)?;
    Ok(Endpoint::new(endpoint, Some(config), bind(at)?, Arc::new(TokioRuntime))?)
}

pub fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn certificate(folder: &Path) -> anyhow::Result<CertificateDer<'static>> {
    Ok(CertificateDer::from(fs::read(folder.join(CERTIFICATE))?))
}

/// The same acknowledgements, packets, windows and congestion control as in the project.
fn transport() -> Arc<TransportConfig> {
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(VarInt::from_u32(9));
    let mut transport = TransportConfig::default();
    transport.ack_frequency_config(Some(acknowledgements));
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(PACKET_BYTES);
    transport.mtu_discovery_config(Some(discovery));
    transport.stream_receive_window(VarInt::from_u32(4 << 20)).send_window(16 << 20);
    transport.congestion_controller_factory(Arc::new(CongestionControl::default()));
    transport.initial_rtt(Duration::from_millis(100));
    Arc::new(transport)
}

fn bind(at: SocketAddr) -> anyhow::Result<UdpSocket> {
    let socket = UdpSocket::bind(at)?;
    SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    SockRef::from(&socket).set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    Ok(socket)
}

pub fn client_config(folder: &Path) -> anyhow::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate(folder)?)?;
    let mut config = ClientConfig::with_root_certificates(Arc::new(roots))?;
    config.transport_config(transport());
    Ok(config)
}

pub async fn connect(folder: &Path, to: SocketAddr) -> anyhow::Result<(Endpoint, Connection)> {
    let config = client_config(folder)?;
    let socket = bind(address(0))?;
    let endpoint = Endpoint::new(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime))?;
    let connection = endpoint.connect_with(config, to, "localhost")?.await?;
    Ok((endpoint, connection))
}
