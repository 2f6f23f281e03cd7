//! A job queue inside an axum application. Every node takes jobs, and only the leader runs them.
//! Run it with `cargo run --example job_queue --`:
//!
//! ```text
//! job_queue init my-cluster 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
//! job_queue serve my-cluster/cluster.toml 1 127.0.0.1:8080    # also nodes 2 and 3, on other ports
//! curl http://127.0.0.1:8080/jobs -d 'send the invoice'
//! curl http://127.0.0.1:8080/jobs
//! ```

mod queue;
#[cfg(test)]
mod tests;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use paxos_actors::{ClientError, ClientOf, InitOptions, Node, NodeId, NodeOf, init};
use tokio::net::TcpListener;

use crate::queue::{Command, Job, Queue, work};

type Answer<T> = Result<Json<T>, (StatusCode, String)>;

async fn add(State(client): State<ClientOf<Queue>>, text: String) -> Answer<Option<Job>> {
    client.execute(&Command::Add(text)).await.map(Json).map_err(unavailable)
}

async fn list(State(client): State<ClientOf<Queue>>) -> Answer<Queue> {
    client.query(&()).await.map(Json).map_err(unavailable)
}

fn unavailable(error: ClientError) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Runs the worker and the web server until one of them or the node fails.
async fn serve(node: NodeOf<Queue>, listener: TcpListener) -> anyhow::Result<()> {
    let print = async |job: Job| println!("job {}: {:?}", job.id, job.text);
    let worker = tokio::spawn(node.lead(move |client, fence| work(client, fence, print)));
    let routes = Router::new().route("/jobs", get(list).post(add)).with_state(node.client());
    tokio::select! {
        stopped = axum::serve(listener, routes) => Ok(stopped?),
        failure = node.failed() => Err(failure.into()),
        // A leader without its worker would block the queue.
        Err(panic) = worker => Err(panic.into()),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["init", folder, addresses] => {
            let addresses = addresses.split(',').map(String::from).collect();
            init::<Queue>(&InitOptions::new(folder, addresses))?;
            Ok(())
        }
        ["serve", file, id, address] => {
            let node = Node::<Queue>::builder(file, NodeId(id.parse()?)).spawn_typed().await?;
            let result = tokio::select! {
                result = serve(node.clone(), TcpListener::bind(address).await?) => result,
                _ = tokio::signal::ctrl_c() => Ok(()),
            };
            node.stop().await;
            result
        }
        _ => anyhow::bail!("init DIR A1,A2,A3 | serve CLUSTER_FILE NODE HTTP_ADDRESS"),
    }
}
