//! The network layer: QUIC connections between nodes and to clients, with mutual TLS, and the
//! client library.
//!
//! # Calling a cluster
//!
//! [`ClientOf`] calls a service with its own types. It finds the leader and retries by itself, and
//! each command runs once. It needs a tokio runtime.
//!
//! ```no_run
//! use paxos_core::StateMachine;
//! use paxos_net::{ClientError, ClientOf};
//!
//! async fn call<S: StateMachine>(command: S::Command) -> Result<S::Reply, ClientError> {
//!     // The certificate comes from the folder `client` beside the cluster file.
//!     let client = ClientOf::<S>::from_cluster_file("my-cluster/cluster.toml")?;
//!     let reply = client.execute(&command).await;
//!     client.close().await;
//!     reply
//! }
//! ```
//!
//! | to | use |
//! |---|---|
//! | run commands and queries | [`ClientOf`] and [`ClientError`] |
//! | connect without a cluster file | [`PeerAccess`], [`PeerList`] and [`ClusterSecret`] |
//! | change timeouts | [`ClientConfig`] |
//! | choose the guarantee of a read | [`Read`] |
//! | receive events | [`EventStream`], or a [`Watcher`] |
//! | ask for the state of the cluster | [`Client`], [`NodeStatus`] and [`ClusterHealth`] |
//!
//! An item that appears neither in this documentation nor in the manual may change in any release.
//!
//! A program without a node needs only this crate and `paxos-core`. For that, put the service into
//! a library that depends on `paxos-core` alone.
//!
//! # How it fits together
//!
//! This crate carries the messages of `paxos-core` and never interprets them. It passes received
//! messages to a `Service`, which must return at once. Outgoing messages enter bounded queues
//! that never block. There is no plaintext mode, and no retransmission beyond that of
//! QUIC: a message to an unreachable peer is dropped and counted, since the protocol repeats
//! everything that matters.
//!
//! A node has one endpoint on one UDP port. The protocol name negotiated in TLS (ALPN)
//! distinguishes peers from clients and selects the codec. The certificate identifies the other
//! end:
//!
//! ```text
//!              paxos-peer/1                               paxos-client/1
//!  node 1 ----- control, values, relay, datagrams -----> node 2 <----- requests ----- client/ada
//!  node 1 <---- control, values, relay, datagrams ------ node 2 ------ responses ---> client/ada
//! ```
//!
//! Links between nodes have one direction: each node dials every other node and sends only on the
//! connections that it dialed. A connection counts as up only after a round trip of application
//! frames. In TLS 1.3 the dialing side finishes its handshake before the other side has verified
//! its certificate.
//!
//! Each folder of the source uses only those below it in this table.
//!
//! | folder | topic |
//! |---|---|
//! | `status/` | combines the answers of all nodes into the status of their cluster |
//! | `admin/` | the calls of operators |
//! | `client/` | the client library |
//! | `endpoint/` | a node dials its peers, and accepts peers and clients |
//! | `transport/` | sockets, TLS and limits |
//! | `wire/` | messages and framing |
//! | `pki/` | identities and certificates |
//!
//! # Reproducible runs
//!
//! A `Network` provides the sockets and the randomness below QUIC. With a simulated network, a
//! seeded `Entropy` and the virtual clock of a single-threaded runtime, everything except key
//! material is reproducible. Invariant: the order of events never depends on chance. Every
//! `select!` is `biased`, and no unordered map is iterated. No two tasks wait for a change of the
//! same `watch` channel of tokio, which would wake them in a random order. A packet that cannot be
//! decrypted has no effect, whatever its bytes are.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod admin;
mod client;
mod endpoint;
#[doc(hidden)]
pub mod internal;
mod legacy;
mod pki;
mod status;
mod transport;
mod wire;

pub use crate::admin::settings::LeaseStatus;
pub use crate::client::client_of::ClientOf;
pub use crate::client::error::ClientError;
pub use crate::client::event_stream::{EventOf, EventStream, WatchError};
pub use crate::client::peer_access::PeerAccess;
pub use crate::client::read::{Read, ReadSource};
pub use crate::client::watcher::{Watched, Watcher};
pub use crate::client::{Client, ClientConfig};
pub use crate::pki::certs::CertsError;
pub use crate::pki::credentials::{Credentials, CredentialsError};
#[cfg(feature = "secret")]
pub use crate::pki::secret::ClusterSecret;
pub use crate::pki::variables::{VariableError, Variables};
pub use crate::status::health::ClusterHealth;
pub use crate::transport::congestion::CongestionControl;
pub use crate::transport::network::Network;
pub use crate::wire::finding::{HealthFinding, Severity, Symptom};
pub use crate::wire::peer_list::PeerList;
pub use crate::wire::protocol::status::NodeStatus;

/// The reasons of a node for refusing a call.
pub mod protocol {
    pub use crate::wire::protocol::client::Refused;
}
