//! The processes of this machine.

use std::fmt;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, test_kill_process};

use crate::commands::system;

/// A process at one moment. Two of them are equal if they describe the same process.
#[derive(Clone, Debug)]
pub struct ProcessInfo {
    pub id: i32,
    /// Its name; on Linux, the first 15 characters.
    pub name: String,
    /// The letter that `ps` shows.
    pub state: char,
    pub parent: i32,
    pub group: i32,
    pub session: i32,
}

impl ProcessInfo {
    /// The process with this id.
    pub fn of(id: i32) -> Option<Self> {
        system::process(id)
    }

    /// Whether a signal has stopped it.
    pub fn is_stopped(&self) -> bool {
        matches!(self.state, 'T' | 't')
    }

    /// Whether it has ended, and its parent has not noticed yet.
    pub fn is_zombie(&self) -> bool {
        self.state == 'Z'
    }

    /// Whether this process may not send signals to it, because it belongs to another user.
    pub fn is_protected(&self) -> bool {
        let test = Pid::from_raw(self.id).map(test_kill_process);
        matches!(test, Some(Err(Errno::PERM)))
    }

    /// Sends a signal to the process. Fails if it has ended or belongs to another user.
    pub fn signal(&self, signal: Signal) -> rustix::io::Result<()> {
        Pid::from_raw(self.id).map_or(Ok(()), |id| kill_process(id, signal))
    }
}

impl PartialEq for ProcessInfo {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl fmt::Display for ProcessInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (process {})", self.name, self.id)
    }
}

fn all() -> impl Iterator<Item = ProcessInfo> {
    system::processes().into_iter()
}

/// The running processes that this process has started, directly or indirectly. They include those
/// that have left the process group of their command.
pub fn descendants() -> Vec<ProcessInfo> {
    let mut others: Vec<_> = all().filter(|process| !process.is_zombie()).collect();
    let mut found: Vec<ProcessInfo> = Vec::new();
    let this = getpid().as_raw_nonzero().get();
    loop {
        let is_child =
            |it: &ProcessInfo| it.parent == this || found.iter().any(|known| known.id == it.parent);
        let (children, rest): (Vec<_>, Vec<_>) = others.into_iter().partition(is_child);
        if children.is_empty() {
            return found;
        }
        found.extend(children);
        others = rest;
    }
}

/// The running processes of a process group.
pub fn in_group(group: Pid) -> Vec<ProcessInfo> {
    let group = group.as_raw_nonzero().get();
    all().filter(|process| process.group == group && !process.is_zombie()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_in_its_group() {
        let this = ProcessInfo::of(getpid().as_raw_nonzero().get()).unwrap();
        assert!(in_group(rustix::process::getpgrp()).contains(&this));
    }
}
