//! Connections that send what the client library would never send.

use std::sync::Arc;

use paxos_core::{ClusterId, NodeId};
use paxos_net::certs::Leaf;
use paxos_net::codec::Codec;
use paxos_net::frame::{CLIENT_FRAME_MAX, FrameDecoder, append};
use paxos_net::identity::server_name;
use paxos_net::protocol::{ClientHello, ClientRequest, ClientResponse, ClientWelcome, VERSION};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint, RecvStream, SendStream};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::de::DeserializeOwned;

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
        let read =
            |name: &str| std::fs::read_to_string(folder.join(name)).expect("the file exists");
        let leaf =
            Leaf { certificate: read("cert.pem"), key: read("key.pem"), authority: read("ca.pem") };
        let config = ClientConfig::new(Arc::new(crypto(&leaf, alpn)));
        let any = "127.0.0.1:0".parse().expect("the address is valid");
        let endpoint = Endpoint::client(any).expect("there is a free port");
        let id: ClusterId = cluster.client_config().cluster;
        let address = cluster.address(node).parse().expect("the address is valid");
        let connecting = endpoint.connect_with(config, address, &server_name(id, NodeId(node)));
        let connection = connecting.expect("the configuration is valid").await;
        let connection = connection.expect("the node accepts the certificate");
        RawConnection { connection, _endpoint: endpoint }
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
        RawClient::connect_as(cluster, "client", node, VERSION).await
    }

    /// Like [`RawClient::connect`], with another certificate or the protocol of another release.
    pub async fn connect_as(
        cluster: &Cluster,
        identity: &str,
        node: u64,
        protocol: u32,
    ) -> RawClient {
        let raw = RawConnection::open(cluster, identity, node, "paxos-client/1").await;
        let (mut send, mut receive) = raw.connection.open_bi().await.expect("one stream is free");
        let mut bytes = Vec::new();
        let hello = ClientHello { version: protocol };
        append(&mut bytes, Codec::Binary, &hello, CLIENT_FRAME_MAX)
            .expect("the message is below the limit");
        send.write_all(&bytes).await.expect("the connection is open");
        let mut decoder = FrameDecoder::new(CLIENT_FRAME_MAX);
        let welcome = read(&mut receive, &mut decoder).await;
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
                answers.push(read(receive, decoder).await);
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

fn encode(requests: &[ClientRequest]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for request in requests {
        append(&mut bytes, Codec::Binary, request, CLIENT_FRAME_MAX)
            .expect("the message is below the limit");
    }
    bytes
}

async fn read<T: DeserializeOwned>(receive: &mut RecvStream, decoder: &mut FrameDecoder) -> T {
    loop {
        if let Some(frame) = decoder.next_frame().expect("nodes respect the frame limit") {
            return Codec::Binary.decode(&frame).expect("nodes send valid frames");
        }
        let chunk = receive.read_chunk(1 << 16, true).await.expect("the connection is open");
        decoder.push(&chunk.expect("the stream is open").bytes);
    }
}

fn crypto(leaf: &Leaf, alpn: &str) -> QuicClientConfig {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes());
    let mut roots = rustls::RootCertStore::empty();
    let authority = certificate(&leaf.authority).expect("the certificate is valid");
    roots.add(authority).expect("the certificate belongs to an authority");
    let chain = vec![certificate(&leaf.certificate).expect("the certificate is valid")];
    let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).expect("the key is valid");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider has TLS 1.3")
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .expect("the key matches the certificate");
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    QuicClientConfig::try_from(config).expect("QUIC supports TLS 1.3")
}
