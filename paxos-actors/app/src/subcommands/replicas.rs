//! `replicas keep`: lets all replicas take the state of one node.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use paxos_core::internal::KeepProgress;
use paxos_core::{NodeId, RoleKind};
use paxos_net::internal::KeepCall;
use paxos_net::{Client, NodeStatus};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::quorums::node_list;

pub(super) const KEEP_EXAMPLES: &str = "\
Examples:
  {app} replicas keep 1
  {app} replicas keep 1 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} replicas keep 3 --force";

/// The interval between two repeats of the order.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// A node shows a new order well within this time, unless another one is in force.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of `replicas`.
#[derive(Args, Debug)]
pub(crate) struct ReplicasCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Keep the state of one node, and copy it to each replica that differs
    ///
    /// The other states are lost, so first copy each one with `backup --node NODE`. Afterwards,
    /// correct the service, or the replicas will differ again. The exit code is 1 unless all
    /// replicas agree in the end.
    #[command(after_help = KEEP_EXAMPLES)]
    Keep {
        /// The node with the right state
        node: u64,

        /// Keep a state that has stopped serving, although other replicas serve theirs
        #[arg(long)]
        force: bool,

        #[command(flatten)]
        common: Common,
    },
}

#[derive(Serialize)]
struct Kept {
    kept: NodeId,
    replicas: BTreeMap<NodeId, KeepProgress>,
}

impl ReplicasCommand {
    pub(crate) fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let Action::Keep { node, force, common } = &self.action;
        let kept = NodeId(*node);
        let replicas = common.with_client(async |client| {
            check(&client.status(kept).await?, client, *force).await?;
            keep(client, kept, output).await
        })?;
        let lines = replicas.iter().map(|(node, progress)| describe(*node, *progress, kept));
        let text = Vec::from_iter(lines).join("\n");
        let all_agree = replicas.values().all(|progress| *progress == KeepProgress::Agrees);
        output.result(text, &Kept { kept, replicas })?;
        Ok(if all_agree { Exit::Done } else { Exit::CheckFailed })
    }
}

async fn check(kept: &NodeStatus, client: &Client, force: bool) -> anyhow::Result<()> {
    let NodeId(node) = kept.node;
    if !kept.hosts.contains(&RoleKind::Learner) {
        let text = format!("node {node} is a witness, and has no state: name a replica");
        return Err(Fault::new(Exit::Usage, text).into());
    }
    if !kept.versions.cluster_framework.stops_differing_replicas() {
        let text = "the cluster has not switched to this release: `status` says what it waits for";
        return Err(Fault::new(Exit::Configuration, text).into());
    }
    if force || !kept.is_outvoted {
        return Ok(());
    }
    // A mistyped number must not replace the state that clients have used since the difference.
    let reports = client.statuses().await.into_values().flatten();
    let replicas = reports.filter(|report| report.hosts.contains(&RoleKind::Learner));
    let serving = replicas.filter(|report| !report.differing.contains(&report.node));
    let serving = Vec::from_iter(serving.map(|report| report.node));
    if serving.is_empty() {
        return Ok(());
    }
    let text = format!(
        "node {node} differs, and clients use the state of {}. To replace that by the state of \
         node {node}, copy it with `backup`, and then use --force",
        node_list(&serving)
    );
    Err(Fault::new(Exit::CheckFailed, text).into())
}

/// Repeats the order until no replica compares, copies or saves. A large state can take hours, so
/// there is no limit of time.
async fn keep(
    client: &Client,
    kept: NodeId,
    output: &Output,
) -> anyhow::Result<BTreeMap<NodeId, KeepProgress>> {
    let call = KeepCall::prepare(client, kept).await?;
    let mut shown = BTreeMap::new();
    let mut deadline = Instant::now() + ORDER_TIMEOUT;
    loop {
        let replicas = BTreeMap::from_iter(call.send().await?);
        if !replicas.is_empty() {
            if !replicas.values().copied().any(KeepProgress::is_busy) {
                return Ok(replicas);
            }
            for (&node, &progress) in &replicas {
                if shown.insert(node, progress) != Some(progress) && progress.is_busy() {
                    output.message(describe(node, progress, kept));
                }
            }
            deadline = Instant::now() + ORDER_TIMEOUT;
        } else if Instant::now() >= deadline {
            let text = "a later `replicas keep` has named another node: wait until that one ends";
            return Err(Fault::new(Exit::TryAgain, text).into());
        }
        sleep(REPEAT_INTERVAL).await;
    }
}

fn describe(NodeId(node): NodeId, progress: KeepProgress, NodeId(kept): NodeId) -> String {
    let text = match progress {
        KeepProgress::Comparing => "has not compared its state yet".to_owned(),
        KeepProgress::Copying => format!("copies the state of node {kept}"),
        KeepProgress::Saving => "saves its state".to_owned(),
        KeepProgress::Agrees if node == kept => "keeps its state, and serves".to_owned(),
        KeepProgress::Agrees => format!("has the state of node {kept}, and serves"),
        KeepProgress::DiffersAgain => {
            "differs again: correct the service, and run this command again".to_owned()
        }
        KeepProgress::Incomparable => format!(
            "was not compared, because it has another program or another log than node {kept}: see \
             `status`, and then run this command again"
        ),
        KeepProgress::Silent => format!(
            "was not compared, because node {kept} gets no reports from it: if it differs when it \
             is back, run this command again"
        ),
    };
    format!("node {node} {text}")
}
