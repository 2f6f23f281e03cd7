//! The methods of each path, for `HEAD`, for the status 405, and for the check of headers.

use actix_web::body::{self, BodySize, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{ALLOW, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use utoipa::openapi::path::{Parameter, ParameterIn};
use utoipa::openapi::{OpenApi, RefOr};

use super::HttpError;

/// The paths of the server that its description leaves out.
const UNDESCRIBED: [&str; 3] = ["/", "/page/{number}.js", "/v1/openapi.json"];

/// All methods of all described paths.
pub(super) struct PathMethods(Vec<PathMethod>);

struct PathMethod {
    template: String,
    method: Method,
    /// The headers that its description lists, in lower case.
    headers: Vec<String>,
}

fn header_name(parameter: &RefOr<Parameter>) -> Option<String> {
    let RefOr::T(parameter) = parameter else { return None };
    (parameter.parameter_in == ParameterIn::Header).then(|| parameter.name.to_ascii_lowercase())
}

impl PathMethods {
    pub(super) fn of(description: &OpenApi) -> Self {
        let get = |path: &str| PathMethod {
            template: path.to_owned(),
            method: Method::GET,
            headers: Vec::new(),
        };
        let mut methods = Vec::from(UNDESCRIBED.map(get));
        for (path, item) in &description.paths.paths {
            let operations = [
                (Method::GET, &item.get),
                (Method::HEAD, &item.head),
                (Method::POST, &item.post),
                (Method::PUT, &item.put),
                (Method::PATCH, &item.patch),
                (Method::DELETE, &item.delete),
                (Method::OPTIONS, &item.options),
            ];
            for (method, operation) in operations {
                let Some(operation) = operation else { continue };
                let parameters = item.parameters.iter().chain(&operation.parameters).flatten();
                let headers = parameters.filter_map(header_name).collect();
                methods.push(PathMethod { template: path.clone(), method, headers });
            }
        }
        PathMethods(methods)
    }

    /// Adds those of these methods and paths that have no description.
    pub(super) fn with(mut self, targets: impl Iterator<Item = (Method, String)>) -> Self {
        for (method, template) in targets {
            if !self.0.iter().any(|route| route.method == method && route.template == template) {
                self.0.push(PathMethod { template, method, headers: Vec::new() });
            }
        }
        self
    }

    /// Turns `HEAD` into `GET`, unless the path has its own handler for it. Returns whether it did.
    /// actix-web still leaves out the body of the answer.
    pub(super) fn redirect_head(&self, request: &mut ServiceRequest) -> bool {
        let is_redirected = request.method() == Method::HEAD && {
            let methods = self.at(request.path());
            methods.contains(&Method::GET) && !methods.contains(&Method::HEAD)
        };
        if is_redirected {
            request.head_mut().method = Method::GET;
        }
        is_redirected
    }

    /// The headers that the handler of a request reads itself; `None` if it has no description.
    pub(super) fn own_headers(&self, request: &HttpRequest) -> Option<Vec<&str>> {
        // The router sees this form of the path, in which `%63` is `c`.
        let at_path = self.matching(request.match_info().as_str());
        let mut described = at_path.filter(|route| route.method == *request.method()).peekable();
        described.peek()?;
        Some(described.flat_map(|route| &route.headers).map(String::as_str).collect())
    }

    fn at(&self, path: &str) -> Vec<Method> {
        self.matching(path).map(|route| route.method.clone()).collect()
    }

    fn matching(&self, path: &str) -> impl Iterator<Item = &PathMethod> {
        let fits = |(template, segment): (&str, &str)| match template.split_once('}') {
            Some((_, suffix)) => segment.len() > suffix.len() && segment.ends_with(suffix),
            None => template == segment,
        };
        self.0.iter().filter(move |PathMethod { template, .. }| {
            template.split('/').count() == path.split('/').count()
                && template.split('/').zip(path.split('/')).all(fits)
        })
    }
}

/// Ends an event stream that no one would receive, because the request was `HEAD`.
pub(super) fn without_stream(response: ServiceResponse) -> ServiceResponse {
    match response.response().body().size() {
        BodySize::Stream => response.map_body(|_, _| body::None::new().boxed()),
        _ => response,
    }
}

/// Answers a request without a handler.
pub(super) async fn unknown(request: HttpRequest, paths: Data<PathMethods>) -> HttpResponse {
    let method = request.method();
    let path = request.path();
    let mut methods = paths.at(path);
    let not_found = HttpError::not_found(format!("there is no {method} {path}"));
    if methods.is_empty() || methods.contains(method) {
        return not_found.error_response();
    }
    if methods.contains(&Method::GET) && !methods.contains(&Method::HEAD) {
        methods.insert(1, Method::HEAD);
    }
    let allowed = methods.iter().map(Method::as_str).collect::<Vec<_>>().join(", ");
    let message = format!("{not_found}: use {allowed}");
    let mut response = HttpError::new(StatusCode::METHOD_NOT_ALLOWED, message).error_response();
    if let Ok(allowed) = HeaderValue::from_str(&allowed) {
        response.headers_mut().insert(ALLOW, allowed);
    }
    response
}
