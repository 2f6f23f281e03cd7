//! Which signal each process of a job gets, and when.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use paxos_tests::processes::locks::LOCK;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::is_running;
use paxos_tests::processes::{Cluster, Process, until};
use paxos_tests::short_or_full;
use rustix::process::Signal;

use super::{ODD_SHELL, Scenario, Site, failures};

/// No timer ends a job with these options during a test.
const PATIENT: [&str; 4] = ["--ttl", "2h", "--grace", "1h"];

/// After SIGTERM, this step needs longer than the second that remaining processes always get.
const STEP: &str = "exec > /dev/null 2>&1
exec 9>> running; flock 9; flock -s alive true &
trap 'trap \"\" TERM; echo > told; sleep 2; echo > saved; exit' TERM
echo > begun; wait";

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs flock, setsid")]
fn each_process_of_a_job_gets_its_signals() {
    run_scenarios([
        ("term", sigterm_reaches_a_step_in_another_session),
        ("end", a_remaining_process_gets_its_grace_period),
        ("cut", after_a_loss_the_grace_period_outlasts_the_shell),
        ("death", after_the_death_of_lock_run_the_job_gets_the_rest_of_the_ttl),
        ("late-death", the_guard_knows_of_each_renewal),
        ("orphans", sigterm_reaches_steps_whose_parents_end_at_that_moment),
        ("at-once", on_lost_kill_does_not_wait_for_the_ttl),
        ("server", the_signals_of_a_server_reach_only_the_command),
        ("others", processes_outside_the_job_continue),
    ]);
}

#[test]
fn a_job_without_further_processes_starts_and_ends() {
    run_scenarios([
        ("pipe", a_closed_pipe_ends_a_command),
        ("standby", the_signals_of_a_server_do_not_end_a_wait),
        ("interpreter", a_missing_interpreter_does_not_use_up_the_period),
        ("exec", a_command_that_fails_to_start_counts_as_killed),
    ]);
}

type Steps = fn(&Site);

fn run_scenarios<const N: usize>(scenarios: [(&str, Steps); N]) {
    let cluster = Cluster::for_clients(LOCK);
    let scenarios = scenarios.map(|(name, run)| -> Scenario<'_> { (name.into(), Box::new(run)) });
    assert_eq!(failures(&cluster, scenarios.into_iter()), [""; 0]);
}

/// A script that waits for [`STEP`], which runs in a session of its own.
fn script_with_step(site: &Site) -> String {
    site.write("step", STEP);
    format!("setsid './{ODD_SHELL}' step & read line")
}

fn start_step(site: &Site, command: Command) -> Process {
    let holder = Process::start(command);
    site.await_text("begun");
    holder
}

fn has_saved(site: &Site) -> bool {
    site.path("saved").exists()
}

/// The command line, as the arguments of another program.
fn wrapped(wrapper: &[&str], site: &Site, inner: &Command) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(inner.get_program()).args(inner.get_args());
    command.env("PAXOS_CLUSTER", &site.cluster_file).current_dir(&site.folder);
    command
}

fn send(signal: &str, process: &Process) {
    let mut kill = Command::new("sh");
    kill.args(["-c", &format!("kill -{signal} {}", process.id())]);
    run_command(kill).assert_ok();
}

fn sigterm_reaches_a_step_in_another_session(site: &Site) {
    // The shell does not end before the step.
    let script = format!("trap : TERM; {}; wait; wait; exit 3", script_with_step(site));
    let mut holder = start_step(site, site.run(&PATIENT, &script));
    holder.signal(Signal::TERM);
    holder.close_stdin();
    assert_eq!(holder.wait().code, Some(3));
    assert!(has_saved(site));
}

fn a_remaining_process_gets_its_grace_period(site: &Site) {
    let mut holder = start_step(site, site.run(&PATIENT, &script_with_step(site)));
    holder.write("end\n");
    run_command(site.run(&PATIENT, "test -e saved")).assert_ok();
    let output = holder.wait();
    output.assert_ok();
    assert!(output.stderr.contains("had left running: обновле"), "{output:?}");
}

fn after_a_loss_the_grace_period_outlasts_the_shell(site: &Site) {
    let times = ["--ttl", "60s", "--grace", "52s"];
    let (command, proxy) = site.run_via_proxy(&times, &script_with_step(site));
    let holder = start_step(site, command);
    proxy.drop_all();
    holder.wait().assert_error(76, &["the lock is lost"]);
    assert!(has_saved(site));
}

fn after_the_death_of_lock_run_the_job_gets_the_rest_of_the_ttl(site: &Site) {
    start_step(site, site.run(&PATIENT, &script_with_step(site))).kill();
    site.await_text("saved");
}

/// The job is older than its first ttl when `lock run` dies.
fn the_guard_knows_of_each_renewal(site: &Site) {
    let script = format!("sleep 21; {}", script_with_step(site));
    start_step(site, site.run(&["--ttl", "20s", "--grace", "1s"], &script)).kill();
    site.await_text("told");
}

/// The guard adopts the steps while it lists them, so a single walk often misses some.
fn sigterm_reaches_steps_whose_parents_end_at_that_moment(site: &Site) {
    let script = "exec 3<&0
        for step in $(seq 40); do
            (setsid sh -c 'echo $$; exec flock -s alive true' & read line <&3) &
        done; wait";
    for _ in 0..short_or_full(2, 12) {
        let mut holder = Process::start(site.run(&PATIENT, script));
        let steps = [(); 40].map(|()| holder.next_line().unwrap().parse().unwrap());
        holder.signal(Signal::KILL);
        holder.close_stdin();
        until("all steps have ended", || (!steps.into_iter().any(is_running)).then_some(()));
        run_command(site.lock("release", &[])).assert_ok();
    }
}

fn on_lost_kill_does_not_wait_for_the_ttl(site: &Site) {
    let options = [&PATIENT[..], &["--on-lost", "kill"]].concat();
    let holder = start_step(site, site.run(&options, &script_with_step(site)));
    holder.signal(Signal::KILL);
    let running = fs::File::open(site.path("running")).unwrap();
    until("the step has ended", || running.try_lock().ok());
    assert!(!site.path("told").exists());
}

fn the_signals_of_a_server_reach_only_the_command(site: &Site) {
    // 40 is a real-time signal.
    let signals = ["USR1", "USR2", "WINCH", "ALRM", "ABRT", "PWR", "40", "TTIN", "TTOU", "TSTP"];
    let traps = signals.map(|signal| format!("trap 'echo {signal}' {signal}; ")).concat();
    // A shell runs a trap at the latest after its present command.
    let script = format!(
        "{traps} flock -s alive true > /dev/null 2>&1 & echo worker $!
        while [ -e alive ]; do sleep 0.1; done"
    );
    // A service manager starts a server without a terminal.
    let manager = ["env", "--default-signal", "setsid"];
    let mut holder = Process::start(wrapped(&manager, site, &site.run(&PATIENT, &script)));
    let worker = holder.wait_for_line("worker")["worker ".len()..].parse().unwrap();
    for signal in signals {
        send(signal, &holder);
        assert_eq!(holder.next_line().as_deref(), Some(signal));
    }
    assert!(is_running(worker));
    holder.signal(Signal::TERM);
    assert_eq!(holder.wait().code, Some(143));
}

fn a_closed_pipe_ends_a_command(site: &Site) {
    let output = run_command(site.run(&PATIENT, "kill -PIPE $$"));
    assert_eq!(output.code, Some(141), "{output:?}");
}

fn the_signals_of_a_server_do_not_end_a_wait(site: &Site) {
    run_command(site.lock("acquire", &PATIENT)).assert_ok();
    let standby = Process::start(site.run(&PATIENT, "echo ran"));
    until("the standby waits", || {
        (!run_command(site.lock("queue", &[])).stdout.is_empty()).then_some(())
    });
    for signal in ["USR1", "USR2", "WINCH"] {
        send(signal, &standby);
    }
    run_command(site.lock("release", &[])).assert_ok();
    assert_eq!(standby.wait().assert_ok(), "ran");
}

fn processes_outside_the_job_continue(site: &Site) {
    let daemon = "setsid flock -s alive true > /dev/null 2>&1 & echo $!";
    let left = run_command(site.run(&["--ttl", "1h", "-o"], daemon));
    assert!(is_running(left.assert_ok().parse().unwrap()));
    // `lock run` inherits a child, as it does `tee` in `lock run ... > >(tee log)`.
    let inherit = format!("{daemon}; exec \"$@\"");
    for (script, code) in [("true", 0), ("kill -KILL $PPID; read line", 137)] {
        let command = wrapped(&["sh", "-c", &inherit, "sh"], site, &site.run(&PATIENT, script));
        let output = Process::start(command).wait();
        assert_eq!(output.code, Some(code), "{output:?}");
        assert!(is_running(output.stdout.trim().parse().unwrap()), "{script}");
    }
}

/// Writes a program. If this process opened it for writing, a fork on another thread could keep the
/// descriptor, and the program would be busy.
fn write_program(site: &Site, name: &str, text: &str) {
    site.write("text", text);
    fs::set_permissions(site.path("text"), Permissions::from_mode(0o755)).unwrap();
    let mut copy = Command::new("cp");
    copy.args([site.path("text"), site.path(name)]);
    run_command(copy).assert_ok();
}

fn a_missing_interpreter_does_not_use_up_the_period(site: &Site) {
    let once =
        |program| run_command(site.lock("once", &["--every", "22h", "--ttl", "1h", program]));
    for (line, interpreter) in [
        ("#! /not/installed -x\n", "/not/installed"),
        ("#!/usr/bin/env not-installed\n", "not-installed"),
        ("#!/bin/sh\r\n", "/bin/sh\\r"),
    ] {
        write_program(site, "nightly", line);
        once("./nightly").assert_error(127, &["./nightly", interpreter]);
    }
    write_program(site, "nightly", "#!./interpreter\n");
    // Only the attempt shows that this interpreter cannot start. macOS refuses any script as one.
    if cfg!(target_os = "linux") {
        write_program(site, "interpreter", "#!/not/installed\n");
        once("./nightly").assert_error(127, &["./nightly", "an interpreter is missing"]);
    }
    // No shell gets a damaged program, or a script that needs one.
    write_program(site, "interpreter", "\x7fELF damaged\n");
    for program in ["./interpreter", "./nightly"] {
        once(program).assert_error(126, &[program, "Exec format error"]);
    }
    // No grant arrives within the 1 µs that these times leave.
    let late = ["--every", "22h", "--ttl", "1h", "--grace", "3599999999us", "true"];
    run_command(site.lock("once", &late)).assert_error(75, &["is not acquired"]);
    // Without that line, `sh` runs the file.
    write_program(site, "nightly", "echo ran\n");
    assert_eq!(once("./nightly").assert_ok(), "ran");
}

fn a_command_that_fails_to_start_counts_as_killed(site: &Site) {
    let options = ["--every", "22h", "--ttl", "1h", "--retry-killed", "./nightly"];
    let once = || run_command(site.lock("once", &options));
    // Only the attempt shows that the interpreter cannot start.
    write_program(site, "interpreter", "#!/not/installed\n");
    write_program(site, "nightly", "#!./interpreter\n");
    // macOS refuses any script as an interpreter.
    let code = if cfg!(target_os = "linux") { 127 } else { 126 };
    once().assert_error(code, &["./nightly"]);
    // A command that has started can end with the same code.
    write_program(site, "nightly", &format!("#!/usr/bin/env sh\necho ran; exit {code}\n"));
    assert_eq!(once().stdout, "ran\n");
    assert_eq!(once().assert_ok(), "");
}
