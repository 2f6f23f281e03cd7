//! What only old data needs. `base/rules.rs` says which rules apply to the slots of each version.

pub(crate) mod converted_backups;
pub mod keyed_replies;
pub mod migrated;
mod migrated_replay;
