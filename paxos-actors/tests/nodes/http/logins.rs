//! Tokens in the replicated state. The only valid token is the present sum.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;

use paxos_actors::http::{HttpLogin, LoginResult, Method};
use paxos_actors::{ClientOf, NodeOf};
use tokio::task::{spawn_blocking, yield_now};

use super::{LOCAL, ROUTES, ok, send_raw};
use crate::own_service::fixtures::web::{answer, send};
use crate::sum::Sum;
use crate::support::{Cluster, answered, until};

const NODE_TOKEN: &str = "the-token-of-the-node";

async fn user_of(login: &HttpLogin<'_>, client: ClientOf<Sum>) -> LoginResult {
    let Some(token) = login.bearer_token() else { return Ok(None) };
    if token == "probe" {
        yield_now().await;
        panic!("the server has waited for the login of a probe");
    }
    let token: u64 = token.parse().map_err(|_| "a secret reason")?;
    Ok((client.query(&()).await? == token).then(|| "ada".to_owned()))
}

async fn start(cluster: &Cluster) -> NodeOf<Sum> {
    let node = cluster.builder(1).http(LOCAL).routes(ROUTES).authenticate_with(user_of);
    let node = node.route(Method::GET, "/me", async |caller, ()| Ok(caller.identity().to_owned()));
    node.spawn_typed().await.unwrap()
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

async fn get(node: &NodeOf<Sum>, path: &str, token: &str) -> (u16, String) {
    let headers = format!("Host: localhost\r\nConnection: close\r\n{}", bearer(token));
    send_raw(node.http_address().unwrap(), format!("GET {path} HTTP/1.1\r\n{headers}\r\n")).await
}

#[tokio::test]
async fn a_stored_token_never_gets_401_after_a_restart() {
    let cluster = Cluster::init::<Sum>(1);
    let node = start(&cluster).await;
    let refusal = answer(401, node.http_address().unwrap(), "GET /me", &bearer("7")).await;
    assert!(refusal.contains("invalid_token"), "{refusal}");
    answered(async || node.client().execute(&7).await).await;
    node.stop().await;

    let node = start(&cluster).await;
    until("the token is accepted", async || {
        let answer = get(&node, "/me", "7").await;
        assert!(answer.0 == 503 || answer == ok("user/ada"), "{answer:?}");
        answer.0 == 200
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn a_failed_login_gets_503_and_spares_operators_and_probes() {
    let cluster = Cluster::init::<Sum>(1);
    std::fs::write(cluster.folder(1).join("http-token"), NODE_TOKEN).unwrap();
    std::fs::set_permissions(
        cluster.folder(1).join("http-token"),
        PermissionsExt::from_mode(0o600),
    )
    .unwrap();
    let node = start(&cluster).await;
    let (status, body) = get(&node, "/me", "no-number").await;
    assert!(status == 503 && !body.contains("secret"), "{status} {body}");
    assert_eq!(get(&node, "/me", NODE_TOKEN).await, ok("http"));
    answer(200, node.http_address().unwrap(), "GET /livez", &bearer("probe")).await;
    node.stop().await;
}

#[tokio::test]
async fn a_stream_ends_when_a_command_revokes_its_token() {
    let cluster = Cluster::init::<Sum>(1);
    let node = start(&cluster).await;
    answered(async || node.client().execute(&7).await).await;
    let stream = send(node.http_address().unwrap(), "GET /sum", &bearer("7"));
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap).take(100);
    let opened = spawn_blocking(move || {
        assert!(lines.any(|line| line.contains(r#""sum":7"#)));
        lines
    });
    let mut lines = opened.await.unwrap();
    answered(async || node.client().execute(&1).await).await;
    let ended = spawn_blocking(move || lines.any(|line| line.contains("no valid credentials")));
    assert!(ended.await.unwrap());
    node.stop().await;
}
