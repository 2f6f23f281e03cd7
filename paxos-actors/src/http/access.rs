//! Access control of the HTTP server of a node.
//!
//! A caller needs a certificate, the token of the node, or a name from the program. Only on a
//! loopback address does a node also serve the user that runs it, which can read its files anyway.
//!
//! A browser sends requests for any page that its user visits, so a page of another site could
//! call a server on the same host. Three rules prevent that:
//!
//! - On a loopback address, the `Host` header must name the host itself. A foreign site can let its
//!   name resolve to 127.0.0.1, but the browser still sends that name.
//! - A browser adds an `Origin` header to every request that changes something. Such a request must
//!   come from the page of this server, and contain the page's token, which other sites cannot
//!   read.
//! - No answer allows other sites to read it (there are no CORS headers).
//!
//! The settings of a node can exempt the public URL of a proxy, and further origins.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::HttpMessage;
use actix_web::dev::{Extensions, ServiceRequest};
use actix_web::http::header::{AUTHORIZATION, HOST, HeaderName, ORIGIN};
use actix_web::http::{Method, StatusCode};
use actix_web::rt::net::TcpStream;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use data_encoding::HEXLOWER;
use futures_util::FutureExt;
use paxos_net::Client;
use paxos_net::internal::{HttpsCertificate, HttpsClient, IdentityRole};

use super::HttpError;
use super::authenticate::Authenticate;
use super::login::ANONYMOUS;
use super::proxy::{Proxy, is_forwarded};
use super::response_headers::AcceptedSchemes;
use super::socket_owner::SocketOwner;
use super::token::{TokenFile, is_equal};
use crate::config::settings::NodeSettings;

/// The header in which the page of this server sends its token.
const PAGE_TOKEN: HeaderName = HeaderName::from_static("x-page-token");

/// The rules of one server.
pub(super) struct HttpAccess {
    /// Whether only programs of this host can connect.
    is_local: bool,
    open_to: OpenTo,
    pub(super) authenticate: Option<Authenticate>,
    pub(super) proxy: Proxy,
    /// What callers without a client certificate send.
    pub(super) token: TokenFile,
    /// What requests of the page contain. Chosen at random at every start.
    page_token: String,
}

/// The callers that need no credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OpenTo {
    Nobody,
    /// The user of this process, while the node has no token file.
    OwnUser,
    /// The operator has written `http_requires_token = false`.
    WholeHost,
}

/// The token of the node, as a request has sent it.
#[derive(Clone)]
pub(super) struct SentToken(pub(super) String);

/// The client of a connection, if it has shown a certificate.
pub(super) type CertifiedClient = RefCell<HttpsClient>;

impl HttpAccess {
    /// The rules for a server on this address.
    pub(super) fn new(
        address: SocketAddr,
        folder: &Path,
        settings: &NodeSettings,
        authenticate: Option<Authenticate>,
    ) -> Result<Self, String> {
        let token = TokenFile::open(folder)?;
        let is_local = address.ip().is_loopback();
        let is_required =
            settings.http_requires_token.unwrap_or(settings.http_public_url.is_some());
        if is_local && is_required && authenticate.is_none() {
            token.require()?;
        }
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| error.to_string())?;
        let page_token = HEXLOWER.encode(&random);
        let open_to = if is_required || !is_local || authenticate.is_some() {
            OpenTo::Nobody
        } else if settings.http_requires_token == Some(false) {
            OpenTo::WholeHost
        } else {
            OpenTo::OwnUser
        };
        let proxy = Proxy::new(settings);
        Ok(HttpAccess { is_local, open_to, authenticate, proxy, token, page_token })
    }

    pub(super) fn is_local(&self) -> bool {
        self.is_local
    }

    /// The token that the page sends with each change.
    pub(super) fn page_token(&self) -> &str {
        &self.page_token
    }

    /// Refuses requests that the rules do not allow. `client` is for [`Authenticate::user_of`].
    pub(super) async fn check(
        &self,
        request: &ServiceRequest,
        client: Option<&Client>,
    ) -> Result<(), HttpError> {
        let header = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or("?"));
        let host = header(HOST).unwrap_or_default();
        if self.is_local && !names_this_host(host) && !self.proxy.has_host(host) {
            return Err(HttpError::forbidden(format!(
                "{host:?} is not a name of this host: use localhost or 127.0.0.1, or set \
                 `http_public_url` for a proxy"
            )));
        }
        self.token.schemes().note(request.request());
        match self.open_to {
            OpenTo::WholeHost => {}
            OpenTo::OwnUser if !self.token.exists() => check_own_user(request).await?,
            // A probe never waits for a quorum. It also answers a caller that stays unknown.
            _ if is_probe(request) => {
                let identified = self.identify(request, client).now_or_never();
                identified.ok_or_else(HttpError::unauthorized)??;
            }
            _ => self.identify(request, client).await?,
        }
        if let Some(origin) = header(ORIGIN)
            && !request.method().is_safe()
            && !self.proxy.trusts(origin)
        {
            let own = format!("{}://{host}", if self.is_local { "http" } else { "https" });
            let sent = header(PAGE_TOKEN).unwrap_or_default();
            if !origin.eq_ignore_ascii_case(&own) || !is_equal(sent, &self.page_token) {
                return Err(HttpError::forbidden(format!(
                    "a browser may send changes only from the page of this server, not from \
                     {origin:?}: see `http_allowed_origins`"
                )));
            }
        }
        Ok(())
    }

    /// Checks the credentials of a request, and stores its user in it.
    async fn identify(
        &self,
        request: &ServiceRequest,
        client: Option<&Client>,
    ) -> Result<(), HttpError> {
        let sender = self.sender(request)?;
        // This precedes the function of the program, which may trust every sender.
        if is_monitor(request) {
            if is_probe(request) || is_metrics(request) {
                return Ok(());
            }
            let message = "the certificate of a monitor allows only /metrics, /livez and /readyz";
            return Err(HttpError::forbidden(message.to_owned()));
        }
        if let Some(authenticate) = &self.authenticate
            && let Some(user) =
                authenticate.user_of(request.request(), sender.as_deref(), client).await?
        {
            request.extensions_mut().insert(user);
            // A probe still answers then, but without the reason of a failure.
            return if is_probe(request) { Err(HttpError::unauthorized()) } else { Ok(()) };
        }
        match (sender, &self.authenticate) {
            (Some(_), _) => {
                // A 401 can now come only from a route that checks credentials of its own.
                AcceptedSchemes::ALL.note(request.request());
                Ok(())
            }
            (None, Some(_)) => Err(HttpError::unknown_user()),
            (None, None) if self.token.is_unusable() => Err(HttpError::new(
                StatusCode::UNAUTHORIZED,
                "this node cannot use its file http-token, so it accepts no token: read its log",
            )),
            (None, None) => Err(HttpError::unauthorized()),
        }
    }

    /// The identity that the certificate or the token of a request proves.
    fn sender(&self, request: &ServiceRequest) -> Result<Option<String>, HttpError> {
        if let Some(client) = request.conn_data::<CertifiedClient>() {
            let mut client = client.borrow_mut();
            return if client.is_trusted() {
                Ok(Some(client.identity().name()))
            } else {
                Err(HttpError::revoked())
            };
        }
        let sent = request
            .headers()
            .get(AUTHORIZATION)
            .and_then(|header| sent_token(header.to_str().ok()?));
        let Some(sent) = sent.filter(|sent| self.token.accepts(sent)) else { return Ok(None) };
        request.extensions_mut().insert(SentToken(sent));
        Ok(Some(ANONYMOUS.to_owned()))
    }
}

/// Checks a request to a loopback address of a node that has no token.
async fn check_own_user(request: &ServiceRequest) -> Result<(), HttpError> {
    if is_forwarded(request) {
        return Err(HttpError::needs_token("a proxy has passed this request on"));
    }
    // Its sender would otherwise believe that the token protects the node.
    if request.headers().contains_key(AUTHORIZATION) {
        return Err(HttpError::needs_token("this node has no token to compare with that header"));
    }
    // The metrics have no data of the service, and a token would let Prometheus run commands.
    if is_metrics(request) {
        return Ok(());
    }
    let is_own_user = match request.conn_data::<SocketOwner>() {
        Some(owner) => owner.is_own_user().await,
        None => Ok(false),
    };
    match is_own_user {
        Ok(true) => Ok(()),
        Ok(false) => Err(HttpError::needs_token("the caller is not the user that runs this node")),
        Err(error) => {
            Err(HttpError::needs_token(&format!("the caller's user is unknown ({error})")))
        }
    }
}

fn is_monitor(request: &ServiceRequest) -> bool {
    let client = request.conn_data::<CertifiedClient>();
    client.is_some_and(|client| matches!(client.borrow().identity().role, IdentityRole::Monitor(_)))
}

/// The token in an `Authorization` header: as it is, or as the password that a browser sends.
fn sent_token(header: &str) -> Option<String> {
    let (scheme, value) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(value.trim().to_owned());
    }
    let basic = scheme.eq_ignore_ascii_case("basic").then_some(value.trim())?;
    let decoded = BASE64_STANDARD.decode(basic).ok()?;
    let (_, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(password.to_owned())
}

/// Whether an address or a `Host` header names the host itself, with any port.
pub(crate) fn names_this_host(host: &str) -> bool {
    if let Ok(address) = host.parse::<SocketAddr>() {
        return address.ip().is_loopback();
    }
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(host, |(address, _)| address),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.strip_suffix('.').unwrap_or(name).eq_ignore_ascii_case("localhost")
        || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Whether a request is one that every caller may send.
pub(super) fn is_probe(request: &ServiceRequest) -> bool {
    is_get(request, "/livez") || is_get(request, "/readyz")
}

fn is_metrics(request: &ServiceRequest) -> bool {
    is_get(request, "/metrics")
}

fn is_get(request: &ServiceRequest, path: &str) -> bool {
    // The router sees this form of the path, in which `%7a` is `z`.
    request.method() == Method::GET && request.match_info().as_str() == path
}

/// Stores the [`CertifiedClient`] of a new connection.
pub(super) fn remember_client(
    server: &HttpsCertificate,
    stream: &TlsStream<TcpStream>,
    data: &mut Extensions,
) {
    let chain = stream.get_ref().1.peer_certificates();
    if let Some(client) = chain.and_then(|chain| server.client_with_chain(chain)) {
        data.insert(CertifiedClient::new(client));
    }
}
