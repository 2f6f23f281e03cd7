//! The processes of this machine.

use std::collections::{BTreeSet, VecDeque};

use rustix::process::{Pid, getpid};

use crate::process_info::ProcessInfo;
use crate::system;

/// Limits the walks of [`with_orphans`], because a job may keep starting processes.
const WALKS_MAX: usize = 4;

/// The running processes that this process has started, directly or indirectly.
pub fn descendants() -> Vec<ProcessInfo> {
    with_descendants(children_of(getpid()))
}

/// The children of a process, also those that have ended and were not reaped.
pub fn children_of(parent: Pid) -> Vec<ProcessInfo> {
    children(parent.as_raw_nonzero().get(), &mut None)
}

/// The running processes among `roots` and their descendants. The roots come first.
pub fn with_descendants(roots: Vec<ProcessInfo>) -> Vec<ProcessInfo> {
    let mut found = walk(roots);
    found.retain(|process| !process.is_zombie());
    found
}

/// The running processes of a tree in which parents may end meanwhile. Their children then move to
/// an ancestor that the walk has passed, so it is repeated until it finds no further process.
pub fn with_orphans(roots: impl Fn() -> Vec<ProcessInfo>) -> Vec<ProcessInfo> {
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for _ in 0..WALKS_MAX {
        let known = found.len();
        found.extend(walk(roots()).into_iter().filter(|process| seen.insert(process.id)));
        if found.len() == known {
            break;
        }
    }
    found.retain(|process| !process.is_zombie());
    found
}

/// The process group of this process, unless it began outside this container. Its id is 0 then,
/// which `rustix::process::getpgrp` cannot return.
pub fn own_group() -> Option<Pid> {
    Pid::from_raw(nix::unistd::getpgrp().as_raw())
}

/// The running processes of a process group.
pub fn in_group(group: Pid) -> Vec<ProcessInfo> {
    let group = group.as_raw_nonzero().get();
    system::processes()
        .into_iter()
        .filter(|process| process.group == group && !process.is_zombie())
        .collect()
}

/// The roots and then their descendants, also those that have ended and were not reaped.
fn walk(roots: Vec<ProcessInfo>) -> Vec<ProcessInfo> {
    let mut all = None;
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    let mut waiting = VecDeque::from(roots);
    while let Some(process) = waiting.pop_front() {
        if seen.insert(process.id) {
            waiting.extend(children(process.id, &mut all));
            found.push(process);
        }
    }
    found
}

/// `all` keeps the list of all processes for further calls, if the system offers no other.
fn children(parent: i32, all: &mut Option<Vec<ProcessInfo>>) -> Vec<ProcessInfo> {
    system::children(parent).unwrap_or_else(|| {
        let all = all.get_or_insert_with(system::processes);
        all.iter().filter(|process| process.parent == parent).cloned().collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_in_its_group() {
        let this = system::process(getpid().as_raw_nonzero().get()).unwrap();
        assert!(own_group().map_or(this.group == 0, |group| in_group(group).contains(&this)));
    }
}
