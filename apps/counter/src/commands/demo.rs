//! `demo`: kills the leader of a cluster under load and checks that no increment is lost.

use std::time::Duration;

use clap::Args;
use load::demo::{
    self, CATCH_UP_TIMEOUT, DemoCluster, DemoResult, Layout, PolicyOptions, grouped, is_interactive,
};
use paxos_actors::ClientOf;
use paxos_actors::client::ClientConfig;
use paxos_app::exit::Exit;
use paxos_app::output::Output;

use counter::{CounterService, calls};
use load::clients::{CountingClients, LoadPlan};
use load::count_check::CountCheck;

const CLIENTS: u64 = 16;

/// The counter that the clients of the demo increment.
pub const COUNTER: &str = "demo";

/// The pause of each client between two operations while the user controls the demo.
const PLAY_PAUSE: Duration = Duration::from_millis(50);

/// The increments before the kill, and after it. A slow machine does fewer.
const INCREMENTS: u64 = 1_000;

/// The label of the progress count.
const DONE: &str = "acknowledged";

const EXAMPLES: &str = "\
Examples:
  counter demo
  counter demo --policy phi-ranked
  counter demo -o json    (print the result only)";

/// Show that a cluster loses no increment when its leader is killed
///
/// Starts three nodes in a temporary folder and 16 clients that increment one counter. In a
/// terminal, you can kill, pause and cut off nodes, with keys and on a web page, until you press
/// `q`. Otherwise, the demo kills the leader with SIGKILL and restarts it. At the end it compares
/// the acknowledged increments with the counter on every node. Exit 1 if they differ.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CounterDemo {
    #[command(flatten)]
    policy: PolicyOptions,
}

impl CounterDemo {
    /// Runs the demo.
    ///
    /// # Errors
    /// Any error that stopped the demo, or a failed check.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        demo::run(async {
            if output.is_text() && is_interactive() {
                play(output, &self.policy).await
            } else {
                show(output, &self.policy).await
            }
        })
    }
}

fn plan(pause: Duration) -> LoadPlan {
    LoadPlan {
        clients: CLIENTS,
        ops: u64::MAX,
        counter: COUNTER.to_owned(),
        history: None,
        pause,
        kill_period: None,
    }
}

/// Lets the user break the cluster, then compares the results.
async fn play(output: &Output, policy: &PolicyOptions) -> anyhow::Result<Exit> {
    let layout = Layout { has_controls: true, ..Layout::THREE_VOTERS };
    let mut cluster = DemoCluster::start::<CounterService>(output, layout, policy.preset()).await?;
    let config = cluster.children.client_config()?;
    let clients = CountingClients::start::<CounterService>(plan(PLAY_PAUSE), &config)?;
    let progress = || format!("{} increments acknowledged", grouped(clients.acknowledged()));
    cluster.play(progress).await?;
    let check = check_counter(&cluster, clients, &config).await?;
    output.result(check, &check)?;
    Ok(if check.is_passed() { Exit::Done } else { Exit::CheckFailed })
}

async fn show(output: &Output, policy: &PolicyOptions) -> anyhow::Result<Exit> {
    let mut cluster =
        DemoCluster::start::<CounterService>(output, Layout::THREE_VOTERS, policy.preset()).await?;
    let config = cluster.children.client_config()?;
    let clients = CountingClients::start::<CounterService>(plan(Duration::ZERO), &config)?;
    cluster.timeline.print(format_args!("{CLIENTS} clients increment one counter"))?;
    let count = || clients.acknowledged();
    cluster.run_load(count, INCREMENTS, DONE).await?;
    let killed = cluster.kill_leader().await?;
    let leader = cluster.await_leader(killed).await?;
    let before = count();
    cluster.await_progress(killed, count, before, "increments").await?;
    cluster.run_load(count, before + INCREMENTS, DONE).await?;
    let after = count() - before;
    cluster.restart(killed).await?;
    let check = check_counter(&cluster, clients, &config).await?;
    output.result(check, &check)?;
    let result = DemoResult {
        broken: (!check.is_passed() || check.unknown > 0)
            .then_some("the counter differs from the acknowledged increments"),
        done: DONE,
        count: (check.acknowledged, 2),
        after: (after, 1),
        changed: leader != killed.node,
    };
    Ok(result.exit()?)
}

/// Stops the clients, reads the counter through every node and compares the results.
async fn check_counter(
    cluster: &DemoCluster,
    mut clients: CountingClients,
    config: &ClientConfig,
) -> anyhow::Result<CountCheck> {
    let timeline = &cluster.timeline;
    let totals = clients.stop().await?;
    let gap = totals.longest_gap.as_millis();
    timeline.print(format_args!("the clients stop; they never waited longer than {gap} ms"))?;
    cluster.await_level().await?;
    let mut reads = Vec::new();
    for (node, address) in &cluster.children.cluster().nodes {
        let via = Some(address.clone());
        let client =
            ClientOf::new(ClientConfig { via, timeout: CATCH_UP_TIMEOUT, ..config.clone() })?;
        let value = client.send(calls::Get { name: COUNTER.to_owned() }).await?;
        let text = grouped(value);
        timeline.print(format_args!("the counter, read through node {}: {text}", node.0))?;
        reads.push(value);
        client.close().await;
    }
    Ok(CountCheck::new(&totals.increments, &reads, totals.unknown))
}
