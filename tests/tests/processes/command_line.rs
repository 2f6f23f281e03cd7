//! Tests of the `counter` command line, and of the commands, output formats and exit codes that all
//! apps share.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use paxos_tests::processes::binary::APPS;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, run, until};
use paxos_tests::repetitions;
use serde_json::{Value, json};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn init_creates_the_files_of_each_host_and_protects_the_keys() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().join("D");
    let init = ["init", "--nodes", "h1:7401,h2:7402,h3:7403", "--dir", path_text(&home)];
    run(init).assert_ok();

    let names = |folder: &Path| {
        let entries = fs::read_dir(folder).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    };
    assert_eq!(names(&home), "admin ca client cluster.toml node-1 node-2 node-3");
    for holder in ["client", "admin"] {
        assert_eq!(names(&home.join(holder)), ".gitignore ca.pem cert.pem key.pem");
    }
    for node in ["node-1", "node-2", "node-3"] {
        assert_eq!(names(&home.join(node)), ".gitignore ca.pem cert.pem data key.pem");
        assert!(names(&home.join(node).join("data")).contains("identity.json"));
        assert_eq!(mode(&home.join(node).join("key.pem")), 0o600);
    }
    for key in ["ca/ca-key.pem", "client/key.pem", "admin/key.pem"] {
        assert_eq!(mode(&home.join(key)), 0o600, "{key}");
    }
    let file = fs::read_to_string(home.join("cluster.toml")).unwrap();
    assert!(!file.contains("PRIVATE"), "the cluster file has no secrets");
    let order: Vec<_> = ["h1:7401", "h2:7402", "h3:7403"].map(|at| file.find(at).unwrap()).into();
    assert!(order.is_sorted(), "{file}");

    run(init).assert_error(78, &["cluster.toml", "exists already"]);
}

#[test]
fn every_documented_command_has_its_exact_output() {
    let mut cluster = Cluster::started();

    // The last line of `serve`, after the actor graph.
    let third = cluster.take(3);
    third.signal(rustix::process::Signal::TERM);
    let output = third.wait();
    assert_eq!(output.code, Some(0), "{output:?}");
    let ready = format!("node 3 ready {}", cluster.address(3));
    assert_eq!(output.stdout.lines().last(), Some(ready.as_str()));
    assert!(output.stdout.lines().count() > 3 && output.stdout.contains("acceptor"), "{output:?}");
    cluster.start(3);

    let via = cluster.address(3).to_owned();
    let line = |line: &[&str]| cluster.run(line).assert_ok().to_owned();
    assert_eq!(cluster.run(&["list"]).stdout, "");
    assert_eq!(line(&["get", "untouched"]), "0");
    assert_eq!(line(&["incr", "hits", "--by", "2", "--via", &via]), "2");
    assert_eq!(line(&["get", "hits", "--via", &via]), "2");
    assert_eq!(cluster.run(&["get", "hits"]).stdout, "2\n");
    // The JSON output also contains the read level and the slot. The slot depends on leader
    // changes.
    let read = |line: String| {
        let (value, slot) = line.split_once(r#","read":"linearizable","slot":"#).unwrap();
        assert!(slot.trim_end_matches('}').parse::<u64>().is_ok_and(|slot| slot > 0), "{line}");
        format!("{value}}}")
    };
    let hits = r#"{"v":1,"name":"hits","value":2}"#;
    assert_eq!(read(line(&["get", "hits", "-o", "json"])), hits);
    assert_eq!(line(&["incr", "hits", "--by", "0", "-o", "json"]), hits);
    assert_eq!(line(&["watch", "hits", "--count", "1"]), "2");

    assert_eq!(line(&["incr"]), "1");
    assert_eq!(read(line(&["get", "-o", "json"])), r#"{"v":1,"name":"default","value":1}"#);

    assert_eq!(line(&["set", "hits", "5"]), "5");
    assert_eq!(line(&["set", "hits", "7", "--if-value", "5"]), "7");
    let refused = cluster.run(&["set", "hits", "9", "--if-value", "5"]);
    assert_eq!((refused.code, refused.stdout.as_str()), (Some(1), "7\n"));
    let refused = cluster.run(&["set", "hits", "9", "--if-value", "5", "-o", "json"]);
    let present = "{\"v\":1,\"name\":\"hits\",\"value\":7}\n";
    assert_eq!((refused.code, refused.stdout.as_str()), (Some(1), present));

    assert_eq!(line(&["list"]), "default  1\nhits     7");
    assert_eq!(
        read(line(&["list", "-o", "json"])),
        r#"{"v":1,"counters":[{"name":"default","value":1},{"name":"hits","value":7}]}"#
    );
    check_status_output(&mut cluster);
}

fn check_status_output(cluster: &mut Cluster) {
    cluster.await_caught_up();
    let status = until("all nodes answer", || {
        let output = cluster.run(&["status", "-o", "json"]).stdout;
        let status: Value = serde_json::from_str(&output).unwrap();
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().all(|node| node["up"] == true).then_some(status)
    });
    let applied = &status["nodes"][0]["applied"];
    for (number, node) in (1..).zip(status["nodes"].as_array().unwrap()) {
        let leads = status["leader"] == number;
        let expected = json!({
            "node": number, "addr": cluster.address(number), "role": "voter",
            "state": if leads { "leads" } else { "voter" }, "why": null, "chosen": applied,
            "applied": applied, "saved": 0, "gaps": 0, "in_flight": 0, "alarms": 0,
            "service_version": 2, "http": null,
        });
        assert_contains(node, &expected);
        // Certificates are valid for 825 days. The first day can end during this test.
        assert!((824..=825).contains(&node["certificate_days"].as_i64().unwrap()), "{node}");
        assert_eq!(node["links"].as_object().unwrap().len(), 2, "{node}");
    }

    cluster.kill_all();
    let output = cluster.run(&["status", "-o", "json", "--timeout", "500ms"]);
    output.assert_error(69, &["reached 0 of 3"]);
    let status: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(status["leader"], Value::Null);
    for (number, node) in (1..).zip(status["nodes"].as_array().unwrap()) {
        let address = cluster.address(number);
        let expected = json!({
            "node": number, "addr": address, "role": null, "state": "down", "up": false,
            "chosen": null, "applied": null, "certificate_days": null,
        });
        assert_contains(node, &expected);
    }
}

/// Checks that an object has these fields.
fn assert_contains(object: &Value, fields: &Value) {
    for (name, value) in fields.as_object().unwrap() {
        assert_eq!(object.get(name), Some(value), "{name} in {object}");
    }
}

/// The subcommands in a help text.
fn commands_below(help: &str) -> Vec<&str> {
    let listed = help.split("Commands:\n").nth(1).unwrap_or_default();
    let lines = listed.lines().take_while(|line| !line.is_empty());
    // Continuation lines are indented further.
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty() && *name != "help").collect()
}

#[test]
#[ignore = "slow"]
fn every_help_text_has_three_examples() {
    for app in APPS {
        let (mut lines, mut checked) = (vec![Vec::new()], 0);
        while let Some(line) = lines.pop() {
            let output = run_app(app, line.iter().map(String::as_str).chain(["--help"]));
            let help = output.assert_ok();
            let after = help.split("Examples:\n").nth(1).unwrap_or_default();
            let examples = after.lines().take_while(|line| line.starts_with("  "));
            let count = examples.filter(|line| line.contains(&format!("{app} "))).count();
            assert_eq!(count, 3, "{app} {line:?}: {help}");
            checked += 1;
            let below = commands_below(help).into_iter();
            lines.extend(below.map(|name| [&line[..], &[name.to_owned()]].concat()));
        }
        assert!(checked > 20, "the commands of {app} were not found: {checked}");
    }
}

/// Invalid command lines for all apps, with the exit code and a part of the error.
const INVALID: [(&[&str], i32, &str); 37] = [
    (&["nonsense"], 64, "nonsense"),
    (&["init"], 64, "--nodes"),
    (&["init", "--nodes", "nowhere"], 64, "\"nowhere\" is not an address"),
    (&["init", "--nodes", "127.0.0.1:1,127.0.0.1:1"], 64, "two nodes have the address"),
    (&["init", "--nodes", "127.0.0.1:1", "--lease", "5"], 64, "or none"),
    (&["init", "--nodes", "127.0.0.1:1", "--lease", "1m"], 64, "from 20ms to 10s, or none"),
    (&["serve"], 64, "--node"),
    (&["serve", "--node", "first"], 64, "first"),
    (&["serve", "--node", "9"], 78, "names no node 9"),
    (&["serve", "--node", "1"], 78, "another process is using this data directory"),
    (&["status", "all"], 64, "all"),
    (&["status", "-o", "xml"], 64, "xml"),
    (&["status", "--timeout", "soon"], 64, "not a duration"),
    (&["status", "--identity", "nowhere"], 78, "nowhere"),
    (&["members"], 64, "Usage"),
    (&["members", "add", "nowhere"], 64, "\"nowhere\" is not an address"),
    (&["members", "add", "h4:7400", "--role", "king"], 64, "king"),
    (&["members", "promote", "first"], 64, "first"),
    (&["members", "demote"], 64, "<N>"),
    (&["members", "remove", "9"], 64, "n9 is not a member"),
    (&["members", "replace", "3"], 64, "HOST:PORT"),
    (&["members", "demote", "3"], 77, "needs an admin's certificate: use --identity /"),
    (&["leader"], 64, "Usage"),
    (&["leader", "show", "2"], 64, "2"),
    (&["leader", "history", "2"], 64, "2"),
    (&["leader", "transfer", "9"], 64, "names no node 9"),
    (&["leader", "transfer", "2"], 77, "needs an admin's certificate: use --identity /"),
    (&["snapshot", "now"], 77, "needs an admin's certificate: use --identity /"),
    (&["snapshot", "now", "--node", "9"], 78, "names no node 9"),
    (&["snapshot", "list", "--node", "9"], 78, "names no node 9"),
    (&["snapshot", "verify"], 64, "--node"),
    (&["backup"], 64, "DIR"),
    (&["backup", "b"], 77, "needs an admin's certificate: use --identity /"),
    (&["backup", "/"], 64, "exists already"),
    (&["log", "verify", "--node", "9"], 78, "names no node 9"),
    (&["log", "verify", "--node", "1"], 78, "another process is using this data directory"),
    (&["log", "dump", "--node", "1", "--from", "end"], 64, "end"),
];

#[test]
#[ignore = "slow"]
fn every_app_rejects_invalid_commands_with_a_clear_error() {
    for (app, change) in repetitions([
        ("counter", &["incr", "hits"][..]),
        ("chat", &["say", "tea", "still there"]),
        ("lock", &["acquire", "x"]),
    ]) {
        let cluster = Cluster::started_app(app);
        cluster.run(change).assert_ok();
        for (line, code, words) in INVALID {
            let output = match line[0] {
                // These commands work without a cluster.
                "init" | "nonsense" => run_app(app, line.iter().copied()),
                _ => cluster.run(line),
            };
            output.assert_error(code, &[words]);
            assert_eq!(output.stdout, "", "{app} {line:?}");
        }
        for (line, code, words) in [
            (&["restore", "nowhere", "--nodes", "127.0.0.1:1"][..], 64, "nowhere is not a backup"),
            (&["restore", "nowhere"], 64, "--nodes"),
            (&["completions", "tcsh"], 64, "tcsh"),
            (&["completions"], 64, "SHELL"),
            (&["demo", "now"], 64, "now"),
            (&[], 64, "Usage"),
        ] {
            run_app(app, line).assert_error(code, &[words]);
        }
        cluster.run(&["status"]).assert_ok();
        let others = [change[0], "another", "still there"];
        cluster.run(if change.len() == 3 { &others } else { &others[..2] }).assert_ok();
    }
}

#[test]
fn the_actor_graphs_of_the_apps_differ_only_in_their_configuration() {
    let mut graphs = Vec::new();
    for app in APPS {
        let mut cluster = Cluster::started_app(app);
        let first = cluster.take(1);
        first.signal(rustix::process::Signal::TERM);
        graphs.push((app, first.wait().assert_ok().to_owned()));
    }
    // The configuration starts with the `node` line. The drawing is above it.
    let drawn = |graph: &str| {
        let lines = graph.lines().take_while(|line| !line.starts_with("  node "));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let configured = |graph: &str| {
        let lines = graph.lines().skip_while(|line| !line.starts_with("  node "));
        let lines = lines.filter_map(|line| line.strip_prefix("  ")?.split_once(' '));
        let lines = lines.map(|(name, value)| (name.to_owned(), value.trim().to_owned()));
        lines.collect::<Vec<_>>()
    };
    let (_, counter) = &graphs[0];
    assert!(drawn(counter).len() >= 3, "{counter}");
    let settings = ["election", "window", "batching", "snapshots", "sessions"];
    // These lines differ between clusters of the same app.
    let own = ["node", "member", "folder"];
    for (app, graph) in &graphs[1..] {
        assert_eq!(drawn(counter), drawn(graph), "{app}");
        let (plain, preset) = (configured(counter), configured(graph));
        let names = |lines: &[(String, String)]| {
            lines.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(names(&plain), names(&preset), "{app}");
        let differing: Vec<_> = std::iter::zip(&plain, &preset)
            .filter(|(one, other)| one != other)
            .map(|((name, _), _)| name.as_str())
            .filter(|name| !own.contains(name))
            .collect();
        assert!(!differing.is_empty(), "{app} has no preset of its own: {graph}");
        assert!(differing.iter().all(|name| settings.contains(name)), "{app}: {differing:?}");
        assert!(
            graph.contains("  hosts       acceptor, proposer, learner, election, snapshot-sync\n")
        );
    }
}

#[test]
fn bench_measures_large_commands_on_its_own_nodes() {
    let line = ["bench", "--clients", "4", "--duration", "200ms", "--payload", "1000"];
    let output = run(line);
    let lines: Vec<_> = output.assert_ok().lines().collect();
    assert!(lines[0].starts_with("4 clients, 1 connections, payload 1000 bytes, "), "{output:?}");
    assert!(lines[0].ends_with("on 3 temporary local nodes"), "{output:?}");
    assert!(lines[3].ends_with(" increments/s"), "{output:?}");
}

#[test]
fn bench_offers_a_rate_to_a_number_of_nodes() {
    let output = run(["bench", "--nodes", "5", "--rate", "20", "--duration", "1s", "-o", "json"]);
    let report: serde_json::Value = serde_json::from_str(output.assert_ok()).unwrap();
    assert_eq!(report["nodes"].as_array().map(Vec::len), Some(5), "{report}");
    assert!((1..=20).contains(&report["operations"].as_u64().unwrap()), "{report}");
}

#[test]
fn wrong_usage_exits_with_64_and_explains_the_error() {
    let cases: [(&[&str], &str); 11] = [
        (&[], "Usage"),
        (&["increment"], "increment"),
        (&["incr", "hits", "--by", "two"], "two"),
        (&["incr", "hits", "--request-id", "7"], "SESSION:SEQ"),
        (&["get", "hits", "--timeout", "soon"], "not a duration"),
        (&["set", "hits"], "VALUE"),
        (&["init"], "--nodes"),
        (&["serve"], "--node"),
        (&["torture", "--kill-leader-every", "2s", "--cluster", "c.toml"], "--cluster"),
        (&["bench", "--payload", "9", "--cluster", "c.toml"], "omit --cluster"),
        (&["bench", "--nodes", "5", "--cluster", "c.toml"], "omit --cluster"),
    ];
    for (line, words) in cases {
        let output = run(line);
        output.assert_error(64, &[words]);
        assert_eq!(output.stdout, "", "{line:?}");
    }
}

#[test]
fn status_check_tells_probes_whether_the_cluster_is_healthy() {
    let mut cluster = Cluster::started();
    let check = |cluster: &Cluster| cluster.run(&["status", "--check"]).code;
    assert_eq!(
        until("all nodes are up", || Some(check(&cluster)).filter(|it| *it == Some(0))),
        Some(0)
    );
    let leader = cluster.leader();
    let [follower, left] = (1..=3).filter(|node| *node != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    cluster.kill(follower);
    until("a node is down", || (check(&cluster) == Some(1)).then_some(()));
    cluster.kill(left);
    until("the leader has resigned", || (check(&cluster) == Some(69)).then_some(()));
    // The node names the nodes that it cannot reach.
    until("the log says so", || {
        let log = cluster.node(leader).stderr();
        (log.contains("no quorum: reached 1 of 3, need 2")
            && log.contains(&format!("cannot reach node {left}")))
        .then_some(())
    });
    assert!(!cluster.node(leader).stderr().contains("Some("), "{}", cluster.node(leader).stderr());
}

#[test]
fn the_log_can_be_written_as_json() {
    let cluster = Cluster::init();
    let node = cluster.serve(1, &["--log", "json"]);
    let line = until("there is a log", || node.stderr().lines().next().map(str::to_owned));
    let line: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line["level"], "INFO", "{line}");
}
