//! What every command needs: the entry point, shared options, results on stdout, logs on stderr,
//! signals and exit codes.

pub mod app;
pub mod escape;
pub mod exit;
pub mod logging;
pub mod node_options;
pub mod options;
pub mod outage;
pub mod output;
pub(crate) mod peers;
pub mod policy;
pub(crate) mod progress;
pub mod read_option;
pub mod signals;
pub mod stderr;
pub(crate) mod system;
pub mod timestamp;
pub(crate) mod variables;
