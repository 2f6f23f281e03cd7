//! The processes of this machine.

use rustix::process::{Pid, getpid};

use crate::commands::process_info::ProcessInfo;
use crate::commands::system;

/// The running processes that this process has started, directly or indirectly. They include those
/// that have left the process group of their command.
pub fn descendants() -> Vec<ProcessInfo> {
    let mut others: Vec<_> =
        system::processes().into_iter().filter(|process| !process.is_zombie()).collect();
    let mut found: Vec<ProcessInfo> = Vec::new();
    let this = getpid().as_raw_nonzero().get();
    loop {
        let is_child = |process: &ProcessInfo| {
            process.parent == this || found.iter().any(|known| known.id == process.parent)
        };
        let (children, rest): (Vec<_>, Vec<_>) = others.into_iter().partition(is_child);
        if children.is_empty() {
            return found;
        }
        found.extend(children);
        others = rest;
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_in_its_group() {
        let this = system::process(getpid().as_raw_nonzero().get()).unwrap();
        assert!(own_group().map_or(this.group == 0, |group| in_group(group).contains(&this)));
    }
}
