//! Accepts the connections of the server. This joins the same parts as `HttpServer` of actix-web,
//! which can neither close a connection nor see it before its TLS handshake has ended.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_http::HttpService;
use actix_server::Server;
use actix_service::{IntoServiceFactory, ServiceFactoryExt, apply_fn_factory, map_config};
use actix_web::App;
use actix_web::body::MessageBody;
use actix_web::dev::{
    AppConfig, Extensions, Service, ServiceFactory, ServiceRequest, ServiceResponse,
};
use paxos_net::internal::{HttpsCertificate, retry_while_in_use};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpStream;

use super::connections::{HttpConnection, HttpConnections};
use super::socket_owner::SocketOwner;
use super::{CONNECTIONS_MAX, HEAD_TIMEOUT, access};
use crate::runtime::service::panics;

/// The number of threads that serve requests.
const THREADS: usize = 2;

/// Maximum number of connections that the system holds until the server accepts them.
const BACKLOG: i32 = 1024;

/// Time limit for a client to close its side of a connection.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for the requests in progress when the server stops, in seconds.
const SHUTDOWN_TIMEOUT_S: u64 = 1;

tokio::task_local! {
    static CONNECTION: HttpConnection;
}

/// The thread that watches a slow start calls this too, and has no runtime.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    retry_while_in_use(|| {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    })
}

/// A server for an app. Each request has its [`HttpConnection`] in its connection data.
pub(super) fn serve<T, B>(
    listener: TcpListener,
    https: Option<Arc<HttpsCertificate>>,
    connections: Arc<HttpConnections>,
    app: impl Fn() -> App<T> + Clone + Send + 'static,
) -> io::Result<Server>
where
    T: ServiceFactory<
            ServiceRequest,
            Config = (),
            Response = ServiceResponse<B>,
            Error = actix_web::Error,
            InitError = (),
        > + 'static,
    B: MessageBody + 'static,
{
    let address = listener.local_addr()?;
    let is_secure = https.is_some();
    let server = Server::build()
        .workers(THREADS)
        .max_concurrent_connections(connections.max / THREADS)
        .shutdown_timeout(SHUTDOWN_TIMEOUT_S)
        .disable_signals();
    let stopping = server.graceful_shutdown_signal();
    let stopped = move || {
        let stopping = stopping.clone();
        async move { stopping.notified().await }
    };
    // Routes of a service get their scheme from this.
    let config = move |()| AppConfig::new(address).with_secure(is_secure);
    // Each thread of the server calls this.
    let app = move || {
        panics::serve_requests_on_this_thread();
        map_config(app().into_factory().map_err(|error| error.error_response()), config)
    };
    // The type of the builder depends on that of the stream.
    macro_rules! builder {
        () => {
            HttpService::build()
                .graceful_shutdown_signal(stopped.clone())
                .client_request_timeout(HEAD_TIMEOUT)
                .client_disconnect_timeout(DISCONNECT_TIMEOUT)
                .tcp_nodelay(true)
                .local_addr(address)
        };
    }
    let server = match https {
        None => server.listen("http", listener, move || {
            let http = builder!().on_connect_ext(|stream, data| {
                remember_connection(data);
                if let Ok(owner) = SocketOwner::of(stream) {
                    data.insert(owner);
                }
            });
            counted(http.finish(app()).tcp(), connections.clone())
        }),
        Some(certificate) => {
            let tls = certificate.server_config().map_err(io::Error::other)?;
            // By default, 256 silent clients would keep a thread from accepting any other.
            actix_tls::accept::max_concurrent_tls_connect(CONNECTIONS_MAX);
            server.listen("https", listener, move || {
                let certificate = certificate.clone();
                let http = builder!().on_connect_ext(move |stream, data| {
                    remember_connection(data);
                    access::remember_client(&certificate, stream, data);
                });
                counted(http.finish(app()).rustls_0_23(tls.clone()), connections.clone())
            })
        }
    };
    Ok(server?.run())
}

/// Lets `connections` count and close the connections of a service.
fn counted<F: ServiceFactory<TcpStream, Config = ()>>(
    service: F,
    connections: Arc<HttpConnections>,
) -> impl ServiceFactory<TcpStream, Config = ()> {
    apply_fn_factory(service, move |stream, service: &F::Service| {
        let served = Box::pin(service.call(stream));
        let connections = connections.clone();
        async move {
            connections.serve(|connection| CONNECTION.scope(connection, served)).await;
            Ok::<_, F::Error>(())
        }
    })
}

fn remember_connection(data: &mut Extensions) {
    data.insert(CONNECTION.get());
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_port_is_bound_once_its_old_socket_closes() {
        // No other test uses these ports, and the system assigns none of them.
        let mut ports = 9_000 + (std::process::id() % 900) as u16..10_000;
        let mut old = ports.find_map(|port| TcpListener::bind(("127.0.0.1", port)).ok()).unwrap();
        let address = old.local_addr().unwrap();
        // Repeated, because the thread can close the socket before the first attempt.
        for _ in 0..20 {
            thread::spawn(move || drop(old));
            old = bind(address).unwrap();
            assert_eq!(old.local_addr().unwrap(), address);
        }
    }
}
