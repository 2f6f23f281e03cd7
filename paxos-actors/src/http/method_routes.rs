//! The paths of the methods of an actor.

use actix_web::http::Method;
use actix_web::web::{self, Data, Path, ServiceConfig, get, post};
use actix_web::{HttpRequest, HttpResponse};
use paxos_core::ReadLevel;
use paxos_core::internal::{ActorMethod, ActorTable, MethodKind};
use serde::Deserialize;

use super::arguments::{check_url, invalid, json_of_arguments, url_parameters};
use super::input::InputTree;
use super::login::GenericCaller;
use super::method_call::MethodCall;
use super::service_calls::ServiceCalls;
use super::{HttpCaller, HttpError};

/// The path of a method that every actor has.
pub(super) fn path_of(method: &ActorMethod) -> String {
    format!("/v1/{}/{}", method.kind.name(), method.name)
}

/// The HTTP method and the path from the option `http`.
fn own_target(method: &ActorMethod) -> Option<(Method, &'static str)> {
    let (verb, path) = method.route?;
    Some((verb.parse().expect("the macro has checked it"), path))
}

/// The HTTP methods and paths of all methods of an actor.
pub(super) fn targets(service: &ServiceCalls) -> Vec<(Method, String)> {
    let mut targets = Vec::new();
    for method in service.actor.into_iter().flat_map(ActorTable::public_methods) {
        targets.extend(own_target(method).map(|(verb, path)| (verb, path.into())));
        if service.has_generic_routes() {
            targets.push((Method::POST, path_of(method)));
            if method.kind == MethodKind::Query {
                targets.push((Method::GET, path_of(method)));
            }
        }
    }
    targets
}

/// Adds `/v1/command/NAME` and `/v1/query/NAME`. They follow the routes of the program, which may
/// have used such a path before its service became an actor.
pub(super) fn add_named(config: &mut ServiceConfig, actor: &'static ActorTable) {
    let named = |kind| {
        move |_: GenericCaller,
              caller: HttpCaller,
              service: Data<ServiceCalls>,
              name: Path<String>| {
            async move {
                let method = find(&service, kind, &name)?;
                call(&service, method, caller, &[]).await
            }
        }
    };
    config
        // By this, the middleware knows which paths only read.
        .app_data(actor)
        .route("/v1/command/{name}", post().to(named(MethodKind::Command)))
        .route("/v1/query/{name}", post().to(named(MethodKind::Query)))
        .route("/v1/query/{name}", get().to(named(MethodKind::Query)));
}

/// Adds the paths from the option `http`. The author has chosen them, so they count as routes of
/// the program: only the access rule of the method keeps users out.
pub(super) fn add_own(config: &mut ServiceConfig, actor: &'static ActorTable) {
    let routes = actor.methods.iter().filter_map(|method| Some((own_target(method)?, method)));
    let mut routes: Vec<_> = routes.collect();
    // Otherwise `/accounts/{name}` would also take the requests for `/accounts/largest`.
    routes.sort_by_key(|((_, path), _)| path.matches('{').count());
    for ((verb, path), method) in routes {
        let handler = move |caller, service: Data<ServiceCalls>, in_path: Path<Vec<String>>| {
            let in_path = in_path.into_inner();
            async move { call(&service, method, caller, &in_path).await }
        };
        config.route(path, web::method(verb).to(handler));
    }
}

fn find(
    service: &ServiceCalls,
    kind: MethodKind,
    name: &str,
) -> Result<&'static ActorMethod, HttpError> {
    let actor = service.actor.expect("only an actor has these paths");
    actor.method(kind, name).ok_or_else(|| {
        let text = match actor.public_methods().find(|method| method.name == name) {
            Some(method) => {
                format!("`{name}` is a {}: use {}", method.kind.name(), path_of(method))
            }
            None => format!(
                "this node has no {} `{name}`: /v1/openapi.json lists its methods. During an \
                 upgrade, another node may have it",
                kind.name()
            ),
        };
        HttpError::not_found(text).with_code("unknown_method")
    })
}

async fn call(
    service: &ServiceCalls,
    method: &'static ActorMethod,
    caller: HttpCaller,
    in_path: &[String],
) -> Result<HttpResponse, HttpError> {
    let (call, level) = read_request(method, &caller.request, in_path)?;
    match method.kind {
        MethodKind::Command => (service.command)(caller, Some(call)).await,
        MethodKind::Query => (service.query)(caller, Some(call), level).await,
    }
}

/// `in_path` has the decoded values of the placeholders in the path.
fn read_request(
    method: &'static ActorMethod,
    request: &HttpRequest,
    in_path: &[String],
) -> Result<(MethodCall, ReadLevel), HttpError> {
    check_url(request)?;
    let mut call = MethodCall::of_json(method, &json_of_arguments(request)?)?;
    for ((name, _), text) in request.match_info().iter().zip(in_path) {
        call.add_text(name, text)?;
    }
    let mut level = None;
    for (name, text) in url_parameters(request) {
        if name != "read" || method.kind != MethodKind::Query {
            call.add_text(&name, &text)?;
        } else if level.replace(text).is_some() {
            return Err(invalid("query", "duplicate field `read`"));
        }
    }
    let level = level.map(|text| ReadLevel::deserialize(InputTree::Text(text.into_owned())));
    let level = level.transpose().map_err(|error| invalid("query", &format!("read: {error}")))?;
    Ok((call, level.unwrap_or_default()))
}
