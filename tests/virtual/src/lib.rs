//! Counter clusters in virtual time, with the checkers of the simulator. [`paxos_machines`] has the
//! machines, the network and the faults. A seed selects a [`Plan`], and [`run()`] checks it.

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
