//! HTTP requests in a cluster that still has nodes of release 056cc99.

use actix_web::HttpRequest;
use paxos_actors::service::Rejection;
use paxos_net::ClientError;

/// Whether the replies to a request may be stored ones, which prove nothing about the present.
/// `HttpCaller::is_replayed` is not enough: a cluster that still admits nodes of release 056cc99
/// does not mark stored replies.
pub fn may_be_repeat(request: &HttpRequest) -> bool {
    request.headers().contains_key("Idempotency-Key")
}

/// Whether the cluster does not run the version of a command yet. A leader of that release cannot
/// even decode it.
pub fn is_too_new(error: &ClientError) -> bool {
    matches!(error, ClientError::Rejected(Rejection::TooNew { .. } | Rejection::NotACommand))
}
