//! What the actors of a node share: their inputs, the router that delivers them, the clock, and
//! the service.

pub(crate) mod admission;
pub(crate) mod backpressure;
pub(crate) mod backups;
pub(crate) mod catch_up;
pub(crate) mod chosen_log;
pub mod clock;
pub(crate) mod environment;
pub(crate) mod failure;
pub(crate) mod failure_reports;
pub(crate) mod forks;
pub(crate) mod gauges;
mod health;
pub(crate) mod lag;
pub(crate) mod leadership;
pub mod messages;
pub(crate) mod peers;
pub(crate) mod recent_results;
pub(crate) mod rejoins;
pub(crate) mod router;
pub(crate) mod service;
pub(crate) mod snapshot_status;
pub(crate) mod status;
pub(crate) mod stuck_call;
pub(crate) mod supervision;
pub(crate) mod system;
pub(crate) mod throughput;
pub(crate) mod upkeep;
