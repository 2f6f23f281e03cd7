//! The HTTP interface: jobs, probes and metrics on one port.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use paxos_actors::NodeOf;
use paxos_actors::client::ClientError;
use paxos_actors::node::{HealthFinding, Severity};
use serde_json::{Value, json};

use crate::queue::{Queue, calls};

type Node = State<NodeOf<Queue>>;
type Answer<T> = Result<Json<T>, (StatusCode, Json<Value>)>;
type Probe<T> = Result<T, (StatusCode, String)>;

pub fn of(node: NodeOf<Queue>) -> Router {
    Router::new()
        .route("/jobs", get(list).post(add))
        .route("/jobs/at/{due}", post(add_at))
        .route("/jobs/{id}", delete(cancel))
        .route("/readyz", get(readiness))
        .route("/livez", get(liveness))
        .route("/metrics", get(metrics))
        .with_state(node)
}

async fn add(node: Node, headers: HeaderMap, text: String) -> Answer<u64> {
    add_at(node, Path(0), headers, text).await
}

/// A request with a key can be repeated at any node, and adds its job once. All callers share the
/// keys here. With logins, call `with_identity` on the client, which gives each user their own.
async fn add_at(
    State(node): Node,
    Path(due): Path<u64>,
    headers: HeaderMap,
    text: String,
) -> Answer<u64> {
    let add = calls::Add { text, due };
    let id = match headers.get("idempotency-key") {
        Some(key) => node.client().send_once(&key.as_bytes().escape_ascii().to_string(), add).await,
        None => node.client().send(add).await,
    };
    answer(&node, id).await
}

async fn cancel(State(node): Node, Path(id): Path<u64>) -> Answer<bool> {
    answer(&node, node.client().send(calls::Cancel { id }).await).await
}

async fn list(State(node): Node) -> Answer<Queue> {
    answer(&node, node.client().send(calls::List).await).await
}

async fn readiness(State(node): Node) -> Probe<()> {
    node.readiness().await.map_err(unavailable)
}

/// Only a new process helps a node that is stuck.
async fn liveness(State(node): Node) -> Probe<()> {
    match node.readiness().await {
        Err(finding) if finding.severity == Severity::Stuck => Err(unavailable(finding)),
        _ => Ok(()),
    }
}

async fn metrics(State(node): Node) -> Probe<String> {
    node.metrics().await.map_err(unavailable)
}

async fn answer<T>(node: &NodeOf<Queue>, result: Result<T, ClientError>) -> Answer<T> {
    let error = match result {
        Ok(value) => return Ok(Json(value)),
        Err(error) => error,
    };
    let status = StatusCode::from_u16(error.http_status());
    // A timeout does not know its cause.
    let cause = node.readiness().await.err().map(|finding| finding.to_string());
    let may_have_run = !error.certainly_not_applied();
    let body =
        json!({ "error": error.to_string(), "unready": cause, "may_have_run": may_have_run });
    Err((status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), Json(body)))
}

fn unavailable(finding: HealthFinding) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, finding.to_string())
}
