//! The messages for nodes and clients that are too old to connect.

use paxos_core::FrameworkVersion;

/// For a client that has connected with this protocol.
pub(crate) fn client_is_too_old(protocol: u32) -> String {
    let release = release_of(protocol);
    format!(
        "this client is too old for the cluster: upgrade it from release {release}; its \
         certificate is valid"
    )
}

/// For a node with this protocol, and for all programs that reach it.
pub(crate) fn node_is_too_old(protocol: u32) -> String {
    let remedy = if protocol < FrameworkVersion::OLDEST_DATA.protocol() {
        "stop all nodes, and run `migrate` for each"
    } else {
        "stop all nodes and start them with the new program, or first upgrade them to 0.5.0 one \
         by one"
    };
    let release = release_of(protocol);
    format!("a node of release {release} is too old for {}: {remedy}", env!("CARGO_PKG_VERSION"))
}

fn release_of(protocol: u32) -> &'static str {
    match protocol {
        15 => "0.3.0",
        14 => "0.2.0",
        13 => "0.1.0",
        _ => "24bdc03",
    }
}
