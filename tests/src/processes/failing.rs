//! Supervised nodes of `disk-counter`, which fails at counters with names such as `panic`.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::process::Command;

use crate::processes::binary::app;
use crate::processes::cluster::{Cluster, path_text};
use crate::processes::output::{CommandOutput, run_command};
use crate::processes::process::{Process, counter_command};
use crate::processes::supervisor::Supervisor;

/// The program with all planted failures, as a value of its variable `FAILS`.
pub const FAILING: &str = "all";

/// The program without them.
pub const CORRECTED: &str = "";

/// A node logs this when it begins to hold a slot.
pub const HOLDS: &str = "this node has failed in a command";

/// Links in the folder of the programs. Their names choose the store.
const LINKS: [&str; 4] = ["stores/memory", "stores/keys", "stores/sqlite", "stores/redb"];

/// Three voters with HTTP.
pub struct FailingCluster {
    /// They end before the folder is removed.
    nodes: BTreeMap<u64, Supervisor>,
    /// The files and the commands for operators. It has no processes of its own.
    pub cluster: Cluster,
}

impl FailingCluster {
    /// Creates the files, and starts no node. The store is `memory`, `keys`, `sqlite` or `redb`.
    /// `command` is `init`, or `restore` with a backup.
    pub fn create(store: &str, command: &[&str]) -> FailingCluster {
        let cluster = Cluster::with_http(program_with(store), command);
        FailingCluster { nodes: BTreeMap::new(), cluster }
    }

    /// A new cluster that runs the failing program.
    pub fn started(store: &str) -> FailingCluster {
        let mut nodes = FailingCluster::create(store, &["init"]);
        nodes.start_all(FAILING);
        nodes.await_serving();
        nodes
    }

    /// Kills a node if it runs, and starts it with these failures and options of `serve`.
    pub fn start(&mut self, node: u64, failures: &str, options: &[&str]) {
        self.kill(node);
        let mut command = self.cluster.serve_command(node, options);
        command.env("FAILS", failures).env_remove("STORE").env_remove("RUST_BACKTRACE");
        self.nodes.insert(node, Supervisor::start(command));
    }

    /// Kills all nodes, and starts the three voters with these failures.
    pub fn start_all(&mut self, failures: &str) {
        self.kill_all();
        for node in 1..=3 {
            self.start(node, failures, &[]);
        }
    }

    /// Kills a node, which stays down.
    pub fn kill(&mut self, node: u64) {
        self.nodes.remove(&node);
    }

    /// Kills all nodes.
    pub fn kill_all(&mut self) {
        self.nodes.clear();
    }

    /// The supervisor of a node, since its last [`start`](Self::start).
    pub fn node(&self, node: u64) -> &Supervisor {
        &self.nodes[&node]
    }

    /// Waits until a command has run, and all replicas have applied it.
    pub fn await_serving(&self) {
        self.counter(&["incr", "probe"]).assert_ok();
        self.cluster.await_caught_up();
    }

    /// Waits until a node has held a slot.
    pub fn await_hold(&self, node: u64) {
        self.node(node).await_log(HOLDS);
    }

    /// Runs a client command of `counter`, and waits until it exits.
    pub fn counter(&self, line: &[&str]) -> CommandOutput {
        run_command(self.client_command(line))
    }

    /// Starts a client command of `counter` in the background.
    pub fn spawn_counter(&self, line: &[&str]) -> Process {
        Process::start(self.client_command(line))
    }

    /// Reads a counter through a node.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn value_at(&self, node: u64, name: &str) -> u64 {
        let output = self.counter(&["get", name, "--via", self.cluster.address(node)]);
        output.assert_ok().parse().expect("the output is a number")
    }

    fn client_command(&self, line: &[&str]) -> Command {
        let mut command = counter_command(line);
        command.args(["--cluster", path_text(&self.cluster.file()), "--timeout", "60s"]);
        command
    }
}

/// The name of `disk-counter` with this store, as an app.
///
/// # Panics
/// If there is no such store, or if the build fails.
pub fn program_with(store: &str) -> &'static str {
    let name = LINKS.into_iter().find(|link| link.ends_with(store)).expect("the store exists");
    let folder = app("disk-counter").with_file_name("stores");
    fs::create_dir_all(folder).expect("the target directory is writable");
    if let Err(error) = symlink("../disk-counter", app(name)) {
        assert_eq!(error.kind(), ErrorKind::AlreadyExists, "{error}");
    }
    name
}
