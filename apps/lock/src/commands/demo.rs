//! `demo`: kills the leader of a cluster while clients compete for a lock.

use std::time::Duration;

use load::demo::{self, DemoCluster, DemoResult, Layout};
use paxos_app::exit::Exit;
use paxos_app::output::Output;

use lock::{AcquireOptions, LockServiceV2};

use crate::commands::demo_clients::LockClients;
use crate::preset;

const CLIENTS: usize = 8;
const LOCK: &str = "demo";
/// The unit of the progress messages.
const DONE: &str = "grants";

/// The grants before the kill, and after it. A slow machine makes fewer.
const GRANTS: u64 = 50;
/// Timeout of one client call.
const CALL: Duration = Duration::from_secs(30);
/// No client of the demo fails, so only a slow machine could end a shorter session.
const TTL: Duration = Duration::from_secs(120);

/// The examples of `demo`.
pub const EXAMPLES: &str = "\
Examples:
  lock demo
  lock demo -o json    (prints only the result)
  TMPDIR=/var/tmp lock demo";

/// Runs the demo.
///
/// # Errors
/// If the demo cannot finish, or if the lock violated a guarantee.
pub fn run(output: &Output) -> anyhow::Result<Exit> {
    demo::run(show(output))
}

async fn show(output: &Output) -> anyhow::Result<Exit> {
    let mut cluster =
        DemoCluster::start::<LockServiceV2>(output, Layout::THREE_VOTERS, preset()).await?;
    let mut config = cluster.children.client_config()?;
    config.timeout = CALL;
    let mut options = AcquireOptions::default();
    options.times.ttl = TTL;
    let clients = LockClients::start(CLIENTS, &config, LOCK, options)?;
    cluster.timeline.print(format_args!("{CLIENTS} clients compete for one lock"))?;
    let count = || clients.grants();
    cluster.run_load(count, GRANTS, DONE).await?;
    let killed = cluster.kill_leader().await?;
    let leader = cluster.await_leader(killed).await?;
    let before = count();
    cluster.await_progress(killed, count, before, DONE).await?;
    cluster.run_load(count, before + GRANTS, DONE).await?;
    let after = count() - before;
    cluster.restart(killed).await?;
    let counts = clients.stop().await?;
    cluster.timeline.print("the clients stop")?;
    cluster.await_level().await?;
    output.result(counts, &counts)?;
    let result = DemoResult {
        broken: counts.is_violation().then_some("the lock violated its guarantees"),
        done: DONE,
        count: (counts.grants, 2),
        after: (after, 1),
        changed: leader != killed.node,
    };
    Ok(result.exit()?)
}
