//! The paths that every service has.

use actix_web::HttpResponse;
use actix_web::http::Method;
use actix_web::web::{Data, Json, ServiceConfig, get, post};
use paxos_net::Severity;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::openapi::{Info, OpenApi};
use utoipa::{OpenApi as _, ToSchema};

use super::arguments::parameters;
use super::event_route;
use super::login::{GenericCaller, NoUser};
use super::method_routes;
use super::openapi::Description;
use super::service_calls::{Answer, Reply, ServiceCalls};
use super::{HttpCaller, HttpError, ReadParameter, Routes, ServerState, Versioned, live, page};

#[derive(Deserialize)]
struct NoArguments {}

#[derive(Serialize, ToSchema)]
pub(super) struct Health {
    /// `ok`
    status: &'static str,
}

impl Health {
    pub(super) const OK: Health = Health { status: "ok" };
}

/// The description of the paths that every service has.
#[derive(utoipa::OpenApi)]
#[openapi(paths(live::status, metrics, livez, readyz))]
struct CommonPaths;

#[derive(utoipa::OpenApi)]
#[openapi(paths(command, query))]
struct GenericPaths;

#[derive(utoipa::OpenApi)]
#[openapi(paths(event_route::events))]
struct EventPaths;

/// The description of all paths of the service. `added` are its own, and `targets` those of its
/// own without a description.
pub(super) fn describe(
    service: &ServiceCalls,
    added: &[Routes],
    mut targets: impl Iterator<Item = (Method, String)>,
) -> OpenApi {
    let mut description = CommonPaths::openapi();
    if service.has_generic_routes() {
        description.merge(GenericPaths::openapi());
    }
    for routes in added {
        description.merge((routes.openapi)());
    }
    let has_own_events = targets.any(|target| target == (Method::GET, event_route::PATH.into()));
    if service.has_generic_routes() && !has_own_events {
        description.merge(EventPaths::openapi());
    }
    description.info = Info::new(service.name.to_owned(), service.version.to_string());
    description
}

pub(super) fn add(config: &mut ServiceConfig, service: &ServiceCalls) {
    if service.has_generic_routes() {
        config.app_data(service.generic_routes);
        config.route("/v1/command", post().to(command)).route("/v1/query", post().to(query));
    }
    config
        .route("/v1/status", get().to(live::status))
        .route("/", get().to(page::html))
        .route("/page/{number}.js", get().to(page::script))
        .route("/v1/openapi.json", get().to(openapi))
        .route("/metrics", get().to(metrics))
        .route("/livez", get().to(livez))
        .route("/readyz", get().to(readyz));
}

/// Adds what must follow the routes of the program, because a released one may have the same path.
pub(super) fn add_last(config: &mut ServiceConfig, service: &ServiceCalls) {
    if service.has_generic_routes() {
        config.app_data(Data::new(service.event_types.clone()));
        config.route(event_route::PATH, get().to(event_route::events));
    }
    if let Some(actor) = service.actor {
        if service.has_generic_routes() {
            method_routes::add_named(config, actor);
        }
        method_routes::add_own(config, actor);
    }
}

/// Runs a command once.
#[utoipa::path(
    post,
    path = "/v1/command",
    tag = "node",
    request_body(content = Value, description = "the command, in the JSON form of its type"),
    responses((status = 200, body = Reply<Value>))
)]
async fn command(
    _: GenericCaller,
    caller: HttpCaller,
    service: Data<ServiceCalls>,
) -> Result<HttpResponse, HttpError> {
    parameters::<NoArguments>(&caller.request)?;
    (service.command)(caller, None).await
}

/// Runs a query.
#[utoipa::path(
    post,
    path = "/v1/query",
    tag = "node",
    request_body(content = Value, description = "the query, in the JSON form of its type"),
    params(("read" = Option<String>, Query, description = "linearizable, lease or stale")),
    responses((status = 200, body = Answer<Value>))
)]
async fn query(
    _: GenericCaller,
    caller: HttpCaller,
    service: Data<ServiceCalls>,
) -> Result<HttpResponse, HttpError> {
    let ReadParameter { read } = parameters(&caller.request)?;
    (service.query)(caller, None, read).await
}

async fn openapi(description: Data<Description>) -> Json<Data<Description>> {
    Json(description)
}

/// The figures of the node, in the text format of Prometheus.
#[utoipa::path(get, path = "/metrics", tag = "node", responses((status = 200, body = String)))]
async fn metrics(_: NoUser, caller: HttpCaller) -> Result<HttpResponse, HttpError> {
    let text = caller.server().monitor.metrics_for(caller.identity()).await;
    let text = text.map_err(|finding| HttpError::unavailable(finding.text))?;
    Ok(HttpResponse::Ok().content_type("text/plain; version=0.0.4").body(text))
}

/// Answers 200 unless a restart of the node would help.
#[utoipa::path(get, path = "/livez", tag = "node", responses((status = 200, body = Health)))]
async fn livez(server: Data<ServerState>) -> Result<Json<Versioned<Health>>, HttpError> {
    server.probe(Severity::Stuck).await?;
    Ok(Json(Versioned::of(Health::OK)))
}

/// Answers 200 unless this node cannot serve.
#[utoipa::path(get, path = "/readyz", tag = "node", responses((status = 200, body = Health)))]
async fn readyz(server: Data<ServerState>) -> Result<Json<Versioned<Health>>, HttpError> {
    server.probe(Severity::Unready).await?;
    Ok(Json(Versioned::of(Health::OK)))
}
