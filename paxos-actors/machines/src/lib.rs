//! Whole clusters of any service in virtual time: the production actor graph over QUIC, on a single
//! thread. The clock advances only when no task can run. The same seed always gives the same run
//! and the same trace hash.
//!
//! **This API can change in any release.** Use `paxos-testkit` to test a service.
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
//! FaultInjector, by FaultPlan
//!    |
//! VirtualCluster -- start, crash, cut, heal -> nodes --- Host --- Switch --- Host --- clients
//!    |                                           |                  |                    |
//!    +-- Monitor <--------------- observer ------+                  |                    |
//!                  +------------------------- Trace <---------------+--------------------+
//! ```

mod cluster;
mod credentials;
mod fault_kind;
mod fault_plan;
mod faults;
mod link;
mod operator;
pub mod partitions;
mod switch;
mod syncs;
mod trace;

use std::pin::Pin;

use actix_rt::System;
use tokio::runtime::Builder;

pub use cluster::{ClusterSpec, Listener, Monitor, NoCheckers, VirtualCluster, node_address};
pub use credentials::{CLIENTS_MAX, NODES_MAX};
pub use fault_kind::{FAULT_KINDS, FaultKind};
pub use fault_plan::{FaultCounts, FaultPlan};
pub use faults::FaultInjector;
pub use link::{Bottleneck, LinkBytes, LinkProfile, Noise};
pub use switch::{Conditions, Host, Switch, Traffic, address_of, address_of_client};
pub use trace::{Printed, Trace, describe as describe_step};

/// Runs a future on this thread in virtual time: the clock advances only when no task can run.
pub fn in_virtual_time<T>(future: impl Future<Output = T>) -> T {
    let mut output = None;
    run_with_paused_clock(Box::pin(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

/// It is not generic, so that the runtime is compiled once and not for each test.
fn run_with_paused_clock(future: Pin<Box<dyn Future<Output = ()> + '_>>) {
    paxos_actors::internal::show_commands_of_virtual_nodes();
    let runtime = || {
        let built = Builder::new_current_thread().enable_time().start_paused(true).build();
        built.expect("a runtime without I/O needs no system resources")
    };
    System::with_tokio_rt(runtime).block_on(future);
}
