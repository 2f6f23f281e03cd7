//! HTTP requests and event streams for the tests of this program.

use std::io::{BufRead, BufReader, Write, read_to_string};
use std::net::TcpStream;
use std::time::Instant;

use paxos_tests::processes::until;
use paxos_tests::processes::wait::TIMEOUT;
use serde_json::Value;

#[derive(Debug)]
pub struct JsonAnswer {
    pub status: u16,
    pub is_replayed: bool,
    pub body: Value,
}

/// The status of the first answer to a GET request.
pub fn status_of(address: &str, path: &str) -> u16 {
    text_of(address, path).split(' ').nth(1).unwrap().parse().unwrap()
}

/// The head and the body of that answer.
pub fn text_of(address: &str, path: &str) -> String {
    read_to_string(connect(address, &format!("GET {path}"), "", "")).unwrap()
}

/// Sends a request such as `GET /v1/locks` with a key, and repeats it after temporary errors.
pub fn send(address: &str, request: &str, key: &str, body: &str) -> JsonAnswer {
    until(request, || {
        let header = format!("Idempotency-Key: {key}\r\n");
        let text = read_to_string(connect(address, request, &header, body)).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let is_replayed = head.contains("idempotent-replayed: true");
        let body = serde_json::from_str(body).unwrap();
        (![429, 503, 504].contains(&status)).then_some(JsonAnswer { status, is_replayed, body })
    })
}

/// The body of a successful read.
pub fn get(address: &str, path: &str) -> Value {
    let answer = send(address, &format!("GET {path}"), "unused", "");
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body
}

/// The id and the data of the first event of a stream, which may continue after `last_id`.
pub fn first_event(address: &str, path: &str, last_id: Option<&str>) -> (String, Value) {
    let header = last_id.map(|id| format!("Last-Event-ID: {id}\r\n")).unwrap_or_default();
    let start = Instant::now();
    until("the stream has an event", || {
        let stream = BufReader::new(connect(address, &format!("GET {path}?follow"), &header, ""));
        let mut id = String::new();
        for line in stream.lines().take_while(|_| start.elapsed() < TIMEOUT) {
            match line.unwrap().split_once(": ") {
                Some(("event", "error")) => break,
                Some(("id", text)) => id = text.to_owned(),
                Some(("data", text)) => return Some((id, serde_json::from_str(text).unwrap())),
                _ => {}
            }
        }
        None
    })
}

pub fn connect(address: &str, request: &str, headers: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let length = body.len();
    let text = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).unwrap();
    stream
}
