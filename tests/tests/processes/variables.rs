//! Variables as people give them: mistyped, empty, in conflict, or from Windows.

use std::fs;
use std::io::{self, Write};

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_command;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, CommandOutput};

use crate::peer_hosts::{PeerHosts, SECRET};

fn run_with(variables: &[(&str, &str)], line: &[&str]) -> CommandOutput {
    let mut command = counter_command(line);
    command.envs(variables.iter().copied());
    run_command(command)
}

#[test]
fn an_unknown_variable_stops_every_command_except_the_help() {
    let mistyped = [("PAXOS_REVOKE", "private")];
    for line in [&["serve"][..], &["get", "hits"], &["log", "verify"], &["check-variables"]] {
        let output = run_with(&mistyped, line);
        output.assert_error(78, &["PAXOS_REVOKE: unknown", "PAXOS_REVOKED"]);
        assert!(!output.stderr.contains("private"), "{}", output.stderr);
    }
    for line in [&["serve", "--help"][..], &["--version"], &["completions", "bash"]] {
        run_with(&mistyped, line).assert_ok();
    }
    run_with(&[("PAXOS_LOG_FORMAT", "json\r")], &["check-variables"]).assert_ok();
}

#[test]
fn an_invalid_value_names_its_variable() {
    run_with(&[("PAXOS_LOG_FORMAT", "xml")], &["status"]).assert_error(78, &["PAXOS_LOG_FORMAT"]);
    run_with(&[("PAXOS_NEVER_DROP", "2")], &["dev"]).assert_error(78, &["PAXOS_NEVER_DROP"]);
    run_with(&[("PAXOS_NODE", "0")], &["log", "verify"]).assert_error(64, &["PAXOS_NODE"]);
}

#[test]
fn an_empty_credential_does_not_make_a_client_an_admin() {
    for name in ["PAXOS_CREDENTIAL", "PAXOS_CREDENTIAL_FILE"] {
        let variables = [("PAXOS_PEERS", "127.0.0.1:9"), ("PAXOS_SECRET", SECRET), (name, "")];
        run_with(&variables, &["get", "hits"]).assert_error(78, &[&format!("{name}: it is empty")]);
    }
}

#[test]
fn a_folder_that_cannot_be_read_is_named_with_the_reason() {
    let variables =
        [("PAXOS_PEERS", "127.0.0.1:9"), ("PAXOS_SECRET", SECRET), ("PAXOS_DIR", "mistyped")];
    run_with(&variables, &["log", "verify"]).assert_error(64, &["PAXOS_DIR", "mistyped/key.pem"]);
}

#[test]
fn the_data_is_in_paxos_dir_also_with_a_cluster_file_and_line_ends() {
    let cluster = Cluster::init();
    let folder = cluster.folder().join("volume");
    fs::create_dir(&folder).unwrap();
    fs::rename(cluster.node_folder(1).join("data"), folder.join("data")).unwrap();
    let file = format!("{}\r", cluster.file().display());
    let folder = format!("{}\r", folder.display());
    let variables = [("PAXOS_CLUSTER", &*file), ("PAXOS_NODE", "1\r"), ("PAXOS_DIR", &folder)];
    run_with(&variables, &["log", "verify"]).assert_ok();
    run_with(&variables[..2], &["log", "verify"]).assert_error(78, &["node-1"]);
}

#[test]
#[ignore = "slow"]
fn a_client_refuses_a_cluster_file_beside_peers_and_reads_a_pipe_once() {
    let hosts = PeerHosts::formed("counter");
    let beside = |file: &str, line: &[&str]| {
        let mut command = hosts.command(line);
        command.env("PAXOS_CLUSTER", file);
        run_command(command)
    };
    for line in [&["incr", "hits"][..], &["doctor"], &["certs", "new", "admin", "ada"]] {
        beside("dev/cluster.toml", line).assert_error(78, &["PAXOS_CLUSTER", "PAXOS_PEERS"]);
    }
    let incr = ["incr", "hits", "--timeout", "60s", "--cluster", "peers"];
    assert_eq!(beside("dev/cluster.toml", &incr).assert_ok().trim(), "1");
    assert_eq!(beside("/etc/paxos-counter/cluster.toml", &incr[..4]).assert_ok().trim(), "2");

    let (pipe, mut vault) = io::pipe().unwrap();
    writeln!(vault, "{SECRET}").unwrap();
    drop(vault);
    let mut backup =
        hosts.command(&["backup", path_text(&hosts.path("saved")), "--timeout", "60s"]);
    backup.env_remove("PAXOS_SECRET").env("PAXOS_SECRET_FILE", "/dev/stdin").stdin(pipe);
    let output = backup.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
