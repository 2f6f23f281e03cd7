//! The demos of the example services, and load tests for a service that implements
//! [`CountingService`].
//!
//! | module | contents |
//! |---|---|
//! | [`bench`](mod@bench) | the command `bench`: measures throughput and latency |
//! | [`torture`] | the command `torture`: kills leaders under load and checks the result |
//! | [`demo`], [`timeline`] | the steps that all demos share, and their progress messages |
//! | [`clients`] | clients that increment and read one counter in the background |
//! | [`test_cluster`] | the cluster under test |
//! | [`leader_killer`] | kills and restarts leaders |
//! | [`recorder`], [`latency`] | what the clients observe: totals, a history file, latency |
//! | [`count_check`] | compares the counter with the acknowledged increments |
//! | [`padded`] | commands of a given size |
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod bench;
pub mod clients;
pub mod count_check;
pub mod demo;
pub mod latency;
pub mod leader_killer;
mod pace;
pub mod padded;
pub mod recorder;
pub mod test_cluster;
pub mod timeline;
pub mod torture;

use paxos_core::StateMachine;

/// A service with named counters. Each increment returns the new value, so a lost or repeated
/// command is visible in the replies.
///
/// Tests use up to 1,000,000 counters with names of up to 256 bytes. A new counter has the value 0.
pub trait CountingService: StateMachine<Command: Sync, Query: Sync> + Unpin {
    /// The command that adds 1 to a counter.
    fn increment(counter: &str) -> Self::Command;

    /// The new value in the reply to [`increment`](Self::increment); `None` if it was rejected.
    fn new_value(reply: Self::Reply) -> Option<u64>;

    /// The query that reads a counter.
    fn read(counter: &str) -> Self::Query;

    /// The value in the answer to [`read`](Self::read); `None` if the answer is another one.
    fn read_value(answer: Self::Answer) -> Option<u64>;
}
