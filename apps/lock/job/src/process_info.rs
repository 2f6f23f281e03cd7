//! What the system reports about one process.

use std::fmt;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpgid, kill_process, test_kill_process};

/// A process at one moment. Two of them are equal if they describe the same process.
#[derive(Clone, Debug)]
pub struct ProcessInfo {
    /// Its process id.
    pub id: i32,
    /// Its name; on Linux, the first 15 bytes.
    pub name: String,
    /// The letter that `ps` shows.
    pub state: char,
    /// The id of its parent.
    pub parent: i32,
    /// The id of its process group.
    pub group: i32,
    /// The id of its session; 0 if that is not known.
    pub session: i32,
}

impl ProcessInfo {
    /// Names these processes for a message.
    pub fn list(processes: &[ProcessInfo]) -> String {
        processes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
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

    /// Whether it is in another process group by now.
    pub fn has_left_group(&self) -> bool {
        let group = Pid::from_raw(self.id).and_then(|id| getpgid(Some(id)).ok());
        group.is_some_and(|group| group.as_raw_nonzero().get() != self.group)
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
