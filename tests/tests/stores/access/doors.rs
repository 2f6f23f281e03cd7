//! Every door with every kind of caller. A call or a path that the tables lack fails a test.

use std::collections::BTreeSet;
use std::convert::identity;
use std::fmt::Debug;
use std::fs;
use std::path::Path;

use paxos_actors::client::{ClientError, Watched};
use paxos_actors::{Client, NodeBuilder, OnDisk, StateMachine};
use paxos_core::internal::{CommandPlace, LeaseChange, Operation, Outcome, marks};
use paxos_core::{
    Encoding, IdempotencyKey, Membership, NodeId, Position, ReadLevel, Slot, TopicFilter,
};
use paxos_kv::KvStore;
use paxos_net::internal::{Call, ClientRequest, MembershipRequest, Response};
use paxos_net::protocol::Refused;
use paxos_sqlite::SqlStore;
use serde::de::DeserializeOwned;

use self::OpenTo::{Admins, All, Identified, Members, MembersExceptUsers, Monitors, Operators};
use self::Way::{Http, Local, Quic};
use super::club::{Club, Command, OwnDatabase};
use super::nodes::{
    HttpSender, NO_ANSWER, NODE_TOKEN, Nodes, WITNESS, news, post, query, settled, until,
};
use crate::actors::seats::Seats;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum OpenTo {
    All,
    /// The operators and the users.
    Identified,
    /// The callers that the rule of the service allows.
    Members,
    /// A generic path, unless the program opens it to its users.
    MembersExceptUsers,
    /// The operators and the monitors.
    Monitors,
    /// The callers with the token of the node, or with a certificate other than a monitor's.
    Operators,
    Admins,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    /// With the certificate in this folder.
    Quic(&'static str),
    Local,
    Http(HttpSender<'static>),
}

const MONITOR: &str = "monitor/metrics";

const ADA: (Way, &str) = (Http(HttpSender(None, "Authorization: Bearer of-ada\r\n")), "user/ada");

/// Each kind of caller with its identity, which is empty without valid credentials.
const CALLERS: [(Way, &str); 22] = [
    (Quic("client"), "client/client"),
    (Quic("admin"), "admin/admin"),
    (Quic("node-2"), "peer/2"),
    (Quic("monitor"), MONITOR),
    (Quic("forged"), ""),
    (Local, "app"),
    (Local, "user/ada"),
    (Http(HttpSender(Some("client"), "")), "client/client"),
    (Http(HttpSender(Some("admin"), "")), "admin/admin"),
    (Http(HttpSender(Some("node-2"), "")), "peer/2"),
    (Http(HttpSender(Some("monitor"), "")), MONITOR),
    (Http(HttpSender(Some("monitor"), "X-User: ada\r\n")), MONITOR),
    (Http(HttpSender(Some("forged"), "")), ""),
    (Http(HttpSender(None, NODE_TOKEN)), "http"),
    ADA,
    (Http(HttpSender(None, "Authorization: Bearer of-admin/admin\r\n")), "user/admin/admin"),
    (Http(HttpSender(None, "Authorization: Bearer of-app\r\n")), "user/app"),
    (Http(HttpSender(Some("admin"), "X-User: ada\r\n")), "user/ada"),
    (Http(HttpSender(Some("client"), "X-User: unknown\r\n")), ""),
    (Http(HttpSender(None, "X-User: ada\r\n")), ""),
    (Http(HttpSender(None, "Authorization: Bearer unknown\r\n")), ""),
    (Http(HttpSender(None, "")), ""),
];

/// Each request with its body, and the field of the answer that has the identity.
pub const PATHS: [(&str, &str, Option<&str>, OpenTo); 16] = [
    ("POST /v1/command", r#""Post""#, Some("reply"), MembersExceptUsers),
    ("POST /v1/query", "null", Some("answer"), MembersExceptUsers),
    ("POST /v1/query?read=lease", "null", Some("answer"), MembersExceptUsers),
    ("POST /v1/query?read=stale", "null", Some("answer"), MembersExceptUsers),
    ("GET /news", "", None, Members),
    ("GET /v1/events?topic=news", "", None, MembersExceptUsers),
    ("GET /me", "", Some("identity"), Identified),
    ("GET /v1/openapi.json", "", None, Identified),
    ("GET /", "", None, Operators),
    ("GET /page/0.js", "", None, Operators),
    ("GET /v1/status", "", None, Operators),
    ("GET /v1/status?follow", "", None, Operators),
    ("GET /metrics", "", None, Monitors),
    ("HEAD /metrics", "", None, Monitors),
    ("GET /livez", "", None, All),
    ("GET /readyz", "", None, All),
];

/// The same for an actor. The rule of `clear` admits only admins; the rest admit all.
const METHOD_PATHS: [(&str, &str, Option<&str>, OpenTo); 6] = [
    ("POST /v1/command/book", r#"{"holder":"","seats":[]}"#, None, MembersExceptUsers),
    ("POST /v1/command/clear", "", None, Admins),
    ("POST /v1/query/who", "", Some("result"), MembersExceptUsers),
    ("GET /v1/query/who", "", Some("result"), MembersExceptUsers),
    ("POST /holders/ada/seats", r#"{"seats":[]}"#, None, Members),
    ("GET /seats/caller", "", Some("result"), Members),
];

/// No call of an admin changes the cluster.
fn calls(membership: Membership) -> [(Call, OpenTo); 24] {
    let log = serde_json::from_str(r#"{"next": 1, "epochs": []}"#).unwrap();
    let command = Encoding::SelfDescribing.encode(&Command::Post).unwrap().into();
    let query = Encoding::SelfDescribing.encode(&()).unwrap().into();
    let (key, level) = (IdempotencyKey::new("key", b""), ReadLevel::Linearizable);
    [
        (Call::Operate(Operation::RunOnce { key, command }), Members),
        (Call::Query { query, level, next: Slot(0) }, Members),
        (Call::Watch { topics: vec![news()], after: Position::default(), max: 1 }, Members),
        (Call::Ping, Operators),
        (Call::Status, Operators),
        (Call::Members, Operators),
        (Call::Changes, Operators),
        (Call::ReadIndex { level }, Operators),
        (Call::TakeSnapshot, Admins),
        (Call::SnapshotChunk { end: None, offset: 0 }, Admins),
        (Call::Transfer { from: NodeId(WITNESS), to: None }, Admins),
        (
            Call::Reconfigure(Box::new(MembershipRequest::checked(Slot(1 << 40), membership))),
            Admins,
        ),
        (Call::CompareHistory(log), Admins),
        (Call::ReadResults(Slot(1)..Slot(2)), Admins),
        (Call::KeepState(Slot(1)), Admins),
        (Call::ForgetBackups, Admins),
        (Call::Details, Operators),
        (Call::Heartbeats(0), Operators),
        (Call::Life(NodeId(1)), Operators),
        (Call::ChangeLease(LeaseChange::Follow), Admins),
        (Call::ChangeKeyLimits(Default::default()), Admins),
        (Call::ReadLog(Default::default()), Admins),
        (Call::ReadFailure { place: CommandPlace::first_in(Slot(1)), offset: 0 }, Admins),
        (Call::ReportBackup(Default::default()), Admins),
    ]
}

impl OpenTo {
    fn admits(self, identity: &str, is_member: bool) -> bool {
        match self {
            All => true,
            _ if identity.is_empty() => false,
            _ if identity == MONITOR => self == Monitors,
            Identified => true,
            Members => is_member,
            MembersExceptUsers => is_member && !identity.starts_with("user/"),
            Operators | Monitors => !identity.starts_with("user/"),
            Admins => identity.starts_with("admin/"),
        }
    }
}

#[tokio::test]
async fn the_rule_guards_a_state_in_memory() {
    let is_served = |(way, identity): &(Way, &str)| match way {
        Quic(_) => Operators.admits(identity, false),
        _ => *identity != MONITOR,
    };
    try_the_rule::<Club>(&CALLERS.into_iter().filter(is_served).collect::<Vec<_>>()).await;
}

#[tokio::test]
async fn the_rule_guards_ordered_keys() {
    try_the_rule::<OnDisk<KvStore<Club>>>(&[CALLERS[0], ADA]).await;
}

#[tokio::test]
async fn the_rule_guards_sqlite() {
    try_the_rule::<OnDisk<SqlStore<Club>>>(&[CALLERS[0], ADA]).await;
}

#[tokio::test]
async fn the_rule_guards_a_reader_that_does_not_apply_it() {
    try_the_rule::<OnDisk<OwnDatabase>>(&[CALLERS[0]]).await;
}

#[tokio::test]
async fn each_path_and_each_call_admits_only_its_callers() {
    let nodes = Nodes::start::<Club>(identity).await;
    let members = settled(async || nodes.local(1, "app").members().await).await.unwrap();
    let calls = calls(members.membership);
    assert_has_all_variants(&calls);
    let request =
        |(call, _): &(Call, _)| ClientRequest { id: 1, timeout_ms: 5000, call: call.clone() };
    let requests = calls.each_ref().map(request);
    assert!(!nodes.answers(None, &requests).await, "without a certificate");
    for (way, identity) in CALLERS {
        let Quic(folder) = way else { continue };
        let is_served = Operators.admits(identity, false);
        assert_eq!(nodes.answers(Some(folder), &requests).await, is_served, "{folder}");
        if !is_served {
            continue;
        }
        for node in 1..WITNESS {
            for (call, open_to) in &calls {
                let admits = until(async || is_admitted(&nodes, node, folder, call).await).await;
                assert_eq!(admits, open_to.admits(identity, false), "{identity}: {call:?}");
            }
        }
    }

    // Each caller is a member, so only the defaults of the server keep it out.
    for (way, identity) in CALLERS {
        let Http(sender) = way else { continue };
        nodes.set_member(identity, true).await;
        for path in PATHS {
            try_path(&nodes, 1, (sender, identity, true), path).await;
        }
    }
    nodes.stop().await;
}

#[tokio::test]
async fn each_path_of_a_method_admits_only_its_callers() {
    let nodes = Nodes::start::<Seats>(identity).await;
    for (way, identity) in CALLERS {
        let Http(sender) = way else { continue };
        for path in METHOD_PATHS {
            try_path(&nodes, 1, (sender, identity, true), path).await;
        }
    }
    nodes.stop().await;
}

#[tokio::test]
async fn the_named_paths_follow_the_generic_ones() {
    let (Http(ada), _) = ADA else { unreachable!() };
    let nodes = Nodes::start::<Seats>(NodeBuilder::generic_routes_for_users).await;
    assert_eq!(nodes.http(1, ada, "GET /v1/query/who", "").await.status, 200);
    assert_eq!(nodes.http(1, ada, "POST /v1/command/clear", "").await.status, 403);
    nodes.stop().await;
    let nodes = Nodes::start::<Seats>(NodeBuilder::without_generic_routes).await;
    for (request, body, _, open_to) in METHOD_PATHS {
        let status = nodes.http(1, HttpSender(Some("admin"), ""), request, body).await.status;
        assert_eq!(status, if open_to == Members { 200 } else { 404 }, "{request}");
    }
    nodes.stop().await;
}

/// actix-web cannot list its routes, so this reads them from the source.
#[test]
fn the_table_has_every_path_of_the_server() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../paxos-actors/src/http");
    let source = text_of_files(Path::new(folder));
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code: String = code.flat_map(str::split_whitespace).collect();
    let code = code.replace("event_route::PATH", "/v1/events");
    assert!(!code.contains(".service("), "this test finds only calls of `route`");
    // The variable `path` is a route of the service.
    let routes = code
        .split(".route(")
        .skip(1)
        .filter(|rest| !rest.trim_start_matches('&').starts_with("path,"))
        .map(|rest| {
            let (path, method) = rest.split('(').next().unwrap().split_once(',').unwrap();
            let path = path.trim_matches('"').replace("{number}", "0");
            let path = path.replace("command/{name}", "command/book").replace("{name}", "who");
            format!("{} {path}", method.to_uppercase())
        });
    let further = ["GET /me", "GET /news", "HEAD /metrics"].map(str::to_owned);
    let table = PATHS.map(|(request, ..)| request.split('?').next().unwrap().to_owned());
    let of_methods = METHOD_PATHS.iter().filter(|(.., open_to)| *open_to == MembersExceptUsers);
    let table = table.into_iter().chain(of_methods.map(|(request, ..)| (*request).to_owned()));
    assert_eq!(routes.chain(further).collect::<BTreeSet<_>>(), table.collect());
}

fn text_of_files(path: &Path) -> String {
    if path.is_file() {
        return fs::read_to_string(path).unwrap();
    }
    fs::read_dir(path).unwrap().map(|entry| text_of_files(&entry.unwrap().path())).collect()
}

/// The error of serde lists all variants.
fn assert_has_all_variants<C: Debug + DeserializeOwned>(table: &[(C, OpenTo)]) {
    let error = serde_json::from_str::<C>(r#""?""#).unwrap_err().to_string();
    let variants: BTreeSet<_> = error.split('`').skip(3).step_by(2).map(str::to_owned).collect();
    let name = |call: &C| format!("{call:?}").split([' ', '(']).next().unwrap().to_owned();
    assert_eq!(variants, table.iter().map(|(call, _)| name(call)).collect());
}

/// Each caller is the only member for a while. One voter and the witness relay its calls.
async fn try_the_rule<S: StateMachine>(callers: &[(Way, &str)]) {
    let nodes = Nodes::start::<S>(NodeBuilder::generic_routes_for_users).await;
    let error = query(&nodes.local(1, "user/panic"), ReadLevel::Linearizable).await.unwrap_err();
    assert!(!error.to_string().contains("secret"), "{error}");
    for (number, &(way, identity)) in callers.iter().enumerate() {
        for is_member in [true, false] {
            nodes.set_member(identity, is_member).await;
            for node in 1..=WITNESS {
                let client = match way {
                    Quic(folder) => nodes.remote(node, folder),
                    Local => nodes.local(node, identity),
                    Http(sender) => {
                        for (request, body, field, open_to) in PATHS {
                            if ![Members, MembersExceptUsers].contains(&open_to) {
                                continue;
                            }
                            let path = (request, body, field, Members);
                            try_path(&nodes, node, (sender, identity, is_member), path).await;
                        }
                        continue;
                    }
                };
                let case = format!("caller {number} at node {node}, member: {is_member}");
                let expected = is_member.then(|| identity.to_owned()).ok_or(ClientError::Denied);
                try_client(&client, node, &case, expected).await;
            }
        }
    }
    nodes.stop().await;
}

async fn try_client(client: &Client, node: u64, case: &str, expected: Result<String, ClientError>) {
    assert_eq!(post(client).await, expected, "{case}");
    let key = || IdempotencyKey::new(case, b"");
    let keyed = settled(async || client.execute_once_as::<Club>(key(), &Command::Post).await);
    assert_eq!(keyed.await, expected, "{case}");
    assert_eq!(query(client, ReadLevel::Linearizable).await, expected, "{case}");
    assert_eq!(query(client, ReadLevel::Lease).await, expected, "{case}");
    if node == WITNESS {
        return;
    }
    assert_eq!(query(client, ReadLevel::Stale).await, expected, "{case}");
    for topics in [news(), TopicFilter::Prefix(String::new())] {
        let first = client.watch(vec![topics], Position::default()).next().await;
        let is_news =
            first.map(|watched| matches!(watched, Watched::Event { topic, .. } if topic == "news"));
        assert_eq!(is_news, expected.clone().map(|_| true), "{case}");
    }
    let topics = vec![news(), TopicFilter::Exact("secret".to_owned())];
    assert_eq!(client.watch(topics, Position::default()).next().await, Err(ClientError::Denied));
}

async fn try_path(
    nodes: &Nodes,
    node: u64,
    (sender, identity, is_member): (HttpSender<'_>, &str, bool),
    (request, body, field, open_to): (&str, &str, Option<&str>, OpenTo),
) {
    let case = format!("{request} at node {node} by {sender:?}, member: {is_member}");
    let admits = open_to.admits(identity, is_member);
    let status = if sender.0 == Some("forged") {
        NO_ANSWER
    } else if admits {
        200
    } else if identity.is_empty() {
        401
    } else {
        403
    };
    let mut answer = nodes.http(node, sender, request, body).await;
    let is_watch = request.ends_with("news");
    if is_watch && (status, answer.status) == (403, 200) {
        if node == WITNESS {
            // It has no events, and cannot check a watch before its stream begins.
            return assert!(answer.json()["error"].is_string(), "{case}");
        }
        // The node had no leader.
        let again = async || Some(nodes.http(node, sender, request, body).await);
        answer = until(async || again().await.filter(|answer| answer.status != 200)).await;
    }
    assert_eq!(answer.status, status, "{case}");
    if let Some(field) = field.filter(|_| admits) {
        assert_eq!(answer.json()[field], identity, "{case}");
    } else if (open_to, status, is_member) == (Members, 403, false) {
        assert_eq!(answer.json()["error"], ClientError::Denied.to_string(), "{case}");
    }
}

/// `None` after a temporary error.
async fn is_admitted(nodes: &Nodes, node: u64, folder: &str, call: &Call) -> Option<bool> {
    let request = ClientRequest { id: 1, timeout_ms: 5000, call: call.clone() };
    match nodes.raw(node, folder).await.send_all(&[request]).await.remove(0).response {
        Response::Refused(Refused::Busy | Refused::Unavailable(_)) | Response::Unknown { .. } => {
            None
        }
        Response::Refused(Refused::NotAllowed { .. } | Refused::Denied) => Some(false),
        Response::Done(Outcome::Replied(bytes)) | Response::Answer { answer: bytes, .. } => {
            Some(!marks::is_denial(&bytes))
        }
        _ => Some(true),
    }
}
