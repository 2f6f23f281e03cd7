//! `serve`: runs a node.

use std::env;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use paxos_actors::http::Routes;
use paxos_actors::{Failure, Node, NodeConfig};
use paxos_core::StateMachine;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::cli::exit::Exit;
use crate::cli::options::NodeOptions;
use crate::cli::output::announce;
use crate::cli::signals::{Signals, stdin_closed};
use crate::cli::stderr;
use crate::local_cluster::controls;
use crate::local_cluster::cut_off::CutOff;
use crate::subcommands::migrate;

#[doc(hidden)]
pub use crate::compat::in_serve::*;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_app::serve";

/// Time limit for an orderly shutdown. Acknowledged commands are on disk already, so a node that is
/// abandoned after this time loses nothing.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of `serve`.
#[derive(Args, Debug)]
pub struct ServeCommand {
    #[command(flatten)]
    node: NodeOptions,

    /// Listen on this address instead of the node's address in the cluster file
    #[arg(long, value_name = "IP:PORT")]
    bind: Option<SocketAddr>,

    /// Serve HTTP on this address [default: as in the cluster file]
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,

    /// Stop when stdin is closed, so that the node stops if its parent process dies.
    #[arg(long, hide = true)]
    until_stdin_closes: bool,

    /// Add the controls of a demo to the page of the node. SIGUSR1 cuts the node off from the
    /// network, SIGUSR2 connects it again.
    #[arg(long, hide = true)]
    demo: bool,
}

impl ServeCommand {
    /// Runs a node of the service `S` until a signal stops it or it fails. `routes` adds paths to
    /// its HTTP server.
    ///
    /// # Errors
    /// The reason why the node could not start or had to stop.
    pub fn run<S: StateMachine + Unpin>(&self, routes: Routes) -> anyhow::Result<Exit> {
        // Disable transparent huge pages: the kernel zeroes each one at its first use, which delays
        // commands.
        #[cfg(target_os = "linux")]
        nix::sys::prctl::set_thp_disable(true).ok();
        // The usual soft limit of 1,024 files allows few HTTP connections.
        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).ok();
        let mut config = self.node.config()?;
        config.bind = self.bind;
        config.http = self.http.or(config.http);
        config.routes.push(routes);
        let cut_off = CutOff::default();
        if self.demo {
            config.routes.push(controls::ROUTES);
            config.network.sockets = Arc::new(cut_off.clone());
            controls::POLICY.set(config.cluster.election.policy).ok();
        }
        actix_rt::System::new().block_on(async {
            if self.demo {
                actix_rt::spawn(cut_off.switch_on_signals()?);
            }
            self.serve::<S>(config).await
        })
    }

    async fn serve<S: StateMachine + Unpin>(&self, config: NodeConfig) -> anyhow::Result<Exit> {
        let mut signals = Signals::catch()?;
        let started = Node::<S>::start(config).await;
        let mut node = started.map_err(|error| migrate::with_command(error, &self.node))?;
        announce(ready(node.graph(), self.node.node, node.address()));
        let mut promoted = None;
        tokio::select! {
            _ = signals.next() => info!(target: LOG_TARGET, "stopping: received a signal"),
            () = stdin_closed(), if self.until_stdin_closes => {
                info!(target: LOG_TARGET, "stopping: stdin was closed");
            }
            failure = node.failed() => match failure.needs_restart() {
                true => promoted = Some(failure),
                false => return Err(failure.into()),
            },
        }
        if timeout(SHUTDOWN_TIMEOUT, node.stop()).await.is_err() {
            warn!(target: LOG_TARGET, "the node did not stop in time and is abandoned");
        }
        match promoted {
            Some(failure) => Err(restart(failure)),
            None => Ok(Exit::Done),
        }
    }
}

/// Replaces this process by a new one with the same command line and the same process id, which
/// releases all resources. Returns only if that fails.
fn restart(failure: Failure) -> anyhow::Error {
    info!(target: LOG_TARGET, "restarting: {failure}");
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return anyhow::Error::new(failure).context(error),
    };
    stderr::flush();
    let error = Command::new(program).args(env::args_os().skip(1)).exec();
    anyhow::Error::new(failure).context(error)
}

/// The output once the node accepts requests: its actor graph, and the line that scripts wait for.
fn ready(graph: &str, node: u64, address: SocketAddr) -> String {
    let graph = graph.trim_end();
    let separator = if graph.is_empty() { "" } else { "\n" };
    format!("{graph}{separator}node {node} ready {address}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_line_reports_that_the_node_is_ready() {
        let address = ([127, 0, 0, 1], 7401).into();
        assert_eq!(ready("a -> b\n", 1, address), "a -> b\nnode 1 ready 127.0.0.1:7401\n");
        assert_eq!(ready("", 2, address), "node 2 ready 127.0.0.1:7401\n");
    }
}
