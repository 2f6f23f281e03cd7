//! The ready stores: alone, in the test kit, and in nodes.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod access;
mod bare_store;
#[path = "../processes/http_client.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod http_client;
mod keys;
mod nodes;
mod random_sql;
mod sql_commands;
mod sql_limits;
mod sql_program;
mod sql_services;
mod tenants;
