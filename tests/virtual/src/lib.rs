//! Whole clusters in virtual time: the production actor graph over QUIC, on a single thread. The
//! clock advances only when no task can run. The same seed always gives the same run and the same
//! trace hash.
//!
//! Production code: actors and their mailboxes, timers, links, TLS and QUIC, the client, the log.
//! Simulated: UDP ([`Switch`]), the disk (in memory), time (the paused clock of the runtime) and
//! randomness (seeded).
//!
//! The trace hash covers virtual time, the addresses and sizes of all datagrams, every message sent
//! or received, every record written, every value applied, and the results of clients. It does not
//! cover ciphertext, because TLS generates random keys.
//!
//! ```text
//! FaultInjector, by Plan
//!    |
//! Cluster -- start, crash, damage, cut, heal -> nodes --- Host --- Switch --- Host --- clients
//!    |                                            |                  |                    |
//!    +-- RunCheckers <------------ observer ------+                  |                    |
//!                  +-------------------------- Trace <---------------+--------------------+
//! ```

mod byte_budget;
mod checkers;
mod client;
mod cluster;
mod credentials;
mod faults;
mod followers;
mod geography;
mod link;
mod operator;
mod plan;
mod quic;
mod run;
mod service;
mod switch;
mod syncs;
mod trace;

pub use byte_budget::{ByteBudget, Demand};
pub use checkers::RunCheckers;
pub use client::Clients;
pub use cluster::{Cluster, Listener};
pub use faults::FaultInjector;
pub use followers::Followers;
pub use geography::Geography;
pub use link::{Bottleneck, LinkBytes, LinkProfile};
pub use plan::{FaultCounts, Plan, PlanKind, Setup};
pub use run::{Report, in_virtual_time, run, run_kind};
pub use service::{CounterKind, PaddedAdd, PaddedSum};
pub use switch::{Conditions, Host, Switch, address_of, address_of_client};
pub use trace::{Printed, Trace};
