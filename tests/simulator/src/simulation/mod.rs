//! Simulates a whole cluster in one thread and in virtual time. It runs the production roles,
//! sessions, state machines and log on a simulated network, disks and clocks, which fail at random.
//! The same seed always produces the same run and the same trace hash.

mod adaptation;
pub mod chat_requests;
mod client;
mod clock;
pub mod cluster;
pub mod counter_requests;
mod dates;
mod events;
mod faults;
mod followers;
mod frameworks;
mod full_disks;
mod late_faults;
mod lease_changes;
mod leases;
mod links;
mod local_order;
mod lock_clients;
pub mod lock_requests;
mod membership_changes;
mod node;
mod old_disks;
mod plan;
mod planned_steps;
mod planted_bug;
mod quiet_hours;
mod rejoins;
mod report;
mod requests;
mod retained_log;
mod roles;
mod service_timers;
pub mod services;
mod situations;
pub(crate) mod snapshot_fields;
mod snapshots;
mod state_machine;
mod stranded_batches;
mod upkeep;
mod workload;
mod world;

pub use crate::checkers::leases::held_duration;
pub use adaptation::{Adaptation, AdaptationCounts, ROUND_TRIP_MAX};
pub use client::Sum;
pub use late_faults::LateFaults;
pub use node::CLUSTER;
pub use plan::{DRIFT_PPM, FAULT_KINDS, FaultCounts, FaultKind, FaultRate, Plan, Settings};
pub use plan::{quorums, separate_random};
pub use planted_bug::{AnyRole, Comparison, NoPlantedBug, PlantedBug, WatchQuery};
pub use report::{Counts, Report};
pub use services::{Service, Services};
pub use situations::Situation;
pub use workload::{LoggedCommand, Workload};
pub use world::{PROGRESS_WITHIN, run, run_traced, run_with, run_with_bug};
