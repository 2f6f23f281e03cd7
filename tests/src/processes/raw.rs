//! Connections that send what the client library would never send.

use std::path::Path;
use std::sync::Arc;

use paxos_core::internal::{ClusterId, VersionEnvelope};
use paxos_core::{FrameworkVersion, NodeId};
use paxos_net::internal::{
    CLIENT_FRAME_MAX, ClientHello, ClientRequest, ClientResponse, ClientWelcome, Codec,
    FrameDecoder, VERSION, append, decode_response, provider, server_name,
};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, RecvStream, SendStream};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::processes::Cluster;

/// A QUIC connection to a node, with its socket.
pub struct RawConnection {
    /// The connection.
    pub connection: Connection,
    _endpoint: Endpoint,
}

impl RawConnection {
    /// Connects to a node with the certificate in a subfolder of the cluster, such as `client`.
    ///
    /// # Panics
    /// If the node rejects the certificate.
    pub async fn open(cluster: &Cluster, identity: &str, node: u64, alpn: &str) -> RawConnection {
        let folder = cluster.folder().join(identity);
        let id = cluster.client_config().cluster;
        Self::open_at(id, &folder, node, cluster.address(node), alpn).await
    }

    /// Like [`RawConnection::open`], for any node, with the certificate in this folder.
    pub async fn open_at(
        id: ClusterId,
        folder: &Path,
        node: u64,
        address: &str,
        alpn: &str,
    ) -> RawConnection {
        let opened = Self::try_open(id, tls_config(folder, true), node, address, alpn).await;
        opened.expect("the node accepts the certificate")
    }

    /// Connects with any certificate, or with none. A node can also refuse it after this call.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn try_open(
        id: ClusterId,
        mut tls: rustls::ClientConfig,
        node: u64,
        address: &str,
        alpn: &str,
    ) -> Result<RawConnection, ConnectionError> {
        tls.alpn_protocols = vec![alpn.as_bytes().to_vec()];
        let crypto = QuicClientConfig::try_from(tls).expect("QUIC supports TLS 1.3");
        let config = ClientConfig::new(Arc::new(crypto));
        let any = "127.0.0.1:0".parse().expect("the address is valid");
        let endpoint = Endpoint::client(any).expect("there is a free port");
        let address = address.parse().expect("the address is valid");
        let connecting = endpoint.connect_with(config, address, &server_name(id, NodeId(node)));
        let connection = connecting.expect("the configuration is valid").await?;
        Ok(RawConnection { connection, _endpoint: endpoint })
    }

    /// Sends the hello of a client and these requests at once. Returns whether any byte comes back.
    pub async fn is_answered(&self, requests: &[ClientRequest]) -> bool {
        let Ok((mut send, mut receive)) = self.connection.open_bi().await else { return false };
        send.write_all(&[hello(), encode(requests)].concat()).await.ok();
        matches!(receive.read(&mut [0]).await, Ok(Some(_)))
    }
}

/// A client that can send any number of requests at once, and invalid bytes.
pub struct RawClient {
    send: SendStream,
    receive: RecvStream,
    decoder: FrameDecoder,
    /// The first message of the node.
    pub welcome: ClientWelcome,
    raw: RawConnection,
}

impl RawClient {
    /// Connects to a node and exchanges the first messages.
    ///
    /// # Panics
    /// If the node does not answer.
    pub async fn connect(cluster: &Cluster, node: u64) -> RawClient {
        Self::over(RawConnection::open(cluster, "client", node, "paxos-client/1").await).await
    }

    /// Exchanges the first messages on a new connection.
    pub async fn over(raw: RawConnection) -> RawClient {
        let (mut send, mut receive) = raw.connection.open_bi().await.expect("one stream is free");
        send.write_all(&hello()).await.expect("the connection is open");
        let mut decoder = FrameDecoder::new(CLIENT_FRAME_MAX);
        let frame = read(&mut receive, &mut decoder).await;
        let welcome = Codec::Binary.decode(&frame).expect("nodes send valid frames");
        let _types = read(&mut receive, &mut decoder).await;
        RawClient { send, receive, decoder, welcome, raw }
    }

    /// Sends all requests without waiting for an answer, and then returns all answers.
    ///
    /// # Panics
    /// If an answer is missing.
    pub async fn send_all(&mut self, requests: &[ClientRequest]) -> Vec<ClientResponse> {
        let bytes = encode(requests);
        let RawClient { send, receive, decoder, .. } = self;
        let sending = async { send.write_all(&bytes).await.expect("the connection is open") };
        let answers = async {
            let mut answers = Vec::new();
            while answers.len() < requests.len() {
                let frame = read(receive, decoder).await;
                answers
                    .push(decode_response(Codec::Binary, &frame).expect("nodes send valid frames"));
            }
            answers
        };
        tokio::join!(sending, answers).1
    }

    /// Sends all requests and reads no answers. The node may close the connection.
    pub async fn send(&mut self, requests: &[ClientRequest]) {
        self.send.write_all(&encode(requests)).await.ok();
    }

    /// Sends invalid bytes, waits until the node closes the connection, and returns the reason.
    pub async fn send_invalid(&mut self, bytes: &[u8]) -> String {
        // The node may close the connection before everything is sent.
        self.send.write_all(bytes).await.ok();
        self.raw.connection.closed().await.to_string()
    }
}

fn hello() -> Vec<u8> {
    let mut bytes = Vec::new();
    append(&mut bytes, Codec::Binary, &ClientHello { version: VERSION }, CLIENT_FRAME_MAX)
        .expect("the message is below the limit");
    bytes
}

fn encode(requests: &[ClientRequest]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for request in requests {
        let appended = if request.call.bypasses_gateway() {
            let json = serde_json::to_string(&request.call).expect("plain data always encodes");
            let frame = VersionEnvelope::new(FrameworkVersion::V2, (request.id, json));
            append(&mut bytes, Codec::Binary, &frame, CLIENT_FRAME_MAX)
        } else {
            append(&mut bytes, Codec::Binary, request, CLIENT_FRAME_MAX)
        };
        appended.expect("the message is below the limit");
    }
    bytes
}

async fn read(receive: &mut RecvStream, decoder: &mut FrameDecoder) -> Vec<u8> {
    loop {
        if let Some(frame) = decoder.next_frame().expect("nodes respect the frame limit") {
            return frame.to_vec();
        }
        let chunk = receive.read_chunk(1 << 16, true).await.expect("the connection is open");
        decoder.push(&chunk.expect("the stream is open").bytes);
    }
}

/// The configuration of a client that trusts the authority in this folder.
///
/// # Panics
/// If the folder lacks a file.
pub fn tls_config(folder: &Path, shows_certificate: bool) -> rustls::ClientConfig {
    let certificate =
        |name| CertificateDer::from_pem_file(folder.join(name)).expect("the certificate is valid");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate("ca.pem")).expect("the certificate belongs to an authority");
    let config = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider has TLS 1.3")
        .with_root_certificates(roots);
    if !shows_certificate {
        return config.with_no_client_auth();
    }
    let key = PrivateKeyDer::from_pem_file(folder.join("key.pem")).expect("the key is valid");
    config.with_client_auth_cert(vec![certificate("cert.pem")], key).expect("the key matches")
}
