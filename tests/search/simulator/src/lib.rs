//! A simulator of whole clusters, a checker for each guarantee, and planted bugs that test the
//! checkers. `paxos-tests` has the tests and programs that run them.
//!
//! This is a separate crate because development builds optimise it, but not the other test code.

pub mod canaries;
pub mod checkers;
pub mod simulation;
