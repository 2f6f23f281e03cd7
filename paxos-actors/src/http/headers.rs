//! The headers that change what a request means. Each one is obeyed, or refused by its name.
//!
//! Conditions follow RFC 9110, section 13, for resources without entity tags and dates. A header
//! that the description of a path lists is left to its handler.

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderValue, IF_NONE_MATCH};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{HttpRequest, HttpResponse};
use paxos_core::internal::{ActorTable, MethodKind};

use super::HttpError;

/// The header that makes a repeated command run once.
pub(super) const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

/// Whether a request may have an effect, judging by its method and path.
pub(super) fn may_run_commands(request: &HttpRequest) -> bool {
    let actor = request.app_data::<&ActorTable>().copied();
    !request.method().is_safe() && !is_path_of_query(request.path(), actor)
}

/// Whether a request to this path only reads, also with `POST`.
pub(super) fn is_path_of_query(path: &str, actor: Option<&ActorTable>) -> bool {
    match path.strip_prefix("/v1/query/").zip(actor) {
        Some((name, actor)) => actor.method(MethodKind::Query, name).is_some(),
        None => path == "/v1/query",
    }
}

/// Whether an earlier attempt may have had an effect under the key of this request.
pub(super) fn is_repeatable(request: &HttpRequest) -> bool {
    request.headers().contains_key(IDEMPOTENCY_KEY) && may_run_commands(request)
}

/// The value of a header that must not have several ones.
pub(super) fn single_value<'a>(
    request: &'a HttpRequest,
    name: &str,
) -> Result<Option<&'a str>, HttpError> {
    let mut values = request.headers().get_all(name);
    let first = values.next();
    if values.any(|value| Some(value) != first) {
        return Err(HttpError::invalid(format!("{name} has two values: send one")));
    }
    let invalid = |_| HttpError::invalid(format!("{name} must consist of ASCII characters"));
    first.map(HeaderValue::to_str).transpose().map_err(invalid)
}

/// Passes a request to its handler, if its headers allow that. `own` are the headers that the
/// handler reads itself, in lower case.
pub(super) async fn call_checked(
    request: ServiceRequest,
    own: &[&str],
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    if let Err(error) = check(request.request(), own) {
        return Ok(request.error_response(error));
    }
    let is_only_if_absent = request.method() == Method::GET
        && !own.contains(&IF_NONE_MATCH.as_str())
        && request.headers().get_all(IF_NONE_MATCH).any(|value| value == "*");
    let response = next.call(request).await?;
    if is_only_if_absent && response.status().is_success() {
        return Ok(response.into_response(HttpResponse::NotModified().finish()));
    }
    Ok(response)
}

/// Refuses a request with a header that neither the server nor the handler would obey.
pub(super) fn check(request: &HttpRequest, own: &[&str]) -> Result<(), HttpError> {
    let mut others = request.headers().iter().filter(|(name, _)| !own.contains(&name.as_str()));
    others.try_for_each(|(name, value)| check_one(request, name.as_str(), value))
}

fn check_one(request: &HttpRequest, name: &str, value: &HeaderValue) -> Result<(), HttpError> {
    let may_write = !request.method().is_safe();
    let equals = |text: &str| value.as_bytes().eq_ignore_ascii_case(text.as_bytes());
    let refuse = |status, why: &str| Err(HttpError::about_header(status, name, why));
    match name {
        "if-match" if !equals("*") => refuse(
            StatusCode::PRECONDITION_FAILED,
            "cannot match, because this path has no entity tags: state a condition as an argument",
        ),
        // No entity tag matches, so the condition holds.
        "if-none-match" if !value.as_bytes().contains(&b'*') => Ok(()),
        // These only shorten the answer to a read, and a complete answer is always right.
        "if-modified-since" | "if-range" => Ok(()),
        // RFC 9110 ignores `If-Unmodified-Since` without a date. That could lose an update.
        _ if may_write && (name == "if" || name.starts_with("if-")) => refuse(
            StatusCode::PRECONDITION_FAILED,
            "has a condition that this path cannot check: state it as an argument",
        ),
        "content-range" if may_write => {
            refuse(StatusCode::BAD_REQUEST, "is not supported: send the whole body")
        }
        "expect" if !equals("100-continue") && !equals("") => {
            refuse(StatusCode::EXPECTATION_FAILED, "can only be `100-continue`")
        }
        "x-http-method-override" | "x-http-method" | "x-method-override"
            if !equals(request.method().as_str()) =>
        {
            refuse(StatusCode::BAD_REQUEST, "is not supported: send the request with that method")
        }
        // The caller would repeat the request, and expect it to run once.
        _ if may_write
            && (name.contains("idempoten") || name == "repeatability-request-id")
            && !request.headers().contains_key(IDEMPOTENCY_KEY) =>
        {
            refuse(StatusCode::BAD_REQUEST, &format!("is not supported: use `{IDEMPOTENCY_KEY}`"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn a_service_without_methods_may_run_commands_below_the_path_of_queries() {
        let post = |path| may_run_commands(&TestRequest::post().uri(path).to_http_request());
        assert_eq!([post("/v1/query"), post("/v1/query/own")], [false, true]);
    }
}
