//! Tests without real time: the simulator, the model check, and nodes in virtual time.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod batch_costs;
mod canaries;
mod catching_up;
mod changed_results;
mod database;
mod deadly_calls;
mod differing_replicas;
mod distant_clients;
mod drop_files;
mod eviction;
mod failing_commands;
mod failing_services;
mod formation;
mod fuzz_corpus;
mod idle;
mod large_commands;
mod linearizability;
mod lock_expiry;
mod model;
mod old_disks;
mod operators;
mod overload;
mod planned_steps;
mod procedures;
mod read_rounds;
mod rejoins;
mod rights;
mod scenarios;
mod service_commands;
mod simulation;
mod slow_disks;
mod slow_services;
mod slow_snapshots;
#[path = "../../../paxos-core/tests/support/values.rs"]
mod values;
mod virtual_time;
mod wide_area;
