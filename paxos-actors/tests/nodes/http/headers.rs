//! Headers that change what a request means are obeyed, or refused by their name.

use actix_web::HttpRequest;
use actix_web::web::put;
use paxos_actors::http::{Arguments, Routes};
use serde::Deserialize;
use serde_json::Value;
use utoipa::OpenApi;

use super::{LOCAL, Servers, ok};
use crate::sum::Sum;
use crate::support::Cluster;

const DATE: &str = "Sat, 29 Oct 1994 19:43:31 GMT";

#[derive(OpenApi)]
#[openapi(paths(tagged))]
struct Paths;

#[derive(Deserialize)]
struct Scale {
    by: f64,
}

#[utoipa::path(put, path = "/tagged", params(("If-Match" = Option<String>, Header)))]
async fn tagged(request: HttpRequest, _: Arguments<Scale>) -> String {
    request.headers().get("If-Match").unwrap().to_str().unwrap().to_owned()
}

const ROUTES: Routes = Routes {
    add: |config| {
        config
            .route("/tagged", put().to(tagged))
            .route("/strict", put().to(async |scale: Arguments<Scale>| scale.by.to_string()))
            .route("/free", put().to(async || "free"));
    },
    openapi: Paths::openapi,
    page: None,
};

#[actix_rt::test]
async fn a_command_does_not_run_with_a_header_that_would_be_ignored() {
    let cluster = Servers::start().await;
    let description = cluster.send(1, "GET /v1/openapi.json", "", "").await.1;
    let description: Value = description.parse().unwrap();
    let described = &description["paths"]["/v1/command"]["post"]["responses"];
    for (name, value, expected) in [
        ("if-match", "\"tag\"", 412),
        ("if-match", "*", 412),
        ("if-match", "", 412),
        ("if-none-match", "*", 412),
        ("if-none-match", "\"tag\"\r\nIf-None-Match: *", 412),
        ("if-unmodified-since", DATE, 412),
        ("if", "([\"tag\"])", 412),
        ("if-schedule-tag-match", "\"tag\"", 412),
        ("content-range", "bytes 0-0/2", 400),
        ("content-encoding", "gzip", 415),
        ("expect", "202-accepted", 417),
        ("x-http-method-override", "GET", 400),
        ("x-http-method", "DELETE", 400),
        ("x-method-override", "PUT", 400),
        ("x-idempotency-key", "k", 400),
        ("repeatability-request-id", "k", 400),
        ("Idempotency-Key", "a\r\nIdempotency-Key: b", 400),
    ] {
        let (status, body) = cluster.add(1, 1, &format!("{name}: {value}\r\n")).await;
        assert!(status == expected && body.contains(name), "{name}: {value}: {status} {body}");
        assert!(described[status.to_string()].is_object(), "{status} is not described");
    }
    let headers = "Content-Type: application/json\r\nIf-Match: *\r\n";
    assert_eq!(cluster.send(1, "POST /v1/%63ommand", headers, "1").await.0, 412);
    assert_eq!(cluster.send(1, "POST /v1/nothing", headers, "1").await.0, 404);
    assert_eq!(cluster.send(1, "PUT /v1/command", headers, "1").await.0, 405);
    assert_eq!(cluster.add(1, 0, "").await, ok(r#"{"v":1,"reply":0}"#));
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_command_runs_with_headers_that_do_not_change_it() {
    let cluster = Servers::start().await;
    for (sum, header) in (1..).zip([
        "If-None-Match: W/\"a\", \"b\"",
        &format!("If-Modified-Since: {DATE}"),
        "If-Range: \"tag\"\r\nRange: bytes=0-1",
        "Content-Encoding: identity",
        "X-HTTP-Method-Override: post",
        "Idempotency-Key: a\r\nX-Idempotency-Key: a",
        "Idempotency-Key: b\r\nIdempotency-Key: b",
    ]) {
        let answer = cluster.add(1, 1, &format!("{header}\r\n")).await;
        assert_eq!(answer, ok(&format!(r#"{{"v":1,"reply":{sum}}}"#)), "{header}");
    }
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_conditional_read_gets_the_whole_answer_unless_its_condition_is_false() {
    let cluster = Servers::start().await;
    let whole = cluster.send(1, "GET /page/0.js", "", "").await;
    for header in [
        "If-None-Match: W/\"tag\"\r\nCache-Control: max-age=0",
        &format!("If-Modified-Since: {DATE}"),
        &format!("If-Unmodified-Since: {DATE}"),
        "If-Range: \"tag\"\r\nRange: bytes=0-1",
        "If-Match: *",
    ] {
        let answer = cluster.send(1, "GET /page/0.js", &format!("{header}\r\n"), "").await;
        assert!(answer.0 == 200 && answer == whole, "{header}: {}", answer.0);
    }
    assert_eq!(cluster.send(1, "GET /page/0.js", "If-Match: \"tag\"\r\n", "").await.0, 412);
    let if_absent = "If-None-Match: *\r\n";
    for request in ["GET /livez", "HEAD /livez", "GET /v1/status?follow"] {
        assert_eq!(cluster.send(1, request, if_absent, "").await, (304, String::new()));
    }
    assert_eq!(cluster.send(1, "GET /page/9.js", if_absent, "").await.0, 404);
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_service_can_evaluate_a_condition_itself() {
    let files = Cluster::init::<Sum>(1);
    let node = files.builder::<Sum>(1).http(LOCAL).routes(ROUTES).spawn().await.unwrap();
    let cluster = Servers { files, nodes: vec![node] };
    let if_match = "If-Match: \"7\"\r\n";
    assert_eq!(cluster.send(1, "PUT /tagged?by=1", if_match, "").await, ok("\"7\""));
    assert_eq!(cluster.send(1, "PUT /tagged?by=1", "If-None-Match: *\r\n", "").await.0, 412);
    // These paths have no description.
    assert_eq!(cluster.send(1, "PUT /strict?by=0.1", "", "").await, ok("0.1"));
    assert_eq!(cluster.send(1, "PUT /strict?by=0.1", if_match, "").await.0, 412);
    assert_eq!(cluster.send(1, "PUT /free", if_match, "").await, ok("free"));
    cluster.stop().await;
}
