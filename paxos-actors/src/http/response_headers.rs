//! The headers that proxies and clients need in every answer.

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::error::InternalError;
use actix_web::http::StatusCode;
use actix_web::http::header::{
    AUTHORIZATION, CACHE_CONTROL, EXPIRES, HeaderValue, WWW_AUTHENTICATE,
};
use actix_web::middleware::Next;
use actix_web::{HttpMessage, HttpRequest, HttpResponse};

/// Names the cluster of a stream. A client can send it back, because the ids of a service need not
/// differ between clusters.
pub(super) const CLUSTER_ID: &str = "Cluster-Id";

/// The schemes of `Authorization` with which a request could have had access.
#[derive(Clone, Copy, Default)]
pub(super) struct AcceptedSchemes {
    pub(super) basic: bool,
    pub(super) bearer: bool,
}

impl AcceptedSchemes {
    /// For code of a program that reads the header itself.
    pub(super) const ALL: Self = AcceptedSchemes { basic: true, bearer: true };

    /// Adds these schemes to those of a request.
    pub(super) fn note(self, request: &HttpRequest) {
        let mut extensions = request.extensions_mut();
        let known = extensions.get_or_insert_with(Self::default);
        known.basic |= self.basic;
        known.bearer |= self.bearer;
    }

    /// Sets the challenges of a 401 (RFC 6750, section 3), unless its route has done that.
    fn offer<B>(self, has_sent_token: bool, response: &mut HttpResponse<B>) {
        if response.status() != StatusCode::UNAUTHORIZED
            || response.headers().contains_key(WWW_AUTHENTICATE)
        {
            return;
        }
        let headers = response.headers_mut();
        let mut add = |text| headers.append(WWW_AUTHENTICATE, HeaderValue::from_static(text));
        // A browser asks for a password only if this scheme is offered.
        if self.basic {
            add(r#"Basic realm="paxos""#);
        }
        if self.bearer && has_sent_token {
            add(r#"Bearer realm="paxos", error="invalid_token""#);
        } else if self.bearer {
            add(r#"Bearer realm="paxos""#);
        } else if !self.basic {
            // RFC 9110 requires a challenge, but certificates and cookies have no scheme.
            add(r#"Other realm="paxos""#);
        }
    }
}

/// The outermost middleware of a server.
pub(super) async fn complete<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> actix_web::Result<ServiceResponse<B>> {
    let mut answer = next.call(request).await.map_err(|error| {
        let mut response = error.error_response();
        forbid_caching(&mut response);
        AcceptedSchemes::ALL.offer(false, &mut response);
        InternalError::from_response(error, response)
    })?;
    forbid_caching(answer.response_mut());
    if answer.status() == StatusCode::UNAUTHORIZED {
        let accepted = answer.request().extensions().get::<AcceptedSchemes>().copied();
        let sent = answer.request().headers().get(AUTHORIZATION);
        let has_sent_token =
            sent.is_some_and(|sent| sent.as_bytes().to_ascii_lowercase().starts_with(b"bearer "));
        accepted.unwrap_or(AcceptedSchemes::ALL).offer(has_sent_token, answer.response_mut());
    }
    Ok(answer)
}

/// A cache may reuse an answer that says nothing (RFC 9111, section 4.2.2).
fn forbid_caching<B>(response: &mut HttpResponse<B>) {
    let headers = response.headers_mut();
    if !headers.contains_key(CACHE_CONTROL) && !headers.contains_key(EXPIRES) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use actix_web::body::BoxBody;
    use actix_web::middleware::from_fn;
    use actix_web::test::{TestRequest, call_service, init_service};
    use actix_web::{App, web};

    use super::*;
    use crate::config::settings::NodeSettings;
    use crate::http::access::HttpAccess;
    use crate::http::authenticate::Authenticate;

    async fn refuse(
        access: web::Data<HttpAccess>,
        request: ServiceRequest,
        _: Next<BoxBody>,
    ) -> actix_web::Result<ServiceResponse> {
        let error = access.check(&request, None).await.unwrap_err();
        Ok(request.error_response(error))
    }

    /// The schemes that a request without credentials is offered.
    async fn offered(token: Option<&str>, authenticate: Option<Authenticate>) -> String {
        let folder = tempfile::tempdir().unwrap();
        if let Some(token) = token {
            std::fs::write(folder.path().join("http-token"), token).unwrap();
            std::fs::set_permissions(
                folder.path().join("http-token"),
                PermissionsExt::from_mode(0o600),
            )
            .unwrap();
        }
        let address = "0.0.0.0:0".parse().unwrap();
        let access =
            HttpAccess::new(address, folder.path(), &NodeSettings::default(), authenticate);
        let app = App::new().app_data(web::Data::new(access.unwrap())).wrap(from_fn(refuse));
        let app = init_service(app.wrap(from_fn(complete))).await;
        let response = call_service(&app, TestRequest::default().to_request()).await;
        let challenges = response.headers().get_all(WWW_AUTHENTICATE);
        let all: String = challenges.map(|value| value.to_str().unwrap()).collect();
        all.replace(r#"realm="paxos""#, "").trim().to_owned()
    }

    #[actix_rt::test]
    async fn a_refusal_offers_only_the_schemes_that_could_work() {
        assert_eq!(offered(Some("0123456789abcdef"), None).await, "Basic Bearer");
        assert_eq!(offered(Some("äöüäöüäöüäöü"), None).await, "Basic");
        assert_eq!(offered(None, None).await, "Other");
        let logins = [
            (Authenticate::immediate(|login| login.bearer_token().map(str::to_owned)), "Bearer"),
            (
                Authenticate::immediate(|login| login.header("Authorization").map(str::to_owned)),
                "Basic Bearer",
            ),
            (Authenticate::immediate(|login| login.header("cookie").map(str::to_owned)), "Other"),
        ];
        for (authenticate, schemes) in logins {
            assert_eq!(offered(None, Some(authenticate)).await, schemes);
        }
    }

    #[test]
    fn a_route_can_allow_caching() {
        let mut response = HttpResponse::Ok().insert_header((CACHE_CONTROL, "max-age=9")).finish();
        forbid_caching(&mut response);
        assert_eq!(response.headers().get(CACHE_CONTROL).unwrap(), "max-age=9");
    }
}
