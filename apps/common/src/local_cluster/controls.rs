//! Lets the page of a node control the demo. Only the nodes of a demo have these paths.

use std::sync::OnceLock;

use actix_web::HttpResponse;
use actix_web::web::{ServiceConfig, get, post};
use paxos_actors::http::{JsonBody, Routes, answer};
use paxos_core::ElectionPolicy;
use serde::Serialize;
use utoipa::OpenApi;

use crate::cli::output::announce;
use crate::local_cluster::action::DemoAction;

/// The start of a line on stdout with which a node asks the demo for a [`DemoAction`].
pub const REQUEST: &str = "demo ";

/// The election policy of the node in this process.
pub static POLICY: OnceLock<ElectionPolicy> = OnceLock::new();

/// The paths and their description.
pub const ROUTES: Routes =
    Routes { add, openapi: Paths::openapi, page: Some(include_str!("page.js")) };

#[derive(OpenApi)]
#[openapi(paths(show, act))]
struct Paths;

fn add(config: &mut ServiceConfig) {
    config.route("/v1/demo", get().to(show)).route("/v1/demo", post().to(act));
}

#[derive(Serialize)]
struct DemoState {
    policy: &'static str,
    full_name: &'static str,
}

/// The election policy of the demo.
#[utoipa::path(get, path = "/v1/demo", responses((status = 200)))]
async fn show() -> HttpResponse {
    let policy = POLICY.get().copied().unwrap_or_default();
    answer(DemoState { policy: policy.name(), full_name: policy.full_name() })
}

/// Asks the demo for a fault or a repair. It happens soon after the answer.
#[utoipa::path(post, path = "/v1/demo", request_body = DemoAction, responses((status = 200)))]
async fn act(action: JsonBody<DemoAction>) -> HttpResponse {
    let text = serde_json::to_string(&action.0).expect("an action is plain data");
    announce(format!("{REQUEST}{text}\n"));
    answer(action.0)
}
