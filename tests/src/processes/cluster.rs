//! A cluster whose nodes are child processes, created and started with the documented commands.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;

use paxos_actors::config::ClusterFile;
use paxos_app::internal::free_addresses;
use paxos_core::NodeId;
use paxos_net::ClientConfig;
use serde_json::Value;
use tempfile::TempDir;

use crate::processes::binary::COUNTER;
use crate::processes::output::{run_app, run_command};
use crate::processes::process::{HUGE_PAGES, app_command};
use crate::processes::wait::TIMEOUT;
use crate::processes::{CommandOutput, Machine, Process, until};
use crate::short_or_full;

/// How roles are distributed over the nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleLayout {
    /// Three voters, which host all roles.
    Combined,
    /// Three witnesses, two learners and a read replica.
    Separate,
}

impl RoleLayout {
    /// Every layout.
    pub const ALL: [RoleLayout; 2] = [RoleLayout::Combined, RoleLayout::Separate];

    /// All nodes.
    pub fn nodes(self) -> RangeInclusive<u64> {
        match self {
            RoleLayout::Combined => 1..=3,
            RoleLayout::Separate => 1..=6,
        }
    }

    /// The nodes that store the state.
    pub fn replicas(self) -> RangeInclusive<u64> {
        match self {
            RoleLayout::Combined => 1..=3,
            RoleLayout::Separate => 4..=6,
        }
    }

    /// Another node that can lead.
    pub fn successor(self, leader: u64) -> u64 {
        match self {
            RoleLayout::Combined => leader % 3 + 1,
            RoleLayout::Separate => 9 - leader,
        }
    }

    /// The arguments of `init` for these addresses.
    fn arguments(self, addresses: &[String]) -> Vec<String> {
        let option = |name: &str, addresses: &[String]| vec![name.to_owned(), addresses.join(",")];
        match self {
            RoleLayout::Combined => option("--nodes", addresses),
            RoleLayout::Separate => [
                option("--witnesses", &addresses[..3]),
                option("--learners", &addresses[3..5]),
                option("--read-replicas", &addresses[5..]),
            ]
            .concat(),
        }
    }
}

/// A cluster in a temporary folder. Dropping it kills its nodes and removes the folder.
pub struct Cluster {
    app: &'static str,
    layout: RoleLayout,
    /// The nodes that the cluster was created with.
    initial_nodes: RangeInclusive<u64>,
    nodes: BTreeMap<u64, Process>,
    addresses: BTreeMap<u64, String>,
    /// The addresses of the nodes that serve HTTP.
    http: BTreeMap<u64, String>,
    /// The machines of nodes with a wrong clock or a slow disk.
    machines: BTreeMap<u64, Machine>,
    folder: TempDir,
}

impl Cluster {
    /// Creates the files of a counter cluster with three voters. Starts no node.
    ///
    /// # Panics
    /// If that fails.
    pub fn init() -> Cluster {
        Cluster::init_with_layout(RoleLayout::Combined)
    }

    /// Creates the files of a counter cluster with this layout. Starts no node.
    ///
    /// # Panics
    /// If that fails.
    pub fn init_with_layout(layout: RoleLayout) -> Cluster {
        Cluster::create(COUNTER, layout, &["init"])
    }

    /// Creates the files of a counter cluster with three voters on a machine with another clock.
    /// Starts no node.
    ///
    /// # Panics
    /// If that fails.
    pub fn init_on(machine: Machine) -> Cluster {
        let layout = RoleLayout::Combined;
        Cluster::create_on(machine, COUNTER, layout, layout.nodes(), &["init"])
    }

    /// Creates the files of a counter cluster with three voters and more options of `init`. Starts
    /// no node.
    ///
    /// # Panics
    /// If that fails.
    pub fn init_with_options(options: &[&str]) -> Cluster {
        Cluster::create(COUNTER, RoleLayout::Combined, &[&["init"][..], options].concat())
    }

    /// Creates the files of a counter cluster with three voters from a backup. Starts no node.
    ///
    /// # Panics
    /// If that fails.
    pub fn restore(backup: &Path) -> Cluster {
        Cluster::create(COUNTER, RoleLayout::Combined, &["restore", path_text(backup)])
    }

    /// Creates the files of a cluster of an app with three voters that serve HTTP. `command` is
    /// `init`, or `restore` with a backup. Starts no node.
    ///
    /// # Panics
    /// If that fails.
    pub fn with_http(app: &'static str, command: &[&str]) -> Cluster {
        let mut cluster = Cluster::create(app, RoleLayout::Combined, command);
        cluster.http = (1..).zip(free_addresses(3).expect("there are free ports")).collect();
        cluster
    }

    /// The same with running nodes.
    pub fn started_with_http(app: &'static str, command: &[&str]) -> Cluster {
        let mut cluster = Cluster::with_http(app, command);
        cluster.start_all();
        cluster
    }

    /// Starts a cluster for a test of a client, a command line or a service, and waits until it has
    /// a leader. Its nodes serve HTTP.
    ///
    /// It has one voter, or three in a full run: see [`short_or_full`]. So the test may name only
    /// node 1, and may not use [`Cluster::layout`].
    ///
    /// # Panics
    /// If a node does not become ready.
    pub fn for_clients(app: &'static str) -> Cluster {
        let voters = 1..=short_or_full(1, 3);
        let mut cluster =
            Cluster::create_on(Machine::default(), app, RoleLayout::Combined, voters, &["init"]);
        let http = free_addresses(cluster.addresses.len()).expect("there are free ports");
        cluster.http = (1..).zip(http).collect();
        cluster.start_all();
        cluster.await_caught_up();
        cluster
    }

    fn create(app: &'static str, layout: RoleLayout, command: &[&str]) -> Cluster {
        Cluster::create_on(Machine::default(), app, layout, layout.nodes(), command)
    }

    fn create_on(
        machine: Machine,
        app: &'static str,
        layout: RoleLayout,
        initial_nodes: RangeInclusive<u64>,
        command: &[&str],
    ) -> Cluster {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let addresses =
            free_addresses(initial_nodes.clone().count()).expect("there are free ports");
        let nodes = layout.arguments(&addresses);
        let dir = path_text(folder.path());
        let nodes: Vec<_> = nodes.iter().map(String::as_str).collect();
        let mut command = app_command(app, [command, &nodes, &["--dir", dir]].concat());
        machine.apply(&mut command);
        run_command(command).assert_ok();
        let addresses = (1..).zip(addresses).collect();
        let http = BTreeMap::new();
        let cluster = Cluster {
            app,
            layout,
            initial_nodes,
            nodes: BTreeMap::new(),
            addresses,
            http,
            machines: BTreeMap::new(),
            folder,
        };
        // Each node fills its segments with zeros, and most tests write only a few kilobytes.
        cluster.set_segment_bytes(2 << 20);
        cluster
    }

    /// Starts a counter cluster with three voters, and waits until its nodes are ready.
    ///
    /// # Panics
    /// If a node does not become ready.
    pub fn started() -> Cluster {
        Cluster::started_with_layout(RoleLayout::Combined)
    }

    /// Starts a counter cluster with this layout, and waits until its nodes are ready.
    ///
    /// # Panics
    /// If a node does not become ready.
    pub fn started_with_layout(layout: RoleLayout) -> Cluster {
        Cluster::started_app_with_layout(COUNTER, layout)
    }

    /// Starts a cluster of an app with three voters, and waits until its nodes are ready.
    ///
    /// # Panics
    /// If a node does not become ready.
    pub fn started_app(app: &'static str) -> Cluster {
        Cluster::started_app_with_layout(app, RoleLayout::Combined)
    }

    /// Starts a cluster of an app with this layout, and waits until its nodes are ready and have a
    /// leader.
    ///
    /// # Panics
    /// If a node does not become ready.
    pub fn started_app_with_layout(app: &'static str, layout: RoleLayout) -> Cluster {
        let mut cluster = Cluster::create(app, layout, &["init"]);
        cluster.start_all();
        cluster.await_caught_up();
        cluster
    }

    /// How roles are distributed over the nodes.
    pub fn layout(&self) -> RoleLayout {
        self.layout
    }

    /// The folder with the files of the cluster.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The path of the cluster file.
    pub fn file(&self) -> PathBuf {
        self.folder().join("cluster.toml")
    }

    /// Writes a copy of the cluster file in which a node has another address. Returns its path.
    ///
    /// # Panics
    /// If that fails.
    pub fn file_with_address(&self, node: u64, address: &str) -> PathBuf {
        let text = fs::read_to_string(self.file()).expect("the cluster file can be read");
        let path = self.folder().join("other-address.toml");
        let text = text.replace(self.address(node), address);
        fs::write(&path, text).expect("a cluster file can be written");
        path
    }

    /// The folder of a node.
    pub fn node_folder(&self, node: u64) -> PathBuf {
        self.folder().join(format!("node-{node}"))
    }

    /// The address of a node.
    ///
    /// # Panics
    /// If the node does not exist.
    pub fn address(&self, node: u64) -> &str {
        self.addresses.get(&node).unwrap_or_else(|| panic!("there is no node {node}"))
    }

    /// The address of the HTTP server of a node.
    ///
    /// # Panics
    /// If the node has none.
    pub fn http_address(&self, node: u64) -> &str {
        &self.http[&node]
    }

    /// Changes the address of a stopped node in the cluster file. Running nodes do not read it
    /// again.
    ///
    /// # Panics
    /// If that fails.
    pub fn change_address(&mut self, node: u64) {
        let address = free_addresses(1).expect("there are free ports").remove(0);
        ClusterFile::set_address(&self.file(), NodeId(node), &address)
            .expect("the cluster file can be changed");
        self.addresses.insert(node, address);
    }

    /// Replaces text in the cluster file.
    ///
    /// # Panics
    /// If the file does not contain the text.
    pub fn edit(&self, from: &str, to: &str) {
        let text = fs::read_to_string(self.file()).expect("the cluster file can be read");
        assert!(text.contains(from), "no {from:?} in {text}");
        fs::write(self.file(), text.replace(from, to)).expect("the cluster file can be written");
    }

    /// Sets the size of log segments in the cluster file.
    ///
    /// # Panics
    /// If the file is invalid.
    pub fn set_segment_bytes(&self, bytes: u64) {
        let old = ClusterFile::load(&self.file()).expect("the file is valid").log.segment_bytes;
        self.edit(&format!("segment_bytes = {old}"), &format!("segment_bytes = {bytes}"));
    }

    /// Starts all initial nodes that are not running, and waits until they are ready.
    ///
    /// # Panics
    /// If a node does not become ready.
    pub fn start_all(&mut self) {
        let nodes = self.initial_nodes.clone();
        let stopped: Vec<_> = nodes.filter(|node| !self.nodes.contains_key(node)).collect();
        for node in &stopped {
            let process = self.serve(*node, &[]);
            self.nodes.insert(*node, process);
        }
        for node in stopped {
            self.await_ready(node);
        }
    }

    /// From its next start on, a node runs on a machine with a wrong clock or a slow disk.
    pub fn set_machine(&mut self, node: u64, machine: Machine) {
        self.machines.insert(node, machine);
    }

    /// Gives a node a certificate that has 9 of its 100 days left.
    ///
    /// # Panics
    /// If that fails.
    pub fn age_certificate(&self, node: u64) {
        let folder = format!("node-{node}");
        let mut renew = app_command(self.app, ["certs", "renew", &folder, "--days", "100"]);
        renew.env("PAXOS_CLUSTER", self.file());
        Machine { clock_offset_s: -91 * 24 * 3600, ..Machine::default() }.apply(&mut renew);
        run_command(renew).assert_ok();
    }

    /// See [`Machine::can_hang`].
    pub fn hang_file(&self, node: u64) -> PathBuf {
        self.folder().join(format!("hang-{node}"))
    }

    /// See [`Machine::sync_delay_ms`].
    pub fn slow_file(&self) -> PathBuf {
        self.folder().join("slow")
    }

    /// See [`Machine::can_fill`].
    pub fn full_file(&self, node: u64) -> PathBuf {
        self.folder().join(format!("full-{node}"))
    }

    /// Starts a node and waits until it is ready.
    ///
    /// # Panics
    /// If the node is running or does not become ready.
    pub fn start(&mut self, node: u64) {
        self.start_as(node, self.serve_command(node, &[]));
    }

    /// Restarts a node with its own choice of huge pages, which tests otherwise disable.
    ///
    /// # Panics
    /// If the node is not running, or does not become ready.
    pub fn restart_with_default_pages(&mut self, node: u64) {
        self.kill(node);
        let mut command = self.serve_command(node, &[]);
        command.env_remove(HUGE_PAGES);
        self.start_as(node, command);
    }

    fn start_as(&mut self, node: u64, command: Command) {
        let process = Process::start(command);
        assert!(self.nodes.insert(node, process).is_none(), "node {node} is already running");
        self.await_ready(node);
    }

    fn await_ready(&mut self, node: u64) {
        let ready = format!("node {node} ready {}", self.address(node));
        let process = self.nodes.get_mut(&node).expect("the node was just started");
        process.wait_for_line(&ready);
    }

    /// Starts a node with more options, without adding its process to the cluster. The process
    /// exits when this test ends.
    pub fn serve(&self, number: u64, options: &[&str]) -> Process {
        Process::start(self.serve_command(number, options))
    }

    /// The command line of [`Cluster::serve`].
    pub fn serve_command(&self, number: u64, options: &[&str]) -> Command {
        let node = number.to_string();
        let mut line = vec!["serve", "--node", &node, "--until-stdin-closes"];
        let file = self.file();
        line.extend(["--cluster", path_text(&file)]);
        if let Some(address) = self.http.get(&number) {
            line.extend(["--http", address]);
        }
        line.extend(options);
        let mut command = app_command(self.app, line);
        command.env("TEST_HANG_FILE", self.hang_file(number));
        command.env("TEST_SLOW_FILE", self.slow_file());
        command.env("TEST_FULL_FILE", self.full_file(number));
        self.machines.get(&number).copied().unwrap_or_default().apply(&mut command);
        command
    }

    /// Kills a node with SIGKILL and waits until it has exited.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn kill(&mut self, node: u64) {
        self.take(node).kill();
    }

    /// Kills all nodes with SIGKILL at the same time, so that none can react to the others.
    pub fn kill_all(&mut self) {
        for process in self.nodes.values() {
            process.signal(rustix::process::Signal::KILL);
        }
        self.nodes.clear();
    }

    /// Removes the process of a node from the cluster and returns it.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn take(&mut self, node: u64) -> Process {
        self.nodes.remove(&node).unwrap_or_else(|| panic!("node {node} is not running"))
    }

    /// The process of a node.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn node(&mut self, node: u64) -> &mut Process {
        self.nodes.get_mut(&node).unwrap_or_else(|| panic!("node {node} is not running"))
    }

    /// Runs a client command and waits until it exits.
    pub fn run(&self, line: &[&str]) -> CommandOutput {
        let file = self.file();
        run_app(self.app, line.iter().copied().chain(["--cluster", path_text(&file)]))
    }

    /// Runs a command with the certificate of the admin, and waits until it exits.
    pub fn run_as_admin(&self, line: &[&str]) -> CommandOutput {
        let admin = self.folder().join("admin");
        let identity = ["--identity", path_text(&admin), "--timeout", "60s"];
        self.run(&[line, &identity[..]].concat())
    }

    /// Runs a `members` command that adds a node, and returns the id of that node. The word
    /// `ADDRESS` in the command is replaced by a free address.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn add_member(&mut self, line: &[&str]) -> u64 {
        let address = free_addresses(1).expect("there are free ports").remove(0);
        let line: Vec<_> =
            line.iter().map(|word| if *word == "ADDRESS" { &address } else { *word }).collect();
        let output = self.run_as_admin(&[&line[..], &["-o", "json"]].concat());
        let added: Value = serde_json::from_str(output.assert_ok()).expect("the output is JSON");
        let node = added["node"].as_u64().expect("the output contains the node id");
        self.addresses.insert(node, address);
        node
    }

    /// Starts a client command in the background.
    pub fn spawn(&self, line: &[&str]) -> Process {
        let file = self.file();
        let line = line.iter().copied().chain(["--cluster", path_text(&file)]);
        Process::start(app_command(self.app, line))
    }

    /// The output of `status -o json`. Waits until a node answers.
    ///
    /// # Panics
    /// If the output is not JSON.
    pub fn status(&self) -> Value {
        let output = until("a node answers", || {
            let output = self.run(&["status", "-o", "json"]);
            (output.code == Some(0)).then_some(output)
        });
        serde_json::from_str(&output.stdout).expect("the output is JSON")
    }

    /// What `status` says about a node. Waits until the node answers.
    pub fn node_status(&self, node: u64) -> Value {
        until("the node answers", || {
            let mut status = self.status();
            let nodes = status["nodes"].as_array_mut()?;
            nodes
                .iter_mut()
                .find(|line| line["node"] == node && line["up"] == true)
                .map(Value::take)
        })
    }

    /// Waits until there is a leader, and returns it.
    pub fn leader(&self) -> u64 {
        until("a node leads", || self.status()["leader"].as_u64())
    }

    /// Transfers the leadership to a node. The leader gives up if the node does not take over soon,
    /// for example because its disk is slow. Then this tries again.
    ///
    /// # Panics
    /// If the command fails for another reason.
    pub fn transfer_leadership(&self, successor: u64) {
        until("the successor leads", || {
            let output = self.run_as_admin(&["leader", "transfer", &successor.to_string()]);
            assert_matches!(output.code, Some(0 | 75), "{output:?}");
            (self.leader() == successor).then_some(())
        });
    }

    /// Waits until all nodes are up and all replicas have applied the same slots, at least one.
    pub fn await_caught_up(&self) {
        until("all replicas have applied the same slots", || {
            let status = self.status();
            let nodes = status["nodes"].as_array()?;
            let witness = |node: &Value| node["role"] == "witness";
            let replica = nodes.iter().find(|node| !witness(node))?;
            let applied = replica["applied"].as_u64().filter(|applied| *applied > 0)?;
            let caught_up = |node: &Value| node["applied"] == applied || witness(node);
            nodes.iter().all(caught_up).then_some(())
        });
    }

    /// Adds `by` to a counter and returns the new value.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn incr(&self, counter: &str, by: u64) -> u64 {
        let output = self.run(&["incr", counter, "--by", &by.to_string(), "--timeout", "60s"]);
        output.assert_ok().parse().expect("the output is a number")
    }

    /// Reads a counter through a node.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn get_via(&self, counter: &str, node: u64) -> u64 {
        let output = self.run(&["get", counter, "--via", self.address(node), "--timeout", "60s"]);
        output.assert_ok().parse().expect("the output is a number")
    }

    /// The configuration of a library client.
    ///
    /// # Panics
    /// If the files of the cluster cannot be read.
    pub fn client_config(&self) -> ClientConfig {
        let config = ClientConfig::load(self.file(), self.folder().join("client"));
        ClientConfig { timeout: TIMEOUT, ..config.expect("the files are valid") }
    }

    /// The configuration of a library client that connects to one node only.
    ///
    /// # Panics
    /// If the files of the cluster cannot be read.
    pub fn client_config_via(&self, node: u64) -> ClientConfig {
        let config = self.client_config();
        let via = config.nodes.get(&NodeId(node)).cloned();
        ClientConfig { via, ..config }
    }
}

/// A path as a command line argument.
///
/// # Panics
/// If the path is not valid UTF-8.
pub fn path_text(path: &Path) -> &str {
    path.to_str().expect("temporary folders have valid UTF-8 names")
}

/// Replaces a folder by a copy of another one. A running node may rename a file meanwhile, so a
/// copy that fails is repeated.
///
/// # Panics
/// If no copy succeeds in time.
pub fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    until(&format!("{} is copied", from.as_ref().display()), || {
        fs::remove_dir_all(&to).ok();
        let mut cp = Command::new("cp");
        cp.arg("-a").args([from.as_ref(), to.as_ref()]);
        (run_command(cp).code == Some(0)).then_some(())
    });
}
