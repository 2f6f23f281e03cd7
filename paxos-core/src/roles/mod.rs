//! The roles of a node. Each role is a pure state machine that implements
//! [`Role`](crate::protocol::effect::Role). Read [`acceptor`] first, then [`proposer`] and
//! [`learner`].
//!
//! # How a command is chosen
//!
//! 1. The proposer of the leader puts the command into the next free slot and sends it to the
//!    acceptors (`Accept`).
//! 2. Each acceptor writes the value to its log, syncs it and sends a vote to the learner on the
//!    leader's node (`Accepted`).
//! 3. Once a phase 2 quorum has voted, the value is chosen. The learner announces it to the other
//!    learners (`Chosen`). Every replica applies the chosen values in the order of their slots.
//!
//! # How a leader changes
//!
//! 1. The [`election`] role of a node receives no more heartbeats from the leader and starts a
//!    campaign.
//! 2. The proposer of that node sends `Prepare` with a higher ballot. Each acceptor promises to
//!    reject lower ballots and reports the values that it has accepted (`Promise`).
//! 3. Once a phase 1 quorum has promised, the node leads. It first proposes the reported values
//!    again, because they may already be chosen.
//!
//! Every phase 1 quorum shares an acceptor with every phase 2 quorum. So the new leader learns
//! every value that may be chosen, and the old leader can no longer get a value chosen.
//!
//! In a planned transfer, the leader accepts no new commands and waits until its proposals are
//! chosen and a successor has learned them. Then it gives up its ballot and sends `TimeoutNow` to
//! the successor, which campaigns immediately.
//!
//! # What a lease guarantees
//!
//! While a leader holds a [`lease`], the acceptors that granted it send no `Promise` to other
//! nodes. So no other leader can get a new value chosen. The leader can therefore answer reads
//! without asking a quorum.
//!
//! # How the invariants are tested
//!
//! Each paragraph that begins with "Invariant:" ends with what tests it: an assertion or a check of
//! the role (see [`invariants`]), a checker of the simulator, or a single test.
//!
//! # Terms in Raft and here
//!
//! | Raft | here |
//! |---|---|
//! | term | ballot; each ballot belongs to one node |
//! | log index | slot |
//! | committed | chosen |
//! | `RequestVote` | `Prepare` |
//! | `AppendEntries` | `Accept` |
//! | ReadIndex | `Confirm` round |
//!
//! Unlike in Raft, a candidate does not need the most complete log: the promises contain the values
//! that it lacks. Only trimmed slots are missing from the promises. The learner of the new leader
//! fetches them from other nodes, as values or as a snapshot. Meanwhile, the leader can already
//! propose values for the slots after them, up to the end of its window. Slots can be chosen in any
//! order.
//!
//! `docs/learn/concepts.md` in the repository introduces the other terms.

pub mod acceptor;
pub(crate) mod assembly;
pub mod election;
mod invariants;
pub mod learner;
pub mod lease;
pub mod proposer;
pub mod snapshot_sync;
mod vote_eviction;
