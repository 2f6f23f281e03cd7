//! Reads the arguments of a request. Each one is obeyed, or refused by its name.

use std::borrow::Cow;
use std::future::{Ready, ready};
use std::ops::Deref;

use actix_web::dev::Payload;
use actix_web::http::header::CONTENT_ENCODING;
use actix_web::http::{Method, StatusCode};
use actix_web::web::Data;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
use bytes::Bytes;
use paxos_core::internal::without_bom;
use percent_encoding::percent_decode_str;
use serde::de::{DeserializeOwned, Deserializer};

use super::input::InputTree;
use super::methods::PathMethods;
use super::{HttpError, body, headers, long_integers};

/// Libraries add this parameter to get past caches.
const CACHE_BUSTER: &str = "_";

/// A body with more commas and opening brackets is not read as a tree, which can need 60 times its
/// memory.
const TREE_VALUES_MAX: usize = 16_384;

/// The query parameters of a request and the fields of its JSON body, as one struct.
///
/// The answer is 400 for an unknown or repeated name, and for a URL that is not UTF-8. A number
/// can be a string. A `bool` is also true for a parameter without a value, such as `?follow`.
///
/// An integer beyond 64 bits is refused, unless its field has 128 bits, or a float has the same
/// digits. So is a float that is too large for its type. serde reads a missing `Option` as `None`.
/// If `None` deletes something, add `#[serde(deserialize_with = "Option::deserialize")]` to the
/// field, so that it needs an explicit `null`. Within `tag`, `untagged` and `flatten`, serde hides
/// an unknown field, so use `deny_unknown_fields` there.
///
/// The framework turns on the feature `float_roundtrip` of `serde_json` for the whole program. If a
/// service itself parses floats from JSON, a build without it can reach another state.
///
/// A header that the server cannot obey, such as `If-Match`, is refused: see
/// [`Routes::openapi`](super::Routes::openapi).
#[derive(Clone, Copy, Debug)]
pub struct Arguments<T>(T);

impl<T> Arguments<T> {
    /// The struct.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Arguments<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: DeserializeOwned> FromRequest for Arguments<T> {
    type Error = HttpError;
    type Future = Ready<Result<Self, HttpError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(check_headers(request).and_then(|()| merged(request)).map(Arguments))
    }
}

/// Reads only the query parameters, with the rules of [`Arguments`].
pub(super) fn parameters<T: DeserializeOwned>(request: &HttpRequest) -> Result<T, HttpError> {
    read_all("query", with_parameters(request, Vec::new())?)
}

/// Reads only the body. With `is_strict`, an unknown field is an error.
pub(super) fn decode<T: DeserializeOwned>(
    request: &HttpRequest,
    is_strict: bool,
) -> Result<T, HttpError> {
    decode_json("body", &json_of(request)?, is_strict)
}

/// Reads JSON as `POST /v1/command` does: an unknown field is an error, and a number can be a
/// string. `what` names the JSON in errors.
///
/// # Errors
/// A message that names the field.
pub fn parse_json<T: DeserializeOwned>(what: &str, json: &str) -> Result<T, HttpError> {
    decode_json(what, json.as_bytes(), true)
}

/// The path and the query of a request as they were sent, without the cache buster.
pub(super) fn without_cache_buster(request: &HttpRequest) -> String {
    let is_argument = |part: &&str| {
        form_urlencoded::parse(part.as_bytes()).next().is_some_and(|(name, _)| name != CACHE_BUSTER)
    };
    let arguments: Vec<_> = request.query_string().split('&').filter(is_argument).collect();
    if arguments.is_empty() {
        request.path().to_owned()
    } else {
        format!("{}?{}", request.path(), arguments.join("&"))
    }
}

/// The server itself checks only the requests for described paths.
fn check_headers(request: &HttpRequest) -> Result<(), HttpError> {
    match request.app_data::<Data<PathMethods>>().and_then(|paths| paths.own_headers(request)) {
        Some(_) => Ok(()),
        None => headers::check(request, &[]),
    }
}

pub(super) fn decode_json<T: DeserializeOwned>(
    part: &str,
    json: &[u8],
    is_strict: bool,
) -> Result<T, HttpError> {
    // A type that also accepts the long integers as floats would round them.
    if let Some(floats) = long_integers::as_floats(json)
        && decode_rounding::<T>(part, &floats, is_strict).is_ok()
    {
        let why = "an integer beyond 64 bits would be rounded: send a string, or a float with .0";
        return Err(invalid(part, why));
    }
    decode_rounding(part, json, is_strict)
}

fn decode_rounding<T: DeserializeOwned>(
    part: &str,
    json: &[u8],
    is_strict: bool,
) -> Result<T, HttpError> {
    let mut parser = serde_json::Deserializer::from_slice(json);
    let mut unknown = None;
    let value = serde_ignored::deserialize(&mut parser, |path| {
        unknown.get_or_insert_with(|| unknown_field(&path));
    });
    let value = value.and_then(|value| parser.end().map(|()| value));
    let why = match (value, unknown) {
        (Ok(_), Some(why)) if is_strict => why,
        (Ok(value), _) => return Ok(value),
        (Err(error), _) => error.to_string(),
    };
    // The tree is slower. It accepts further forms, and its errors name the field.
    match is_strict {
        _ if !fits_tree(json) => Err(invalid(part, &why)),
        true => read_all(part, parse(part, json)?),
        false => read(part, parse(part, json)?),
    }
}

/// The body, unless it belongs to a `GET` and is not declared as JSON.
pub(super) fn json_of_arguments(request: &HttpRequest) -> Result<Bytes, HttpError> {
    let is_ignored = request.method() == Method::GET && !has_json_type(request);
    if is_ignored { Ok(Bytes::from_static(b"{}")) } else { json_of(request) }
}

/// The query parameters, without the cache buster.
pub(super) fn url_parameters(
    request: &HttpRequest,
) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    let all = form_urlencoded::parse(request.query_string().as_bytes());
    all.filter(|(name, _)| name != CACHE_BUSTER)
}

fn merged<T: DeserializeOwned>(request: &HttpRequest) -> Result<T, HttpError> {
    let json = json_of_arguments(request)?;
    match fits_tree(&json).then(|| parse("body", &json)).transpose()? {
        Some(InputTree::Object(fields)) => read_all("request", with_parameters(request, fields)?),
        _ if request.query_string().is_empty() => {
            check_url(request).and_then(|()| decode(request, true))
        }
        _ => Err(invalid("body", "beside query parameters, it must be a small JSON object")),
    }
}

/// The tree would round a long integer.
pub(super) fn fits_tree(json: &[u8]) -> bool {
    (json.len() <= TREE_VALUES_MAX || count_values(json) <= TREE_VALUES_MAX)
        && long_integers::as_floats(json).is_none()
}

/// The number of commas and opening brackets outside of strings.
fn count_values(json: &[u8]) -> usize {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

fn has_json_type(request: &HttpRequest) -> bool {
    request.content_type().eq_ignore_ascii_case("application/json")
}

fn with_parameters(
    request: &HttpRequest,
    mut fields: Vec<(String, InputTree)>,
) -> Result<InputTree, HttpError> {
    check_url(request)?;
    let of_body = fields.len();
    for (name, text) in url_parameters(request) {
        // A struct has few fields, so a body with more is an error anyway.
        let mut first_fields = fields[..of_body].iter().take(64);
        let is_in_body = first_fields.any(|(key, value)| *key == name && value.equals_text(&text));
        if !is_in_body {
            fields.push((name.into_owned(), InputTree::Text(text.into_owned())));
        }
    }
    Ok(InputTree::Object(fields))
}

/// The extractors of actix-web replace invalid bytes, so that two names would become one.
pub(super) fn check_url(request: &HttpRequest) -> Result<(), HttpError> {
    let parts = request.uri().path().split('/').chain(request.query_string().split('&'));
    for part in parts {
        if percent_decode_str(part).decode_utf8().is_err() {
            return Err(HttpError::quoting(format!("{part} in the URL is not UTF-8")));
        }
    }
    Ok(())
}

/// The body without a byte order mark. An empty one counts as `{}`.
fn json_of(request: &HttpRequest) -> Result<Bytes, HttpError> {
    let body = body::of(request);
    let is_plain = |coding: &[u8]| coding.is_empty() || coding.eq_ignore_ascii_case(b"identity");
    let mut codings = request.headers().get_all(CONTENT_ENCODING);
    if !body.is_empty() && !codings.all(|coding| is_plain(coding.as_bytes())) {
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let why = "is not supported: send plain JSON";
        return Err(HttpError::about_header(status, CONTENT_ENCODING.as_str(), why));
    }
    let json = without_bom(&body[..]);
    if json.is_empty() || json.trim_ascii() == b"{}" {
        return Ok(Bytes::from_static(b"{}"));
    }
    // A page of another site can send this type and these methods only after a preflight request,
    // which fails.
    if !has_json_type(request) && !matches!(*request.method(), Method::PUT | Method::DELETE) {
        let message = "send the header `Content-Type: application/json`";
        return Err(HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    Ok(body.slice_ref(json))
}

pub(super) fn parse(part: &str, json: &[u8]) -> Result<InputTree, HttpError> {
    serde_json::from_slice(json).map_err(|error| invalid(part, &error.to_string()))
}

/// Like [`read`], and an unknown field is an error: it may be a misspelt condition.
pub(super) fn read_all<T: DeserializeOwned>(part: &str, tree: InputTree) -> Result<T, HttpError> {
    let mut unknown = None;
    let mut note = |path: serde_ignored::Path<'_>| {
        unknown.get_or_insert_with(|| unknown_field(&path));
    };
    let value = read(part, serde_ignored::Deserializer::new(tree, &mut note))?;
    unknown.map_or(Ok(value), |why| Err(invalid(part, &why)))
}

fn unknown_field(path: &serde_ignored::Path<'_>) -> String {
    format!("unknown field `{path}`")
}

fn read<'de, T: DeserializeOwned>(
    part: &str,
    from: impl Deserializer<'de>,
) -> Result<T, HttpError> {
    serde_path_to_error::deserialize(from).map_err(|error| invalid(part, &error.to_string()))
}

pub(super) fn invalid(part: &str, why: &str) -> HttpError {
    HttpError::quoting(format!("the {part} is not valid: {why}"))
}

#[cfg(test)]
mod tests {
    use paxos_core::Random;

    use super::*;

    #[test]
    fn floats_keep_every_bit() {
        let mut random = Random::new(1);
        let floats =
            (0..2000).map(|_| f64::from_bits(random.draw())).filter(|float| float.is_finite());
        for float in floats.chain([-0.0, f64::MAX, f64::MIN_POSITIVE, 5e-324]) {
            let text = serde_json::to_string(&float).unwrap();
            // An integer in a string needs the tree.
            for json in [format!("[{text},1]"), format!(r#"[{text},"1"]"#)] {
                let (read, _): (f64, u8) = parse_json("pair", &json).unwrap();
                assert_eq!(read.to_bits(), float.to_bits(), "{json}");
            }
        }
    }

    #[test]
    fn a_small_float_is_rounded_once() {
        for json in ["[7.038531e-26,1]", r#"[7.038531e-26,"1"]"#, r#"["7.038531e-26",1]"#] {
            assert_eq!(parse_json("pair", json), Ok((7.038_531e-26_f32, 1_u8)), "{json}");
        }
    }

    #[test]
    fn a_float_beyond_its_range_is_refused() {
        assert!(parse_json::<f32>("float", "1e39").is_err());
        for json in ["1e309", r#""1e309""#, r#""NaN""#, r#""inf""#] {
            assert!(parse_json::<f64>("float", json).is_err(), "{json}");
        }
    }

    #[test]
    fn a_float_below_its_range_is_zero() {
        assert_eq!(parse_json("pair", "[1e-400,1e-50]"), Ok((0.0_f64, 0.0_f32)));
    }
}
