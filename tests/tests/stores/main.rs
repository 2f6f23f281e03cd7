//! The ready stores: alone, in the test kit, and in nodes.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod access;
mod actors;
mod conversion;
mod failing_hooks;
#[path = "../processes/http_client.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod http_client;
mod keys;
mod kit;
mod long_calls;
mod new_fields;
mod nodes;
mod random_sql;
mod sql_catalog;
mod sql_commands;
mod sql_files;
mod sql_limits;
mod sql_program;
mod sql_replicas;
mod sql_scripts;
mod sql_services;
mod tenants;

use paxos_test_stores::bare_store;
