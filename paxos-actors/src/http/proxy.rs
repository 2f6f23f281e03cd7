//! What a server does for a proxy in front of it, and for the pages of other origins.

use actix_cors::Cors;
use actix_web::HttpResponse;
use actix_web::dev::ServiceRequest;
use actix_web::http::Uri;
use actix_web::http::header::{HeaderName, LOCATION};
use actix_web::middleware::Condition;

use super::response_headers::CLUSTER_ID;
use crate::config::public_url::{PublicUrl, WebOrigin};
use crate::config::settings::NodeSettings;

/// The headers that show a proxy, beside all that begin with `x-forwarded-`.
const FORWARDED: [&str; 3] = ["forwarded", "x-real-ip", "via"];

/// How long a browser may keep the answer to a preflight request, in seconds.
const PREFLIGHT_MAX_AGE_S: usize = 600;

/// The public URL and the allowed origins of a server.
pub(super) struct Proxy {
    url: Option<PublicUrl>,
    origins: Vec<WebOrigin>,
}

impl Proxy {
    pub(super) fn new(settings: &NodeSettings) -> Self {
        Proxy {
            url: settings.http_public_url.clone(),
            origins: settings.http_allowed_origins.clone(),
        }
    }

    pub(super) fn has_host(&self, host: &str) -> bool {
        self.url.as_ref().is_some_and(|url| url.origin().has_host(host))
    }

    /// Whether pages of this origin may send changes. A proxy passes the requests of one page to
    /// several nodes, so these need no token of the page.
    pub(super) fn trusts(&self, origin: &str) -> bool {
        let mut trusted = self.url.iter().map(PublicUrl::origin).chain(&self.origins);
        trusted.any(|trusted| trusted.as_str().eq_ignore_ascii_case(origin))
    }

    /// Answers preflight requests, and lets the allowed origins read answers.
    pub(super) fn cors(&self) -> Condition<Cors> {
        let cors = Cors::default()
            .allow_any_method()
            .allow_any_header()
            .expose_headers(["idempotent-replayed", "retry-after", CLUSTER_ID])
            .max_age(PREFLIGHT_MAX_AGE_S);
        let cors =
            self.origins.iter().fold(cors, |cors, origin| cors.allowed_origin(origin.as_str()));
        Condition::new(!self.origins.is_empty(), cors)
    }

    /// Removes the path of the public URL from a request, unless the proxy has done that. Returns a
    /// redirect for that path alone, because the links of the page need a slash after it.
    pub(super) fn strip_path(&self, request: &mut ServiceRequest) -> Option<HttpResponse> {
        let prefix = self.url.as_ref().map(PublicUrl::path).filter(|path| !path.is_empty())?;
        if request.path() == prefix {
            let location = (LOCATION, format!("{prefix}/"));
            return Some(HttpResponse::PermanentRedirect().insert_header(location).finish());
        }
        let rest = request.uri().path_and_query()?.as_str().strip_prefix(prefix)?;
        if !rest.starts_with('/') {
            return None;
        }
        let uri: Uri = rest.parse().ok()?;
        request.match_info_mut().get_mut().update(&uri);
        request.head_mut().uri = uri;
        None
    }
}

/// Whether a proxy says that it has passed a request on.
pub(super) fn is_forwarded(request: &ServiceRequest) -> bool {
    let mut names = request.headers().keys().map(HeaderName::as_str);
    names.any(|name| name.starts_with("x-forwarded-") || FORWARDED.contains(&name))
}
