//! Counter clusters in virtual time, with the checkers of the simulator. [`paxos_machines`] has the
//! machines, the network and the faults. A seed selects a [`Plan`], and [`run()`] checks it.
//!
//! The runs differ from those of the simulator as follows:
//!
//! - In a suspended node the timers of the roles stop, and messages wait in both directions. Work
//!   in progress inside the node, such as a sync, completes. The timers of QUIC, the log and the
//!   gateway continue.
//! - Clock rates and jumps affect the roles and the gateway. QUIC, and the delays of the log and
//!   the gateway, use the time of the runtime. After a jump timers fire late, as after a
//!   suspension.
//! - Timeouts and limits are the defaults of the cluster file, but log segments are small, and runs
//!   with faults take frequent snapshots.
//! - Clients do not repeat a command at another node while the first copy is in transit.
//! - With a slow or blocked service, the apply actor pauses before the call, and the gateway and
//!   the upkeep see a call in progress.

mod byte_budget;
mod checkers;
mod client;
mod cluster;
mod followers;
mod formation;
mod geography;
mod plan;
mod run;
mod service;

pub use byte_budget::{ByteBudget, Demand};
pub use checkers::RunCheckers;
pub use client::Clients;
pub use cluster::Cluster;
pub use followers::Followers;
pub use formation::{FormationReport, run_formation};
pub use geography::Geography;
pub use paxos_machines::{
    Bottleneck, Conditions, FaultCounts, FaultInjector, Host, LinkBytes, LinkProfile, Listener,
    NODES_MAX, Noise, Printed, Switch, Trace, address_of, address_of_client, in_virtual_time,
};
pub use plan::{Plan, PlanKind, Setup};
pub use run::{Report, run, run_kind};
pub use service::{CounterKind, PaddedAdd, PaddedSum};
