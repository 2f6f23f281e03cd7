//! Golden scripts: each contains inputs of one role and the effects that they must have.
//!
//! A script in `tests/golden` begins with the role and its parameters. After that, each line that
//! begins with `>` is an input, and the lines below it are the expected effects. To update all
//! scripts, run `UPDATE_GOLDEN=1 cargo test --test protocol golden` and review the changes.

#[path = "../support/script.rs"]
mod script;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use paxos_core::internal::{
    AcceptorOptions, LearnerOptions, Quorums, Recovered, Restored, SnapshotSync,
    SnapshotSyncOptions, parse_duration,
};
use paxos_core::{
    Acceptor, Configurations, Election, ElectionOptions, ElectionPolicy, Input, Learner,
    MemberRole, Membership, NodeId, Proposer, ProposerOptions, Role, Status, Time,
};
use script::Words;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The minimum number of scripts, so that the test fails if it reads a wrong directory.
const SCRIPTS_MIN: usize = 8;

#[test]
fn every_script_has_the_expected_effects() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden");
    let mut scripts: Vec<PathBuf> = fs::read_dir(&directory)
        .expect("the directory with the scripts")
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "script"))
        .collect();
    scripts.sort();
    assert!(scripts.len() >= SCRIPTS_MIN, "only {} scripts", scripts.len());
    let update = env::var_os("UPDATE_GOLDEN").is_some();
    let mut differing = String::new();
    for path in scripts {
        let expected = fs::read_to_string(&path).expect("a script is text");
        let actual = run(&expected);
        if expected == actual {
            continue;
        }
        if update {
            fs::write(&path, actual).expect("a script can be written");
        } else {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            writeln!(differing, "{name}:\n{}", first_difference(&expected, &actual)).unwrap();
        }
    }
    assert!(differing.is_empty(), "\n{differing}");
}

fn first_difference(expected: &str, actual: &str) -> String {
    let mut input = "";
    let padded = |text| str::lines(text).map(Some).chain(std::iter::repeat(None));
    for (line, (one, other)) in padded(expected).zip(padded(actual)).enumerate() {
        input = one.filter(|one| one.starts_with('>')).unwrap_or(input);
        if one != other {
            let (one, other) = (one.unwrap_or("(the end)"), other.unwrap_or("(the end)"));
            return format!("line {}, after {input}\n  - {one}\n  + {other}", line + 1);
        }
    }
    "only the end of the last line".to_owned()
}

/// Runs a script. Returns the script with the actual effects.
fn run(script: &str) -> String {
    let head: Vec<_> = script.lines().take_while(|line| !line.starts_with('>')).collect();
    let mut actual = head.join("\n") + "\n";
    let mut runner = Runner::new(head.into_iter().filter(|line| !line.starts_with('#')));
    for line in script.lines().skip_while(|line| !line.starts_with('>')) {
        if line.is_empty() || line.starts_with('#') {
            writeln!(actual, "{line}").unwrap();
        } else if let Some(input) = line.strip_prefix('>') {
            writeln!(actual, "{line}").unwrap();
            runner.run(input, &mut actual);
        }
    }
    actual
}

/// A role and the state of its script.
struct Runner {
    role: Box<dyn Role>,
    configurations: Configurations,
    now: Time,
    wakes: Option<Time>,
    seen: Status,
}

impl Runner {
    fn new<'a>(head: impl Iterator<Item = &'a str>) -> Self {
        let (mut kind, mut me, mut voters, mut quorums) = (String::new(), NodeId(1), 3, None);
        let (mut alpha, mut options, mut log) = (Membership::ALPHA, vec![], Recovered::default());
        let (mut witnesses, mut rule) = (vec![], ElectionPolicy::Heartbeat);
        for line in head.filter(|line| !line.is_empty()) {
            let mut words = Words::of(line);
            match words.word().as_str() {
                "role" => kind = words.word(),
                "detector" => rule = policy(&words.word()),
                "node" => me = words.node(),
                "voters" => voters = words.number(),
                "quorums" => quorums = Some((words.number(), words.number())),
                "alpha" => alpha = words.number(),
                "witness" => witnesses.push(words.node()),
                "option" => options.push((words.word(), setting(&mut words))),
                "log" => log.absorb(words.record()),
                other => panic!("no parameter is called {other}"),
            }
        }
        let nodes = (1..=voters).map(NodeId);
        let mut membership = Membership::of_voters(nodes.clone().map(|node| (node, String::new())))
            .and_then(|membership| membership.with_alpha(alpha))
            .unwrap();
        if let Some((phase1, phase2)) = quorums {
            membership.quorums = Quorums::flexible(nodes, phase1, phase2).unwrap();
        }
        for witness in witnesses {
            membership.members.get_mut(&witness).unwrap().role = MemberRole::Witness;
        }
        let genesis = Configurations::genesis(membership);
        let (to, now) = (genesis.clone(), Time(0));
        let role: Box<dyn Role> = match kind.as_str() {
            "acceptor" => {
                let options = with(AcceptorOptions::default(), &options);
                Box::new(Acceptor::recover(me, options, &log, now))
            }
            "proposer" => {
                Box::new(Proposer::new(me, 1, with(ProposerOptions::default(), &options), to))
            }
            "learner" => {
                let options = with(LearnerOptions::default(), &options);
                Box::new(Learner::recover(me, options, Restored::nothing(to), &log))
            }
            "election" => {
                let options =
                    with(ElectionOptions { policy: rule, ..Default::default() }, &options);
                Box::new(Election::new(me, 1, options, to, 1, now))
            }
            "snapshot-sync" => {
                Box::new(SnapshotSync::new(me, with(SnapshotSyncOptions::default(), &options)))
            }
            other => panic!("no role is called {other}"),
        };
        let (configurations, wakes, seen) = (genesis, None, Status::default());
        Runner { role, configurations, now, wakes, seen }
    }

    /// Runs one input: `timeout`, `from NODE: MESSAGE` or `lease MILLISECONDS`, each optionally
    /// after `at SECONDS`.
    fn run(&mut self, input: &str, actual: &mut String) {
        let mut words = Words::of(input);
        if words.has("at") {
            let now = words.time();
            assert!(now >= self.now, "time runs backwards: {input}");
            self.now = now;
        }
        let mut effects = Vec::new();
        match words.word().as_str() {
            "timeout" => self.role.handle(self.now, Input::Timeout, &mut effects),
            "from" => {
                let message = Input::Message(words.node(), words.message(&self.configurations));
                self.role.handle(self.now, message, &mut effects);
            }
            "lease" => {
                let lease = Input::Lease(Duration::from_millis(words.number()));
                self.role.handle(self.now, lease, &mut effects);
            }
            other => panic!("no input begins with {other}"),
        }
        assert!(words.ends(), "more than one input: {input}");
        assert_eq!(self.role.check_invariants(self.now), Ok(()), "after {input}");
        for effect in effects {
            writeln!(actual, "{effect}").unwrap();
        }
        self.trace_changes(actual);
    }

    /// Adds to the trace what is not an effect: a new deadline, and dropped messages and alarms.
    fn trace_changes(&mut self, actual: &mut String) {
        let mut status = Status::default();
        self.role.describe(&mut status);
        if status.dropped > self.seen.dropped {
            writeln!(actual, "(dropped)").unwrap();
        }
        if status.alarms > self.seen.alarms {
            writeln!(actual, "(alarm)").unwrap();
        }
        self.seen = status;
        let wakes = self.role.next_deadline();
        match wakes {
            Some(at) if self.wakes != wakes => writeln!(actual, "(wakes at {at})").unwrap(),
            None if self.wakes.is_some() => writeln!(actual, "(sleeps)").unwrap(),
            _ => {}
        }
        self.wakes = wakes;
    }
}

/// The election policy with this failure detector.
fn policy(name: &str) -> ElectionPolicy {
    match name {
        "fixed" => ElectionPolicy::Fixed,
        "phi" => ElectionPolicy::Phi,
        "external" => ElectionPolicy::External,
        other => panic!("no detector is called {other}"),
    }
}

/// Reads the value of an option: `no`, a number, or a number of milliseconds such as `50 ms`.
fn setting(words: &mut Words<'_>) -> serde_json::Value {
    if words.has("no") {
        return false.into();
    }
    let number = words.number();
    if words.has("ms") { format!("{number}ms").into() } else { number.into() }
}

/// Returns the options with these fields changed.
fn with<T: Serialize + DeserializeOwned>(options: T, fields: &[(String, serde_json::Value)]) -> T {
    let mut form = serde_json::to_value(options).unwrap();
    for (name, setting) in fields {
        assert!(form.get(name).is_some(), "no option is called {name}");
        // Options that are part of the cluster file have durations as text.
        let duration = setting.as_str().filter(|_| !form[name].is_string());
        form[name] = match duration.map(parse_duration) {
            Some(duration) => serde_json::to_value(duration.unwrap()).unwrap(),
            None => setting.clone(),
        };
    }
    serde_json::from_value(form).unwrap()
}
