//! Plants a secret, a password and an argument, runs every subcommand of every app, and looks for
//! the three in outputs, logs, child processes, readable files and git.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use paxos_tests::processes::binary::{app, program};
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::{FAILING, program_with};
use paxos_tests::processes::output::{run_app, run_command};
use paxos_tests::processes::{CommandOutput, Process, until};
use rustix::process::Signal;

use crate::http_client::connect;
use crate::peer_hosts::{PeerHosts, SECRET};

/// It is a part of commands and queries.
const PASSWORD: &str = "planted-password";

/// It is a part of the command line of a job.
const ARGUMENT: &str = "planted-argument";

/// The only places with a mark: the output of these subcommands has the password.
const ALLOWED: [(&str, &str); 5] = [
    ("snapshot show", "it shows an admin the state"),
    ("drops show", "it shows an admin the command that has failed"),
    ("log dump", "it shows the commands to a user who can read the data directory"),
    ("backup continuous --commands", "it shows the commands to a user who can read the backup"),
    ("list", "it lists the names of counters, and the password is one"),
];

/// The only files that git may take.
const FOR_GIT: [(&str, &str); 3] = [
    ("cluster.toml", "it has only addresses and settings"),
    (".1", "a page of the manual"),
    ("own.txt", "a file of the user, beside keys and data"),
];

/// Lines of a table. A line must succeed, unless it begins with one of these:
///
/// - `fails`: it must fail, but not for its syntax;
/// - `judges`: its exit code is a verdict, so it can be 0 or 1;
/// - `stop`: it runs until its first line of output, and then gets SIGINT;
/// - `slow`: only the long sweep runs it.
///
/// Single quotes join words. `$1` to `$3` are addresses, and the cluster runs at the first.
type Lines = &'static [&'static str];

/// What runs before the lines of an app.
const START: Lines = &["init", "init --nodes $2 --dir .", "certs new client ada"];

/// What runs after them, while the node still runs.
const RUNNING: Lines = &[
    "status",
    // Without a terminal, it shows nothing.
    "fails dash",
    "judges doctor",
    "members list",
    "members add $2",
    "fails members promote 2 --timeout 100ms",
    "fails members demote 1",
    "members move 2 $3 --force",
    "fails members replace 9 $2",
    "members remove 2",
    "leader show",
    "leader history",
    "fails leader transfer",
    "lease show",
    "lease set 200ms",
    "keys show",
    "keys set --lifetime 2h",
    "drops list",
    "pending list",
    "fails pending retry --dead",
    "fails pending discard --dead",
    "pending resume outboxes",
    "pending resume messages",
    "replicas keep 1",
    "certs show",
    "certs export exported",
    "certs new admin bob --cluster cluster.toml",
    "certs renew --all --cluster exported/cluster.toml",
    "certs revoke 5c21a0e4e30c4f08a1d1c2b9f0e6d7a3 --cluster exported/cluster.toml",
    "certs replace-ca --cluster exported/cluster.toml",
    "fails certs retire-ca --cluster exported/cluster.toml",
    "snapshot now",
    "backup single",
    "backup --verify single",
    "backup ada/[1].tar.gz",
    "restore single --nodes $2 --dir restored",
    "stop dev --port 0",
    "check-variables",
    "completions bash",
    "man-pages pages",
];

/// What runs when the node has stopped.
const STOPPED: Lines = &[
    "snapshot list",
    "snapshot verify",
    "log verify",
    "log dump --from 1",
    "backup continuous --commands",
    "migrate",
    "stop serve",
];

const COUNTER: Lines = &[
    r#"command {"Incr":{"name":"$PASSWORD","by":1}}"#,
    r#"query {"Get":{"name":"$PASSWORD"}}"#,
    "incr $PASSWORD",
    "set $PASSWORD 5",
    "get $PASSWORD",
    "snapshot show",
    "list",
    "stop watch hits",
    "delete hits",
    "slow bench --duration 1s --warm-up 100ms",
    "slow torture --clients 2 --ops 50",
    "slow demo",
];

const CHAT: Lines = &[
    "say private $PASSWORD",
    "say tea hello",
    "say $PASSWORD hello",
    r#"command {"Delete":{"room":"$PASSWORD"}}"#,
    r#"query "Rooms""#,
    "tail tea",
    "history tea",
    "rooms",
    "snapshot show",
    "verify private",
    "invite plans client/ada",
    "who plans",
    "remove plans client/ada",
    "delete tea",
    "slow demo",
];

const LOCK: Lines = &[
    // The job calls `lock`, also for its own session, but is no admin.
    "run job -c 'set -e; : $ARGUMENT; env; lock show job; lock list -o json; lock queue job; \
     lock renew --session $PAXOS_LOCK_SESSION; lock run inner true; ! lock snapshot now'",
    "once job --every 1h -- sh -c 'set -e; env; lock fence check job $PAXOS_LOCK_TOKEN' $ARGUMENT",
    "run job --steal -- sh -c 'set -e; env; lock show job' $ARGUMENT",
    "acquire $PASSWORD",
    r#"command {"Revoke":{"name":"$PASSWORD"}}"#,
    r#"query {"Show":{"name":"job"}}"#,
    "acquire held --ttl 1m",
    "show held",
    "snapshot show",
    "list he",
    "queue held",
    "stop watch held",
    "fails fence check held 1",
    "fails renew --session 1",
    "release held",
    "slow demo",
];

const SQL: Lines = &[
    "exec 'CREATE TABLE users (password TEXT UNIQUE)'",
    r#"command '{"sql":"INSERT INTO users VALUES (?)","params":["$PASSWORD"]}'"#,
    r#"fails exec 'INSERT INTO users VALUES (?)' --param "$PASSWORD""#,
    r#"select 'SELECT count(*) FROM users WHERE password = ?' --param "$PASSWORD""#,
    r#"query '{"sql":"SELECT count(*) FROM users"}'"#,
    "export ada/exported.sqlite",
    "fails snapshot show",
];

const DISK_KV: Lines = &[
    r#"command {"Put":{"key":"ada","value":"$PASSWORD"}}"#,
    r#"query {"Get":{"key":"$PASSWORD"}}"#,
    "fails snapshot show",
];

/// The message of this panic quotes the name of the counter.
const PANICKING: Lines = &[
    r#"fails command {"Incr":{"name":"panic-$PASSWORD","by":1}} --timeout 60"#,
    r#"command {"Incr":{"name":"$PASSWORD","by":1}} --timeout 60"#,
    r#"query {"Get":{"name":"$PASSWORD"}}"#,
    "snapshot show",
];

const LEADERSHIP: Lines = &[
    "run leader-crash phi 1",
    "record --duration 3s --out trace.csv",
    "replay trace.csv",
    // These two would simulate for minutes, without a real cluster. They end at their folder.
    "fails compare --out own.txt/compared",
    "fails report --out own.txt/reported",
];

/// One host with its operator, in a folder that is the project of a user.
struct Site {
    hosts: PeerHosts,
    runs_slow_lines: bool,
    /// Each line so far, also those that were too slow.
    lines: Vec<String>,
    /// The entries of [`ALLOWED`] that were needed.
    allowed: BTreeSet<&'static str>,
}

impl Site {
    fn new(program: &'static str, runs_slow_lines: bool) -> Site {
        let mut hosts = PeerHosts::new(program, 3, 1);
        let programs = app("lock").parent().unwrap().display().to_string();
        hosts.set("PATH", &format!("{programs}:{}", std::env::var("PATH").unwrap()));
        hosts.set("RUST_LOG", "debug");
        hosts.set("FAILS", FAILING);
        hosts.set("PAXOS_ADDRESS", &hosts.addresses[0].clone());
        for (name, folder) in [("TMPDIR", "tmp"), ("PAXOS_DIR", "host-1")] {
            let folder = hosts.path(folder);
            fs::create_dir(&folder).unwrap();
            hosts.set(name, path_text(&folder));
        }
        fs::create_dir(hosts.path("ada")).unwrap();
        for folder in ["", "ada", "host-1"] {
            fs::write(hosts.path(folder).join("own.txt"), "").unwrap();
        }
        fs::write(hosts.path(".gitignore"), "/.gitignore\n").unwrap();
        Site { hosts, runs_slow_lines, lines: Vec::new(), allowed: BTreeSet::new() }
    }

    fn run_all(&mut self, lines: &[&str]) {
        for line in lines {
            self.run(line);
        }
    }

    fn run(&mut self, line: &str) {
        let (manner, line) = match line.split_once(' ') {
            Some((manner @ ("fails" | "judges" | "stop" | "slow"), rest)) => (manner, rest),
            _ => ("", line),
        };
        self.lines.push(line.to_owned());
        if manner == "slow" && !self.runs_slow_lines {
            return;
        }
        let mut process = self.spawn(line);
        if manner == "stop" {
            assert!(process.next_line().is_some(), "{line}: {:?}", process.wait());
            self.search_around(process.id());
            process.signal(Signal::INT);
        }
        let output = self.finish(line, process);
        match manner {
            "stop" => {}
            "judges" => assert!(matches!(output.code, Some(0 | 1)), "{line}: {output:?}"),
            "fails" => assert!(
                !output.stderr.contains("Usage:") && output.code != Some(0),
                "{line}: {output:?}"
            ),
            _ => assert_eq!(output.code, Some(0), "{line}: {output:?}"),
        }
    }

    fn spawn(&self, line: &str) -> Process {
        let mut line = line.replace("$PASSWORD", PASSWORD).replace("$ARGUMENT", ARGUMENT);
        for (number, address) in (1..).zip(&self.hosts.addresses) {
            line = line.replace(&format!("${number}"), address);
        }
        let mut words = Vec::new();
        for (index, part) in line.split('\'').enumerate() {
            if index % 2 == 1 {
                words.push(part);
            } else {
                words.extend(part.split_whitespace());
            }
        }
        Process::start(self.hosts.command(&words))
    }

    /// Searches while the process runs, because children and temporary files end with it.
    fn finish(&mut self, line: &str, process: Process) -> CommandOutput {
        let id = process.id();
        // The time limit of `wait` begins anew with each line. One for the whole process would
        // fail on a busy machine, where a simulation gets little processor time.
        let output = thread::scope(|scope| {
            let waiting = scope.spawn(|| process.wait());
            let mut pause = Duration::from_millis(10);
            while !waiting.is_finished() {
                self.search_around(id);
                thread::sleep(pause);
                pause = (pause * 3 / 2).min(Duration::from_millis(150));
            }
            waiting.join().unwrap_or_else(|_| panic!("`{line}` does not end"))
        });
        let mut stdout = output.stdout.clone();
        if let Some((start, _)) = ALLOWED.iter().find(|(start, _)| line.starts_with(start))
            && stdout.contains(PASSWORD)
        {
            self.allowed.insert(start);
            stdout = stdout.replace(PASSWORD, "");
        }
        assert_no_mark(&format!("the stdout of `{line}`"), stdout.as_bytes());
        assert_no_mark(&format!("the stderr of `{line}`"), output.stderr.as_bytes());
        output
    }

    fn search_around(&self, process_id: u32) {
        search_children(process_id);
        search_readable_files(&self.hosts.path("tmp"));
    }

    /// Runs all lines of a service, with the line that shows the drop of an earlier one.
    fn run_service(&mut self, own: Lines) {
        self.hosts.start(1);
        self.run_all(START);
        let follower = self.spawn("backup continuous --follow");
        until("the backup has a base", || {
            self.hosts.run(&["backup", "--verify", "continuous"]).ok()
        });
        self.run_all(own);
        let drops = self.hosts.call(&["drops", "list", "-o", "json"]);
        let drops: serde_json::Value = serde_json::from_str(&drops).unwrap();
        match drops["recent"][0]["slot"].as_u64() {
            Some(slot) => self.run(&format!("drops show {slot}")),
            None => self.run("fails drops show 1"),
        }
        until("the backup has the password", || {
            self.hosts.run(&["backup", "continuous", "--commands"]).stdout.find(PASSWORD)
        });
        follower.signal(Signal::INT);
        self.finish("backup --follow", follower);
        self.run_all(RUNNING);
        // The snapshots have trimmed the log, in which `log dump` must find the password.
        if own == COUNTER {
            self.run("incr $PASSWORD");
        }
        let log = self.hosts.log(1);
        assert_no_mark("the log of the node", log.as_bytes());
        assert_eq!(log.contains(" of admin/admin (Incr). "), own == PANICKING, "{log}");
        self.hosts.kill_all();
        self.run_all(STOPPED);
        search_readable_files(&self.hosts.path(""));
        self.check_git();
    }

    fn check_git(&self) {
        let git = |line: &[&str]| {
            let mut git = Command::new("git");
            git.args(line).current_dir(self.hosts.path("")).env_remove("GIT_DIR");
            run_command(git).stdout
        };
        git(&["init"]);
        let files = git(&["ls-files", "--others", "--exclude-per-directory=.gitignore"]);
        for file in files.lines() {
            assert!(FOR_GIT.iter().any(|(end, _)| file.ends_with(end)), "git takes {file}");
        }
        assert_eq!(files.matches("own.txt").count(), 3, "git ignores a file of the user: {files}");
        assert_eq!(fs::read_to_string(self.hosts.path(".gitignore")).unwrap(), "/.gitignore\n");
    }

    fn assert_has_run_each_subcommand(&self, program: &str) {
        let all = subcommands(program, &[]);
        assert!(all.len() >= LEADERSHIP.len(), "{all:?}");
        for words in all {
            let is_its = |line: &String| format!("{line} ").starts_with(&format!("{words} "));
            assert!(self.lines.iter().any(is_its), "no line runs `{program} {words}`");
        }
    }
}

#[track_caller]
fn assert_no_mark(place: &str, bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for mark in [SECRET, PASSWORD, ARGUMENT] {
        if text.contains(mark) {
            let line = text.lines().find(|line| line.contains(mark)).unwrap();
            panic!("{place} has {mark}: {line:.500}");
        }
    }
}

/// Searches the environments of the descendants of a process. Only Linux shows them.
fn search_children(parent: u32) {
    let read = |id: u32, name: &str| fs::read(format!("/proc/{id}/{name}")).unwrap_or_default();
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let lists =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    for list in lists {
        for child in list.split_whitespace().map(|id| id.parse().unwrap()) {
            // Until its `exec`, a child has the command line and the environment of its parent.
            let lines = [read(child, "cmdline"), read(parent, "cmdline")];
            if lines[0] != lines[1] && lines.iter().all(|line| !line.is_empty()) {
                let place = format!("the environment of {}", String::from_utf8_lossy(&lines[0]));
                assert_no_mark(&place, &read(child, "environ"));
            }
            search_children(child);
        }
    }
}

/// Searches what another user could read below a folder.
fn search_readable_files(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        let mode = metadata.permissions().mode();
        if metadata.is_dir() && mode & 0o011 != 0 {
            search_readable_files(&entry.path());
        } else if metadata.is_file() && mode & 0o044 != 0 {
            let place = entry.path().display().to_string();
            let bytes = fs::read(entry.path()).unwrap_or_default();
            assert_no_mark(&place, &bytes);
            let text = String::from_utf8_lossy(&bytes);
            assert!(!text.contains("PRIVATE KEY") && !text.contains("paxos1."), "{place} is a key");
        }
    }
}

/// The subcommands below these words, as the help of the program lists them.
fn subcommands(program: &str, words: &[&str]) -> Vec<String> {
    let help = run_app(program, [words, &["--help"]].concat());
    let lines = help.assert_ok().lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = lines.take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("   "));
    let names: Vec<_> = names.filter_map(|line| line.split_whitespace().next()).collect();
    if names.is_empty() {
        return vec![words.join(" ")];
    }
    let names = names.into_iter().filter(|name| *name != "help");
    names.flat_map(|name| subcommands(program, &[words, &[name]].concat())).collect()
}

fn search_service(program: &'static str, own: Lines, runs_slow_lines: bool) -> Site {
    let mut site = Site::new(program, runs_slow_lines);
    site.run_service(own);
    site.assert_has_run_each_subcommand(program);
    site
}

/// The laboratory has no nodes of its own, so it records those of the counter.
fn search_laboratory(runs_slow_lines: bool) {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| program("leadership"));
    let counter = PeerHosts::formed("counter");
    let mut site = Site::new(path_text(&PROGRAM), runs_slow_lines);
    site.hosts.set("PAXOS_PEERS", &counter.addresses.join(","));
    site.run_all(LEADERSHIP);
    search_readable_files(&site.hosts.path(""));
    site.assert_has_run_each_subcommand(path_text(&PROGRAM));
}

fn search_all_apps(runs_slow_lines: bool) {
    let services = [
        ("counter", COUNTER),
        ("chat", CHAT),
        ("lock", LOCK),
        ("sql", SQL),
        ("disk_kv", DISK_KV),
        (program_with("memory"), PANICKING),
    ];
    let allowed: BTreeSet<_> = thread::scope(|scope| {
        let searches = services.map(|(program, own)| {
            scope.spawn(move || search_service(program, own, runs_slow_lines).allowed)
        });
        search_laboratory(runs_slow_lines);
        searches.into_iter().flat_map(|search| search.join().unwrap()).collect()
    });
    assert_eq!(allowed, ALLOWED.map(|(start, _)| start).into(), "an exception is not needed");
}

#[test]
#[ignore = "slow"]
fn no_subcommand_copies_a_secret_a_password_or_an_argument() {
    search_all_apps(false);
}

#[test]
#[ignore = "slow"]
fn no_demo_and_no_load_test_copies_them_either() {
    search_all_apps(true);
}

#[test]
fn the_credential_of_a_job_ends_with_it_and_other_clients_see_only_its_description() {
    let mut site = Site::new("lock", false);
    site.hosts.start(1);
    site.run("init");
    let job = "echo $PAXOS_CREDENTIAL_FILE; test -s $PAXOS_CREDENTIAL_FILE && lock show job";
    for (options, shown) in [(&[][..], ": sh"), (&["--description", "at night"], ": at night")] {
        let output = site.hosts.run(&[&["run", "job"], options, &["--", "sh", "-c", job]].concat());
        let (file, holder) = output.assert_ok().split_once('\n').unwrap();
        assert!(holder.contains("client/lock-run") && holder.ends_with(shown), "{holder}");
        assert!(!Path::new(file).exists());
    }
}

#[test]
fn the_log_has_only_the_place_of_a_panic_in_a_route() {
    let mut hosts = PeerHosts::new(program_with("memory"), 1, 1);
    let address = hosts.addresses[0].clone();
    hosts.set("PAXOS_HTTP", &address);
    hosts.start(1);
    hosts.call(&["init"]);
    until("the route has panicked", || {
        std::net::TcpStream::connect(&address).ok()?;
        let answer = connect(&address, "POST /panic", "", &format!("\"{PASSWORD}\""));
        std::io::read_to_string(answer).ok();
        hosts.log(1).find("panicked at")
    });
    assert_no_mark("the log of the node", hosts.log(1).as_bytes());
}

#[test]
fn a_read_only_mount_may_have_a_readable_secret_except_under_systemd() {
    let hosts = PeerHosts::new("counter", 1, 1);
    let in_namespace = |script: &str| {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(app("counter"));
        unshare.current_dir(hosts.path("")).env_remove("INVOCATION_ID");
        unshare.env("PAXOS_PEERS", &hosts.addresses[0]).env("PAXOS_SECRET_FILE", "mount/secret");
        unshare.output()
    };
    if !in_namespace("mkdir mount && mount -t tmpfs none mount")
        .is_ok_and(|end| end.status.success())
    {
        return eprintln!("skipped: this system has no mount namespaces for this user");
    }
    let mount = format!(
        "mount -t tmpfs none mount && echo {SECRET} >mount/secret && chmod 444 mount/secret && \
         mount -o remount,ro mount"
    );
    for (variable, code) in [("INVOCATION_ID=1", 78), ("", 0)] {
        let end = in_namespace(&format!("{mount} && {variable} $0 certs new client ada")).unwrap();
        assert_eq!(end.status.code(), Some(code), "{end:?}");
    }
}

#[test]
fn a_file_with_a_secret_or_a_credential_must_be_private() {
    let hosts = PeerHosts::new("counter", 1, 1);
    hosts.run(&["certs", "new", "client", "ada"]).assert_ok();
    fs::write(hosts.path("secret"), SECRET).unwrap();
    for (name, file) in
        [("PAXOS_SECRET_FILE", "secret"), ("PAXOS_CREDENTIAL_FILE", "ada/credential")]
    {
        fs::set_permissions(hosts.path(file), fs::Permissions::from_mode(0o644)).unwrap();
        let mut command = hosts.command(&["get", "hits"]);
        command.env_remove("PAXOS_SECRET").env(name, file);
        run_command(command).assert_error(78, &[name, file, "chmod 600"]);
    }
}

#[test]
fn a_node_takes_a_hundred_of_the_longest_names_and_refuses_more() {
    let label = "x".repeat(61);
    let name = |number| format!("{label}.{label}.{label}.{label}.n{number:04}");
    let names = |count| (0..count).map(name).collect::<Vec<_>>().join(",");
    let mut hosts = PeerHosts::new("counter", 1, 1);
    hosts.set("PAXOS_NAMES", &names(101));
    run_command(hosts.serve_command(1)).assert_error(78, &["PAXOS_NAMES", "at most 100"]);
    hosts.set("PAXOS_NAMES", &names(100));
    hosts.start(1);
    hosts.call(&["init"]);
    assert_eq!(hosts.call(&["incr", "hits"]), "1");
}
