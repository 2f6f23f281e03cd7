//! `serve`: runs a node.

mod restart;

use std::net::SocketAddr;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use paxos_actors::config::StartError;
use paxos_actors::internal::{
    OwnProcess, ProcessRestart, in_own_process, node_of_host, parse_local_address,
};
use paxos_actors::node::bootstrap::Preset;
use paxos_actors::{Node, NodeBuilder, NodeHandle, PeerConfig};
use paxos_core::StateMachine;
use paxos_net::Variables;
use sd_notify::NotifyState;
use tokio::sync::SetOnce;
use tracing::{info, warn};

use crate::cli::exit::{Exit, Fault};
use crate::cli::node_options::{NodeFiles, NodeOptions};
use crate::cli::options::parse_seconds;
use crate::cli::output::announce;
use crate::cli::signals::{Signals, stdin_closed, survive_hangup};
use crate::cli::variables;
use crate::local_cluster::controls;
use crate::local_cluster::cut_off::CutOff;
use crate::subcommands::migrate;
use crate::subcommands::node_setup::{NodeSetup, NodeTasks, prepare_process, stop_in_time};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_app::serve";

/// After a wait, systemd leaves at least this time for the rest of the start.
const START_TIME: Duration = Duration::from_secs(90);

/// The arguments of `serve`.
#[derive(Args, Debug)]
pub struct ServeCommand {
    /// The number of the node, as in the cluster file. Omit it with PAXOS_PEERS [env: PAXOS_NODE]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,

    #[command(flatten)]
    files: NodeFiles,

    /// Restores nothing: an empty host names the command `restore --until` instead
    #[arg(long, value_name = "SLOT|DATE")]
    restore_until: Option<String>,

    /// Listen on this address instead of the node's own one [env: PAXOS_BIND]
    #[arg(long, value_name = "IP:PORT", value_parser = parse_local_address)]
    bind: Option<SocketAddr>,

    /// Serve HTTP on this address [env: PAXOS_HTTP] [default: as in the cluster file]
    #[arg(long, value_name = "IP:PORT", value_parser = parse_local_address)]
    http: Option<SocketAddr>,

    /// Wait this long for the node's name to resolve, and for the host to have its addresses
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, default_value = "120s")]
    address_timeout: Duration,

    /// If the data directory is empty or damaged, return to the cluster without it [env:
    /// PAXOS_REJOIN] [default with PAXOS_PEERS]
    #[arg(long)]
    rejoin: bool,

    /// Agree to no drop: a command that fails on every replica then needs a corrected program [env:
    /// PAXOS_NEVER_DROP]
    #[arg(long)]
    never_drop: bool,

    /// Start even if this program changes the results of commands in the log, and serve even if the
    /// state differs from others. Use it for one start
    #[arg(long)]
    allow_differences: bool,

    /// After a panic of the service or an error of its database, start this program again under the
    /// same process id [env: PAXOS_RESTART_AFTER_PANICS] [default with PAXOS_PEERS]
    #[arg(long)]
    restart_after_panics: bool,

    /// Stop when stdin is closed, so that the node stops if its parent process dies.
    #[arg(long, hide = true)]
    until_stdin_closes: bool,

    /// Add the controls of a demo to the page of the node. SIGUSR1 cuts the node off from the
    /// network, SIGUSR2 connects it again.
    #[arg(long, hide = true)]
    demo: bool,
}

impl ServeCommand {
    /// Runs a node of the service `S`, without the routes, options and tasks of the program.
    ///
    /// # Errors
    /// The reason why the node could not start or had to stop.
    pub fn run_plain<S: StateMachine>(&self) -> anyhow::Result<Exit> {
        self.run(Preset::default(), &NodeSetup::<S>::new())
    }

    /// Runs a node of the service `S` until a signal stops it or it fails. `preset` has the default
    /// settings of a node with a list of peers.
    pub(crate) fn run<S: StateMachine>(
        &self,
        preset: Preset,
        setup: &NodeSetup<S>,
    ) -> anyhow::Result<Exit> {
        let inherited = restart::inherit()?;
        prepare_process::<S>();
        let number = if self.node.is_some() { self.node } else { variables::node()? };
        let options = number.map(|node| self.files.of_node(node));
        let cut_off = CutOff::default();
        let node = match &options {
            Some(options) => self.node_of_file(options, &cut_off)?,
            None => self.node_of_peers(preset)?,
        };
        let node = self.with_flags(setup.complete(node));
        let runtime = actix_rt::System::new();
        let mut signals = runtime.block_on(async {
            if self.demo {
                actix_rt::spawn(cut_off.switch_on_signals()?);
            }
            survive_hangup()?;
            Signals::catch()
        })?;
        let restart = restart::prepare(inherited)?;
        let started = runtime.block_on(async {
            match self.wait_for_addresses(node, &mut signals).await? {
                Some(node) => self.spawn(node, options.is_none(), restart, &mut signals).await,
                None => Ok(None),
            }
        });
        match (started, &options) {
            (Ok(Some(node)), _) => self.serve(&runtime, &node, &setup.tasks, signals),
            (Ok(None), _) => Ok(Exit::Done),
            (Err(error), Some(options)) => Err(migrate::with_command(error, options)),
            (Err(error), None) => Err(error.into()),
        }
    }

    fn node_of_file<S: StateMachine>(
        &self,
        options: &NodeOptions,
        cut_off: &CutOff,
    ) -> Result<NodeBuilder<S>, StartError> {
        if self.files.uses_peers() {
            warn!(target: LOG_TARGET, "PAXOS_PEERS has no effect beside --node or PAXOS_NODE");
        }
        let mut config = options.config()?;
        if self.demo {
            config.network.sockets = Arc::new(cut_off.clone());
            controls::POLICY.set(config.cluster.election.policy).ok();
        }
        node_of_host(config, options.cluster_path(), Variables::ENVIRONMENT)
    }

    fn node_of_peers<S: StateMachine>(&self, preset: Preset) -> anyhow::Result<NodeBuilder<S>> {
        if !self.files.uses_peers() {
            let text = "set PAXOS_PEERS, PAXOS_SECRET and PAXOS_DIR, or name a node of a cluster \
                        file with --node <N>";
            return Err(Fault::usage(text).into());
        }
        let mut config = PeerConfig::from_env().map_err(StartError::from)?;
        config.preset = preset;
        config.restore_until = self.restore_until.clone().or(config.restore_until);
        Ok(Node::from_peers(config))
    }

    /// Flags take precedence over the variables, and over the options of the program.
    fn with_flags<S: StateMachine>(&self, node: NodeBuilder<S>) -> NodeBuilder<S> {
        let mut node = self.files.with_data_dir(node);
        if let Some(address) = self.bind {
            node = node.bind(address);
        }
        if let Some(address) = self.http {
            node = node.http(address);
        }
        if self.rejoin {
            node = node.rejoin();
        }
        if self.never_drop {
            node = node.never_drop();
        }
        if self.allow_differences {
            node = node.allow_differences();
        }
        if self.restart_after_panics {
            node = node.restart_after_panics();
        }
        if self.demo {
            node = node.routes(controls::ROUTES);
        }
        node
    }

    /// Returns `None` if the process has to stop meanwhile.
    async fn wait_for_addresses<S: StateMachine>(
        &self,
        node: NodeBuilder<S>,
        signals: &mut Signals,
    ) -> Result<Option<NodeBuilder<S>>, StartError> {
        let waiting = SetOnce::new();
        let on_wait = |reason: &StartError| {
            waiting.set(()).ok();
            let micros = self.address_timeout.saturating_add(START_TIME).as_micros();
            notify_systemd(&[
                NotifyState::Status(&format!("waiting for the network: {reason}")),
                NotifyState::ExtendTimeoutUsec(micros.try_into().unwrap_or(u32::MAX)),
            ]);
        };
        // A start without a wait reports its errors even if stdin is closed.
        let orphaned = async {
            waiting.wait().await;
            stdin_closed().await;
        };
        let node = tokio::select! {
            biased;
            node = node.wait_for_addresses(self.address_timeout, on_wait) => Some(node?),
            _ = signals.next() => None,
            () = orphaned, if self.until_stdin_closes => None,
        };
        if waiting.initialized() {
            notify_systemd(&[NotifyState::Status("")]);
        }
        Ok(node)
    }

    /// `None` if the process has to stop while the node waits to rejoin, or for its service.
    async fn spawn<S: StateMachine>(
        &self,
        node: NodeBuilder<S>,
        has_peers: bool,
        restart: ProcessRestart,
        signals: &mut Signals,
    ) -> Result<Option<NodeHandle>, StartError> {
        let waiting = Arc::new(SetOnce::new());
        let reported = waiting.clone();
        let node = node.on_rejoin_wait(move |reason| {
            reported.set(()).ok();
            if has_peers {
                // The operator starts the next host only once `systemctl start` has returned.
                let status = format!("waiting for its peers: {reason}");
                return notify_systemd(&[NotifyState::Ready, NotifyState::Status(&status)]);
            }
            notify_systemd(&[
                NotifyState::Status(&format!("waiting to rejoin: {reason}")),
                NotifyState::ExtendTimeoutUsec(START_TIME.as_micros() as u32),
            ]);
        });
        let reported = waiting.clone();
        let on_service_wait = Arc::new(move |reason: &str| {
            reported.set(()).ok();
            notify_systemd(&[NotifyState::Status(reason)]);
        });
        let node = in_own_process(node, OwnProcess { on_service_wait, restart });
        let stopped = async {
            waiting.wait().await;
            tokio::select! {
                biased;
                _ = signals.next() => {}
                () = stdin_closed(), if self.until_stdin_closes => {}
            }
        };
        let node = tokio::select! {
            biased;
            node = node.spawn() => Some(node?),
            () = stopped => None,
        };
        if waiting.initialized() {
            notify_systemd(&[NotifyState::Status("")]);
        }
        Ok(node)
    }

    fn serve(
        &self,
        runtime: &actix_rt::SystemRunner,
        node: &NodeHandle,
        tasks: &NodeTasks,
        mut signals: Signals,
    ) -> anyhow::Result<Exit> {
        let mut graph = node.graph();
        let id = node.id().0;
        let address = node.address();
        announce(ready(&graph.borrow_and_update(), id, address));
        // Not after the first election: systemd would wait for the other hosts.
        notify_systemd(&[NotifyState::Ready]);
        runtime.block_on(async {
            actix_rt::spawn(async move {
                while graph.changed().await.is_ok() {
                    announce(ready(&graph.borrow_and_update(), id, address));
                    notify_systemd(&[NotifyState::Status("")]);
                }
            });
            let mut result = Ok(Exit::Done);
            tokio::select! {
                biased;
                failure = node.failed() => return Err(failure.into()),
                _ = signals.next() => info!(target: LOG_TARGET, "stopping: received a signal"),
                () = stdin_closed(), if self.until_stdin_closes => {
                    info!(target: LOG_TARGET, "stopping: stdin was closed");
                }
                error = tasks.failure(slice::from_ref(node)) => result = Err(error),
            }
            notify_systemd(&[NotifyState::Stopping]);
            if !stop_in_time(node).await {
                warn!(target: LOG_TARGET, "the node did not stop in time and is abandoned");
            }
            result
        })
    }
}

/// Does nothing unless the environment has `NOTIFY_SOCKET`.
fn notify_systemd(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(target: LOG_TARGET, %error, "systemd cannot be notified");
    }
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
