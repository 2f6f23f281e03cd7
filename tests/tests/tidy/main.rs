//! Checks of repository rules: layout, dependencies, the text of sources, and the documents.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod cluster_file;
mod cycles;
mod faults;
mod invariants;
mod layers;
mod links;
mod markdown;
mod public_api;
mod reference;
mod release_names;
mod repository;
mod runbooks;
mod sources;
mod tables;
