//! What operators and callers see while a hook keeps failing, or a command does not return.

use std::fs;
use std::net::TcpStream;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::failing::{CORRECTED, FAILING};
use paxos_tests::processes::output::run;
use paxos_tests::processes::{FailingCluster, until};

use crate::http_client::text_of;

fn started(settings: &str, options: &[&str]) -> FailingCluster {
    let mut nodes = FailingCluster::create("memory", &["init"]);
    for node in 1..=3 {
        fs::write(nodes.cluster.node_folder(node).join("settings.toml"), settings).unwrap();
        nodes.start(node, FAILING, options);
    }
    nodes.await_serving();
    nodes
}

/// Waits until operators, probes and callers get all these texts.
fn await_named(nodes: &FailingCluster, texts: &[&str], label: &str) {
    let is_named = |text: &str| texts.iter().all(|part| text.contains(part));
    for line in [&["status", "--check"][..], &["doctor"]] {
        until(&format!("{line:?} has {texts:?}"), || {
            let output = nodes.cluster.run(line);
            (output.code != Some(0) && is_named(&output.stdout)).then_some(())
        });
    }
    let page = |node, path| text_of(nodes.cluster.http_address(node), path);
    let node =
        until("a probe names the call", || (1..=3).find(|at| is_named(&page(*at, "/readyz"))));
    until("a metric names the call", || page(node, "/metrics").contains(label).then_some(()));
    let file = nodes.cluster.file();
    until("a caller learns the cause", || {
        let output = run(["incr", "other", "--timeout", "1s", "--cluster", path_text(&file)]);
        is_named(&output.stderr).then_some(())
    });
}

#[test]
fn serve_restarts_its_node_in_its_process_until_a_command_is_dropped() {
    let nodes = started("", &["--restart-after-panics"]);
    nodes.counter(&["incr", "panic"]).assert_error(1, &["the cluster has dropped it"]);
    nodes.await_serving();
    assert_eq!([1, 2, 3].map(|node| nodes.node(node).exits()), [0; 3]);
}

#[test]
#[ignore = "slow"]
fn a_timer_that_aborts_its_process_is_named_until_the_program_is_corrected() {
    let mut nodes = started("", &[]);
    let _caller = nodes.spawn_counter(&["incr", "timer"]);
    await_named(&nodes, &["`on_timer` in slot ", "correct the service"], "hook=\"on_timer\"");

    // Another program file would ignore this record. Here it would cost a wait.
    nodes.kill_all();
    for node in 1..=3 {
        fs::remove_file(nodes.cluster.node_folder(node).join("data/failed-hook.json")).ok();
    }
    nodes.start_all(CORRECTED);
    nodes.await_serving();
    assert_eq!(nodes.value_at(1, "timer"), 0);
}

#[test]
fn a_command_that_never_returns_is_named_and_the_advice_leads_to_its_drop() {
    let mut nodes = started("blocked_after = \"300ms\"", &[]);
    let _caller = nodes.spawn_counter(&["incr", "hang"]);
    let call = "does not return (command 0 of slot ";
    await_named(&nodes, &[call, "kill the process of every replica"], "index=\"0\"");

    for node in 1..=3 {
        nodes.node(node).await_log(call);
    }
    // A node can learn a slot without storing its value, as during an election. Its start then does
    // not hang, and it meets the command again only after its peers have started.
    nodes.start_all(FAILING);
    let hangs_at_start = |node: &u64| nodes.node(*node).log().contains("starting: a call into");
    let node = until("a start hangs", || (1..=3).find(hangs_at_start));
    let address = nodes.cluster.http_address(node);
    until("a start that hangs serves HTTP", || TcpStream::connect(address).ok());
    until("a probe names the call", || text_of(address, "/readyz").contains(call).then_some(()));

    until("the cluster drops the command", || {
        for node in 1..=3 {
            if nodes.node(node).log().contains(call) {
                nodes.start(node, FAILING, &[]);
            }
        }
        let file = nodes.cluster.file();
        run(["incr", "other", "--timeout", "1s", "--cluster", path_text(&file)]).ok()
    });
    nodes.await_serving();
    assert_eq!(nodes.value_at(1, "hang"), 0);
}
