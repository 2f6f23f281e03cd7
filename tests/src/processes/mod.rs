//! Tests with real processes: the binaries of the apps, clusters of them, and clients that record
//! their history. The functions panic with a description if something fails. Dropping a [`Process`]
//! or a [`Cluster`] kills its processes, also when a test panics.
//!
//! | module | content |
//! |---|---|
//! | [`binary`] | builds the programs under test; the default app is the counter |
//! | [`output`] | runs a command and returns its output |
//! | [`cluster`], [`process`] | nodes as child processes |
//! | [`supervisor`], [`failing`] | nodes that restart, and commands at which they fail |
//! | [`locks`] | clients of the lock service |
//! | [`machine`] | a wrong clock or a slow disk |
//! | [`load`] | clients that run in the background and record their history |
//! | [`proxy`] | a UDP proxy between a client and a node, which can drop datagrams |
//! | [`raw`] | connections that send what the client library would never send |
//! | [`wait`] | waits for a condition, with a time limit |

pub mod binary;
pub mod cluster;
pub mod failing;
pub mod load;
pub mod locks;
pub mod machine;
pub mod output;
pub mod process;
pub mod proxy;
pub mod raw;
pub mod supervisor;
pub mod wait;

pub use binary::counter;
pub use cluster::{Cluster, RoleLayout};
pub use failing::FailingCluster;
pub use load::Load;
pub use machine::Machine;
pub use output::{CommandOutput, run};
pub use process::Process;
pub use supervisor::Supervisor;
pub use wait::until;
