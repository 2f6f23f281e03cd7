//! Tests with real processes. They share one program, which is linked once and keeps all test
//! threads busy.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod addresses;
mod backup_faults;
mod backup_follow;
mod backup_streams;
mod backups;
mod certificates;
mod chat;
mod command_line;
mod compiler_messages;
mod database;
mod deletion;
mod displays;
mod doctor;
mod findings;
mod hostile_clients;
mod http_client;
mod http_input;
mod installation;
mod keys;
mod kills;
mod leadership_transfer;
mod lease;
mod lock_answers;
mod lock_options;
mod locks;
mod lost_files;
mod members;
mod node_log;
mod old_disks;
mod own_service;
mod private_rooms;
mod program;
mod quorums;
mod refused_starts;
mod rejoins;
mod requests;
mod restores;
mod roles;
mod service_versions;
mod services;
mod shells;
mod snapshots;
mod torture;
mod unread_output;
