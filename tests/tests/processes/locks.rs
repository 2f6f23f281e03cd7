//! Tests of the `lock` program: output, exit codes, and the lifetime of commands.

use std::fs;
use std::io::{PipeReader, PipeWriter, Write, pipe};
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;

use lock::{AcquireError, AcquireOptions, LockClient, LockServiceError, Loss, SessionTimes, Wait};
use paxos_net::Client;
use paxos_tests::processes::binary::{app, example};
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::locks::{
    LOCK, LONG_TIMEOUT, acquire, assert_last_tokens, await_waiter, last_token, lock_run, text_of,
    token_and_session,
};
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::process::{app_command, is_running};
use paxos_tests::processes::proxy::Proxy;
use paxos_tests::processes::wait::TIMEOUT;
use paxos_tests::processes::{Cluster, Process, until};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::{sleep, timeout};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn every_documented_command_has_its_exact_output() {
    let cluster = Cluster::for_clients(LOCK);
    let run = |line: &[&str]| cluster.run(&[line, &LONG_TIMEOUT].concat());
    let line = |line: &[&str]| run(line).assert_ok().to_owned();
    assert_eq!(line(&["list"]), "");
    run(&["show", "x"]).assert_failed(1);
    let (token, session) = acquire(&cluster, "x");
    assert!((1_000_000_000_000_000..1 << 53).contains(&token), "{token} is no date");
    let acquired = line(&["acquire", "y", "--ttl", "1h", "-n", "-o", "json"]);
    let [of_y, second] = ["token", "session"].map(|field| json(&acquired)[field].take());
    assert_eq!(acquired, format!(r#"{{"v":1,"name":"y","token":{of_y},"session":{second}}}"#));
    assert_eq!(line(&["renew", "--session", &session]), format!("session {session} renewed"));
    let shown = json(&line(&["show", "x", "-o", "json"]));
    let holder = &shown["holders"][0];
    assert_eq!((&shown["last"], &holder["session"]), (&token.into(), &json(&session)));
    assert!(holder["identity"].as_str().unwrap().contains("client"), "{shown}");
    let listed = json(&line(&["list", "-o", "json"]));
    assert_eq!(listed["locks"].as_array().unwrap().len(), 2);
    assert!(line(&["list", "y"]).starts_with(&format!("y  token {of_y}  ")));
    assert_eq!(line(&["queue", "x"]), "");
    let current = token.to_string();
    let higher = (token + 1).to_string();
    assert_eq!(line(&["fence", "check", "x", &current]), format!("{token} is current"));
    let checked = run(&["fence", "check", "x", &higher, "-o", "json"]);
    let never = format!(r#"{{"v":1,"name":"x","token":{higher},"current":false,"last":{token}}}"#);
    assert_eq!((checked.code, checked.stdout), (Some(1), never + "\n"));
    let granted = format!("granted   {token}  session {session}  ");
    assert!(line(&["watch", "x", "--count", "1"]).starts_with(&granted));
    run(&["acquire", "x", "-n"]).assert_error(75, &["not acquired"]);
    run(&["acquire", "x", "-w", "0.2"]).assert_error(75, &["x is held by client/client"]);
    run(&["acquire", "x", "-w", "0"]).assert_error(75, &["x is held by client/client"]);
    assert!(token_and_session(&line(&["acquire", "z", "-w", "0"])).0 > token);
    assert_eq!(line(&["release", "--session", &session]), format!("session {session} released"));
    run(&["renew", "--session", &session]).assert_error(1, &["expired"]);
    run(&["fence", "check", "x", &current]).assert_failed(1);
    assert_eq!(line(&["watch", "x", "--from", "0", "--count", "1"]), format!("free      {token}"));
}

#[test]
fn bad_input_is_rejected_with_a_clear_error() {
    let cluster = Cluster::for_clients(LOCK);
    let run = |line: &[&str]| cluster.run(line);
    let name = "x".repeat(201);
    let cases: [(&[&str], &str); 23] = [
        (&["acquire"], "NAME"),
        (&["acquire", "x", "--ttl", "25h"], "ttl"),
        (&["acquire", "two words"], "no spaces"),
        (&["acquire", ""], "1 to 200 bytes"),
        (&["acquire", &name], "1 to 200 bytes"),
        (&["acquire", "x", "--ttl", "1ms"], "ttl"),
        (&["acquire", "x", "--ttl", "2s", "--grace", "2s"], "grace"),
        (&["acquire", "x", "-w", "soon"], "soon"),
        (&["acquire", "x", "-n", "-w", "1"], "cannot be used with"),
        (&["renew"], "--session"),
        (&["release", "--session", "-1"], "-1"),
        (&["fence", "check", "x", "abc"], "abc"),
        (&["fence"], "Usage"),
        (&["fence", "check", "x"], "TOKEN"),
        (&["show"], "NAME"),
        (&["show", "x", "--at-least", "7", "--read", "lease"], "--at-least"),
        (&["list", "a", "b"], "unexpected argument 'b'"),
        (&["list", "--read", "newest"], "newest"),
        (&["queue", "a b"], "no spaces"),
        (&["watch"], "NAME"),
        (&["watch", "x", "--from", "now"], "now"),
        (&["watch", "x", "--count", "0"], "count"),
        (&["run", "x"], "CMD"),
    ];
    for (line, words) in cases {
        let output = run(line);
        output.assert_error(64, &[words]);
        assert_eq!(output.stdout, "", "{line:?}");
    }
    // Everything after `--` belongs to the command, so the options come before it.
    for (options, words) in [
        (&["a b"][..], "no spaces"),
        (&["x", "--on-lost", "hug"], "hug"),
        (&["x", "--ttl", "0s"], "ttl"),
        (&["x", "-E", "300"], "300"),
    ] {
        let output = lock_run(&cluster, options, "echo ran").wait();
        output.assert_error(64, &[words]);
        assert_eq!(output.stdout, "", "{options:?}");
    }
    run(&["renew", "--session", "7"]).assert_error(1, &["session 7 has expired"]);
    run(&["release", "--session", "7"]).assert_error(1, &["session 7 has expired"]);
    let (token, session) = acquire(&cluster, "x");
    let error = format!("session {session} is not yours");
    run(&["certs", "new", "client", "eve"]).assert_ok();
    let eve = cluster.folder().join("eve");
    let as_eve = ["--identity", path_text(&eve)];
    run(&[&["renew", "--session", &session][..], &as_eve].concat()).assert_error(77, &[&error]);
    run(&[&["release", "x"][..], &as_eve].concat()).assert_error(77, &["another client"]);
    run_app(LOCK, ["show", "x", "--cluster", "/nowhere/c.toml"]).assert_error(78, &["c.toml"]);
    assert!(run(&["list"]).assert_ok().starts_with(&format!("x  token {token}")));
}

#[test]
fn run_passes_the_token_and_returns_the_exit_code() {
    let cluster = Cluster::for_clients(LOCK);
    let script = "echo $PAXOS_LOCK_NAME $PAXOS_LOCK_TOKEN $PAXOS_LOCK_SESSION; exit 3";
    let output = lock_run(&cluster, &["x"], script).wait();
    assert_eq!(output.code, Some(3), "{output:?}");
    let (token, session) = token_and_session(output.stdout.trim_end().strip_prefix("x ").unwrap());
    assert_eq!(token, last_token(&cluster));
    assert!((1_000_000_000_000_000..=token).contains(&session.parse().unwrap()), "{session}");
    let output = lock_run(&cluster, &["x"], "kill -TERM $$").wait();
    assert_eq!(output.code, Some(143), "{output:?}");
    let before_missing = last_token(&cluster);
    let mut missing = app_command(LOCK, ["run", "x", "--", "there-is-no-such-command"]);
    missing.env("PAXOS_CLUSTER", cluster.file());
    let output = Process::start(missing).wait();
    output.assert_error(127, &["there-is-no-such-command"]);
    assert_eq!(last_token(&cluster), before_missing, "the missing command has taken the lock");
    // The parent process may ignore SIGCHLD. Unlike dash, bash passes that on.
    let mut ignoring = Command::new("bash");
    ignoring
        .args(["-c", r#"trap '' CHLD; exec "$0" "$@""#])
        .arg(app(LOCK))
        .args(["run", "x", "--", "sh", "-c", "exit 4"]);
    ignoring.env("PAXOS_CLUSTER", cluster.file());
    assert_eq!(Process::start(ignoring).wait().assert_failed(4), "");
    // The lock was released each time and did not have to expire.
    assert!(cluster.run(&["show", "x"]).stdout.contains("x is free; its last token is "));
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs /proc/self/exe")]
fn run_works_if_its_own_program_file_was_deleted() {
    let cluster = Cluster::for_clients(LOCK);
    let copy = cluster.folder().join("copy");
    fs::copy(app(LOCK), &copy).unwrap();
    let mut holder = lock_run(&cluster, &["x"], "echo held; read line; exit 0");
    holder.wait_for_line("held");
    let mut command = Command::new(&copy);
    command.args(["run", "x", "--ttl", "1h", "--timeout", "60s", "--", "sh", "-c", "echo ran"]);
    command.env("PAXOS_CLUSTER", cluster.file());
    let waiter = Process::start(command);
    await_waiter(&cluster);
    fs::remove_file(&copy).unwrap();
    holder.close_stdin();
    holder.wait();
    assert_eq!(waiter.wait().assert_ok(), "ran");
}

/// Waits until the lock `x` is free again after a grant, and returns the token of that grant.
fn await_free(cluster: &Cluster) -> u64 {
    let text = "x is free; its last token is ";
    until(text, || {
        cluster.run(&["show", "x"]).stdout.lines().next()?.strip_prefix(text)?.parse().ok()
    })
}

#[test]
fn the_lock_is_released_if_the_command_cannot_be_started() {
    let cluster = Cluster::for_clients(LOCK);
    symlink(app(LOCK), cluster.folder().join("l")).unwrap();
    let command = |ttl: &str, length: usize| {
        let mut command = Command::new("./l");
        command.args(["run", "x", "--ttl", ttl, "--", "true"]).current_dir(cluster.folder());
        command.args(vec!["x".repeat(100_000); length / 100_000]);
        command.arg("x".repeat(length % 100_000)).env_clear();
        command
    };
    // Find the longest command line that the system accepts. `lock run` adds arguments and
    // variables, so its command exceeds the limit.
    let (mut fits, mut exceeds) = (0usize, 8 << 20);
    while exceeds - fits > 1 {
        let length = fits.midpoint(exceeds);
        let accepted = command("0h", length).output().is_ok();
        if accepted { fits = length } else { exceeds = length }
    }
    Process::start(command("1h", fits)).wait().assert_error(126, &["cannot be started"]);
    let first = await_free(&cluster);

    // Neither `lock run` nor its guard needs a thread.
    let mut without_threads = command("1h", 0);
    without_threads.env("RUST_MIN_STACK", (usize::MAX / 4).to_string());
    Process::start(without_threads).wait().assert_ok();
    assert!(await_free(&cluster) > first);
}

#[test]
fn run_without_the_lock_does_not_start_the_command() {
    let cluster = Cluster::for_clients(LOCK);
    let mut holder = lock_run(&cluster, &["x"], "echo held; read line; exit 0");
    holder.wait_for_line("held");
    for (options, code) in
        [(vec!["x", "-n"], 75), (vec!["x", "-w", "0.2"], 75), (vec!["x", "-n", "-E", "9"], 9)]
    {
        let output = lock_run(&cluster, &options, "echo ran").wait();
        assert_eq!((output.code, output.stdout.as_str()), (Some(code), ""), "{output:?}");
    }
    // A client that is interrupted while it waits leaves the queue.
    let waiter = lock_run(&cluster, &["x", "--ttl", "1h"], "echo ran");
    await_waiter(&cluster);
    waiter.signal(Signal::TERM);
    let output = waiter.wait();
    assert_eq!((output.code, output.stdout.as_str()), (Some(143), ""), "{output:?}");
    until("the queue is empty", || {
        cluster.run(&["queue", "x"]).assert_ok().is_empty().then_some(())
    });
    // A signal is forwarded to the command, and `lock run` returns the command's exit code.
    holder.signal(Signal::TERM);
    assert_eq!(holder.wait().code, Some(143));
    assert_eq!(cluster.run(&["show", "x"]).code, Some(1));
}

#[test]
fn run_does_not_start_the_command_if_the_lock_arrives_too_late() {
    let cluster = Cluster::for_clients(LOCK);
    // Only 1 µs is left before the holder must stop, and no node answers that fast.
    let options = ["x", "--ttl", "1h", "--grace", "3599999999us"];
    let output = lock_run(&cluster, &options, "trap '' TERM; echo > ran").wait();
    output.assert_error(75, &["x is not acquired", "ran out of time"]);
    assert!(!cluster.folder().join("ran").exists());
    await_free(&cluster);
    let output = lock_run(&cluster, &[&options[..], &["-E", "9"]].concat(), "echo > ran").wait();
    assert_eq!((output.code, output.stdout.as_str()), (Some(9), ""), "{output:?}");
}

fn client(cluster: &Cluster) -> LockClient {
    LockClient::new(Client::new(cluster.client_config()).unwrap())
}

/// Waits for a future, and panics if it takes too long.
async fn within_timeout<T>(what: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, what).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_without_an_answer_returns_unanswered() {
    let mut cluster = Cluster::for_clients(LOCK);
    let locks = client(&cluster);
    let open = locks.open(SessionTimes::default()).await.unwrap();
    let wait = Wait::For(Duration::from_millis(10));
    let short = AcquireOptions { wait, ..AcquireOptions::default() };
    cluster.kill_all();
    let error = within_timeout(locks.acquire_in(&open, "x", short)).await.unwrap_err();
    assert_eq!(error, AcquireError::Unanswered("x".to_owned()));
    cluster.start_all();
    // If another session holds the lock, even a very short wait returns `NotAcquired`.
    let holder = within_timeout(locks.acquire("x", AcquireOptions::default())).await.unwrap();
    let waiter = within_timeout(locks.open(SessionTimes::default())).await.unwrap();
    let error = within_timeout(locks.acquire_in(&waiter, "x", short)).await.unwrap_err();
    assert_eq!(error, AcquireError::NotAcquired("x".to_owned()));
    holder.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_reports_the_loss_of_its_lock_and_the_time_left_to_stop() {
    let mut cluster = Cluster::for_clients(LOCK);
    let locks = client(&cluster);
    let times = SessionTimes { ttl: Duration::from_secs(12), grace: Duration::from_secs(3) };
    let options = AcquireOptions { times, ..AcquireOptions::default() };
    let guard = within_timeout(locks.acquire("x", options)).await.unwrap();
    assert!(guard.left() <= times.ttl);
    locks.close(guard.session()).await.unwrap();
    assert_eq!(within_timeout(guard.lost()).await, Loss::Gone);
    let (name, token) = ("x".to_owned(), guard.token());
    let error = guard.release().await.unwrap_err();
    assert_eq!(error, AcquireError::Refused(LockServiceError::NotHolder { name, token }));

    let guard = within_timeout(locks.acquire("x", options)).await.unwrap();
    assert!(guard.token() > token);
    cluster.kill_all();
    assert_eq!(within_timeout(guard.lost()).await, Loss::Silence);
    assert!(guard.left() <= times.grace);
    let over = async {
        while !guard.left().is_zero() {
            sleep(guard.left()).await;
        }
    };
    within_timeout(over).await;
}

#[test]
fn the_queue_is_served_in_order_of_arrival() {
    let cluster = Cluster::for_clients(LOCK);
    let mut holder =
        lock_run(&cluster, &["x"], "echo held; while [ ! -e go ]; do sleep 0.05; done");
    holder.wait_for_line("held");
    let mut waiting = Vec::new();
    for number in 1..=3usize {
        let script = format!("echo {number} >> order");
        waiting.push(lock_run(&cluster, &["x"], &script));
        until("one more session waits", || {
            let queue = cluster.run(&["queue", "x"]).stdout;
            (queue.lines().count() == number).then_some(())
        });
    }
    fs::write(cluster.folder().join("go"), "").unwrap();
    holder.wait().assert_ok();
    for waiter in waiting {
        waiter.wait().assert_ok();
    }
    assert_eq!(text_of(&cluster, "order"), "1\n2\n3");
}

#[test]
fn a_lost_lock_stops_the_command_and_its_child_processes() {
    let mut cluster = Cluster::for_clients(LOCK);
    // Both processes survive SIGTERM. The grandchild stays in the process group.
    let script = "trap 'echo term > signal' TERM; \
                  sh -c 'trap : TERM; echo $$ > grandchild; while :; do sleep 0.1; done' & \
                  echo $$ > child; while :; do sleep 0.1; done";
    let holder = lock_run(&cluster, &["x", "--ttl", "8s", "--grace", "2s"], script);
    let id = |name| text_of(&cluster, name).parse::<u32>().unwrap();
    let (child, grandchild) = (id("child"), id("grandchild"));
    cluster.kill_all();
    let output = holder.wait();
    output.assert_error(76, &["the lock is lost", "no renewal was acknowledged"]);
    assert_eq!(text_of(&cluster, "signal"), "term");
    for process in [child, grandchild] {
        until("the process has stopped", || (!is_running(process)).then_some(()));
    }
    // After the restart, the lock becomes free when its session expires.
    cluster.start_all();
    let lost = last_token(&cluster);
    let output = lock_run(&cluster, &["x", "-w", "60"], "echo $PAXOS_LOCK_TOKEN").wait();
    assert_last_tokens(&cluster, &format!("{lost}\n{}", output.assert_ok()), 2);
}

/// A full pipe without a reader.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = pipe().unwrap();
    let flags = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, flags | OFlags::NONBLOCK).unwrap();
    while writer.write(&[0]).is_ok() {}
    fcntl_setfl(&writer, flags).unwrap();
    (reader, writer)
}

#[test]
fn a_full_stderr_pipe_delays_neither_renewals_nor_the_end_of_the_command() {
    let mut cluster = Cluster::for_clients(LOCK);
    let (_reader, full) = full_pipe();
    let start = |script: &str| {
        let line = ["run", "x", "-v", "--ttl", "6s", "--timeout", "60s", "--", "sh", "-c"];
        let mut command = app_command(LOCK, line);
        command.arg(script).env("PAXOS_CLUSTER", cluster.file()).current_dir(cluster.folder());
        Process::start_with_stderr(command, full.try_clone().unwrap())
    };
    // The message on stderr is written after the lock was released.
    let _first = start("echo $PAXOS_LOCK_TOKEN > ran");
    assert_last_tokens(&cluster, &text_of(&cluster, "ran"), 1);
    let script = "trap '' TERM; echo $$ > child; while :; do sleep 0.1; done";
    let _second = start(script);
    let child: u32 = text_of(&cluster, "child").parse().unwrap();
    cluster.kill_all();
    until("the command has stopped", || (!is_running(child)).then_some(()));
}

#[test]
fn cli2_a_killed_client_loses_its_lock_and_its_command_ends() {
    let cluster = Cluster::for_clients(LOCK);
    let script = "echo $$ > child; while :; do sleep 0.1; done";
    let holder = lock_run(&cluster, &["x", "--ttl", "4s"], script);
    let child: u32 = text_of(&cluster, "child").parse().unwrap();
    let lost = last_token(&cluster);
    holder.kill();
    until("the command has ended with its parent", || (!is_running(child)).then_some(()));
    let output = lock_run(&cluster, &["x", "-w", "60"], "echo $PAXOS_LOCK_TOKEN").wait();
    assert_last_tokens(&cluster, &format!("{lost}\n{}", output.assert_ok()), 2);
}

#[test]
fn the_lock_of_a_dead_holder_expires_although_the_leader_keeps_changing() {
    let cluster = Cluster::started_app(LOCK);
    let run = |line: &[&str]| cluster.run(&[line, &LONG_TIMEOUT].concat());
    run(&["acquire", "x", "--ttl", "3s"]).assert_ok();
    let (token, _) = acquire(&cluster, "y");
    // No command advances replicated time.
    until("the lock is free", || {
        cluster.transfer_leadership(cluster.layout().successor(cluster.leader()));
        run(&["show", "x"]).stdout.contains("x is free").then_some(())
    });
    run(&["fence", "check", "y", &token.to_string()]).assert_ok();
}

#[test]
fn f2_f7_the_lock_of_a_killed_holder_goes_to_the_next_live_session() {
    let cluster = Cluster::for_clients(LOCK);
    let mut holder = lock_run(&cluster, &["x", "--ttl", "8s"], "echo held; read line");
    holder.wait_for_line("held");
    let queue = || cluster.run(&["queue", "x"]).stdout.lines().count();
    let mut waiting = Vec::new();
    for number in 1..=3usize {
        let script = "echo $PAXOS_LOCK_TOKEN >> order";
        waiting.push(lock_run(&cluster, &["x", "--ttl", "8s"], script));
        until("one more session waits", || (queue() == number).then_some(()));
    }
    waiting.remove(0).kill();
    until("the killed client has left the queue", || (queue() == 2).then_some(()));
    holder.kill();
    for waiter in waiting {
        waiter.wait().assert_ok();
    }
    assert_last_tokens(&cluster, &text_of(&cluster, "order"), 2);
}

#[test]
fn f4_an_expired_session_cannot_release_the_lock_of_the_next_holder() {
    let cluster = Cluster::for_clients(LOCK);
    let run = |line: &[&str]| cluster.run(&[line, &LONG_TIMEOUT].concat());
    let (stale, expired) = token_and_session(run(&["acquire", "x", "--ttl", "3s"]).assert_ok());
    let (token, _) = acquire(&cluster, "x");
    for verb in ["release", "renew"] {
        run(&[verb, "--session", &expired])
            .assert_error(1, &[&format!("session {expired} has expired")]);
    }
    let checked = run(&["fence", "check", "x", &token.to_string()]);
    assert_eq!(checked.assert_ok(), format!("{token} is current"));
    run(&["fence", "check", "x", &stale.to_string()]).assert_failed(1);
}

#[test]
fn f6_tokens_rise_and_a_watch_reports_each_one_while_nodes_are_killed() {
    let mut cluster = Cluster::started_app(LOCK);
    let mut watch = cluster.spawn(&["watch", "x", "-o", "json"]);
    let free = watch.next_line().unwrap();
    assert!(free.contains(r#""event":"free","name":"x","token":0,"#), "{free}");
    let (first, mut session) = acquire(&cluster, "x");
    let granted = watch.next_line().unwrap();
    let expected = format!(r#""event":"granted","name":"x","token":{first},"#);
    assert!(granted.contains(&expected), "{granted}");
    let mut tokens = vec![first];
    let mut acquire_again = |cluster: &Cluster| {
        cluster.run(&[&["release", "--session", &session], &LONG_TIMEOUT[..]].concat()).assert_ok();
        let (token, next) = acquire(cluster, "x");
        tokens.push(token);
        session = next;
    };
    // One of these is the node that serves the watch.
    for killed in [1, 2, 3, 1] {
        cluster.kill(killed);
        acquire_again(&cluster);
        cluster.start(killed);
    }
    cluster.kill_all();
    cluster.start_all();
    acquire_again(&cluster);
    for pair in tokens.windows(2) {
        assert!(pair[0] < pair[1], "{tokens:?}");
        for (event, token) in [("released", pair[0]), ("granted", pair[1])] {
            let printed = json(&watch.next_line().unwrap());
            assert_eq!((&printed["event"], &printed["token"]), (&event.into(), &token.into()));
        }
    }
}

#[test]
fn a_lagging_watch_repeats_no_event() {
    let mut cluster = Cluster::started_app(LOCK);
    let run = |cluster: &Cluster, line: &[&str]| {
        cluster.run(&[line, &LONG_TIMEOUT].concat()).assert_ok().to_owned()
    };
    let (token, session) = acquire(&cluster, "x");
    let mut watch = cluster.spawn(&["watch", "x"]);
    assert!(
        watch.next_line().unwrap().starts_with(&format!("granted   {token}  session {session}  "))
    );
    watch.signal(Signal::STOP);
    // After a restart, a node no longer sends events that its snapshot covers.
    let (_, other) = acquire(&cluster, "y");
    cluster.await_caught_up();
    for node in ["1", "2", "3"] {
        cluster.run_as_admin(&["snapshot", "now", "--node", node]).assert_ok();
    }
    cluster.kill_all();
    cluster.start_all();
    watch.signal(Signal::CONT);
    for _ in 0..10 {
        run(&cluster, &["renew", "--session", &other]);
    }
    run(&cluster, &["release", "--session", &session]);
    let line = watch.next_line().unwrap();
    let endings = [format!("released  {token}"), format!("free      {token}")];
    assert!(endings.iter().any(|ending| line.starts_with(ending)), "{line}");
}

/// A shell script that writes its token to a file `count` times and ignores SIGTERM.
fn lines(count: usize) -> String {
    let line = "echo $PAXOS_LOCK_TOKEN >> lines; sleep 0.01; n=$((n + 1))";
    format!("trap '' TERM; n=0; while [ $n -lt {count} ]; do {line}; done")
}

/// Starts `lock run` with a proxy between it and node 1.
fn lock_run_via_proxy(cluster: &Cluster, options: &[&str], script: &str) -> (Proxy, Process) {
    let proxy = Proxy::start(cluster.address(1), usize::MAX);
    let address = proxy.address().to_string();
    let file = cluster.file_with_address(1, &address);
    let options = [options, &["--via", &address, "--cluster", path_text(&file)]].concat();
    let process = lock_run(cluster, &options, script);
    (proxy, process)
}

/// Starts a second client that waits for the lock and then writes 100 lines.
fn wait_to_write(cluster: &Cluster) -> Process {
    let waiter = lock_run(cluster, &["x"], &lines(100));
    await_waiter(cluster);
    waiter
}

/// Asserts that the first holder wrote nothing after the second one had started.
#[track_caller]
fn assert_in_turn(cluster: &Cluster) {
    let text = text_of(cluster, "lines");
    let mut tokens: Vec<_> = text.lines().collect();
    assert!(tokens.is_sorted(), "both holders wrote at the same time: {tokens:?}");
    tokens.dedup();
    assert_last_tokens(cluster, &tokens.join("\n"), 2);
}

#[test]
fn the_command_of_a_partitioned_client_stops_before_the_lock_is_granted_again() {
    let cluster = Cluster::for_clients(LOCK);
    let times = ["x", "--ttl", "12s", "--grace", "3s"];
    let (proxy, holder) = lock_run_via_proxy(&cluster, &times, &lines(6_000));
    text_of(&cluster, "lines");
    let waiter = wait_to_write(&cluster);
    proxy.drop_all();
    waiter.wait().assert_ok();
    holder.wait().assert_error(76, &["the lock is lost", "no renewal was acknowledged"]);
    assert_in_turn(&cluster);
}

#[test]
fn remaining_child_processes_end_before_the_lock_is_released() {
    let cluster = Cluster::for_clients(LOCK);
    let child = lines(6_000).replace('$', "\\$");
    let script = format!("sh -c \"{child}\" & while [ ! -e go ]; do sleep 0.01; done");
    let (proxy, holder) = lock_run_via_proxy(&cluster, &["x"], &script);
    text_of(&cluster, "lines");
    let waiter = wait_to_write(&cluster);
    // The client gets no acknowledgement of its release, so its child processes must have ended
    // before it.
    proxy.drop_replies();
    fs::write(cluster.folder().join("go"), "").unwrap();
    waiter.wait().assert_ok();
    assert_in_turn(&cluster);
    holder.kill();
}

#[test]
fn f1_cli3_the_write_of_a_suspended_holder_is_rejected_by_its_token() {
    let cluster = Cluster::for_clients(LOCK);
    // This example program rejects writes with stale tokens.
    let store = example("fenced_store");
    let store = path_text(&store);
    let first = format!(
        "{store} journal $PAXOS_LOCK_TOKEN first; echo > written; \
         while [ ! -e go ]; do sleep 0.05; done; \
         {store} journal $PAXOS_LOCK_TOKEN late; echo $? > code; sleep 600"
    );
    let suspended = lock_run(&cluster, &["x", "--ttl", "6s"], &first);
    until("the first line is written", || cluster.folder().join("written").exists().then_some(()));
    let stale = last_token(&cluster);
    // `lock run` cannot stop its command now, and the command does not notice.
    suspended.signal(Signal::STOP);
    let second = format!("{store} journal $PAXOS_LOCK_TOKEN second");
    lock_run(&cluster, &["x", "-w", "60"], &second).wait().assert_ok();
    fs::write(cluster.folder().join("go"), "").unwrap();
    assert_eq!(text_of(&cluster, "code"), "1");
    assert_eq!(
        text_of(&cluster, "journal"),
        format!("{stale} first\n{} second", last_token(&cluster))
    );
    suspended.signal(Signal::CONT);
    suspended.wait().assert_error(76, &["the lock is lost"]);
}
