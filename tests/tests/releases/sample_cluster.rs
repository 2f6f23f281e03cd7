//! Nodes of this tree that run on a copy of the data of a release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use paxos_actors::config::ClusterFile;
use paxos_app::internal::free_addresses;
use paxos_core::FrameworkVersion;
use paxos_net::internal::Authority;
use paxos_net::{ClientConfig, Credentials};
use paxos_tests::processes::binary::program;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::program_with;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{CommandOutput, Process, Supervisor, until};
use serde_json::Value;
use tempfile::TempDir;

use crate::samples::{FIRST, sample};

/// A cluster in a temporary folder, in which all its commands run.
pub struct SampleCluster {
    app: &'static str,
    /// The variables that name a cluster without a cluster file.
    variables: Vec<(&'static str, &'static str)>,
    processes: Vec<Process>,
    folder: TempDir,
}

impl SampleCluster {
    /// Starts the recorded data directories, with free addresses and new certificates.
    pub fn open(release: &str, folder: &'static str) -> Self {
        let mut cluster = Self::prepare(release, folder);
        cluster.restart();
        cluster
    }

    /// Like [`open`](Self::open), but starts no node.
    pub fn prepare(release: &str, folder: &'static str) -> Self {
        let cluster = Self::unpack(release, folder);
        let file = cluster.file();
        Authority::create(file.cluster).unwrap().save(&cluster.path("ca")).unwrap();
        cluster.run("certs new client client").assert_ok();
        cluster.run("certs new admin admin").assert_ok();
        for node in file.nodes.into_keys() {
            cluster.run(&format!("certs new node {}", node.0)).assert_ok();
            ClusterFile::set_address(&cluster.path("cluster.toml"), node, &free_address()).unwrap();
            if release == FIRST {
                cluster.migrate(node.0);
            }
        }
        cluster
    }

    /// Copies the recorded data directories, and starts no node. `folder` begins with the app.
    pub fn unpack(release: &str, folder: &'static str) -> Self {
        let cluster = Self::extract(release, folder);
        let file = sample(release, folder).join("cluster.toml");
        fs::copy(file, cluster.path("cluster.toml")).unwrap();
        cluster
    }

    /// Starts the recorded folders of hosts with their recorded list and secret.
    #[cfg(target_os = "linux")]
    pub fn open_formed(
        release: &str,
        folder: &'static str,
        peers: &'static str,
        secret: &'static str,
    ) -> Self {
        let mut cluster = Self::extract(release, folder);
        cluster.variables = vec![("PAXOS_PEERS", peers), ("PAXOS_SECRET", secret)];
        for (node, address) in (1..).zip(peers.split(',')) {
            let mut serve = cluster.command("serve --until-stdin-closes");
            serve.env("PAXOS_DIR", cluster.path(&format!("node-{node}")));
            serve.env("PAXOS_ADDRESS", address);
            cluster.processes.push(Process::start(serve));
        }
        for process in &mut cluster.processes {
            process.wait_for_line(" ready ");
        }
        cluster
    }

    fn extract(release: &str, folder: &'static str) -> Self {
        let cluster = Self::empty(folder.split('/').next().unwrap());
        let recorded = sample(release, folder);
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xzf"])
            .arg(recorded.join("data.tar.gz"))
            .current_dir(cluster.folder.path());
        run_command(tar).assert_ok();
        cluster
    }

    /// Starts one node with the recorded backup.
    pub fn restore(release: &str, app: &'static str) -> Self {
        Self::restore_from(app, &sample(release, app).join("backup"))
    }

    /// Starts one node with a backup of either kind.
    pub fn restore_from(app: &'static str, backup: &Path) -> Self {
        let mut cluster = Self::empty(app);
        let mut restore = cluster.command("restore --nodes ADDRESS");
        restore.arg(backup);
        run_command(restore).assert_ok();
        cluster.restart();
        cluster
    }

    /// Kills the running nodes, and starts all nodes of the cluster file.
    pub fn restart(&mut self) {
        self.processes.clear();
        self.start(self.file().nodes.keys().map(|node| node.0));
    }

    /// Starts further nodes.
    pub fn start(&mut self, nodes: impl IntoIterator<Item = u64>) {
        let running = self.processes.len();
        for node in nodes {
            self.processes.push(Process::start(self.serve_command(node)));
        }
        for process in &mut self.processes[running..] {
            process.wait_for_line(" ready ");
        }
    }

    /// The snapshots have the layout of this tree, because the cluster switches first.
    pub fn restart_from_new_snapshots(&mut self) {
        until("all nodes use the newest version of the framework", || {
            let status: Value = serde_json::from_str(&self.run("status -o json").stdout).ok()?;
            let latest = serde_json::json!(FrameworkVersion::LATEST);
            let mut nodes = status["nodes"].as_array().unwrap().iter();
            nodes.all(|node| node["versions"]["cluster_framework"] == latest).then_some(())
        });
        self.run_with_retries("snapshot now --identity admin --timeout 60s").assert_ok();
        self.await_health();
        self.restart();
    }

    pub fn await_health(&self) {
        until("all nodes are up and have no alarms", || {
            (self.run("status --check").code == Some(0)).then_some(())
        });
    }

    /// Starts a node of `disk-counter` with these failures, and again whenever it ends.
    pub fn supervise(&self, node: u64, failures: &str) -> Supervisor {
        let mut serve = self.serve_command(node);
        serve.env("FAILS", failures);
        Supervisor::start(serve)
    }

    /// Lets a node serve HTTP from its next start on, and returns the address.
    pub fn enable_http(&self, node: u64) -> String {
        let address = free_address();
        let path = self.path("cluster.toml");
        let id = format!("\nid = {node}\n");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, text.replace(&id, &format!("{id}http = \"{address}\"\n"))).unwrap();
        address
    }

    /// Replaces the recorded addresses in the membership by those in the cluster file.
    pub fn move_members(&self) {
        for (node, address) in self.file().nodes {
            let line = format!("members move {} {address} --identity admin --timeout 60s", node.0);
            self.run(&line).assert_ok();
        }
    }

    /// Runs a command. The word `ADDRESS` becomes a free address.
    pub fn run(&self, line: &str) -> CommandOutput {
        run_command(self.command(line))
    }

    /// Repeats a command while it asks for another attempt. On a busy machine, a leadership
    /// transfer or a snapshot of all nodes may do so.
    pub fn run_with_retries(&self, line: &str) -> CommandOutput {
        until(line, || Some(self.run(line)).filter(|output| output.code != Some(75)))
    }

    pub fn client_config(&self, identity: &str) -> ClientConfig {
        let credentials = Credentials::load(&self.path(identity)).unwrap();
        ClientConfig { timeout: TIMEOUT, ..self.file().client(credentials) }
    }

    pub fn empty(app: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        SampleCluster { app, variables: Vec::new(), processes: Vec::new(), folder }
    }

    fn migrate(&self, node: u64) {
        let options = format!("--cluster cluster.toml --node {node}");
        self.run(&format!("serve {options} --until-stdin-closes")).assert_error(78, &["migrate"]);
        for _ in 0..2 {
            self.run(&format!("migrate {options}")).assert_ok();
        }
    }

    fn serve_command(&self, node: u64) -> Command {
        self.command(&format!("serve --node {node} --until-stdin-closes"))
    }

    fn command(&self, line: &str) -> Command {
        let word = |word: &str| if word == "ADDRESS" { free_address() } else { word.to_owned() };
        let mut command = program_command(self.app, line.split(' ').map(word));
        command.current_dir(self.folder.path()).envs(self.variables.iter().copied());
        command
    }

    pub fn file(&self) -> ClusterFile {
        ClusterFile::load(&self.path("cluster.toml")).unwrap()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

/// A command line of an app, or of another program with samples.
pub fn program_command(name: &str, arguments: impl Iterator<Item = String>) -> Command {
    static LEADERSHIP: LazyLock<PathBuf> = LazyLock::new(|| program("leadership"));
    let app = match name {
        "leadership" => path_text(&LEADERSHIP),
        "disk-counter" => program_with("memory"),
        app => app,
    };
    let mut command = app_command(app, arguments);
    command.env_remove("STORE").env_remove("FAILS");
    command
}

fn free_address() -> String {
    free_addresses(1).unwrap().remove(0)
}
