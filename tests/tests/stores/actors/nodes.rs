//! The methods of actors in real nodes: from Rust, from actix, and over HTTP.

use paxos_app::client::{ClientError, ReadLevel};
use paxos_app::service::Rejection;
use paxos_app::{ClientOf, StateMachine};
use serde_json::{Value, json};

use super::seats::{BookError, Seats, calls, on_keys, on_sqlite};
use crate::access::nodes::{HttpSender, NODE_TOKEN, Nodes, settled, until};

const OPERATOR: HttpSender = HttpSender(None, NODE_TOKEN);

fn book(holder: &str, seats: &[u32]) -> calls::Book {
    calls::Book { holder: holder.into(), seats: seats.into() }
}

async fn http(nodes: &Nodes, request: &str, body: &str) -> (u16, Value) {
    let mut answer = nodes.http(1, OPERATOR, request, body).await;
    let mut json = answer.json();
    json.as_object_mut().unwrap().retain(|field, _| !["v", "slot"].contains(&field.as_str()));
    (answer.status, json)
}

/// Every caller here knows only the actor in memory.
async fn serves_the_same_callers<S: StateMachine>() {
    let nodes = Nodes::start::<S>(|node| node).await;
    let client: ClientOf<Seats> = nodes.remote(1, "client").typed().unwrap();
    let holder = async |seat| client.fetch(calls::Holder { seat }, ReadLevel::Linearizable).await;
    let before = settled(async || holder(1).await).await.unwrap();
    let mut events = client.subscribe(Seats::BOOKED, "client/client", before.position());
    let once = async |key, seats| {
        settled(async || client.send_once(key, book("client/client", seats)).await).await
    };
    assert_eq!(once("a", &[1]).await, Ok(Ok(1)));
    assert_eq!(once("a", &[1]).await, Ok(Ok(1)));
    assert_eq!(once("a", &[2]).await, Err(ClientError::Rejected(Rejection::KeyReused)));
    assert_eq!(once("b", &[2, 1]).await, Ok(Err(BookError::Taken { seat: 1 })));
    assert_eq!(once("c", &[3]).await, Ok(Ok(1)));
    for seat in [1, 3] {
        assert_eq!(events.next().await.unwrap().unwrap().event, seat);
    }
    let denied = nodes.local(1, "client/eve").typed::<Seats>().unwrap();
    assert_eq!(
        settled(async || denied.send(book("eve", &[5])).await).await,
        Err(ClientError::Denied)
    );
    let denied = nodes.local(1, "user/eve").typed::<Seats>().unwrap();
    let read = settled(async || denied.fetch(calls::Holder { seat: 1 }, ReadLevel::Stale).await);
    assert_eq!(read.await, Err(ClientError::Denied));

    let detail = json!({ "Taken": { "seat": 1 } });
    let taken = json!({ "error": "Taken { seat: 1 }", "code": "refused", "detail": detail });
    assert_eq!(
        http(&nodes, "POST /v1/command/book", r#"{"holder":"a","seats":[1]}"#).await,
        (409, taken)
    );
    let unknown = json!({ "error": "NoSuchSeat", "code": "refused", "detail": "NoSuchSeat" });
    assert_eq!(http(&nodes, "GET /v1/query/holder?seat=100&read=stale", "").await, (404, unknown));
    let free = json!({ "result": null, "read": "linearizable" });
    assert_eq!(http(&nodes, "POST /v1/query/holder", r#"{"seat":2}"#).await, (200, free));

    let lines = [
        r#"paxos_commands_total{method="book",outcome="done"} 2"#,
        r#"paxos_commands_total{method="book",outcome="refused"} 2"#,
        r#"paxos_commands_total{method="book",outcome="denied"} 1"#,
        r#"paxos_queries_total{method="holder",outcome="refused"} 1"#,
        r#"paxos_queries_total{method="holder",outcome="denied"} 1"#,
        r#"paxos_command_duration_seconds_count{method="book"} 1"#,
        "seats_booked 2",
    ];
    let metrics = until(async || {
        let metrics = nodes.http(1, OPERATOR, "GET /metrics", "").await.text();
        metrics.contains("seats_booked 2").then_some(metrics)
    })
    .await;
    for line in lines {
        // A call that was repeated after a timeout counts twice.
        let (series, least) = line.split_once(' ').unwrap();
        let found = metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        assert!(found >= least.parse::<u64>().ok(), "{line}\n{metrics}");
    }
    nodes.stop().await;
}

#[tokio::test]
async fn an_actor_in_memory_serves_its_callers() {
    serves_the_same_callers::<Seats>().await;
}

#[tokio::test]
async fn an_actor_on_keys_serves_the_same_callers() {
    serves_the_same_callers::<on_keys::Service>().await;
}

#[tokio::test]
async fn an_actor_on_sqlite_serves_the_same_callers() {
    serves_the_same_callers::<on_sqlite::Service>().await;
}

#[tokio::test]
async fn arguments_come_from_the_path_the_url_and_the_body() {
    let nodes = Nodes::start::<Seats>(|node| node).await;
    let booked = (200, json!({ "result": 1 }));
    assert_eq!(http(&nodes, "POST /holders/a%2Fb%20%25/seats", r#"{"seats":[1]}"#).await, booked);
    assert_eq!(http(&nodes, "POST /holders/7/seats?seats=%5B2%5D", "").await, booked);
    assert_eq!(http(&nodes, "GET /seats/1", "").await.1["result"], "a/b %");
    assert_eq!(http(&nodes, "GET /seats/2?_=9", "").await.1["result"], "7");
    assert_eq!(http(&nodes, "GET /seats/caller", "").await.1["result"], "http");
    for (request, body, status, code, text) in [
        (
            "POST /holders/a/seats",
            r#"{"holder":"b","seats":[]}"#,
            400,
            None,
            "duplicate field `holder`",
        ),
        ("POST /v1/command/book", r#"{"holder":"a"}"#, 400, None, "valid: missing field `seats`"),
        ("POST /v1/command/book", "[]", 400, None, "a JSON object"),
        ("GET /seats/x", "", 400, None, "valid: seat: invalid type"),
        ("GET /seats/1?read=fresh", "", 400, None, "read: unknown variant"),
        ("POST /v1/command/clear", r#"{"all":1}"#, 400, Some("unknown_argument"), "it has none"),
        ("POST /v1/command/bok", "", 404, Some("unknown_method"), "no command `bok`"),
        ("POST /v1/command/who", "", 404, Some("unknown_method"), "use /v1/query/who"),
        ("GET /v1/command/book", "", 405, None, "use POST"),
    ] {
        let (found, json) = http(&nodes, request, body).await;
        assert_eq!((found, json["code"].as_str()), (status, code), "{request}: {json}");
        assert!(json["error"].as_str().unwrap().contains(text), "{request}: {json}");
    }
    let mut events =
        nodes.http(1, HttpSender(Some("client"), ""), "GET /v1/events?after=0", "").await;
    let client = nodes.local(1, "app").typed::<Seats>().unwrap();
    settled(async || client.send_once("k", book("client/client", &[9])).await)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(events.json()["event"], 9, "the events of other holders are left out");
    nodes.stop().await;
}

#[tokio::test]
async fn the_description_has_a_type_for_each_argument_result_and_error() {
    let nodes = Nodes::start::<Seats>(|node| node).await;
    let api = nodes.http(1, OPERATOR, "GET /v1/openapi.json", "").await.json();
    nodes.stop().await;
    let at = |pointer: &str| api.pointer(pointer).unwrap_or_else(|| panic!("{pointer}"));
    let schema = "content/application~1json/schema";
    let book = "/paths/~1holders~1{holder}~1seats/post";
    assert_eq!(at(&format!("{book}/requestBody/{schema}/required")), &json!(["seats"]));
    assert_eq!(at(&format!("{book}/parameters/0/in")), "path");
    for status in [404, 409] {
        let detail = at(&format!("{book}/responses/{status}/{schema}/allOf/1/properties/detail"));
        assert_eq!(detail["$ref"], "#/components/schemas/BookError");
    }
    let health = format!(
        "/paths/~1v1~1query~1health/get/responses/200/{schema}/allOf/0/properties/result/$ref"
    );
    assert_eq!(at(&health), "#/components/schemas/HealthOfService");
    assert_eq!(at("/components/schemas/Health/required"), &json!(["status"]));
    assert_eq!(at("/components/schemas/BookErrorTaken/required"), &json!(["Taken"]));
    let text = api.to_string();
    for reference in text.split(r##""$ref":"#"##).skip(1) {
        at(reference.split('"').next().unwrap());
    }
}

#[actix_rt::test]
async fn an_address_takes_the_messages_in_their_order() {
    let nodes = Nodes::start::<Seats>(|node| node).await;
    let node = nodes
        .handle(2)
        .typed::<Seats>()
        .unwrap()
        .with_timeout(paxos_tests::processes::wait::TIMEOUT);
    let address = node.addr();
    let recipient = address.clone().recipient::<calls::Book>();
    for seat in 0..20 {
        recipient.do_send(book("first", &[seat]));
        recipient.do_send(book("second", &[seat]));
    }
    for seat in 0..20 {
        let holder = address.send(calls::Holder { seat }).await.unwrap();
        assert_eq!(holder, Ok(Ok(Some("first".into()))));
    }
    nodes.stop().await;
}
