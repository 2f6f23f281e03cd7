//! Lets a cluster drop a command at which every replica fails. If no replica has ever completed a
//! slot, no caller has seen its effect. The argument is in `docs/internals/drops.md`.
//!
//! Invariants:
//!
//! 1. The *deciders* of a slot are all replicas of its membership, with their lives.
//! 2. A decider *holds* a slot only if it has never completed it. Only a chosen verdict ends a
//!    hold, or the report that another replica has completed the slot.
//! 3. A drop needs the holds of all deciders in the same *round*. The first verdict of a round in
//!    the log is valid, and begins the next round.
//! 4. Any other replica runs a slot only after the report that a replica has completed it, or
//!    after a chosen *seal*, which forbids further drops in the slot.

pub(crate) mod gate;
pub(crate) mod output;
pub(crate) mod stored;
pub(crate) mod verdicts;
mod waiting;
