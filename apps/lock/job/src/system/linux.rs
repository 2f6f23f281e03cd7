//! Linux: `/proc` lists the processes, and `prctl` ties them to this one.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::libc::{SIGRTMAX, SIGRTMIN};
use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, set_child_subreaper,
    set_parent_process_death_signal, waitpid,
};
use rustix::time::ClockId;

use crate::process_info::ProcessInfo;

/// Whether [`adopt_orphans`] has an effect.
pub const KEEPS_ORPHANS: bool = true;

/// Only this clock advances while the machine is suspended.
pub const UPTIME_CLOCK: ClockId = ClockId::Boottime;

/// The process with this id.
pub fn process(id: i32) -> Option<ProcessInfo> {
    parse(&fs::read(format!("/proc/{id}/stat")).ok()?)
}

/// All processes.
pub fn processes() -> Vec<ProcessInfo> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| process(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// The children of a process, unless the kernel cannot list them. This is much faster than
/// [`processes`], so a short-lived process is still there when the caller signals it.
pub fn children(parent: i32) -> Option<Vec<ProcessInfo>> {
    if !Path::new("/proc/thread-self/children").exists() {
        return None;
    }
    let mut children = Vec::new();
    for thread in fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten() {
        let ids = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        let ids = ids.split_whitespace().filter_map(|id| id.parse().ok());
        children.extend(ids.filter_map(|id| process(id).or_else(|| hidden_process(id, parent))));
    }
    Some(children)
}

/// With the mount option `hidepid`, `/proc` hides the processes of other users, and those that
/// forbid a debugger, such as `ssh-agent`. They still belong to the job.
fn hidden_process(id: i32, parent: i32) -> Option<ProcessInfo> {
    let group = getpgid(Some(Pid::from_raw(id)?)).ok()?.as_raw_nonzero().get();
    Some(ProcessInfo { id, name: "?".to_owned(), state: '?', parent, group, session: 0 })
}

/// Makes orphaned processes remain descendants of this process.
pub fn adopt_orphans() {
    set_child_subreaper(Some(getpid())).ok();
}

/// Reaps adopted processes that have ended. `own` is the child that is reaped elsewhere.
pub fn reap_orphans(own: Pid) {
    let this = getpid().as_raw_nonzero().get();
    let own = own.as_raw_nonzero().get();
    let is_orphan = |process: &ProcessInfo| process.parent == this && process.id != own;
    for orphan in children(this).unwrap_or_else(processes).into_iter().filter(is_orphan) {
        // This has no effect on a process that still runs, or that was reaped already.
        waitpid(Pid::from_raw(orphan.id), WaitOptions::NOHANG).ok();
    }
}

/// Has the system kill this process when its parent dies.
pub fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// The numbers of the signals for servers that not every system has.
pub fn further_signals() -> impl Iterator<Item = i32> {
    (SIGRTMIN()..=SIGRTMAX()).chain([Signal::POWER.as_raw()])
}

/// The path of this program. It works even if the file was replaced or deleted.
pub fn this_program() -> io::Result<PathBuf> {
    Ok(PathBuf::from("/proc/self/exe"))
}

/// Parses `/proc/ID/stat`, see proc_pid_stat(5).
fn parse(bytes: &[u8]) -> Option<ProcessInfo> {
    // The name is in parentheses and may contain any byte.
    let text = String::from_utf8_lossy(bytes);
    let (id, rest) = text.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    let state = fields.next()?.chars().next()?;
    let mut number = || fields.next()?.parse().ok();
    let parent = number()?;
    let group = number()?;
    let session = number()?;
    // The state is that of the first thread, which may have ended before the others.
    let has_threads = fields.nth(13).is_some_and(|threads| threads != "1" && threads != "0");
    let state = if state == 'Z' && has_threads { 'S' } else { state };
    Some(ProcessInfo { id: id.parse().ok()?, name: name.to_owned(), state, parent, group, session })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_parentheses_and_spaces() {
        let process = parse(b"7 (a) b (c) S 1 5 4 0 -1 4194560").unwrap();
        assert_eq!((process.id, process.parent, process.group, process.session), (7, 1, 5, 4));
        assert_eq!(process.to_string(), "a) b (c (process 7)");
        assert!(!process.is_zombie());
    }

    #[test]
    fn a_hidden_process_has_its_group_until_it_is_gone() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let id = Pid::from_child(&child).as_raw_nonzero().get();
        assert_eq!(hidden_process(id, 1).unwrap().group, process(id).unwrap().group);
        child.wait().unwrap();
        assert_eq!(hidden_process(id, 1), None);
    }

    #[test]
    fn names_may_contain_any_byte() {
        let process = parse(b"7 (a\n\xd0) S 1 5 4 0 -1 4194560").unwrap();
        assert_eq!(process.to_string(), "a\n\u{fffd} (process 7)");
    }

    #[test]
    fn a_process_runs_until_its_last_thread_has_ended() {
        let stat = |threads| format!("7 (a) Z 1 5 4 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 {threads} 0");
        assert!(parse(stat(1).as_bytes()).unwrap().is_zombie());
        assert!(!parse(stat(2).as_bytes()).unwrap().is_zombie());
    }
}
