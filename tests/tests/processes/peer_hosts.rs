//! Hosts on loopback that have a list of peers and a secret.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use paxos_app::internal::free_addresses;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::{CommandOutput, Process, until};
use tempfile::TempDir;

pub const SECRET: &str = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";
pub const OTHER_SECRET: &str = "3b7e90c45da1f8260e4cb97358d2a61f0c9be4472da58316fb60c7e9148a25d3";

/// The hosts have numbers from 1, in the order of their addresses.
pub struct PeerHosts {
    running: BTreeMap<usize, Process>,
    app: &'static str,
    pub addresses: Vec<String>,
    /// The variables of all hosts and commands.
    variables: BTreeMap<&'static str, String>,
    home: TempDir,
}

impl PeerHosts {
    /// `count` hosts, of which the first `listed` are the peers. None runs yet.
    pub fn new(app: &'static str, count: usize, listed: usize) -> Self {
        let mut addresses = free_addresses(count).unwrap();
        addresses.sort();
        let home = tempfile::tempdir().unwrap();
        let variables = [("PAXOS_SECRET", SECRET.to_owned())].into();
        let mut hosts = PeerHosts { running: BTreeMap::new(), app, addresses, variables, home };
        hosts.list(listed);
        hosts
    }

    /// Three hosts with an open cluster.
    pub fn formed(app: &'static str) -> Self {
        let mut hosts = Self::new(app, 3, 3);
        hosts.start_all(1..=3);
        hosts.call(&["init"]);
        hosts.await_health();
        hosts
    }

    pub fn list(&mut self, count: usize) {
        self.set("PAXOS_PEERS", &self.addresses[..count].join(","));
    }

    /// An empty value counts as none.
    pub fn set(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.to_owned());
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub fn folder(&self, host: usize) -> PathBuf {
        self.path(&format!("host-{host}"))
    }

    /// A command of the operator, in the folder above those of the hosts.
    pub fn command(&self, line: &[&str]) -> Command {
        let mut command = app_command(self.app, line);
        command.envs(&self.variables).current_dir(self.home.path());
        command
    }

    pub fn serve_command(&self, host: usize) -> Command {
        fs::create_dir_all(self.folder(host)).unwrap();
        let mut command = self.command(&["serve"]);
        command.env("PAXOS_DIR", self.folder(host)).env("PAXOS_ADDRESS", &self.addresses[host - 1]);
        command
    }

    /// Kills the process of this host first, if it runs.
    pub fn start_as(&mut self, host: usize, command: Command) {
        self.running.remove(&host);
        self.running.insert(host, Process::start(command));
    }

    pub fn start(&mut self, host: usize) {
        self.start_as(host, self.serve_command(host));
    }

    pub fn start_all(&mut self, hosts: impl IntoIterator<Item = usize>) {
        for host in hosts {
            self.start(host);
        }
    }

    pub fn kill(&mut self, host: usize) {
        self.running.remove(&host);
    }

    pub fn kill_all(&mut self) {
        self.running.clear();
    }

    pub fn lose_disk(&mut self, host: usize) {
        self.running.remove(&host);
        fs::remove_dir_all(self.folder(host)).unwrap();
    }

    pub fn log(&self, host: usize) -> String {
        self.running[&host].stderr()
    }

    pub fn await_log(&self, host: usize, text: &str) {
        until(&format!("host {host} logs {text:?}"), || {
            self.log(host).contains(text).then_some(())
        });
    }

    pub fn run(&self, line: &[&str]) -> CommandOutput {
        run_command(self.command(line))
    }

    /// The output of a command that must succeed, however slow the machine is.
    pub fn call(&self, line: &[&str]) -> String {
        self.run(&[line, &["--timeout", "60s"]].concat()).assert_ok().trim().to_owned()
    }

    pub fn await_health(&self) {
        until("status --check passes", || self.run(&["status", "--check"]).ok());
    }

    /// The id in the cluster file that a host has generated.
    pub fn cluster_id(&self, host: usize) -> String {
        let file = paxos_actors::config::ClusterFile::load(&self.folder(host).join("cluster.toml"));
        file.unwrap().cluster.to_string()
    }
}
