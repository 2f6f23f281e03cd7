//! The paths that the counter adds to the HTTP server of a node.

use actix_web::HttpResponse;
use actix_web::web::{Path, ServiceConfig, delete, get, post, put};
use load::demo::is_node_of_demo;
use paxos_actors::client::{Read, ReadLevel};
use paxos_actors::http::{Arguments, HttpCallerOf, HttpError, Routes, answer, answer_from};
use paxos_actors::{ActorMessage, ClientOf};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use counter::machine::{NAME_MAX, PAGE_MAX, check_name};
use counter::{CounterError, CounterService, calls};

use crate::commands::demo;
use crate::commands::named::NamedCounter;

/// The paths and their description.
pub const ROUTES: Routes =
    Routes { add, openapi: Paths::openapi, page: Some(include_str!("page.js")) };

#[derive(OpenApi)]
#[openapi(paths(list, show, set, remove, incr))]
struct Paths;

fn add(config: &mut ServiceConfig) {
    config
        .route("/v1/counters", get().to(list))
        .route("/v1/counters/{name}", get().to(show))
        .route("/v1/counters/{name}", put().to(set))
        .route("/v1/counters/{name}", delete().to(remove))
        .route("/v1/counters/{name}/incr", post().to(incr));
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Incr {
    /// The amount to add. Default: 1.
    #[serde(default = "one")]
    by: u64,
}

fn one() -> u64 {
    1
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Set {
    value: u64,
    /// Set the counter only if it has this value.
    if_value: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Show {
    /// linearizable (default), lease or stale
    #[serde(default)]
    #[param(value_type = Option<String>)]
    read: ReadLevel,
    /// Send the value now and after each change, as server-sent events.
    #[serde(default)]
    #[param(required = false)]
    follow: bool,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct List {
    /// linearizable (default), lease or stale
    #[serde(default)]
    #[param(value_type = Option<String>)]
    read: ReadLevel,
    /// Only counters with greater names.
    after: Option<String>,
    /// Only counters with names that begin with this text.
    prefix: Option<String>,
    /// At most this many. Default and maximum: 1,000.
    limit: Option<usize>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Remove {
    /// Delete the counter only if it has this value.
    if_value: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = CounterPage)]
struct Page<'a> {
    counters: Vec<NamedCounter<'a>>,
    /// Whether counters with greater names exist.
    more: bool,
}

/// Adds to a counter.
#[utoipa::path(
    post,
    path = "/v1/counters/{name}/incr",
    tag = "counters",
    params(("name" = String, Path)),
    request_body = Incr,
    responses((status = 200, body = NamedCounter), (status = 409, description = "overflow"))
)]
async fn incr(
    caller: HttpCallerOf<CounterService>,
    name: Path<String>,
    body: Arguments<Incr>,
) -> Result<HttpResponse, HttpError> {
    change(&caller, &name, calls::Incr { name: name.clone(), by: body.by }).await
}

/// Sets a counter.
#[utoipa::path(
    put,
    path = "/v1/counters/{name}",
    tag = "counters",
    params(("name" = String, Path)),
    request_body = Set,
    responses((status = 200, body = NamedCounter), (status = 409, description = "another value"))
)]
async fn set(
    caller: HttpCallerOf<CounterService>,
    name: Path<String>,
    body: Arguments<Set>,
) -> Result<HttpResponse, HttpError> {
    let Set { value, if_value } = body.into_inner();
    change(&caller, &name, calls::Set { name: name.clone(), value, if_value }).await
}

/// Deletes a counter. The answer has its last value.
#[utoipa::path(
    delete,
    path = "/v1/counters/{name}",
    tag = "counters",
    params(("name" = String, Path), Remove),
    responses((status = 200, body = NamedCounter), (status = 409, description = "another value"))
)]
async fn remove(
    caller: HttpCallerOf<CounterService>,
    name: Path<String>,
    arguments: Arguments<Remove>,
) -> Result<HttpResponse, HttpError> {
    let command = calls::Delete { name: name.clone(), if_value: arguments.if_value };
    change(&caller, &name, command).await
}

async fn change(
    caller: &HttpCallerOf<CounterService>,
    name: &str,
    command: impl ActorMessage<CounterService, Output = Result<u64, CounterError>>,
) -> Result<HttpResponse, HttpError> {
    if name == demo::COUNTER && is_node_of_demo() {
        let why = "the demo checks at its end that only its own clients have changed this counter";
        return Err(HttpError::rejected(&format!("{why}: choose another name")));
    }
    match caller.send(command).await? {
        Ok(value) => Ok(answer(NamedCounter { name, value })),
        Err(error @ CounterError::Name(_)) => Err(HttpError::invalid(error.to_string())),
        Err(error) => Err(HttpError::rejected(&error)),
    }
}

/// One counter. With `?follow`, a stream of its values.
#[utoipa::path(
    get,
    path = "/v1/counters/{name}",
    tag = "counters",
    params(("name" = String, Path), Show),
    responses((status = 200, body = NamedCounter))
)]
async fn show(
    caller: HttpCallerOf<CounterService>,
    name: Path<String>,
    query: Arguments<Show>,
) -> Result<HttpResponse, HttpError> {
    let name = name.into_inner();
    check_name(&name).map_err(|error| HttpError::invalid(error.to_string()))?;
    let level = query.read;
    if !query.follow {
        let read = caller.fetch(calls::Get { name: name.clone() }, level).await?;
        let answer = NamedCounter { name: &name, value: read.answer };
        let source = read.source;
        return Ok(answer_from(source, answer));
    }
    #[derive(Serialize)]
    struct Value {
        value: u64,
    }
    let topic = CounterService::CHANGED.filter(&name);
    let current = async move |client: &ClientOf<CounterService>| {
        let value = client.fetch(calls::Get { name: name.clone() }, level).await?;
        Ok(value.with(Value { value: value.answer }))
    };
    caller.follow(topic, current, |value| Value { value })
}

/// Up to 1,000 counters, in the order of their names.
#[utoipa::path(
    get,
    path = "/v1/counters",
    tag = "counters",
    params(List),
    responses((status = 200, body = Page))
)]
async fn list(
    caller: HttpCallerOf<CounterService>,
    query: Arguments<List>,
) -> Result<HttpResponse, HttpError> {
    let prefix = query.prefix.as_deref().unwrap_or_default();
    let after = query.after.clone().max(last_name_before(prefix));
    let limit = query.limit.unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let Read { answer: mut page, source } = caller.fetch(calls::List { after }, query.read).await?;
    if page.len() == limit
        && limit == PAGE_MAX
        && let Some((last, _)) = page.last()
    {
        let next = calls::List { after: Some(last.clone()) };
        page.extend(caller.fetch(next, query.read).await?.answer);
    }
    page.retain(|(name, _)| name.starts_with(prefix));
    let more = page.len() > limit;
    page.truncate(limit);
    let counters = page.iter().map(|(name, value)| NamedCounter { name, value: *value }).collect();
    Ok(answer_from(source, Page { counters, more }))
}

/// A text that sorts before this prefix, and not before any name that sorts before the prefix.
fn last_name_before(prefix: &str) -> Option<String> {
    let mut name = prefix.to_owned();
    let last = name.pop()?;
    if let Some(previous) = ('\0'..last).next_back() {
        name.push(previous);
        name.extend([char::MAX; NAME_MAX / 4]);
    }
    Some(name)
}
