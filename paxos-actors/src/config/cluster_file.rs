//! The cluster file: the nodes of a cluster, their addresses, and the settings of a node. It
//! contains no secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};

use paxos_core::internal::{ClusterId, format_duration};
use paxos_core::{ElectionOptions, ElectionPolicy, NodeId, PhiOptions};
use paxos_net::internal::{Codec, Limits};
use paxos_net::{ClientConfig, Credentials};
use serde::Deserialize;
use thiserror::Error;
use toml::Spanned;
use toml::de::{DeTable, Deserializer};

use crate::config::gateway_options::GatewayOptions;
use crate::config::setting_ranges;
use crate::legacy::old_keys;
use crate::log::{LogOptions, SnapshotOptions};

/// The version of the cluster file format that this crate reads and writes.
pub const FORMAT_VERSION: u32 = 1;

/// The maximum number of nodes in a cluster file.
pub const NODES_MAX: usize = 64;

/// The maximum size of a cluster file. The parser needs many times as much memory.
const FILE_BYTES_MAX: usize = 1 << 20;

/// The contents of a cluster file.
///
/// The list of nodes is used to bootstrap the cluster and to find a node to connect to. After that,
/// the replicated membership applies. All other settings except the election policy may differ
/// between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFile {
    /// The cluster.
    pub cluster: ClusterId,
    /// The name of the service that the cluster runs. Empty if the file names none: the cluster
    /// then runs the service of the program that reads the file.
    pub service: String,
    /// The version of the service when the cluster was created. Default: 1.
    pub service_version: u32,
    /// The address of each node, as `host:port`.
    pub nodes: BTreeMap<NodeId, String>,
    /// The addresses on which nodes serve HTTP; nodes without one do not. Default: none.
    pub http: BTreeMap<NodeId, SocketAddr>,
    /// The encoding of the messages that this node sends. Default: binary.
    pub codec: Codec,
    /// How a failed leader is detected and replaced.
    pub election: ElectionOptions,
    /// The log on disk.
    pub log: LogOptions,
    /// When snapshots are taken, and how many are kept.
    pub snapshots: SnapshotOptions,
    /// How commands are combined into batches.
    pub gateway: GatewayOptions,
    /// Limits for peers and clients.
    pub limits: Limits,
}

/// Why a cluster file is invalid.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ClusterFileError {
    /// The file could not be read or written.
    #[error(
        "{path}: {error}; set PAXOS_PEERS, choose another cluster file (such as --cluster \
         dev/cluster.toml), or create one with init"
    )]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The contents are invalid.
    #[error("{file}:{line}: {what}")]
    Invalid {
        /// The path of the file.
        file: String,
        /// The line of the error, from 1.
        line: usize,
        /// What is wrong, and how to correct it.
        what: String,
    },
}

impl ClusterFile {
    /// A cluster file with these nodes and default settings.
    pub fn new(cluster: ClusterId, service: &str, nodes: BTreeMap<NodeId, String>) -> Self {
        ClusterFile {
            cluster,
            service: service.to_owned(),
            service_version: 1,
            nodes,
            http: BTreeMap::new(),
            codec: Codec::default(),
            election: ElectionOptions::default(),
            log: LogOptions::default(),
            snapshots: SnapshotOptions::default(),
            gateway: GatewayOptions::default(),
            limits: Limits::default(),
        }
    }

    /// Reads a cluster file.
    ///
    /// # Errors
    /// See [`ClusterFileError`].
    pub fn load(path: &Path) -> Result<Self, ClusterFileError> {
        let failed = |error| ClusterFileError::Io { path: path.to_owned(), error };
        let mut bytes = Vec::new();
        let mut file = File::open(path).map_err(failed)?.take(FILE_BYTES_MAX as u64 + 1);
        let text = match file.read_to_end(&mut bytes).map_err(failed)? {
            ..=FILE_BYTES_MAX => io::read_to_string(&bytes[..]).map_err(failed)?,
            // The limit can split a character. `parse` refuses the text for its size.
            _ => String::from_utf8_lossy(&bytes).into_owned(),
        };
        Self::parse(&text, &path.display().to_string())
    }

    /// Parses the text of a cluster file. Errors name `file`.
    ///
    /// # Errors
    /// [`ClusterFileError::Invalid`].
    pub fn parse(text: &str, file: &str) -> Result<Self, ClusterFileError> {
        let wrong = |(span, what): (Range<usize>, String)| ClusterFileError::Invalid {
            file: file.to_owned(),
            line: line_of(text, span.start),
            what,
        };
        if text.len() > FILE_BYTES_MAX {
            let what = format!("it has more than {FILE_BYTES_MAX} bytes, so it is no cluster file");
            return Err(wrong((0..0, what)));
        }
        let malformed = |error: toml::de::Error| {
            wrong((error.span().unwrap_or(0..0), error.message().trim().replace('\n', ", ")))
        };
        let mut document = DeTable::parse(text).map_err(malformed)?;
        let table = document.get_mut();
        check_version(table).map_err(wrong)?;
        old_keys::rename_keys(table).map_err(wrong)?;
        // Release 24bdc03 wrote no service, and accepted numbers of any size.
        if !table.contains_key("service") {
            setting_ranges::clamp(table);
        }
        setting_ranges::check(table).map_err(wrong)?;
        let raw = RawClusterFile::deserialize(Deserializer::from(document)).map_err(malformed)?;
        raw.check().map_err(wrong)
    }

    /// Checks that a text has the form of a node's address, and returns it.
    ///
    /// # Errors
    /// A description of valid addresses.
    #[doc(hidden)]
    pub fn check_address(address: &str) -> Result<String, String> {
        let address = address.trim();
        Self::check_stored_address(address)?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        if address.parse::<SocketAddr>().is_err() && !is_host_name(host) {
            return Err(format!(
                "{host:?} is neither an IP address nor a host name: write host:port, such as \
                 h1:7400"
            ));
        }
        Ok(address.to_owned())
    }

    /// Earlier releases accepted any printable host, and their files must open.
    fn check_stored_address(address: &str) -> Result<(), String> {
        if !has_port(address) {
            return Err(format!("{address:?} is not an address: write host:port, such as h1:7400"));
        }
        if address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
            return Err(format!(
                "others cannot connect to {address}: write the address at which they reach the \
                 node, and use `serve --bind` to listen on all interfaces"
            ));
        }
        Ok(())
    }

    /// The same file, with this service if it names none.
    #[must_use]
    #[doc(hidden)]
    pub fn with_default_service(mut self, service: &str) -> Self {
        if self.service.is_empty() {
            service.clone_into(&mut self.service);
        }
        self
    }

    /// The address of a node.
    pub fn address(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).map(String::as_str)
    }

    /// The configuration of a client of this cluster.
    pub fn client(&self, credentials: Credentials) -> ClientConfig {
        let config = ClientConfig::new(self.cluster, self.nodes.clone(), credentials);
        ClientConfig { codec: self.codec, service: self.service.clone(), ..config }
    }

    /// The text of the file, with a comment for every setting.
    pub fn to_toml(&self) -> String {
        let codec = match self.codec {
            Codec::Binary => "binary",
            Codec::Json => "json",
        };
        let mut text = format!(
            r#"# The nodes of a cluster and their settings, for nodes and clients. No secrets.
version = {FORMAT_VERSION}

# Chosen at random by init. Every certificate contains it.
cluster = "{}"

# The service that the cluster runs, and its version when the cluster was created. Programs of other
# services, and older programs, refuse this file.
service = {service}
service_version = {service_version}

# The encoding of messages: "binary", or "json" for debugging. Nodes accept both.
codec = "{codec}"
"#,
            self.cluster,
            service = toml::Value::from(self.service.as_str()),
            service_version = self.service_version
        );
        for (node, address) in &self.nodes {
            // A valid address contains no quotes. An invalid one is rejected when the file is read.
            write!(text, "\n[[node]]\nid = {}\naddress = {address:?}\n", node.0).ok();
            if let Some(http) = self.http.get(node) {
                writeln!(text, "http = \"{http}\"").ok();
            }
        }
        let election = &self.election;
        write!(
            text,
            r#"
# The settings below may differ between nodes, unless the comment says otherwise.

[election]
# One of: {}. Must be the same on every node.
policy = "{}"{}
# Time between two heartbeats.
heartbeat_interval = "{}"
# A leader that was silent for this long is suspected, except by phi-ranked and external. Allow for
# several heartbeats, or working leaders are replaced.
suspect_after = "{}"
# With heartbeat-random, a campaign starts at a random moment within this time. With the other
# policies, each further candidate waits this much longer.
spread = "{}"
# How long a leader waits for its successor to catch up during a leadership transfer.
transfer_timeout = "{}"

[log]
# Size of a log file, in bytes. A single larger write gets a larger file.
segment_bytes = {}

[snapshots]
# A snapshot is taken after this many bytes of new values in the log.
every_bytes = {}
# Number of snapshots to keep. The log is trimmed below the oldest one.
keep = {}
# Maximum rate at which a snapshot is fetched from a peer, in bytes per second.
fetch_bytes_per_second = {}

[gateway]
# Maximum number of batches in flight. Commands that arrive meanwhile wait for the next batch.
batches_in_flight = {}
# Maximum size of a batch in bytes, unless a single command is larger.
batch_bytes = {}

[limits]
# Maximum number of connections to this node with one client identity.
connections_per_identity = {}
# Maximum number of requests in progress on one client connection. Further ones are refused as busy.
requests_per_connection = {}
# Maximum number of bytes that wait for a peer: on each lane for control messages, relayed requests
# and snapshots, and on the lane for values.
lane_bytes = {}
values_lane_bytes = {}
"#,
            ElectionPolicy::ALL.map(ElectionPolicy::full_name).join(", "),
            election.policy.full_name(),
            phi_line(&election.phi),
            format_duration(election.heartbeat_interval),
            format_duration(election.suspect_after),
            format_duration(election.spread),
            format_duration(election.transfer_timeout),
            self.log.segment_bytes,
            self.snapshots.every_bytes,
            self.snapshots.keep,
            self.snapshots.fetch_bytes_per_second,
            self.gateway.batches_in_flight,
            self.gateway.batch_bytes,
            self.limits.connections_per_identity,
            self.limits.requests_per_connection,
            self.limits.lane_bytes,
            self.limits.values_lane_bytes,
        )
        .ok();
        text
    }
}

/// The file as parsed, before its values are checked.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawClusterFile {
    #[serde(rename = "version")]
    _version: u32,
    cluster: ClusterId,
    #[serde(default)]
    service: String,
    service_version: Option<u32>,
    #[serde(default)]
    node: Vec<RawNode>,
    #[serde(default)]
    codec: Codec,
    election: Option<Spanned<ElectionOptions>>,
    #[serde(default)]
    log: LogOptions,
    #[serde(default)]
    snapshots: SnapshotOptions,
    #[serde(default)]
    gateway: GatewayOptions,
    #[serde(default)]
    limits: Limits,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawNode {
    id: Spanned<u64>,
    address: Spanned<String>,
    http: Option<SocketAddr>,
}

impl RawClusterFile {
    fn check(self) -> Result<ClusterFile, (Range<usize>, String)> {
        let http =
            self.node.iter().filter_map(|node| Some((NodeId(*node.id.get_ref()), node.http?)));
        let http = http.collect();
        // Release 24bdc03 wrote no service, and let a node list itself at 0.0.0.0.
        let allows_unspecified = self.service.is_empty();
        let nodes = check_nodes(self.node, allows_unspecified)?;
        let (span, election) = split_span(self.election);
        election.check().map_err(|what| (span, what.to_owned()))?;
        Ok(ClusterFile {
            cluster: self.cluster,
            service: self.service,
            service_version: self.service_version.unwrap_or(1),
            nodes,
            http,
            codec: self.codec,
            election,
            log: self.log,
            snapshots: self.snapshots,
            gateway: self.gateway,
            limits: self.limits,
        })
    }
}

/// Runs before all other checks, because a file of a later version may have any keys.
fn check_version(file: &DeTable<'_>) -> Result<(), (Range<usize>, String)> {
    let Some(value) = file.get("version") else { return Ok(()) };
    let what = match setting_ranges::number(value.get_ref()) {
        Some(version) if version == u64::from(FORMAT_VERSION) => return Ok(()),
        Some(version) if version > u64::from(FORMAT_VERSION) => format!(
            "version {version} is not supported: the file is from a newer release, and this \
             program reads version {FORMAT_VERSION}; upgrade the program"
        ),
        _ => format!("version must be the number {FORMAT_VERSION}"),
    };
    Err((value.span(), what))
}

/// The line with the parameters of the policy `phi`, if they differ from the defaults.
fn phi_line(phi: &PhiOptions) -> String {
    if *phi == PhiOptions::default() {
        return String::new();
    }
    let threshold = f64::from(phi.threshold_milli) / 1000.0;
    let window = phi.window;
    let deviation = phi.min_deviation.map_or_else(String::new, |deviation| {
        format!(", min_deviation = {:?}", format_duration(deviation))
    });
    format!("\nphi = {{ threshold = {threshold:?}, window = {window}{deviation} }}")
}

fn split_span<T: Default>(section: Option<Spanned<T>>) -> (Range<usize>, T) {
    section.map_or_else(Default::default, |section| (section.span(), section.into_inner()))
}

fn check_nodes(
    raw: Vec<RawNode>,
    allows_unspecified: bool,
) -> Result<BTreeMap<NodeId, String>, (Range<usize>, String)> {
    if raw.is_empty() {
        return Err((0..0, "there are no nodes: add at least one [[node]] section".to_owned()));
    }
    let mut nodes = BTreeMap::new();
    let mut addresses = BTreeSet::new();
    for RawNode { id, address, .. } in raw {
        let id_span = id.span();
        let address_span = address.span();
        let id = id.into_inner();
        let address = address.into_inner();
        if nodes.len() == NODES_MAX {
            return Err((id_span, format!("there are more than {NODES_MAX} nodes: remove some")));
        }
        if id == 0 {
            return Err((id_span, "node ids begin at 1".to_owned()));
        }
        if let Err(what) = ClusterFile::check_stored_address(&address)
            && !(allows_unspecified && has_port(&address))
        {
            return Err((address_span, what));
        }
        if !addresses.insert(address.clone()) {
            let what = format!("two nodes have the address {address}: give each its own");
            return Err((address_span, what));
        }
        if nodes.insert(NodeId(id), address).is_some() {
            return Err((id_span, format!("two nodes have the id {id}: give each its own")));
        }
    }
    Ok(nodes)
}

fn has_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let colons_allowed = !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
    let printable =
        host.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"' && byte != b'\\');
    !host.is_empty()
        && colons_allowed
        && printable
        && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// A name does not end in a number, as a mistyped IP address does. An IPv6 address can name its
/// interface.
fn is_host_name(host: &str) -> bool {
    if let Some((address, zone)) = host.strip_prefix('[').and_then(|rest| rest.split_once('%')) {
        return address.parse::<Ipv6Addr>().is_ok() && zone != "]";
    }
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    labels.clone().all(is_label)
        && labels.next_back().is_some_and(|last| last.parse::<u64>().is_err())
}

/// The line that contains a byte, from 1.
pub(super) fn line_of(text: &str, byte: usize) -> usize {
    let before = &text.as_bytes()[..byte.min(text.len())];
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    use paxos_core::ElectionPolicy;

    const HEAD: &str =
        "version = 1\ncluster = \"0000000000000000000000000000feed\"\nservice = \"sum\"\n";

    const PHI: &str = "[election]\npolicy = \"phi\"\n";

    fn error_of(rest: &str) -> String {
        ClusterFile::parse(&format!("{HEAD}{rest}"), "cluster.toml").unwrap_err().to_string()
    }

    fn node(id: u64, address: &str) -> String {
        format!("[[node]]\nid = {id}\naddress = \"{address}\"\n")
    }

    #[test]
    fn a_written_file_parses_to_the_same_settings() {
        let nodes = [(NodeId(1), "h1:7400".to_owned()), (NodeId(2), "[::1]:7400".to_owned())];
        let mut file = ClusterFile::new(ClusterId(0xfeed), "sum", nodes.into());
        assert_eq!(ClusterFile::parse(&file.to_toml(), "x").unwrap(), file);
        file.codec = Codec::Json;
        file.service = "a\\b \"c\"\n".to_owned();
        file.service_version = 3;
        file.election.suspect_after = Duration::from_millis(1500);
        file.election.transfer_timeout = Duration::from_secs(3);
        file.gateway.batches_in_flight = 3;
        file.limits.lane_bytes = 7777;
        assert_eq!(ClusterFile::parse(&file.to_toml(), "x").unwrap(), file);
        file.election.policy = ElectionPolicy::Phi;
        assert_eq!(ClusterFile::parse(&file.to_toml(), "x").unwrap(), file);
        let min_deviation = Some(Duration::from_millis(10));
        file.election.phi = PhiOptions { threshold_milli: 8_500, window: 50, min_deviation };
        assert_eq!(ClusterFile::parse(&file.to_toml(), "x").unwrap(), file);
        assert_eq!(file.address(NodeId(2)), Some("[::1]:7400"));
        assert_eq!(file.limits.lane_bytes, 7777);
    }

    #[test]
    fn a_new_address_needs_a_real_host_and_a_stored_one_does_not() {
        for address in ["n1=127.0.0.1:7401", "127.0.0.256:7401", "10.0.1:7401", "a..b:1", "[zz]:1"]
        {
            assert!(ClusterFile::check_address(address).unwrap_err().contains("neither"));
            assert!(ClusterFile::parse(&format!("{HEAD}{}", node(1, address)), "x").is_ok());
        }
        for address in ["db-1.example.:1", "my_host:1", "[::1]:1", "[fe80::1%eth0]:1", "1a:1"] {
            assert_eq!(ClusterFile::check_address(&format!(" {address}")).unwrap(), address);
        }
    }

    #[test]
    fn a_large_file_is_refused_before_it_is_parsed() {
        assert!(error_of(&"# a comment\n".repeat(100_000)).contains("more than 1048576 bytes"));
    }

    #[test]
    fn errors_name_file_and_line() {
        let one = node(1, "h1:1");
        let cases = [
            (String::new(), "cluster.toml:1: there are no nodes"),
            (format!("{one}{}", node(1, "h2:1")), "cluster.toml:8: two nodes have the id 1"),
            (format!("{one}{}", node(2, "h1:1")), "cluster.toml:9: two nodes have the address h1"),
            (node(1, "h1"), "cluster.toml:6: \"h1\" is not an address"),
            (node(1, "h1:0"), "cluster.toml:6: \"h1:0\" is not an address"),
            (node(1, "0.0.0.0:5"), "cluster.toml:6: others cannot connect to 0.0.0.0:5"),
            (node(1, "::1:5"), "cluster.toml:6: \"::1:5\" is not an address"),
            (node(0, "h1:1"), "cluster.toml:5: node ids begin at 1"),
            (format!("{one}color = 1\n"), "cluster.toml:7: unknown field `color`"),
            (format!("codec = \"xml\"\n{one}"), "cluster.toml:4: unknown variant `xml`"),
            (
                format!("{one}[election]\nspread = \"5\"\n"),
                "cluster.toml:8: \"5\" is not a duration",
            ),
            (
                format!("{one}[election]\nsuspect_after = \"1ms\"\n"),
                "cluster.toml:7: suspect_after must exceed heartbeat_interval",
            ),
            (
                format!("{one}[election]\npolicy = \"bully\"\n"),
                "cluster.toml:8: unknown variant `bully`",
            ),
            (
                format!("{one}[election]\nphi = {{ window = 5 }}\n"),
                "cluster.toml:7: the parameters in phi need policy = \"phi\"",
            ),
            (
                format!("{one}{PHI}phi = {{ threshold = -1 }}\n"),
                "cluster.toml:7: the threshold of phi must be from 0.5 to 64",
            ),
            (
                format!("{one}{PHI}phi = {{ window = 1 }}\n"),
                "cluster.toml:7: the window of phi must be from 2 to 1000",
            ),
            (
                format!("{one}{PHI}phi = {{ min_deviation = \"0ms\" }}\n"),
                "cluster.toml:7: min_deviation of phi must exceed 0",
            ),
            (format!("{one}[log\n"), "cluster.toml:7: "),
            (
                format!("{one}[log]\nsegment_bytes = 1000000000000000000\n"),
                "cluster.toml:8: segment_bytes must be from 4096 to 1073741824",
            ),
            (
                format!("{one}[limits]\nconnections_per_identity = 0\n"),
                "cluster.toml:8: connections_per_identity must be from 1 to 1000000",
            ),
        ];
        for (rest, expected) in cases {
            let error = error_of(&rest);
            assert!(error.starts_with(expected), "{error:?} for {rest:?}");
        }
        let error = ClusterFile::parse("version = 2\n", "cluster.toml").unwrap_err().to_string();
        assert!(error.starts_with("cluster.toml:1: "), "{error}");
    }

    #[test]
    fn a_later_version_is_named_despite_unknown_keys() {
        let error = ClusterFile::parse("color = 1\nversion = 2\nnet = 5", "x").unwrap_err();
        let expected = "x:2: version 2 is not supported: the file is from a newer release";
        assert!(error.to_string().starts_with(expected), "{error}");
    }

    #[test]
    fn more_than_64_nodes_are_refused() {
        let nodes: String =
            (1..=NODES_MAX as u64 + 1).map(|id| node(id, &format!("h{id}:1"))).collect();
        assert!(error_of(&nodes).starts_with("cluster.toml:197: there are more than 64 nodes"));
    }

    #[test]
    fn the_error_names_a_missing_file() {
        let error = ClusterFile::load(Path::new("nowhere/cluster.toml")).unwrap_err().to_string();
        assert!(error.starts_with("nowhere/cluster.toml: "), "{error}");
    }
}
