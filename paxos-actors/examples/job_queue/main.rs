//! A job queue inside an axum application. Every node takes jobs, and the leader runs each of them
//! at least once. Run it with `cargo run --example job_queue --`:
//!
//! ```text
//! export PAXOS_PEERS=h1:7400,h2:7400,h3:7400 PAXOS_SECRET=...    # from `openssl rand -hex 32`
//! PAXOS_DIR=/var/lib/jobs job_queue serve 127.0.0.1:8080         # on every host
//! job_queue init                                                 # once, on any machine
//! curl http://127.0.0.1:8080/jobs -H 'Idempotency-Key: invoice-17' -d 'send the invoice'
//! curl http://127.0.0.1:8080/jobs/at/1900000000 -d 'send a reminder'    # seconds since 1970
//! curl http://127.0.0.1:8080/jobs
//! curl http://127.0.0.1:8080/jobs/ID -X DELETE
//! curl http://127.0.0.1:8080/readyz    # also /livez and /metrics
//! ```
//!
//! With an offline authority, `init` takes a folder and the addresses, and creates the files.
//! `serve` then also takes the cluster file and the number of the node.

mod queue;
mod routes;
#[cfg(test)]
mod tests;

use std::time::Duration;

use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_actors::{DeliveryResult, Node, NodeBuilder, NodeId, NodeOf, PeerConfig};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::queue::{Job, Queue};

/// Long enough for the restarts with which the cluster drops a command that panics.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A job can run again after a failure. A real one passes the id of the effect to its receiver, for
/// example as an idempotency key.
async fn perform(job: Job, effect: u64) -> DeliveryResult {
    println!("job {}: {:?} (effect {effect})", job.id, job.text);
    Ok(())
}

/// Runs the jobs and the web server until that server or the node fails.
async fn serve(node: NodeOf<Queue>, listener: TcpListener) -> anyhow::Result<()> {
    tokio::spawn(node.deliver(Queue::DUE, perform));
    tokio::select! {
        stopped = axum::serve(listener, routes::of(node.clone())) => Ok(stopped?),
        failure = node.failed() => Err(failure.into()),
    }
}

/// Starts the node, and serves at this address until Ctrl-C.
async fn run(builder: NodeBuilder<Queue>, address: &str) -> anyhow::Result<()> {
    let listener = TcpListener::bind(address).await?;
    let node = builder.spawn_typed().await?.with_timeout(CALL_TIMEOUT);
    let result = tokio::select! {
        result = serve(node.clone(), listener) => result,
        _ = tokio::signal::ctrl_c() => Ok(()),
    };
    // A stop waits for a call into the service, which may never return.
    if timeout(STOP_TIMEOUT, node.stop()).await.is_err() {
        node.abort();
    }
    result
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_max_level(tracing::Level::INFO).init();
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", address] => run(Node::from_peers(PeerConfig::from_env()?), address).await,
        ["init"] => {
            println!("founded cluster {}", PeerConfig::from_env()?.init::<Queue>().await?);
            Ok(())
        }
        ["init", folder, addresses] => {
            let addresses = addresses.split(',').map(String::from).collect();
            init::<Queue>(&InitOptions::new(folder, addresses))?;
            Ok(())
        }
        ["serve", file, id, address] => {
            run(Node::builder(file, NodeId(id.parse()?)).restart_after_panics(), address).await
        }
        _ => anyhow::bail!("serve [CLUSTER_FILE NODE] HTTP_ADDRESS | init [DIR A1,A2,A3]"),
    }
}
