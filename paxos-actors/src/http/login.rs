//! Callers that the program of a node authenticates itself.

use std::cell::Cell;
use std::future::{Ready, ready};
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpMessage, HttpRequest};

use super::HttpError;
use super::response_headers::AcceptedSchemes;

/// Maximum length of the name of a user in bytes.
pub const USER_NAME_MAX: usize = 128;

/// See [`NodeBuilder::authenticate`](crate::NodeBuilder::authenticate).
pub(crate) type Authenticate = Arc<dyn Fn(&HttpLogin<'_>) -> Option<String> + Send + Sync>;

/// The head of a request, for [`NodeBuilder::authenticate`](crate::NodeBuilder::authenticate).
pub struct HttpLogin<'a> {
    request: &'a HttpRequest,
    sender: Option<&'a str>,
    refusal: Cell<Option<HttpError>>,
    /// What the program has looked for.
    schemes: Cell<AcceptedSchemes>,
}

/// The authenticated caller of a request.
#[derive(Clone, PartialEq)]
pub(super) struct HttpUser {
    /// Invariant: it begins with `user/`, as no other identity does.
    pub(super) identity: String,
    sender: Option<String>,
}

/// A handler with this argument shows the cluster, and so refuses users.
pub(super) struct NoUser;

impl<'a> HttpLogin<'a> {
    /// The token in `Authorization: Bearer TOKEN`.
    pub fn bearer_token(&self) -> Option<&'a str> {
        self.schemes.update(|schemes| AcceptedSchemes { bearer: true, ..schemes });
        let (scheme, token) = self.value_of("authorization")?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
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

impl HttpUser {
    /// Asks the program for the user of a request.
    pub(super) fn of(
        authenticate: &Authenticate,
        request: &HttpRequest,
        sender: Option<&str>,
    ) -> Result<Option<Self>, HttpError> {
        let login =
            HttpLogin { request, sender, refusal: Cell::default(), schemes: Cell::default() };
        let name = authenticate(&login);
        login.schemes.get().note(request);
        if let Some(error) = login.refusal.take() {
            return Err(error);
        }
        let Some(name) = name else { return Ok(None) };
        if !(1..=USER_NAME_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(HttpError::forbidden(format!(
                "the name of a user must have 1 to {USER_NAME_MAX} bytes, and no control characters"
            )));
        }
        Ok(Some(HttpUser { identity: format!("user/{name}"), sender: sender.map(str::to_owned) }))
    }

    /// Whether the program still gives the request this identity.
    pub(super) fn is_valid(&self, authenticate: &Authenticate, request: &HttpRequest) -> bool {
        Self::of(authenticate, request, self.sender.as_deref())
            .is_ok_and(|user| user.as_ref() == Some(self))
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
