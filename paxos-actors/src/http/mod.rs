//! HTTP and JSON for any state machine, so that `curl` and every programming language can use a
//! node.
//!
//! The server runs on threads of its own and uses the node as any other client does, so it delays
//! neither consensus nor the state machine. [`HttpCallerOf`] gives handlers the same access: a
//! service adds paths with [`NodeBuilder::route`](crate::NodeBuilder::route) or [`Routes`].
//!
//! | request | answer |
//! |---|---|
//! | `POST /v1/command/NAME` with the arguments of a method | `{"v":1,"result":..}` |
//! | `GET` or `POST /v1/query/NAME` | the same, with `read` and `slot` |
//! | `POST /v1/command` with a command | `{"v":1,"reply":..}` |
//! | `POST /v1/query` with a query | `{"v":1,"answer":..,"read":"linearizable","slot":..}` |
//! | `GET /v1/status`, with `?follow` as a stream | the leader and the state of every node |
//! | `GET /` | a page that shows the same, and what the service adds to it |
//! | `GET /v1/openapi.json` | a description of all paths (OpenAPI) |
//! | `GET /metrics` | the figures of the node, for Prometheus |
//! | `GET /livez` | 200 unless a restart would help |
//! | `GET /readyz` | 200 unless this node cannot serve |
//!
//! Commands, queries and their results have the form that `serde` gives them.
//! For a service without the macro, `schemas` on the builder of a node describes that form in
//! OpenAPI, and `event_type` lets `/v1/events` send compact events as JSON. [`Routes`] adds paths
//! with their OpenAPI types, and a script for the page.
//!
//! # Headers
//!
//! A header that changes the meaning of a request is obeyed, or refused by its name before anything
//! runs. The server checks each path that has an OpenAPI description or uses [`Arguments`]. If a
//! handler evaluates such a header itself, list it in the description.
//!
//! | header | `GET`, `HEAD` | other methods |
//! |---|---|---|
//! | `If-Match` with entity tags | 412 | 412 |
//! | `If-Match: *` | the usual answer | 412 |
//! | `If-None-Match` with entity tags | the usual answer | runs, because no tag matches |
//! | `If-None-Match: *` | 304 instead of 200 | 412 |
//! | `If-Modified-Since`, `If-Range`, `Range` | the whole answer | no effect, as in RFC 9110 |
//! | `If-Unmodified-Since`, `If`, any other `If-` header | the usual answer | 412 |
//! | `Content-Range` | no effect | 400 |
//! | `X-Idempotency-Key` and similar names, without `Idempotency-Key` | no effect | 400 |
//! | `X-HTTP-Method-Override` and similar names, with another method | 400 | 400 |
//! | `Expect`, except `100-continue` | 417 | 417 |
//!
//! A JSON body with a `Content-Encoding` gets 415. Two different values of `Idempotency-Key` or
//! `Last-Event-ID` get 400. Every answer has `Cache-Control: no-store`, unless its route sets
//! `Cache-Control` or `Expires`.
//!
//! # Access
//!
//! On a loopback address, the user that runs the node may call. Other callers need the token in
//! the file `http-token` in the folder of the node, and so does that user once the file exists. On
//! any other address the server speaks only TLS, with the certificate of the node, and requires a
//! client certificate of the cluster or that token. The two probes need neither. `access.rs` has
//! the rules for browsers. For a proxy, see
//! [`NodeSettings::http_public_url`]. A program can also
//! [authenticate](crate::NodeBuilder::authenticate) users of its own.
//!
//! Give all nodes the same function for users, and the same choice of routes, because a caller can
//! ask any node. The name of a user has 1 to 128 bytes and no control characters; otherwise the
//! request gets 403. With `authenticate_with`, each request and each second of a stream costs the
//! queries of that function, also with a wrong token. A stale read is cheaper, but can miss a new
//! token or a revocation.
//!
//! A 401 offers `Basic` and `Bearer` if the node has a token, or if the program reads the header
//! `Authorization` itself. It offers `Bearer` if the program has asked for `bearer_token`, and
//! otherwise `Other`. A route can set `WWW-Authenticate` itself.
//!
//! # Limits
//!
//! `docs/reference/http.md` has the limits of bodies, connections and streams. Calls also have the
//! limits of every client: a busy node answers 429.

mod access;
pub(crate) mod arguments;
mod attempt;
mod authenticate;
mod body;
mod caller;
mod caller_of;
mod connections;
mod error;
pub(crate) mod event_id;
mod event_route;
mod events;
mod headers;
mod input;
pub(crate) mod json;
mod listener;
mod live;
pub(crate) mod login;
mod long_integers;
pub(crate) mod method_call;
mod method_routes;
mod method_schemas;
mod methods;
mod openapi;
mod page;
mod proxy;
mod request_keys;
mod response_headers;
mod result_memory;
mod route_closure;
mod routes;
mod server_event;
mod service_calls;
mod service_schemas;
mod socket_owner;
mod state;
mod stream_quota;
mod system;
pub(crate) mod token;
pub(crate) mod versioned;
mod waiting;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::body::BoxBody;
use actix_web::dev::{ServerHandle, ServiceRequest, ServiceResponse};
use actix_web::http::{ConnectionType, StatusCode};
use actix_web::middleware::{Next, from_fn};
use actix_web::{App, HttpMessage};
use parking_lot::Mutex;
use paxos_net::internal::HttpsCertificate;
use paxos_net::{Client, ClientConfig, Credentials};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Semaphore, watch};
use utoipa::openapi::OpenApi;

pub(crate) use access::names_this_host;
#[doc(no_inline)]
pub use actix_web::http::Method;
pub use actix_web::web;
pub use arguments::Arguments;
pub(crate) use authenticate::Authenticate;
pub use authenticate::LoginResult;
pub use caller::{HttpCaller, ReadParameter};
pub use caller_of::HttpCallerOf;
pub use error::HttpError;
pub use json::{JsonBody, answer, answer_from};
pub(crate) use login::GenericRoutes;
pub use login::HttpLogin;
pub(crate) use route_closure::RouteClosure;
pub use route_closure::{RouteInput, RouteOutput};
pub use server_event::ServerEvent;
pub(crate) use service_schemas::ServiceSchemas;
pub(crate) use versioned::Versioned;

use crate::config::settings::NodeSettings;
use crate::config::start_error::StartError;
use crate::monitor::NodeMonitor;
use crate::runtime::router::SharedRouter;
use access::HttpAccess;
use attempt::AnswerCheck;
use connections::{HttpConnection, HttpConnections};
use methods::PathMethods;
use openapi::Description;
use page::PageFiles;
use result_memory::{RESULTS_MAX, ResultMemory};
pub(crate) use service_calls::ServiceCalls;
use state::{LiveStatus, ServerState};
use stream_quota::StreamQuota;
pub(crate) use waiting::WaitingServer;

/// What a service adds to the HTTP server of its nodes.
#[derive(Clone, Copy, Debug)]
pub struct Routes {
    /// Adds the paths.
    pub add: fn(&mut web::ServiceConfig),
    /// Describes them for `GET /v1/openapi.json`. On a described path, the server refuses a header
    /// that it cannot obey, such as `If-Match`, unless the description lists it as a parameter.
    pub openapi: fn() -> OpenApi,
    /// A JavaScript module that adds to the page at `/`. It imports the functions that it needs
    /// from `/page/0.js`.
    pub page: Option<&'static str>,
}

impl Routes {
    /// No additional paths or scripts.
    pub const NONE: Routes = Routes { add: |_| (), openapi: OpenApi::default, page: None };
}

/// Maximum size of a request body in bytes. In JSON, a command of the maximum size can be larger.
#[doc(hidden)]
pub const BODY_MAX: usize = 4 << 20;

/// Maximum total size in bytes of all bodies over 8 KiB. Further ones are refused with 429.
pub(crate) const BODIES_MAX: usize = 64 << 20;

/// Time limit for the body of a request.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for the head of a request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of connections. Beyond 7/8 of it, the server closes those that have waited
/// longest for their clients. Requests beyond 3/4 of it are refused with 429, except for probes.
///
/// Connections never use more than half of the files that the process may open. A node stops if its
/// log cannot open a file.
pub(crate) const CONNECTIONS_MAX: usize = 8192;

/// Maximum number of event streams. Further ones are refused with 429. Streams never use more than
/// half of the connections. One authenticated user may have a quarter of the streams.
pub(crate) const STREAMS_MAX: usize = 4096;

/// The identity under which a program authenticates callers: that of its other calls.
const LOGIN_IDENTITY: &str = "app";

/// What a caller without credentials gets instead of the reason.
const PROBE_FAILED: &str = "the probe has failed";

/// Time limit for clients with open connections to send a last request to a stopping node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The HTTP server of a node.
pub(crate) struct Server {
    address: SocketAddr,
    /// A copy of the socket on which it accepts, until it stops.
    socket: Option<TcpListener>,
    handle: ServerHandle,
    connections: Arc<HttpConnections>,
    shared: Arc<ServerState>,
    https: Option<Arc<HttpsCertificate>>,
}

/// What a server needs to start.
pub(crate) struct ServerConfig<'a> {
    pub(crate) address: SocketAddr,
    /// A socket that listens there already.
    pub(crate) socket: Option<TcpListener>,
    pub(crate) service: ServiceCalls,
    pub(crate) routes: &'a [Routes],
    pub(crate) route_closures: &'a [RouteClosure],
    pub(crate) authenticate: Option<&'a Authenticate>,
    /// The folder of the node.
    pub(crate) folder: &'a Path,
    pub(crate) settings: &'a NodeSettings,
    pub(crate) credentials: &'a Credentials,
}

impl ServerConfig<'_> {
    /// The rules of the server, and its certificate if it uses TLS.
    fn access(&self) -> Result<(HttpAccess, Option<Arc<HttpsCertificate>>), StartError> {
        crate::config::listen_address::check_http(self.address)?;
        let access =
            HttpAccess::new(self.address, self.folder, self.settings, self.authenticate.cloned());
        let access = access.map_err(|error| self.failed(error))?;
        // Probes need no certificate, so `HttpAccess` decides, not the handshake.
        let certificate = || HttpsCertificate::new(self.credentials, true);
        let https = (!access.is_local()).then(certificate).transpose();
        Ok((access, https.map_err(|error| self.failed(error))?))
    }

    fn listen(&self) -> Result<TcpListener, StartError> {
        let socket = match &self.socket {
            Some(socket) => socket.try_clone(),
            None => listener::bind(self.address),
        };
        socket.map_err(|error| self.failed(error))
    }

    fn failed(&self, error: impl ToString) -> StartError {
        StartError::Http { address: self.address, reason: error.to_string() }
    }
}

impl Server {
    /// Starts the server of a node.
    pub(crate) fn start(
        config: ServerConfig<'_>,
        router: SharedRouter,
        client: &Client,
        monitor: Arc<NodeMonitor>,
    ) -> Result<Self, StartError> {
        let ServerConfig { address, settings, .. } = config;
        let service = config.service.clone();
        let routes = config.routes.to_vec();
        let route_closures = config.route_closures.to_vec();
        let connections = connections_max();
        let (access, https) = config.access()?;
        let page = PageFiles::new(service.name, router.me.0, access.page_token(), &routes);
        let client = client.clone().with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        let shared = Arc::new(ServerState {
            node: router.me,
            cluster: config.credentials.identity().cluster,
            client: client.with_identity(login::ANONYMOUS),
            login_client: client.with_identity(LOGIN_IDENTITY),
            named_clients: Mutex::default(),
            access,
            monitor,
            router,
            live_for_admins: LiveStatus::default(),
            live: LiveStatus::default(),
            streams: Arc::new(StreamQuota::new(STREAMS_MAX.min(connections / 2))),
            results: ResultMemory::new(RESULTS_MAX),
            body_memory: Semaphore::new(BODIES_MAX),
            cut_off: watch::Sender::default(),
            has_timed_out: AtomicBool::new(false),
            stopping: watch::Sender::default(),
        });
        let data = web::Data::from(shared.clone());
        let page = web::Data::new(page);
        let targets = route_closures.iter().filter_map(|route| route.target.clone());
        let description = self::routes::describe(&service, &routes, targets.clone());
        let all_targets = targets.clone().chain(method_routes::targets(&service));
        let paths = web::Data::new(PathMethods::of(&description).with(all_targets));
        let public_url = settings.http_public_url.as_ref();
        let description =
            web::Data::new(Description::new(&description, targets, &service, public_url));
        let app = move || {
            let add = |config: &mut web::ServiceConfig| {
                for routes in &routes {
                    (routes.add)(config);
                }
                for route in &route_closures {
                    (route.add)(config);
                }
            };
            App::new()
                .app_data(data.clone())
                .app_data(page.clone())
                .app_data(description.clone())
                .app_data(paths.clone())
                .app_data(web::Data::new(service.clone()))
                .configure(json::configure)
                .wrap(from_fn(admit))
                .wrap(data.access.proxy.cors())
                .wrap(from_fn(response_headers::complete))
                .configure(|config| routes::add(config, &service))
                .configure(add)
                .configure(|config| routes::add_last(config, &service))
                .default_service(web::to(methods::unknown))
        };
        let bound = config.listen()?;
        let socket = Some(bound.try_clone().map_err(|error| config.failed(error))?);
        let address = bound.local_addr().unwrap_or(address);
        let connections = HttpConnections::new(connections);
        let server = listener::serve(bound, https.clone(), connections.clone(), app);
        let server = server.map_err(|error| config.failed(error))?;
        let handle = server.handle();
        actix_rt::spawn(server);
        shared.router.spawn_task("HTTP server", state::run_upkeep(Arc::downgrade(&shared)));
        Ok(Server { address, socket, handle, connections, shared, https })
    }

    /// The address on which the server listens.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Keeps the port open after the server has stopped. Connections then wait for the next one.
    pub(crate) fn keep_socket(&mut self) -> Option<TcpListener> {
        self.socket.take()
    }

    /// Its certificate, if it uses TLS.
    pub(crate) fn certificate(&self) -> Option<Arc<HttpsCertificate>> {
        self.https.clone()
    }

    /// Whether only programs of this host can connect.
    pub(crate) fn is_local(&self) -> bool {
        self.shared.access.is_local()
    }

    /// The URL of the server. If it listens on all interfaces, the URL contains `host`.
    pub(crate) fn url(&self, host: &str) -> String {
        let scheme = if self.is_local() { "http" } else { "https" };
        if self.address.ip().is_unspecified() {
            format!("{scheme}://{host}:{}", self.address.port())
        } else {
            format!("{scheme}://{}", self.address)
        }
    }

    /// Answers with `Connection: close` from now on, and waits for the connections in use.
    pub(crate) async fn drain(&self) {
        self.connections.drain(DRAIN_TIMEOUT).await;
    }

    /// Completes the requests in progress, and ends event streams.
    pub(crate) async fn stop(mut self) {
        self.socket = None;
        self.shared.stopping.send_replace(true);
        self.handle.stop(true).await;
        self.shared.close_sessions().await;
    }

    /// Closes all connections at once. The sessions of their callers expire by themselves.
    pub(crate) async fn abort(mut self) {
        self.socket = None;
        self.shared.stopping.send_replace(true);
        self.handle.stop(false).await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The call sends the command. Its future would only wait for the result.
        drop(self.handle.stop(false));
    }
}

/// Checks a request, receives its body, passes it to its handler, and counts the answer.
async fn admit(
    server: web::Data<ServerState>,
    paths: web::Data<PathMethods>,
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    if let Some(redirect) = server.access.proxy.strip_path(&mut request) {
        let unread = request.take_payload();
        return Ok(body::close_after(request.into_response(redirect), unread));
    }
    let is_head = paths.redirect_head(&mut request);
    let connection = request.conn_data::<HttpConnection>().expect("the listener adds it").clone();
    let is_probe = access::is_probe(&request);
    let mut response = match server.access.check(&request, Some(&server.login_client)).await {
        Ok(()) => match body::receive(&mut request, &server.body_memory).await {
            Ok(_memory) => match connection.begin_request(is_probe) {
                Some(busy) => {
                    body::keep_while_streaming(call(&server, &paths, request, next).await?, busy)
                }
                None => body::refuse(request, HttpError::busy("too many requests are in progress")),
            },
            Err(error) => body::refuse(request, error),
        },
        Err(_) if is_probe => {
            let _busy = connection.begin_request(is_probe);
            answer_anonymous_probe(request, next).await?
        }
        Err(error) => body::refuse(request, error),
    };
    response = server.results.admit_answer(response, &connection);
    if connection.should_close() {
        response.response_mut().head_mut().set_connection_type(ConnectionType::Close);
    }
    if is_head {
        response = methods::without_stream(response);
    }
    caller::mark_if_replayed(&mut response);
    server.monitor.count_response(response.status().as_str());
    // A command that times out while it opens its session gets status 429.
    if matches!(response.status(), StatusCode::GATEWAY_TIMEOUT | StatusCode::TOO_MANY_REQUESTS) {
        server.has_timed_out.store(true, Ordering::Relaxed);
    }
    Ok(response)
}

async fn call(
    server: &ServerState,
    paths: &PathMethods,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let check = AnswerCheck::of(request.request(), server);
    let response = match paths.own_headers(request.request()) {
        Some(own) => headers::call_checked(request, &own, next).await,
        None => next.call(request).await,
    };
    let answer = match response {
        Ok(response) => Ok(events::unless_denied(response).await),
        failed => failed,
    };
    let answer = match check {
        Some(check) => Box::pin(check.apply(answer)).await,
        None => answer,
    };
    answer.map(|response| name_stuck_call(server, response))
}

/// While the service is stuck, a call only waits until its timeout. Its error would otherwise
/// advise a repeat, or fewer requests.
fn name_stuck_call(server: &ServerState, response: ServiceResponse) -> ServiceResponse {
    let error = response.response().error().and_then(|error| error.as_error::<HttpError>());
    if let Some(error) = error.filter(|error| error.is_timeout()).cloned()
        && let Some(call) = server.router.upkeep.stuck_call()
    {
        return response.error_response(error.caused_by(&call));
    }
    response
}

/// A caller without credentials gets no reason, no memory for a body, and no lasting connection.
async fn answer_anonymous_probe(
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    let unread = request.take_payload();
    let mut response = next.call(request).await?;
    if !response.status().is_success() {
        response = response.error_response(HttpError::unavailable(PROBE_FAILED));
    }
    Ok(body::close_after(response, unread))
}

/// [`CONNECTIONS_MAX`], or fewer if the process may open few files.
fn connections_max() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = (files / 2).min(CONNECTIONS_MAX as u64) as usize;
    if connections < CONNECTIONS_MAX {
        tracing::info!(files, connections, "the limit of open files restricts HTTP connections");
    }
    connections
}
