//! Jobs of real processes, without a cluster.
//!
//! A supervisor reaps all children of its process, so each test starts one as a program. The
//! processes of a job wait in `cat` for the end of their input, so none outlives its test.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// Only a test that fails waits this long.
const LINE_TIMEOUT: Duration = Duration::from_secs(30);

/// Two processes, one of them in another process group than the command. If its stderr were a
/// terminal, bash would try to control it.
const TWO_GROUPS: &str = "exec 2>/dev/null; set -m; cat & wait";
/// Like [`TWO_GROUPS`], but only SIGKILL ends them.
const IGNORES_SIGTERM: &str = "trap '' TERM; exec 2>/dev/null; set -m; cat & wait";
/// A command that reports SIGTERM.
const CLEANS_UP: &str = "trap 'echo cleanup; exit' TERM; cat <&0 & wait";

/// A supervisor. It shares its stdin and its stdout with all processes of its job.
struct Runner {
    process: Child,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Runner {
    fn start(flags: &[&str], line: &[&str]) -> Runner {
        let mut process = Command::new(env!("CARGO_BIN_EXE_job_runner"))
            .arg("run")
            .args(flags)
            .arg("--")
            .args(line)
            .envs([("HIDDEN", "hidden"), ("INHERITED", "inherited")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = channel();
        thread::spawn(move || output.lines().try_for_each(|line| sender.send(line.unwrap())));
        Runner { input: process.stdin.take().unwrap(), process, lines }
    }

    /// Starts a script, and waits until its `cat` runs.
    fn with_cat(flags: &[&str], script: &str) -> Runner {
        let mut runner = Runner::start(flags, &["bash", "-c", script]);
        runner.expect_cat();
        runner
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn send(&mut self, line: &str) {
        writeln!(self.input, "{line}").unwrap();
    }

    #[track_caller]
    fn expect(&self, line: &str) {
        assert_eq!(self.lines.recv_timeout(LINE_TIMEOUT).as_deref(), Ok(line));
    }

    #[track_caller]
    fn expect_cat(&mut self) {
        self.send("echo of cat");
        self.expect("echo of cat");
    }

    /// The output ends only when all processes have ended.
    #[track_caller]
    fn expect_no_process(&self) {
        assert_eq!(self.lines.recv_timeout(LINE_TIMEOUT), Err(RecvTimeoutError::Disconnected));
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[test]
fn a_command_gets_its_variables_and_reports_its_exit_code() {
    let runner = Runner::start(&[], &["sh", "-c", "echo $ADDED $HIDDEN $INHERITED; exit 7"]);
    runner.expect("added inherited");
    runner.expect("command ended: Some(7)");
    runner.expect("job ended");
}

#[test]
fn a_missing_program_is_an_error_of_the_start() {
    let runner = Runner::start(&[], &["./no-such-program"]);
    runner.expect("command ended: Some(126)");
    runner.expect("not started: NotFound");
}

#[test]
fn a_job_lasts_until_the_orphans_of_its_command_have_ended() {
    let mut runner = Runner::start(&[], &["bash", "-c", "cat <&0 &"]);
    runner.expect("command ended: Some(0)");
    runner.expect_cat();
    runner.signal(Signal::TERM);
    runner.expect("job ended");
    runner.expect_no_process();
}

#[test]
fn signals_of_the_supervisor_reach_other_process_groups() {
    for (script, signal) in [(TWO_GROUPS, Signal::TERM), (IGNORES_SIGTERM, Signal::USR1)] {
        let runner = Runner::with_cat(&[], script);
        runner.signal(signal);
        runner.expect("command ended: None");
        runner.expect("job ended");
        runner.expect_no_process();
    }
}

#[test]
fn the_job_of_a_dead_supervisor_can_clean_up_within_its_ttl() {
    let runner = Runner::with_cat(&[], CLEANS_UP);
    runner.signal(Signal::KILL);
    runner.expect("cleanup");
    runner.expect_no_process();
}

#[test]
fn the_guard_follows_an_extension_of_the_ttl() {
    let runner = Runner::with_cat(&["--expired"], CLEANS_UP);
    runner.signal(Signal::USR2);
    runner.expect("cleanup");
}

#[test]
fn the_job_of_a_dead_supervisor_is_killed_after_its_ttl_or_on_request_at_once() {
    for flag in ["--expired", "--kill"] {
        let runner = Runner::with_cat(&[flag], IGNORES_SIGTERM);
        runner.signal(Signal::KILL);
        runner.expect_no_process();
    }
}

#[test]
fn the_supervisor_can_kill_the_job_of_a_dead_guard() {
    let mut runner = Runner::start(&[], &["bash", "-c", "cat <&0 & kill -KILL $PPID; wait"]);
    runner.expect("guard died");
    runner.expect_cat();
    runner.signal(Signal::USR1);
    runner.expect("job ended");
    runner.expect_no_process();
}
