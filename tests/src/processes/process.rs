//! An app as a child process.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

use crate::USES_LINUX;
use crate::processes::CommandOutput;
use crate::processes::binary::{COUNTER, app};
use crate::processes::wait::{TIMEOUT, until};

/// Whether mimalloc uses transparent huge pages. The kernel clears 2 MiB for each, and the
/// short-lived processes of tests use only a small part of that.
pub(super) const HUGE_PAGES: &str = "MIMALLOC_ALLOW_THP";

/// The setting that lets a node run in a temporary folder on tmpfs.
pub const VOLATILE_DATA: &str = "allow_volatile_data = true";

/// A child process with piped stdin, stdout and stderr. Dropping it kills the process.
pub struct Process {
    child: Child,
    lines: Receiver<String>,
    seen: Vec<String>,
    stderr: Arc<Mutex<String>>,
    stdin: Option<ChildStdin>,
}

/// A command line of the counter. [`Process::start`] starts it.
pub fn counter_command<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> Command {
    app_command(COUNTER, arguments)
}

/// A command line of an app. [`Process::start`] starts it.
pub fn app_command<A: AsRef<OsStr>>(name: &str, arguments: impl IntoIterator<Item = A>) -> Command {
    let mut command = Command::new(app(name));
    command.env_remove("PAXOS_CLUSTER").env_remove("RUST_LOG").env("NO_COLOR", "1");
    command.env(HUGE_PAGES, "0").env("PAXOS_SETTINGS", VOLATILE_DATA);
    command.args(arguments);
    command
}

impl Process {
    /// Starts a process. Its stdin stays open until [`Process::close_stdin`] or the drop.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start(command: Command) -> Process {
        Process::start_with_stderr(command, Stdio::piped())
    }

    /// Starts a process whose stderr goes to `stderr` instead of being collected.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start_with_stderr(mut command: Command, stderr: impl Into<Stdio>) -> Process {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr);
        let mut child = command.spawn().expect("an app can be run");
        let stdin = child.stdin.take();
        let stdout = child.stdout.take();
        let (sender, lines) = channel();
        if let Some(stdout) = stdout {
            // Ends when the child closes stdout. Ignore errors: the receiver may be dropped.
            thread::spawn(move || {
                let lines = BufReader::new(stdout).lines().map_while(Result::ok);
                lines.for_each(|line| drop(sender.send(line)));
            });
        }
        let stderr = Arc::new(Mutex::new(String::new()));
        if let Some(mut pipe) = child.stderr.take() {
            let text = stderr.clone();
            thread::spawn(move || {
                let mut bytes = [0; 4096];
                while let Ok(count @ 1..) = pipe.read(&mut bytes) {
                    let mut text = text.lock();
                    text.push_str(&String::from_utf8_lossy(&bytes[..count]));
                }
            });
        }
        Process { child, lines, seen: Vec::new(), stderr, stdin }
    }

    /// Writes to the stdin of the process.
    ///
    /// # Panics
    /// If stdin is closed.
    pub fn write(&mut self, text: &str) {
        let stdin = self.stdin.as_mut().expect("stdin was not closed");
        stdin.write_all(text.as_bytes()).expect("the process reads its stdin");
    }

    /// Waits for the next line of stdout. Returns `None` if stdout is closed.
    ///
    /// # Panics
    /// If there is no line within [`TIMEOUT`].
    pub fn next_line(&mut self) -> Option<String> {
        match self.lines.recv_timeout(TIMEOUT) {
            Ok(line) => {
                self.seen.push(line.clone());
                Some(line)
            }
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                panic!("no line within {TIMEOUT:?} after {:?}", self.seen)
            }
        }
    }

    /// Waits for a line of stdout that contains `text`, and returns the line.
    ///
    /// # Panics
    /// If there is no such line.
    pub fn wait_for_line(&mut self, text: &str) -> String {
        while let Some(line) = self.next_line() {
            if line.contains(text) {
                return line;
            }
        }
        panic!("no line with {text:?}: {:?}; {}", self.seen, self.stderr());
    }

    /// The text on stderr so far.
    pub fn stderr(&self) -> String {
        self.stderr.lock().clone()
    }

    /// Closes the stdin of the process.
    pub fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// If that fails.
    pub fn signal(&self, signal: Signal) {
        kill_process(pid(self.id()), signal)
            .expect("the child was not waited for, so its id is valid");
    }

    /// Whether the process has exited.
    ///
    /// # Panics
    /// If the system call fails.
    pub fn has_exited(&mut self) -> bool {
        self.child.try_wait().expect("a child can be waited for").is_some()
    }

    /// Waits until the process exits, and returns its output.
    ///
    /// # Panics
    /// If it does not exit within [`TIMEOUT`].
    pub fn wait(mut self) -> CommandOutput {
        let mut stdout = std::mem::take(&mut self.seen);
        while let Some(line) = self.next_line() {
            stdout.push(line);
        }
        let status = until("the process exits", || {
            self.child.try_wait().expect("a child can be waited for")
        });
        let stdout = stdout.iter().map(|line| format!("{line}\n")).collect();
        // The thread that reads stderr drops its reference at the end of the stream.
        let stderr = until("stderr is closed", || {
            (Arc::strong_count(&self.stderr) == 1).then(|| self.stderr())
        });
        CommandOutput { code: status.code(), stdout, stderr }
    }

    /// Kills the process with SIGKILL, and waits until it has exited.
    ///
    /// # Panics
    /// If that fails.
    pub fn kill(mut self) {
        self.child.kill().expect("a child can be killed");
        self.child.wait().expect("a child can be waited for");
    }

    /// The peak of the resident memory in bytes. Other systems than Linux give the present value.
    ///
    /// # Panics
    /// If the system does not report it.
    pub fn memory_peak(&self) -> u64 {
        if !USES_LINUX {
            let kib: u64 = column_of_ps(self.id(), "rss=").parse().expect("the process runs");
            return kib * 1024;
        }
        let path = format!("/proc/{}/status", self.id());
        let text = std::fs::read_to_string(path).expect("a running process has a status");
        let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let number = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse().ok());
        number
            .map(|kib: u64| kib * 1024)
            .expect("the status contains the peak of the resident memory")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail if the process has already exited.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Whether the process with this id is running. A zombie process is not.
pub fn is_running(id: u32) -> bool {
    if !USES_LINUX {
        return column_of_ps(id, "stat=").chars().next().is_some_and(|state| state != 'Z');
    }
    let Ok(text) = std::fs::read_to_string(format!("/proc/{id}/stat")) else { return false };
    // The state follows the name, which is in parentheses and may contain any character.
    let state = text.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
    state.is_some_and(|state| state != 'Z' && state != 'X')
}

/// The text is empty if no process has this id.
fn column_of_ps(id: u32, column: &str) -> String {
    let output = Command::new("ps").args(["-o", column, "-p", &id.to_string()]).output();
    String::from_utf8_lossy(&output.expect("ps can be run").stdout).trim().to_owned()
}

fn pid(id: u32) -> Pid {
    let id = i32::try_from(id).expect("a process id fits into an i32");
    Pid::from_raw(id).expect("a process id is not 0")
}
