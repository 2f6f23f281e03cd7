//! A Linux control group for the command, which can stop processes of every user.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process;

use rustix::process::geteuid;

/// Where control groups of version 2 are usually mounted.
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// The file that lists the processes of a control group.
const PROCESSES: &str = "cgroup.procs";

/// A control group below that of this process. Dropping it removes it, unless processes still run
/// in it.
pub struct ControlGroup {
    folder: PathBuf,
}

impl ControlGroup {
    /// Creates the control group `NAME-PID`, if the system allows it. It does so for users in the
    /// services of `systemd --user`. Root needs none, because it can stop every process.
    pub fn create(name: &str) -> Option<ControlGroup> {
        if geteuid().is_root() {
            return None;
        }
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let path = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
        let mut folders = MOUNTS.iter().map(|mount| Path::new(mount).join(path));
        let own = folders.find(|folder| folder.join(PROCESSES).exists())?;
        let folder = own.join(format!("{name}-{}", process::id()));
        // A killed process with the same id may have left it.
        fs::remove_dir(&folder).ok();
        fs::create_dir(&folder).ok()?;
        let group = ControlGroup { folder };
        // Only an attempt shows whether processes may move between the two groups.
        let works = group.kill_file().exists() && join(&group.folder).is_ok() && join(&own).is_ok();
        works.then_some(group)
    }

    /// The control group that another process has created in this folder.
    pub fn at(folder: PathBuf) -> ControlGroup {
        ControlGroup { folder }
    }

    /// Its folder in the file system.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Kills all its processes.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn kill(&self) -> io::Result<()> {
        fs::write(self.kill_file(), "1")
    }

    fn kill_file(&self) -> PathBuf {
        self.folder.join("cgroup.kill")
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // Fails if the supervisor has left processes running.
        fs::remove_dir(&self.folder).ok();
    }
}

/// Moves this process into the control group with this folder.
///
/// # Errors
/// The error of the operating system.
pub fn join(folder: &Path) -> io::Result<()> {
    fs::write(folder.join(PROCESSES), "0")
}
