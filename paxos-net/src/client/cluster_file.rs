//! Reads the part of a cluster file that a client needs. Nodes check all the rest.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Client, ClientConfig, ClientError};
use crate::pki::credentials::Credentials;
use crate::wire::codec::Codec;

/// The version of the format that this crate reads.
const FORMAT_VERSION: u32 = 1;

/// The maximum size of the file in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The folder of the client certificate, beside the cluster file.
const CLIENT_FOLDER: &str = "client";

#[derive(Deserialize)]
struct Header {
    version: u32,
}

#[derive(Deserialize)]
struct ClientKeys {
    cluster: ClusterId,
    #[serde(default)]
    service: String,
    #[serde(default)]
    node: Vec<NodeKeys>,
    codec: Option<Codec>,
    /// A file of data format 2 has the codec here.
    net: Option<NetKeys>,
}

#[derive(Deserialize)]
struct NodeKeys {
    id: NodeId,
    address: String,
}

#[derive(Deserialize)]
struct NetKeys {
    codec: Option<Codec>,
}

impl Client {
    /// A client of the cluster in this file, with the certificate in the folder `client` beside it.
    /// It connects when it is first used, and its timeout follows the network. Must be called
    /// within a tokio runtime. For other settings, use [`ClientConfig::load`].
    ///
    /// # Errors
    /// See [`ClientConfig::load`] and [`Client::new`].
    pub fn from_cluster_file(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        let config = ClientConfig::beside(path.as_ref())?;
        Ok(Client::new(config)?.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS))
    }
}

impl ClientConfig {
    /// Reads a cluster file of up to 1 MiB, and the certificate in the folder `identity`.
    ///
    /// # Errors
    /// [`ClientError::Configuration`], which names the file.
    pub fn load(
        cluster_file: impl AsRef<Path>,
        identity: impl AsRef<Path>,
    ) -> Result<Self, ClientError> {
        let path = cluster_file.as_ref();
        let invalid =
            |why: String| ClientError::Configuration(format!("{}: {why}", path.display()));
        let text = read(path).map_err(|error| invalid(error.to_string()))?;
        let credentials = Credentials::load(identity.as_ref())
            .map_err(|error| ClientError::Configuration(error.to_string()))?;
        Self::parse(&text, credentials).map_err(invalid)
    }

    /// Like [`ClientConfig::load`], for the text of a cluster file.
    ///
    /// # Errors
    /// What is wrong with the text.
    pub fn parse(text: &str, credentials: Credentials) -> Result<Self, String> {
        let Header { version } = keys_in(text)?;
        if version != FORMAT_VERSION {
            return Err(format!(
                "it has version {version}, and this program reads {FORMAT_VERSION}"
            ));
        }
        let ClientKeys { cluster, service, node, codec, net } = keys_in(text)?;
        let mut nodes = BTreeMap::new();
        for NodeKeys { id, address } in node {
            if nodes.insert(id, address).is_some() {
                return Err(format!("two nodes have the id {}: give each its own", id.0));
            }
        }
        if nodes.is_empty() {
            return Err("there are no nodes: add at least one [[node]] section".to_owned());
        }
        let codec = codec.or(net.and_then(|net| net.codec)).unwrap_or_default();
        Ok(ClientConfig { service, codec, ..ClientConfig::new(cluster, nodes, credentials) })
    }

    /// The configuration with the client certificate beside a cluster file.
    pub(super) fn beside(cluster_file: &Path) -> Result<Self, ClientError> {
        Self::load(cluster_file, cluster_file.with_file_name(CLIENT_FOLDER))
    }
}

fn keys_in<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        format!("line {line}: {}", paxos_core::internal::printable(error.message()))
    })
}

fn read(path: &Path) -> io::Result<String> {
    let text = io::read_to_string(File::open(path)?.take(FILE_BYTES_MAX + 1))?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(text)
}
