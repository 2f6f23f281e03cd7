//! A job under `lock run` is a tree of processes. No process of it runs without the lock.

mod random_trees;
mod scenarios;

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::locks::{LOCK, LONG_TIMEOUT};
use paxos_tests::processes::process::app_command;
use paxos_tests::processes::proxy::Proxy;
use paxos_tests::processes::{Cluster, until};

/// A name for `sh`. Linux cuts it after 15 bytes, within a character.
const ODD_SHELL: &str = "обновление) S 1";

/// A lock and a folder for one scenario, so that many can share a cluster.
struct Site {
    name: String,
    folder: PathBuf,
    cluster_file: PathBuf,
    node: String,
    /// A locked file, for which idle processes wait. So they end with the test, even if it fails.
    _alive: File,
}

impl Site {
    fn new(cluster: &Cluster, name: &str) -> Site {
        let folder = cluster.folder().join(name);
        fs::create_dir(&folder).unwrap();
        symlink("/bin/sh", folder.join(ODD_SHELL)).unwrap();
        let alive = File::create(folder.join("alive")).unwrap();
        alive.lock().unwrap();
        let node = cluster.address(1).to_owned();
        Site { name: name.to_owned(), folder, cluster_file: cluster.file(), node, _alive: alive }
    }

    /// A command line of `lock` for this lock. `words` follow its name.
    fn lock(&self, verb: &str, words: &[&str]) -> Command {
        let mut command = app_command(LOCK, [verb, &self.name]);
        command.args(LONG_TIMEOUT).args(words);
        command.env("PAXOS_CLUSTER", &self.cluster_file).current_dir(&self.folder);
        command
    }

    /// `lock run` with a shell script.
    fn run(&self, options: &[&str], script: &str) -> Command {
        self.lock("run", &[options, &["--", "sh", "-c", script]].concat())
    }

    /// `lock run` with a shell script, and the proxy through which it reaches the cluster.
    fn run_via_proxy(&self, options: &[&str], script: &str) -> (Command, Proxy) {
        let proxy = Proxy::start(&self.node, usize::MAX);
        let address = proxy.address().to_string();
        let text = fs::read_to_string(&self.cluster_file).unwrap().replace(&self.node, &address);
        let file = self.cluster_file.with_file_name(format!("{}.toml", proxy.address().port()));
        fs::write(&file, text).unwrap();
        let via = ["--via", &address, "--cluster", path_text(&file)];
        (self.run(&[options, &via].concat(), script), proxy)
    }

    fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        self.folder.join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).unwrap();
    }

    /// The text of a file; empty if it does not exist.
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap_or_default()
    }

    /// Waits until a file contains a complete line, and returns its text.
    fn await_text(&self, file: &str) -> String {
        let is_complete = |text: &String| text.ends_with('\n');
        let condition = format!("{}: {file} is written", self.name);
        until(&condition, || Some(self.read(file)).filter(is_complete)).trim_end().to_owned()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Processes that poll end with this file.
        fs::remove_file(self.path("alive")).ok();
    }
}

/// A function that runs at a site, and the name of that site.
type Scenario<'a> = (String, Box<dyn FnOnce(&Site) + Send + 'a>);

/// Runs scenarios at the same time, because they mostly wait. Returns the names of the failed ones.
fn failures<'a>(cluster: &Cluster, scenarios: impl Iterator<Item = Scenario<'a>>) -> Vec<String> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (name, scenario) in scenarios {
            let site = Site::new(cluster, &name);
            threads.push((name, scope.spawn(move || scenario(&site))));
        }
        let failed = threads.into_iter().filter_map(|(name, run)| run.join().err().map(|_| name));
        failed.collect()
    })
}
