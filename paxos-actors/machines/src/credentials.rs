//! The certificates of all nodes and clients, created once per process.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use paxos_net::internal::{Authority, Identity, KeyKind};
use paxos_net::{CertsError, Credentials};

/// The cluster of all runs.
pub const CLUSTER: ClusterId = ClusterId(0x5eed);

/// The maximum number of nodes.
pub const NODES_MAX: u64 = 7;

/// The maximum number of clients, including those of the test harness.
pub const CLIENTS_MAX: u64 = 16;

struct AllCredentials {
    nodes: BTreeMap<NodeId, Credentials>,
    clients: BTreeMap<u64, Credentials>,
    admin: Credentials,
    authority: Authority,
}

/// The credentials of an administrator.
pub fn of_admin() -> Credentials {
    all().admin.clone()
}

/// The credentials of a node.
pub fn of_node(node: NodeId) -> Credentials {
    all().nodes[&node].clone()
}

/// Writes a new certificate of a node into its folder.
pub(crate) fn save(node: NodeId, folder: &Path) -> Result<(), CertsError> {
    all().authority.issue(&Identity::peer(CLUSTER, node)).expect("the name is valid").save(folder)
}

/// The credentials of a client.
pub fn of_client(client: u64) -> Credentials {
    all().clients[&client].clone()
}

/// New credentials for an identity such as `client/ada`.
pub(crate) fn of_identity(identity: &str) -> Result<Credentials, String> {
    let identity = format!("paxos://{CLUSTER}/{identity}").parse::<Identity>();
    let leaf = all().authority.issue(&identity.map_err(|error| error.to_string())?);
    Ok(Credentials::of_leaf(&leaf.expect("the name is valid")).expect("the certificate is valid"))
}

fn all() -> &'static AllCredentials {
    static ALL: OnceLock<AllCredentials> = OnceLock::new();
    ALL.get_or_init(|| {
        // Ed25519 signatures have a fixed length. The trace hash covers the sizes of datagrams.
        let authority =
            Authority::create_with(CLUSTER, KeyKind::Ed25519).expect("the system has randomness");
        let issue = |identity: &Identity| {
            let leaf = authority.issue(identity).expect("the name is valid");
            Credentials::of_leaf(&leaf).expect("the certificate is valid")
        };
        let client = |name: u64| {
            // Names have a fixed length, so that certificates have one too.
            Identity::client(CLUSTER, &format!("client-{name:02}")).expect("a short plain name")
        };
        let admin = Identity::admin(CLUSTER, "admin").expect("a short plain name");
        AllCredentials {
            admin: issue(&admin),
            nodes: (1..=NODES_MAX)
                .map(NodeId)
                .map(|node| (node, issue(&Identity::peer(CLUSTER, node))))
                .collect(),
            clients: (0..CLIENTS_MAX).map(|name| (name, issue(&client(name)))).collect(),
            authority,
        }
    })
}
