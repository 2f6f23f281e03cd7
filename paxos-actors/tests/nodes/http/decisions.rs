//! Repeated requests to routes that derive their commands from reads, clocks or chance.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use actix_web::HttpRequest;
use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{Path, post, resource};
use futures_util::FutureExt;
use paxos_actors::http::{HttpCallerOf, HttpError, Routes};
use paxos_actors::{Access, AccessContext, Context, Encoding, StateMachine};
use paxos_core::IdempotencyKey;
use serde::{Deserialize, Serialize};

use crate::own_service::fixtures::assert_says;
use crate::own_service::fixtures::web::answer;
use crate::support::{Cluster, answered, until};

const KEY: &str = "Idempotency-Key: k\r\n";
/// Stands for a value from elsewhere, which changes between two attempts.
const CLOSED: &str = "X-Closed";
pub(super) const FORBIDDEN_SEAT: u64 = 0;

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/hold/{way}", post().to(hold));
        config.route("/two", post().to(hold_two));
        config.route("/pair", post().to(hold_pair));
        config.route("/greeting", post().to(async || "hello"));
        config.service(resource("/sale/{way}").wrap(from_fn(guard_sale)).post(sell));
    },
    ..Routes::NONE
};

/// The held seats.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct BoxOffice(BTreeSet<u64>);

#[derive(Serialize, Deserialize)]
pub(super) enum OfficeQuery {
    Held,
    /// Like `Held`, with a timestamp.
    HeldAt(u64),
    /// 1 if this seat is held, otherwise 0.
    IsHeld(u64),
    Price,
}

impl StateMachine for BoxOffice {
    const NAME: &'static str = "box-office";
    const ENCODING: Encoding = Encoding::Compact;
    /// A seat and a timestamp.
    type Command = (u64, u64);
    type Reply = bool;
    type Query = OfficeQuery;
    type Answer = u64;

    fn allows(&self, _: AccessContext<'_>, access: Access<'_, (u64, u64), OfficeQuery>) -> bool {
        !matches!(access, Access::Command((FORBIDDEN_SEAT, _)))
    }

    fn apply(&mut self, _: &mut Context<'_>, (seat, _): (u64, u64)) -> bool {
        self.0.insert(seat)
    }

    fn query(&self, query: OfficeQuery) -> u64 {
        match query {
            OfficeQuery::Held | OfficeQuery::HeldAt(_) => self.0.len() as u64,
            OfficeQuery::IsHeld(seat) => self.0.contains(&seat).into(),
            OfficeQuery::Price => 20,
        }
    }
}

fn timestamp() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1000);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

async fn hold(caller: HttpCallerOf<BoxOffice>, way: Path<String>) -> Result<String, HttpError> {
    let command = match way.as_str() {
        "next" => (caller.query(&OfficeQuery::Held).await? + 1, 0),
        "next-by-client" => (caller.client().query(&OfficeQuery::Held).await? + 1, 0),
        "next-by-new-query" => (caller.query(&OfficeQuery::HeldAt(timestamp())).await? + 1, 0),
        "next-over-the-limit" => {
            // Each read counts 49 bytes.
            for _ in 0..700 {
                caller.query(&OfficeQuery::Price).await?;
            }
            (caller.query(&OfficeQuery::Held).await? + 1, 0)
        }
        "second" => match caller.query(&OfficeQuery::Held).await? {
            0 => return Ok("too early".to_owned()),
            1 => (2, timestamp()),
            _ => return Ok("sold out".to_owned()),
        },
        "drawn" => {
            let seat = timestamp();
            caller.depends_on(seat.to_le_bytes());
            (seat, 0)
        }
        "stamped" => (101, timestamp()),
        "priced-and-stamped" => (caller.query(&OfficeQuery::Price).await?, timestamp()),
        "counted" => {
            caller.query(&OfficeQuery::Held).await?;
            (102, 0)
        }
        "counted-and-stamped" => {
            caller.query(&OfficeQuery::Held).await?;
            (103, timestamp())
        }
        "second-choice" => match caller.execute(&(FORBIDDEN_SEAT, 0)).await {
            Err(error) if error != paxos_net::ClientError::Denied.into() => return Err(error),
            _ => (104, 0),
        },
        _ => return Err(HttpError::invalid("no such way")),
    };
    Ok(format!("seat {}: {}", command.0, caller.execute(&command).await?))
}

async fn hold_two(caller: HttpCallerOf<BoxOffice>) -> Result<String, HttpError> {
    let mut seats = Vec::new();
    for _ in 0..2 {
        let seat = caller.query(&OfficeQuery::Held).await? + 1;
        caller.execute(&(seat, timestamp())).await?;
        seats.push(seat);
    }
    Ok(format!("{seats:?} of {}", caller.query(&OfficeQuery::Held).await?))
}

async fn assert_answer(server: SocketAddr, request: &str, headers: &str, body: &str) {
    let answer = answer(200, server, request, headers).await;
    assert!(answer.ends_with(body), "{answer}");
}

async fn hold_pair(
    first: HttpCallerOf<BoxOffice>,
    second: HttpCallerOf<BoxOffice>,
) -> Result<String, HttpError> {
    Ok(format!("{} {}", first.execute(&(1, 0)).await?, second.execute(&(2, 0)).await?))
}

/// Sends no command once the sale is closed.
async fn sell(
    caller: HttpCallerOf<BoxOffice>,
    way: Path<String>,
    request: HttpRequest,
) -> Result<&'static str, HttpError> {
    let is_closed = request.headers().contains_key(CLOSED);
    let command = (timestamp(), 0);
    match way.as_str() {
        "error" if is_closed => return Err(HttpError::rejected(&"closed")),
        "success" if is_closed => return Ok("closed"),
        "busy" if is_closed => return Err(paxos_net::ClientError::Busy.into()),
        "after-a-denial" => {
            let denied = caller.execute(&(FORBIDDEN_SEAT, 0)).await.unwrap_err();
            if is_closed || denied != paxos_net::ClientError::Denied.into() {
                return Err(denied);
            }
        }
        "impatient" => {
            caller.execute(&command).now_or_never();
            return Err(HttpError::rejected(&"too slow"));
        }
        "in-the-background" => {
            actix_rt::spawn(async move { caller.execute(&command).await });
            return Ok("accepted");
        }
        _ => {}
    }
    caller.execute(&command).await?;
    Ok("sold")
}

async fn guard_sale(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> actix_web::Result<ServiceResponse> {
    if request.path() == "/sale/guarded" && request.headers().contains_key(CLOSED) {
        return Err(HttpError::rejected(&"closed").into());
    }
    next.call(request).await
}

/// Runs a command as a node of release 0.3.0 does for `POST /hold/counted`.
async fn hold_as_old_node(cluster: &Cluster) -> bool {
    let key = IdempotencyKey::new("k", b"POST /hold/counted ");
    let client = cluster.embedded(1).with_identity("http");
    answered(async || client.execute_once_as::<BoxOffice>(key.clone(), &(102, 0)).await).await
}

#[actix_rt::test]
async fn a_repeat_gets_the_first_answer_at_each_node_after_a_failover_and_a_restart() {
    let mut cluster = Cluster::init::<BoxOffice>(3);
    let mut servers = Vec::new();
    for node in 1..=3 {
        servers.push(cluster.serve::<BoxOffice>(node, ROUTES).await);
    }
    cluster.transfer_leadership(1).await;
    assert!(answer(200, servers[0], "POST /hold/next", KEY).await.ends_with("seat 1: true"));
    for server in &servers {
        assert_answer(*server, "POST /hold/next", KEY, "seat 1: true").await;
    }
    cluster.snapshot(1).await;
    cluster.stop(1).await;
    assert_answer(servers[1], "POST /hold/next", KEY, "seat 1: true").await;
    let restarted = cluster.serve::<BoxOffice>(1, ROUTES).await;
    cluster.transfer_leadership(1).await;
    assert_answer(restarted, "POST /hold/next", KEY, "seat 1: true").await;
    answer(422, restarted, "POST /hold/counted", KEY).await;
    assert_eq!(cluster.query::<BoxOffice>(1, OfficeQuery::Held).await, 1);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_repeat_is_refused_only_if_its_reads_and_its_command_differ() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    let ways = [
        ("next-by-client", 200),
        ("next-by-new-query", 422),
        ("next-over-the-limit", 422),
        ("drawn", 422),
        ("stamped", 200),
        ("priced-and-stamped", 200),
        ("counted", 200),
        ("counted-and-stamped", 200),
        ("second-choice", 200),
    ];
    for (way, status) in ways {
        let request = format!("POST /hold/{way}");
        let key = format!("Idempotency-Key: {way}\r\n");
        assert!(answer(200, server, &request, &key).await.ends_with("true"), "{way}");
        let repeat = answer(status, server, &request, &key).await;
        assert_eq!(repeat.ends_with("true"), status == 200, "{way}: {repeat}");
        assert_eq!(repeat.contains(r#""code":"repeat_differs""#), status == 422, "{repeat}");
    }
    assert_eq!(cluster.query::<BoxOffice>(1, OfficeQuery::Held).await, ways.len() as u64);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn only_an_attempt_that_has_run_its_command_leaves_its_reads() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    assert_answer(server, "POST /hold/second", KEY, "too early").await;
    answer(200, server, "POST /hold/stamped", "").await;
    assert_answer(server, "POST /hold/second", KEY, "seat 2: true").await;
    assert_answer(server, "POST /hold/second", "", "sold out").await;
    assert_answer(server, "POST /hold/second", KEY, "seat 2: true").await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_repeat_without_a_command_does_not_deny_the_first_one() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    let ways = [("error", 409), ("success", 200), ("guarded", 409), ("after-a-denial", 403)];
    for (way, refusal) in ways {
        let request = format!("POST /sale/{way}");
        let key = format!("Idempotency-Key: {way}\r\n");
        let closed = format!("{key}{CLOSED}: 1\r\n");
        answer(refusal, server, &request, &closed).await;
        assert_answer(server, &request, &key, "sold").await;
        assert_says(answer(422, server, &request, &closed).await, &["repeat_differs"]);
        // The effect belongs to another request.
        answer(409, server, "POST /sale/error?other", &closed).await;
    }
    assert_eq!(cluster.query::<BoxOffice>(1, OfficeQuery::Held).await, ways.len() as u64);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_node_says_so_if_it_cannot_tell_the_outcome_of_a_keyed_request() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    assert_answer(server, "POST /sale/busy", KEY, "sold").await;
    let closed = format!("{KEY}{CLOSED}: 1\r\n");
    assert_says(answer(429, server, "POST /sale/busy", &closed).await, &["outcome_unknown"]);
    let foreign = format!("{KEY}Origin: http://other.example\r\n");
    assert_says(answer(403, server, "POST /sale/busy", &foreign).await, &["outcome_unknown"]);
    answer(504, server, "POST /sale/impatient", "Idempotency-Key: i\r\n").await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn without_a_quorum_no_success_becomes_an_answer_that_denies_an_effect() {
    let mut cluster = Cluster::init::<BoxOffice>(3);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    assert_answer(server, "POST /greeting", KEY, "hello").await;
    answer(504, server, "POST /sale/success", &format!("{KEY}{CLOSED}: 1\r\n")).await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_route_may_answer_before_it_sends_its_command() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    let is_sold = async || cluster.query::<BoxOffice>(1, OfficeQuery::Held).await == 1;
    assert!(!is_sold().await);
    assert_answer(server, "POST /sale/in-the-background", KEY, "accepted").await;
    until("the command has run", is_sold).await;
    assert_answer(server, "POST /sale/in-the-background", KEY, "accepted").await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn reads_are_replayed_before_each_command_and_fresh_after_the_last() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    assert_answer(server, "POST /two", KEY, "[1, 2] of 2").await;
    answer(200, server, "POST /hold/stamped", "").await;
    assert_answer(server, "POST /two", KEY, "[1, 2] of 3").await;
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn two_callers_of_one_request_each_run_their_command() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    for _ in 0..2 {
        assert!(answer(200, server, "POST /pair", KEY).await.ends_with("true true"));
        assert_eq!(cluster.query::<BoxOffice>(1, OfficeQuery::Held).await, 2);
    }
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_route_that_reads_finds_the_key_of_an_old_release() {
    let mut cluster = Cluster::init::<BoxOffice>(1);
    let server = cluster.serve::<BoxOffice>(1, ROUTES).await;
    assert!(hold_as_old_node(&cluster).await);
    assert!(answer(200, server, "POST /hold/counted", KEY).await.ends_with("seat 102: true"));
    cluster.stop_all().await;
}
