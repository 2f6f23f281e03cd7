//! Logging to stderr.

use std::io::{self, IsTerminal};

use tracing_subscriber::EnvFilter;

use crate::cli::output::{Output, OutputFormat};
use crate::cli::stderr::{self, Stderr};

/// Every command prints the warnings about the certificate of the user, a second cluster, and a
/// backup from the future.
const ALWAYS: &str =
    "paxos_app::options=warn,paxos_net::client::peer_access=warn,paxos_actors::restore=warn";

/// Starts logging. `RUST_LOG` sets the filter. Without it, `--quiet` and `--verbose` do, and
/// `default_level` applies if neither is given.
pub fn start(output: &Output, default_level: &str) {
    stderr::use_json(output.log == OutputFormat::Json);
    // `paxos` applies to every crate whose name begins with it.
    let default_level = format!("{default_level},{ALWAYS}");
    let level = match (output.quiet, output.verbose) {
        (true, _) => "error",
        (false, 0) => &default_level,
        (false, 1) => "info,paxos=debug",
        (false, _) => "debug,paxos=trace",
    };
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(level));
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Stderr);
    // This fails if a logger is already installed; that one stays in use.
    match output.log {
        OutputFormat::Text => {
            log.with_ansi(!no_color && io::stderr().is_terminal()).try_init().ok()
        }
        OutputFormat::Json => log.json().flatten_event(true).try_init().ok(),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::subscriber::with_default;
    use tracing::{Level, enabled};

    #[test]
    fn paxos_level_applies_to_each_framework_crate() {
        let filter = EnvFilter::new("info,paxos=debug");
        with_default(tracing_subscriber::fmt().with_env_filter(filter).finish(), || {
            assert!(enabled!(target: "paxos_core", Level::DEBUG));
            assert!(enabled!(target: "paxos_net::client", Level::DEBUG));
            assert!(enabled!(target: "quinn", Level::INFO));
            assert!(!enabled!(target: "quinn", Level::DEBUG));
        });
    }
}
