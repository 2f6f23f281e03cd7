//! JSON in requests and answers.

use std::future::{Ready, ready};

use actix_web::dev::Payload;
use actix_web::web::{PathConfig, PayloadConfig, QueryConfig, ServiceConfig};
use actix_web::{FromRequest, HttpRequest, HttpResponse, ResponseError};
use paxos_net::{Read, ReadSource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::arguments::decode;
use super::versioned::with_field;
use super::{BODY_MAX, HttpError, Versioned};

/// The answer to a read, with the state that it comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct WithSource<T> {
    /// The answer: a struct or a map.
    #[serde(flatten)]
    pub answer: T,
    /// The state.
    #[serde(flatten)]
    pub source: ReadSource,
}

impl<T> From<Read<T>> for WithSource<T> {
    fn from(Read { answer, source }: Read<T>) -> Self {
        WithSource { answer, source }
    }
}

/// The JSON body of a request to the server of a node. An empty body counts as `{}`. Unknown
/// fields and query parameters are ignored: [`Arguments`](super::Arguments) refuses them.
#[derive(Clone, Copy, Debug)]
pub struct JsonBody<T>(pub T);

/// An answer with a JSON object. The body can have [any form](Versioned::to_json). If it cannot be
/// encoded, the answer is an error with status 500.
///
/// The events of a route have the same forms:
///
/// | content | JSON |
/// |---|---|
/// | a struct or a map | `{"v":1,"name":"hits"}` |
/// | a variant of an enum | `{"v":1,"Paid":5}`, `{"v":1,"Closed":null}` |
/// | a number, text, boolean, tuple or list | `{"v":1,"value":[5,"ada"]}` |
/// | `()`, `None` | `{"v":1}` |
/// | a map with tuples or structs as keys | each key is a text with its JSON: `{"v":1,"[1,2]":5}` |
///
/// A field, key or variant named `v` at the top level arrives as a duplicate key, at which strict
/// parsers fail. Rename it, or put the content into a field of another struct.
pub fn answer(body: impl Serialize) -> HttpResponse {
    respond(Versioned::of(body).to_json())
}

/// An answer with a JSON object, and the state that it comes from.
pub fn answer_from(source: ReadSource, answer: impl Serialize) -> HttpResponse {
    respond(Versioned::of(answer).to_json_with(&source))
}

/// The answer with the JSON of the result of a method, and for a query with its state.
pub(super) fn with_result(json: &str, source: Option<ReadSource>) -> HttpResponse {
    let object = Versioned::of(source).to_json();
    respond(object.map(|object| with_field(object, "result", json)))
}

fn respond(body: serde_json::Result<String>) -> HttpResponse {
    match body {
        Ok(body) => HttpResponse::Ok().content_type("application/json").body(body),
        Err(why) => {
            HttpError::unencodable("the request ran, but its result", &why).error_response()
        }
    }
}

impl<T: DeserializeOwned> FromRequest for JsonBody<T> {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(decode(request, false).map(JsonBody))
    }
}

/// Gives the extractors of actix-web the size limit and the JSON errors of this server.
pub(super) fn configure(config: &mut ServiceConfig) {
    let invalid = |error: &dyn std::fmt::Display| HttpError::quoting(error.to_string()).into();
    config
        .app_data(PayloadConfig::new(BODY_MAX))
        .app_data(QueryConfig::default().error_handler(move |error, _| invalid(&error)))
        .app_data(PathConfig::default().error_handler(move |error, _| invalid(&error)));
}
