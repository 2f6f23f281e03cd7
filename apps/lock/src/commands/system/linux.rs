//! Linux: `/proc` lists the processes, and `prctl` ties them to this one.

use std::fs;
use std::io;
use std::path::PathBuf;

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, set_child_subreaper, set_parent_process_death_signal, waitpid,
};

use crate::commands::process_info::ProcessInfo;

/// The process with this id.
pub fn process(id: i32) -> Option<ProcessInfo> {
    parse(&fs::read_to_string(format!("/proc/{id}/stat")).ok()?)
}

/// All processes.
pub fn processes() -> Vec<ProcessInfo> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| process(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// Makes orphaned processes remain descendants of this process.
pub fn adopt_orphans() {
    set_child_subreaper(Some(getpid())).ok();
}

/// Reaps adopted processes that have ended. `own` is the child that is reaped elsewhere.
pub fn reap_orphans(own: Pid) {
    let this = getpid().as_raw_nonzero().get();
    let own = own.as_raw_nonzero().get();
    let is_orphan =
        |process: &ProcessInfo| process.parent == this && process.id != own && process.is_zombie();
    for orphan in processes().into_iter().filter(is_orphan) {
        // Fails only if the process was reaped already.
        waitpid(Pid::from_raw(orphan.id), WaitOptions::NOHANG).ok();
    }
}

/// Has the system kill this process when its parent dies.
pub fn die_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// The path of this program. It works even if the file was replaced or deleted.
pub fn this_program() -> io::Result<PathBuf> {
    Ok(PathBuf::from("/proc/self/exe"))
}

/// Parses `/proc/ID/stat`, see proc_pid_stat(5).
fn parse(text: &str) -> Option<ProcessInfo> {
    // The name is in parentheses and may contain any character.
    let (id, rest) = text.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let mut fields = rest.split(' ');
    let state = fields.next()?.chars().next()?;
    let mut number = || fields.next()?.parse().ok();
    let parent = number()?;
    let group = number()?;
    let session = number()?;
    Some(ProcessInfo { id: id.parse().ok()?, name: name.to_owned(), state, parent, group, session })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_parentheses_and_spaces() {
        let process = parse("7 (a) b (c) S 1 5 4 0 -1 4194560").unwrap();
        assert_eq!((process.id, process.parent, process.group, process.session), (7, 1, 5, 4));
        assert_eq!(process.to_string(), "a) b (c (process 7)");
        assert!(!process.is_zombie());
    }
}
