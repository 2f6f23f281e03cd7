//! The server of a node that cannot start yet. A restart would not help, so `/livez` passes,
//! unless the work of its start has stopped advancing. All other requests fail with the reason.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use actix_rt::System;
use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::middleware::{Next, from_fn};
use actix_web::{App, HttpMessage, web};
use parking_lot::Mutex;
use paxos_net::Credentials;
use paxos_net::internal::HttpsCertificate;
use tokio::sync::oneshot;

use super::access::{self, HttpAccess};
use super::connections::HttpConnections;
use super::login::HttpUser;
use super::routes::Health;
use super::{
    HttpError, PROBE_FAILED, ServerConfig, answer, body, connections_max, listener,
    response_headers,
};
use crate::config::start_error::StartError;
use crate::runtime::system::coarse_time;

/// Dropping it frees its port.
pub(crate) struct WaitingServer {
    state: Arc<WaitingState>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

struct WaitingState {
    access: HttpAccess,
    https: Option<Arc<HttpsCertificate>>,
    wait: Mutex<StartWait>,
}

struct StartWait {
    reason: String,
    /// When the node counts as blocked, as a [`coarse_time`].
    blocked_at: Duration,
}

impl StartWait {
    fn without_limit(reason: String) -> Self {
        StartWait { reason, blocked_at: Duration::MAX }
    }
}

impl WaitingServer {
    /// Starts it on a new thread, because the caller may have no actix `System`.
    pub(crate) fn start(config: &ServerConfig<'_>, reason: String) -> Result<Self, StartError> {
        let (access, https) = config.access()?;
        let bound = config.listen()?;
        let state = Arc::new(WaitingState {
            access,
            https,
            wait: Mutex::new(StartWait::without_limit(reason)),
        });
        let (stop, stopped) = oneshot::channel();
        let shared = state.clone();
        let thread = thread::Builder::new().name("http-waiting".to_owned()).spawn(move || {
            if let Err(error) = System::new().block_on(serve(bound, shared, stopped)) {
                tracing::warn!(%error, "the node serves no HTTP while it waits");
            }
        });
        let thread = thread.map_err(StartError::no_thread)?;
        Ok(WaitingServer { state, running: Some((stop, thread)) })
    }

    /// `/livez` fails after this time, unless another call or an update comes first.
    pub(crate) fn expect_progress_within(&self, time: Duration) {
        self.state.wait.lock().blocked_at = coarse_time().saturating_add(time);
    }

    /// Also follows the token and the certificates, because a wait has no time limit.
    pub(crate) fn update(&self, credentials: &Credentials, reason: String) {
        *self.state.wait.lock() = StartWait::without_limit(reason);
        self.state.access.token.reload();
        if let Some(Err(error)) = self.state.https.as_ref().map(|https| https.replace(credentials))
        {
            tracing::error!(%error, "the new certificate files cannot be used");
        }
    }
}

impl Drop for WaitingServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

async fn serve(
    bound: TcpListener,
    state: Arc<WaitingState>,
    stopped: oneshot::Receiver<()>,
) -> io::Result<()> {
    let https = state.https.clone();
    let state = web::Data::from(state);
    let app = move || {
        App::new()
            .app_data(state.clone())
            .wrap(from_fn(respond))
            .wrap(state.access.proxy.cors())
            .wrap(from_fn(response_headers::complete))
    };
    let server = listener::serve(bound, https, HttpConnections::new(connections_max()), app)?;
    let handle = server.handle();
    actix_rt::spawn(async move {
        stopped.await.ok();
        handle.stop(false).await;
    });
    server.await
}

async fn respond(
    state: web::Data<WaitingState>,
    mut request: ServiceRequest,
    _: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    state.access.proxy.strip_path(&mut request);
    if request.method() == Method::HEAD {
        request.head_mut().method = Method::GET;
    }
    let is_probe = access::is_probe(&request);
    if is_probe && request.path() == "/livez" && coarse_time() < state.wait.lock().blocked_at {
        let unread = request.take_payload();
        return Ok(body::close_after(request.into_response(answer(Health::OK)), unread));
    }
    let error = match state.access.check(&request, None).await {
        // The reason can name paths and addresses.
        Ok(()) if request.extensions().contains::<HttpUser>() => HttpError::not_started(),
        Ok(()) => HttpError::unavailable(state.wait.lock().reason.clone()),
        Err(_) if is_probe => HttpError::unavailable(PROBE_FAILED),
        Err(error) => error,
    };
    Ok(body::refuse(request, error))
}

#[cfg(test)]
mod tests {
    use actix_web::test::{TestRequest, call_service, init_service, read_body};

    use super::*;
    use crate::config::settings::NodeSettings;
    use crate::http::authenticate::Authenticate;

    async fn shows_reason(authenticate: Option<Authenticate>, path: &str) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let settings = NodeSettings { http_requires_token: Some(false), ..Default::default() };
        let address = "127.0.0.1:0".parse().unwrap();
        let access = HttpAccess::new(address, folder.path(), &settings, authenticate).unwrap();
        let state = WaitingState {
            access,
            https: None,
            wait: Mutex::new(StartWait::without_limit("secret".to_owned())),
        };
        let app = App::new().app_data(web::Data::new(state)).wrap(from_fn(respond));
        let app = init_service(app).await;
        let request = TestRequest::with_uri(path).insert_header(("host", "localhost"));
        let response = call_service(&app, request.to_request()).await;
        assert_eq!(response.status().as_u16(), 503, "{path}");
        let text = read_body(response).await;
        String::from_utf8_lossy(&text).contains("secret")
    }

    #[actix_rt::test]
    async fn an_authenticated_user_gets_no_reason() {
        for path in ["/readyz", "/v1/status"] {
            let as_user = Authenticate::immediate(|_| Some("reader".to_owned()));
            assert!(shows_reason(None, path).await, "{path}");
            assert!(!shows_reason(Some(as_user), path).await, "{path}");
        }
    }

    #[actix_rt::test]
    async fn a_login_that_needs_the_service_gets_503_before_the_start() {
        let knows_no_user = Authenticate::Waiting {
            user_of: Arc::new(|_, _| Box::pin(async { Ok(None) })),
            warned: Arc::default(),
        };
        assert!(!shows_reason(Some(knows_no_user), "/v1/query").await);
    }
}
