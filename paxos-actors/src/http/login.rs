//! Callers that the program of a node authenticates itself.

use std::cell::Cell;
use std::future::{Ready, ready};

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpMessage, HttpRequest};

use super::HttpError;
use super::response_headers::AcceptedSchemes;

/// Maximum length of the name of a user in bytes.
pub const USER_NAME_MAX: usize = 128;

/// The identity of all callers without a name. It is the same at every node, so that a caller
/// can repeat a request at another one.
pub(super) const ANONYMOUS: &str = "http";

/// The head of a request, for [`NodeBuilder::authenticate`](crate::NodeBuilder::authenticate).
pub struct HttpLogin<'a> {
    request: &'a HttpRequest,
    sender: Option<&'a str>,
    refusal: Cell<Option<HttpError>>,
    /// What the program has looked for.
    schemes: Cell<AcceptedSchemes>,
    hides_token: bool,
}

/// The authenticated caller of a request.
#[derive(Clone, PartialEq)]
pub(super) struct HttpUser {
    /// Invariant: it begins with `user/`, as no other identity does.
    pub(super) identity: String,
    pub(super) sender: Option<String>,
}

/// A handler with this argument shows the cluster, and so refuses users.
pub(super) struct NoUser;

/// A handler with this argument offers the whole service. It refuses users unless the program
/// allows them, because they would otherwise get past its routes.
pub(super) struct GenericCaller;

/// The callers of `/v1/command`, `/v1/query`, the paths below them, and `/v1/events`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum GenericRoutes {
    /// The server lacks these paths.
    Absent,
    NotForUsers,
    ForAll,
}

impl<'a> HttpLogin<'a> {
    /// The token in `Authorization: Bearer TOKEN`. For a function that
    /// [may wait](crate::NodeBuilder::authenticate_with), the token of the node is only a
    /// [sender](Self::sender).
    pub fn bearer_token(&self) -> Option<&'a str> {
        self.schemes.update(|schemes| AcceptedSchemes { bearer: true, ..schemes });
        let (scheme, token) = self.value_of("authorization")?.split_once(' ')?;
        (scheme.eq_ignore_ascii_case("bearer") && !self.hides_token).then_some(token.trim())
    }

    /// The value of a header. If it is no UTF-8 or occurs twice, the request gets status 400: a
    /// proxy may have added its value to one from its client.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        if name.eq_ignore_ascii_case("authorization") {
            self.schemes.set(AcceptedSchemes::ALL);
        }
        self.value_of(name)
    }

    /// Gives the request status 401, even if it has a [sender](Self::sender). Returns `None`.
    pub fn refuse<T>(&self) -> Option<T> {
        self.refusal.set(self.refusal.take().or(Some(HttpError::unknown_user())));
        None
    }

    /// The identity in the certificate of the connection, or `http` if the request has the token of
    /// the node. Check it before you believe the header of a proxy.
    pub fn sender(&self) -> Option<&'a str> {
        self.sender
    }

    /// The request, without its body.
    pub fn request(&self) -> &'a HttpRequest {
        self.schemes.set(AcceptedSchemes::ALL);
        self.request
    }

    pub(super) fn new(request: &'a HttpRequest, sender: Option<&'a str>) -> Self {
        HttpLogin {
            request,
            sender,
            refusal: Cell::default(),
            schemes: Cell::default(),
            hides_token: false,
        }
    }

    /// To look this token up could take a quorum, and operators need the metrics without one.
    pub(super) fn hide_node_token(&mut self) {
        self.hides_token = self.sender == Some(ANONYMOUS);
    }

    /// The user of the request, given the result of the program.
    pub(super) fn conclude(
        self,
        name: Result<Option<String>, HttpError>,
    ) -> Result<Option<HttpUser>, HttpError> {
        self.schemes.get().note(self.request);
        if let Some(error) = self.refusal.take() {
            return Err(error);
        }
        let Some(name) = name? else { return Ok(None) };
        if !(1..=USER_NAME_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(HttpError::forbidden(format!(
                "the name of a user must have 1 to {USER_NAME_MAX} bytes, and no control characters"
            )));
        }
        let sender = self.sender.map(str::to_owned);
        Ok(Some(HttpUser { identity: format!("user/{name}"), sender }))
    }

    fn value_of(&self, name: &str) -> Option<&'a str> {
        let mut values = self.request.headers().get_all(name);
        let first = values.next()?;
        let value =
            if values.next().is_none() { str::from_utf8(first.as_bytes()).ok() } else { None };
        if value.is_none() {
            self.refusal.set(Some(HttpError::invalid(format!("{name} needs one value in UTF-8"))));
        }
        value
    }
}

impl FromRequest for NoUser {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let message = "this path needs a certificate of the cluster or the token of the node";
        ready(if request.extensions().contains::<HttpUser>() {
            Err(HttpError::forbidden(message.to_owned()))
        } else {
            Ok(NoUser)
        })
    }
}

impl FromRequest for GenericCaller {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let message = "users may not call this path, unless the program allows that with \
                       `generic_routes_for_users`";
        let is_user = request.extensions().contains::<HttpUser>();
        ready(if is_user && request.app_data() != Some(&GenericRoutes::ForAll) {
            Err(HttpError::forbidden(message.to_owned()))
        } else {
            Ok(GenericCaller)
        })
    }
}
