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
//! # How it fits together
//!
//! This crate carries the messages of `paxos-core` and never interprets them. It passes received
//! messages to a [`Service`], which must return at once. Outgoing messages enter bounded queues
//! that never block. There is no plaintext mode, and no retransmission beyond that of
//! QUIC: a message to an unreachable peer is dropped and counted, since the protocol repeats
//! everything that matters.
//!
//! A node has one [`Endpoint`] on one UDP port. The protocol name negotiated in TLS (ALPN)
//! distinguishes peers from clients and selects the [`Codec`]. The certificate identifies the other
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
//! # Contents
//!
//! Each folder of the source uses only those below it in this table.
//!
//! | folder | topic | modules |
//! |---|---|---|
//! | `client/` | the client library | [`client`] |
//! | `endpoint/` | a node dials its peers, and accepts peers and clients | [`endpoint`], [`link`], [`service`], [`counts`] |
//! | `transport/` | sockets, TLS and limits | [`network`], [`dial`], [`tls`], [`https`], [`limits`] |
//! | `wire/` | messages and framing | [`protocol`], [`codec`], [`frame`] |
//! | `pki/` | identities and certificates | [`identity`], [`authority`], [`certs`], [`credentials`] |
//!
//! # Reproducible runs
//!
//! A [`Network`] provides the sockets and the randomness below QUIC. With a simulated network, a
//! seeded [`Entropy`] and the virtual clock of a single-threaded runtime, everything except key
//! material is reproducible. Invariant: the order of events never depends on chance. Every
//! `select!` is `biased`, and no unordered map is iterated. No two tasks wait for a change of the
//! same `watch` channel of tokio, which would wake them in a random order. A packet that cannot be
//! decrypted has no effect, whatever its bytes are.
//!
//! # Making a certificate
//!
//! ```
//! use paxos_core::base::ids::{ClusterId, NodeId};
//! use paxos_net::Credentials;
//! use paxos_net::pki::authority::Authority;
//! use paxos_net::pki::identity::Identity;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = ClusterId(0x5eed);
//! let leaf = Authority::create(cluster)?.issue(&Identity::peer(cluster, NodeId(1)))?;
//! assert_eq!(Credentials::of_leaf(&leaf)?.identity().name(), "peer/1");
//! # Ok(())
//! # }
//! ```
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod client;
pub mod endpoint;
#[doc(hidden)]
pub mod internal;
mod legacy;
pub mod pki;
pub mod transport;
pub mod wire;

pub use client::{
    Client, ClientConfig, ClientError, ClientOf, EventOf, EventStream, Read, WatchError, Watched,
    Watcher,
};
pub use pki::credentials::Credentials;

// Shorter paths to items that the modules above document.
#[doc(hidden)]
pub use {
    client::ReadSource,
    endpoint::counts::{self, EndpointReport},
    endpoint::link::{self, AddressSource, Link, Links},
    endpoint::service::{self, Caller, Replies, Service},
    endpoint::{BindError, Endpoint, EndpointConfig, TransportOptions},
    pki::authority::{self, Authority},
    pki::certs::{self, CertsError, Leaf},
    pki::credentials::{self, CertificateReport, CredentialsError, Serial},
    pki::identity::{self, Identity, IdentityError, IdentityRole, is_admin},
    pki::{HostName, InvalidHostName},
    transport::limits::{self, Limits},
    transport::network::{self, Entropy, Network, Sockets},
    transport::{CongestionControl, dial, https, tls},
    wire::codec::{self, Codec, Protocol},
    wire::{
        CatchUpProgress, CatchUpStep, CommandRate, FailedCommand, HealthFinding, HeartbeatPage,
        NetworkDetails, NodeStatus, ReceivedHeartbeat, Severity, Symptom, Versions, frame,
        protocol,
    },
};
