//! The framework that a replicated service depends on. It runs the Paxos roles as actors, with a
//! durable log and the service's state machine. [`Node`] starts and stops them together. The
//! protocol rules are in [`paxos_core`], the network code is in [`paxos_net`].
//!
//! | to | use |
//! |---|---|
//! | write a service | [`actor`], [`data`], [`Context`] and [`service`], or the trait [`StateMachine`] |
//! | make a whole program of it | `paxos_app::main` |
//! | test it | the crate `paxos-testkit` |
//! | call a cluster | [`ClientOf`] and [`client`] |
//! | add HTTP routes | `NodeBuilder::route` and the module `http`, of the default feature `http` |
//! | keep its state in a database | the crates `paxos-kv` and `paxos-sqlite`, or [`DiskStateMachine`] |
//! | run a node within any async program | [`Node::from_peers`], [`PeerConfig`], [`NodeBuilder`] and [`NodeOf`] |
//! | change settings | [`config`] |
//! | create the files of a cluster, or change its members | [`node::bootstrap`] and [`node::ClusterAdmin`] |
//! | work only on the leader, or choose a failure detector | [`election`] |
//! | observe a node, or wrap its election role | [`driver`] |
//!
//! The README begins with a whole service. This embeds a node that has a cluster file:
//!
//! ```no_run
//! use paxos_actors::node::bootstrap::{InitOptions, init};
//! use paxos_actors::{Node, NodeId, StateMachine};
//!
//! # async fn start<S: StateMachine>() -> Result<(), Box<dyn std::error::Error>> {
//! // Once, on one machine: create the cluster's files.
//! let addresses = ["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"].map(String::from);
//! init::<S>(&InitOptions::new("my-cluster", addresses.into()))?;
//! // On every host, which needs `cluster.toml` and its own folder `node-N`: start the node.
//! let node = Node::<S>::builder("my-cluster/cluster.toml", NodeId(1)).spawn_typed().await?;
//! println!("{}", node.failed().await);
//! # Ok(()) }
//! ```
//!
//! Such a start fails if the host lacks the name or the address of the node. So a program that
//! starts at boot calls `wait_for_addresses` on the builder first. For changes of the members, give
//! `admin` of the handle the result of `Credentials::load`. To add a node, it also needs the folder
//! `ca` beside the cluster file.
//!
//! # Actors
//!
//! Each role is one actor. All actors of a node share one thread, with three exceptions, so that
//! slow work delays neither consensus nor the network: the state machine, the log's writes and the
//! snapshot store each have their own thread.
//!
//! A command passes the gateway, the proposer, the acceptors with their logs, the learner of the
//! leader and the apply actor. Its result returns to the gateway.
//!
//! | actor | task | in `actors/` |
//! |---|---|---|
//! | gateway | batches requests, answers clients, relays to the leader | `gateway` |
//! | each role | passes messages to the role, performs its effects, keeps its timer | `role.rs` |
//! | log | appends records, syncs them, then sends what depends on them | `log.rs` |
//! | apply | runs sessions and the state machine in log order | `apply` |
//! | snapshot store | creates, sends and receives snapshots | `snapshot_store.rs` |
//! | exports | with a database: knows its durable commits and exports | `state/database` |
//! | upkeep | runs the duties beside Paxos, such as dates and upgrades | `upkeep.rs` |
//!
//! The roles are acceptor, proposer, learner, election and snapshot sync. Links and endpoint belong
//! to `paxos_net`; incoming data passes through `ingress.rs`. `graph/wiring.rs` has the diagram,
//! and connects them all.
//!
//! # Hosted roles
//!
//! A process does not have to host all roles:
//!
//! - A witness hosts the acceptor, the election role, the log and the gateway.
//! - A learner hosts everything except the acceptor.
//! - A read replica hosts neither an acceptor nor a proposer.
//!
//! The roles follow from the memberships that the node knows, and from the role with which it was
//! added to the cluster. A role that is not hosted has no actor, and messages to it are dropped, as
//! if the node were down. The gateway of a witness relays reads to the leader.
//!
//! If a node is promoted to acceptor while its process hosts none, it stops with
//! [`node::Failure::Promoted`] and has to be restarted; a node of [`NodeBuilder::spawn`] does so by
//! itself. A node that is demoted keeps its acceptor until the next restart, but no quorum counts
//! it.
//!
//! # Environment
//!
//! Disk, clock, network and random numbers are arguments: see [`driver::Environment`]. In virtual
//! time, the same actors run on one thread, including the log's writes, and every run is
//! reproducible.
//!
//! Invariant: a node never continues with some of its actors missing. If an actor stops
//! unexpectedly or the log fails, [`NodeHandle::failed`] returns the reason. After a panic of its
//! service, a node can [restart itself](NodeBuilder::restart_after_panics).
//!
//! All this needs panics that unwind, which is Cargo's default in every profile. If the program
//! sets `panic = "abort"`, each panic ends the whole process, even one in a query.
//!
//! Each restart begins new threads, and glibc keeps freed memory for them: after 100 restarts, a
//! process can hold tens of megabytes more. `MALLOC_ARENA_MAX=1` with
//! `MALLOC_MMAP_THRESHOLD_=131072` prevents that.
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![cfg_attr(not(feature = "http"), allow(dead_code, reason = "only the server reads some figures"))]

mod actors;
mod applier;
pub mod config;
pub mod database;
mod graph;
#[cfg(feature = "http")]
pub mod http;
#[doc(hidden)]
pub mod internal;
mod legacy;
mod log;
mod methods;
mod monitor;
pub mod node;
mod runtime;
mod shortage;

pub use crate::database::on_disk::OnDisk;
pub use crate::database::refusal::ServiceRefusal;
pub use crate::database::rollback::Rollback;
pub use crate::database::state_machine::DiskStateMachine;
pub use crate::node::builder::NodeBuilder;
pub use crate::node::config::NodeConfig;
pub use crate::node::delivery::{DeliveryResult, Undeliverable};
pub use crate::node::formation::config::PeerConfig;
pub use crate::node::handle::NodeHandle;
pub use crate::node::node_of::NodeOf;
pub use crate::node::proxy::ActorProxy;
pub use crate::node::started::Node;
#[doc(no_inline)]
pub use paxos_core::{
    Access, AccessContext, ActorMessage, Context, Encoding, NodeId, Outbox, Scheduled,
    StateMachine, Time, Topic, forward_state_machine,
};
#[doc(inline)]
pub use paxos_macros::{actor_of_actors as actor, data_of_actors as data};
#[doc(no_inline)]
pub use paxos_net::{Client, ClientOf};

/// What a service needs besides [`StateMachine`] and [`Context`].
pub mod service {
    #[doc(no_inline)]
    pub use paxos_core::{
        CommandMessage, EncodingError, Event, FrameworkVersion, IdempotencyKey, NoSeed, Position,
        Rejection, RestoreError, SessionId, SessionLimits, Slot, service::batch::COMMAND_MAX,
    };

    #[doc(no_inline)]
    pub use paxos_core::migrated;
}

/// What a program needs to call a cluster with a [`ClientOf`].
pub mod client {
    pub use crate::runtime::system::uptime;
    #[doc(no_inline)]
    pub use paxos_core::{KeyLimits, KeyLimitsChange, KeyUsage, Member, ReadLevel, TopicFilter};
    #[doc(no_inline)]
    pub use paxos_net::{
        CertsError, ClientConfig, ClientError, ClusterSecret, CongestionControl, Credentials,
        EventOf, EventStream, Network, PeerAccess, PeerList, Read, ReadSource, VariableError,
        Variables, WatchError, Watched, Watcher,
    };
}

/// Who leads, and how a failed leader is detected and replaced.
pub mod election {
    pub use crate::runtime::leadership::Leadership;
    #[doc(no_inline)]
    pub use paxos_core::{
        Ballot, CampaignOrder, Detector, DetectorChoice, Election, ElectionOptions, ElectionPolicy,
        LeaderChange, PhiOptions,
    };
}

/// For programs that observe a node, or wrap its election role.
pub mod driver {
    pub use crate::runtime::environment::{Environment, NodeStep, Observer};
    #[doc(no_inline)]
    pub use paxos_core::{
        Effect, Envelope, Input, LocalMessage, MemberRole, Message, Role, Status,
    };

    /// The settings of the actor that batches commands.
    pub mod gateway {
        pub use crate::config::gateway_options::GatewayOptions;
    }
}

/// What the code of `#[actor]` and `#[data]` uses. It can change in any release.
#[doc(hidden)]
pub mod macro_support {
    pub use actix;
    pub use paxos_core::macro_support::*;
    pub use paxos_net::ClientError;

    pub use crate::database::QueryContext;
    pub use crate::database::rollback::StoreResult;
    pub use crate::{OnDisk, ServiceRefusal};
}

// Programs that follow the manual import these from the root.
#[doc(hidden)]
pub use {
    client::{ClientConfig, ClientError, ReadLevel, TopicFilter},
    config::{ClusterFile, NodeSettings, StartError},
    driver::{Effect, Envelope, Environment, Input, LocalMessage, NodeStep, Role, Status},
    election::{Detector, Election, Leadership},
    node::ExternalDetector,
    node::bootstrap::{InitOptions, init},
    service::{Rejection, RestoreError, SessionId, Slot},
};
