//! Other Unix systems: `ps` lists the processes, and nothing ties them to this one. So a process is
//! lost from view once it has left the process group of the command and its parent has ended.

use std::env;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use nix::unistd::{self, getsid};
use rustix::process::Pid;
use rustix::time::ClockId;

use crate::process_info::ProcessInfo;

pub const KEEPS_ORPHANS: bool = false;

/// On macOS, this clock advances while the machine is suspended.
pub const UPTIME_CLOCK: ClockId = ClockId::Monotonic;

/// The process with this id.
pub fn process(id: i32) -> Option<ProcessInfo> {
    processes().into_iter().find(|process| process.id == id)
}

/// All processes; none if `ps` cannot be run.
pub fn processes() -> Vec<ProcessInfo> {
    list().unwrap_or_default()
}

pub fn children(_: i32) -> Option<Vec<ProcessInfo>> {
    None
}

pub fn adopt_orphans() {}

pub fn reap_orphans(_: Pid) {}

pub fn die_with_parent() -> io::Result<()> {
    Ok(())
}

/// The numbers of the signals for servers that not every system has.
pub fn further_signals() -> impl Iterator<Item = i32> {
    std::iter::empty()
}

pub fn this_program() -> io::Result<PathBuf> {
    env::current_exe()
}

fn list() -> io::Result<Vec<ProcessInfo>> {
    let mut ps = Command::new("ps");
    // With `comm`, macOS would give a path, or a name in parentheses if the process has just ended.
    let columns = ["pid=", "ppid=", "pgid=", "stat=", "ucomm="];
    // The variables of the supervisor may contain secrets.
    let is_needed = |name: &str| matches!(name, "PATH" | "LANG" | "LC_ALL" | "LC_CTYPE");
    ps.env_clear().envs(env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_needed)));
    ps.arg("-A").args(columns.map(|column| ["-o", column]).concat());
    // In a group of its own, Ctrl-Z does not stop it while this process waits for it.
    let ps = ps.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let text = String::from_utf8_lossy(&ps.wait_with_output()?.stdout).into_owned();
    Ok(text.lines().filter_map(parse).filter(|process| !is_listing(process)).collect())
}

/// The supervisor and its guard both run `ps`. Neither may take that of the other for part of the
/// job.
fn is_listing(process: &ProcessInfo) -> bool {
    process.id == process.group && process.name == "ps"
}

fn parse(line: &str) -> Option<ProcessInfo> {
    let mut fields = line.split_whitespace();
    let mut number = || fields.next()?.parse().ok();
    let id = number()?;
    let parent = number()?;
    let group = number()?;
    let state = fields.next()?.chars().next()?;
    let name = fields.collect::<Vec<_>>().join(" ");
    Some(ProcessInfo { id, name, state, parent, group, session: session_of(id) })
}

/// 0 if it is not known, or if it began outside this container.
fn session_of(id: i32) -> i32 {
    getsid(Some(unistd::Pid::from_raw(id))).map_or(0, unistd::Pid::as_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ps_in_a_group_of_its_own_is_left_out() {
        let lines = ["7 1 7 R ps", "7 1 5 R ps", "7 1 7 R maps"];
        assert_eq!(lines.map(|line| is_listing(&parse(line).unwrap())), [true, false, false]);
    }

    #[test]
    fn names_may_contain_spaces() {
        let process = parse("    7     1     0 T+   my tool").unwrap();
        assert_eq!((process.id, process.parent, process.group), (7, 1, 0));
        assert_eq!(process.to_string(), "my tool (process 7)");
        assert!(process.is_stopped() && parse("  PID  PPID").is_none());
    }
}
