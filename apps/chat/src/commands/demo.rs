//! `demo`: kills the leader of a cluster under load and checks that followers miss no message.

use std::collections::BTreeSet;
use std::time::Duration;

use chat::ChatService;
use load::demo::{self, DemoCluster, DemoResult, Layout};
use paxos_actors::NodeId;
use paxos_app::exit::Exit;
use paxos_app::output::Output;

use crate::commands::demo_clients::{DeliveryCheck, Followers, Writers};
use crate::preset;

/// Three voters and one read replica, which has the highest node number.
const LAYOUT: Layout = Layout { read_replicas: 1, ..Layout::THREE_VOTERS };

const WRITERS: [&str; 4] = ["alice", "bob", "carol", "dave"];
const ROOM: &str = "demo";

/// The messages before the kill, and after it. A slow machine sends fewer.
const MESSAGES: u64 = 500;

/// Timeout for one message, including retries.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for the followers to receive the last message.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// The label of the progress count.
const DONE: &str = "messages said";

/// The examples of `demo`.
pub const EXAMPLES: &str = "\
Examples:
  chat demo
  chat demo -o json    (print the result only)
  TMPDIR=/var/tmp chat demo";

/// Runs the demo.
///
/// # Errors
/// Any error that stopped the demo, or a failed check.
pub fn run(output: &Output) -> anyhow::Result<Exit> {
    demo::run(show(output))
}

async fn show(output: &Output) -> anyhow::Result<Exit> {
    let mut cluster = DemoCluster::start::<ChatService>(output, LAYOUT, preset()).await?;
    let mut config = cluster.children.client_config()?;
    config.timeout = MESSAGE_TIMEOUT;
    let others = cluster.children.nodes().into_iter().filter(|node| *node != cluster.leader);
    let followed: BTreeSet<_> = others.rev().take(2).chain([cluster.leader]).collect();
    let followers = Followers::start(&config, &followed, ROOM, &cluster.timeline)?;
    let writers = Writers::start(&WRITERS, &cluster, &config, ROOM)?;
    let clients = WRITERS.len();
    let nodes = names(&followed);
    cluster.timeline.print(format_args!("{clients} clients write; followers read at {nodes}"))?;
    let count = || writers.said();
    cluster.run_load(count, MESSAGES, DONE).await?;
    let killed = cluster.kill_leader().await?;
    let leader = cluster.await_leader(killed).await?;
    let before = count();
    cluster.await_progress(killed, count, before, "messages").await?;
    cluster.run_load(count, before + MESSAGES, DONE).await?;
    let after = count() - before;
    // The follower of the killed node must move to another node before the killed one restarts.
    let received = "messages received by all followers";
    cluster.run_load(|| followers.reached(), count(), received).await?;
    cluster.restart(killed).await?;
    let results = writers.stop().await?;
    let last = results.said.iter().map(|(id, _)| *id).max().unwrap_or(0);
    cluster.timeline.print(format_args!("the clients stop after #{last}"))?;
    let received = followers.finish(last, RECEIVE_TIMEOUT).await?;
    cluster.await_level().await?;
    let check = DeliveryCheck::new(&results, &received);
    output.result(check, &check)?;
    let result = DemoResult {
        broken: (!check.is_good()).then_some("a follower missed or repeated a message"),
        done: DONE,
        count: (check.said, 2),
        after: (after, 1),
        changed: leader != killed.node,
    };
    Ok(result.exit()?)
}

fn names(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<_> = nodes.iter().map(|node| format!("node {}", node.0)).collect();
    names.join(", ")
}
