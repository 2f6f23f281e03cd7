//! Exhaustive search: explores every order in which the messages, syncs, crashes and campaigns of a
//! small cluster can happen, within stated bounds. It runs the production roles, one message at a
//! time. Only their environment is modelled: the network and the disks.
//!
//! `tests/search/docs/model-check.md` describes what the search covers and omits. Reading order:
//! [`configuration`], [`node`], [`system`], [`properties`], [`change`], [`verdict`], [`planted`].
//! [`compaction`] adds snapshots, trims and removals. Leader leases have separate
//! searches, [`leases`] and [`lease_lengths`], and so have [`rejoins`], [`drops`] and
//! [`formation`].

pub mod bug;
pub mod change;
pub mod compaction;
pub mod configuration;
pub mod drops;
mod eviction;
pub mod formation;
mod interner;
pub mod lease_lengths;
pub mod leases;
mod message_set;
pub mod node;
pub mod planted;
mod planted_changes;
pub mod properties;
pub mod rejoins;
pub mod system;
pub mod verdict;

pub use bug::{Bug, NoBug};
pub use change::Change;
pub use compaction::Compaction;
pub use configuration::{Configuration, Placement};
pub use drops::{DropBug, DropSearch};
pub use formation::{FormationBug, FormationRule, FormationSearch};
pub use lease_lengths::{LeaseLengths, LengthBug};
pub use leases::{LeaseBug, Leases};
pub use node::{CommandState, Node};
pub use planted::BugSearch;
pub use properties::{Goal, Rule};
pub use rejoins::{RejoinBug, RejoinSearch};
pub use system::{Action, Event, State, System};
pub use verdict::{Verdict, Violation, check};
