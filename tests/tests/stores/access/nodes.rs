//! Two voters and a witness of the club in this process, and the ways to call them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::get;
use paxos_actors::http::{HttpCaller, HttpError, HttpLogin, Routes};
use paxos_actors::{
    Client, ClientConfig, ClientError, ClusterFile, Credentials, InitOptions, Node, NodeBuilder,
    NodeHandle, NodeId, ReadLevel, StateMachine, TopicFilter, init,
};
use paxos_app::ports::free_addresses;
use paxos_tests::processes::raw::{RawClient, RawConnection, tls_config};
use paxos_tests::processes::wait::TIMEOUT;
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::{interval, timeout};

use super::club::{Club, Command};

pub const WITNESS: u64 = 3;
pub const NODE_TOKEN: &str = "Authorization: Bearer the-token-of-the-nodes\r\n";

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/me", get().to(me)).route("/news", get().to(follow));
    },
    ..Routes::NONE
};

pub struct Nodes {
    handles: Vec<NodeHandle>,
    file: ClusterFile,
    home: TempDir,
}

/// The folder of a certificate, and further headers.
#[derive(Clone, Copy, Debug)]
pub struct HttpSender<'a>(pub Option<&'a str>, pub &'a str);

/// An answer of which only the status has been read.
pub struct HttpAnswer {
    pub status: u16,
    rest: BufReader<Box<dyn Read + Send>>,
}

impl Nodes {
    pub async fn start<S: StateMachine>(change: impl Fn(NodeBuilder<S>) -> NodeBuilder<S>) -> Self {
        let (home, mut addresses) = (tempfile::tempdir().unwrap(), free_addresses(3).unwrap());
        let witnesses = addresses.split_off(2);
        let mut options = InitOptions { witnesses, ..InitOptions::new(home.path(), addresses) };
        options.preset.log.segment_bytes = 256 << 10;
        let mut nodes = Nodes { handles: Vec::new(), file: init::<S>(&options).unwrap(), home };
        for node in 1..=WITNESS {
            let token = NODE_TOKEN.split(' ').next_back().unwrap();
            std::fs::write(nodes.path(&format!("node-{node}/http-token")), token).unwrap();
            let node = nodes.builder::<S>(node);
            nodes.handles.push(change(node).spawn().await.unwrap());
        }
        nodes
    }

    /// Restarts a node once it has a snapshot of all acknowledged commands.
    pub async fn restart<S: StateMachine>(
        &mut self,
        node: u64,
        change: impl Fn(NodeBuilder<S>) -> NodeBuilder<S>,
    ) {
        let admin = self.remote(node, "admin");
        let end = settled(async || admin.read_index().await).await.unwrap();
        until(async || {
            admin.take_snapshot(NodeId(node)).await.ok();
            let report = admin.status(NodeId(node)).await.ok()?;
            (report.status.snapshot_end >= end).then_some(())
        })
        .await;
        let index = node as usize - 1;
        self.handles[index].stop().await;
        self.handles[index] = change(self.builder(node)).spawn().await.unwrap();
    }

    pub async fn stop(self) {
        self.handles.iter().for_each(NodeHandle::abort);
        for node in &self.handles {
            node.stop().await;
        }
    }

    /// Grants or revokes a membership, and waits until both voters have applied that.
    pub async fn set_member(&self, identity: &str, is_member: bool) {
        let command = if is_member { Command::Grant } else { Command::Revoke }(identity.to_owned());
        let client = self.local(1, "app");
        // Without one request id, a late copy could undo the next change.
        let session = settled(async || client.open().await).await.unwrap();
        let bytes = || Club::ENCODING.encode(&command).unwrap().into();
        settled(async || client.execute_in(session, 1, bytes()).await).await.unwrap();
        for node in 1..WITNESS {
            let answer = query(&self.local(node, identity), ReadLevel::Linearizable).await;
            assert_eq!(answer.is_ok(), is_member, "{identity} at node {node}: {answer:?}");
        }
    }

    pub fn local(&self, node: u64, identity: &str) -> Client {
        self.handles[node as usize - 1].client().with_identity(identity)
    }

    /// A client of one node, with the certificate in this folder.
    pub fn remote(&self, node: u64, folder: &str) -> Client {
        let config = self.file.client(Credentials::load(&self.path(folder)).unwrap());
        let via = self.file.address(NodeId(node)).map(str::to_owned);
        Client::new(ClientConfig { timeout: TIMEOUT, via, ..config }).unwrap()
    }

    pub async fn raw(&self, node: u64, folder: &str, protocol: u32) -> RawClient {
        let (folder, address) = (self.path(folder), self.file.address(NodeId(node)).unwrap());
        let raw =
            RawConnection::open_at(self.file.cluster, &folder, node, address, "paxos-client/1");
        RawClient::over(raw.await, protocol).await
    }

    /// Repeats a request such as `GET /` after temporary errors.
    pub async fn http(
        &self,
        node: u64,
        sender: HttpSender<'_>,
        request: &str,
        body: &str,
    ) -> HttpAnswer {
        let HttpSender(folder, headers) = sender;
        let address = self.handles[node as usize - 1].http_address().unwrap();
        let tls = Arc::new(tls_config(&self.path(folder.unwrap_or("client")), folder.is_some()));
        let text = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let send = move || {
            let stream = TcpStream::connect(("127.0.0.1", address.port())).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            stream.set_nodelay(true).unwrap();
            if address.ip().is_loopback() {
                return HttpAnswer::to(&text, stream);
            }
            let tls = ClientConnection::new(tls, "127.0.0.1".try_into().unwrap()).unwrap();
            HttpAnswer::to(&text, StreamOwned::new(tls, stream))
        };
        until(async || {
            let answer = spawn_blocking(send.clone()).await.unwrap();
            (![429, 503, 504].contains(&answer.status)).then_some(answer)
        })
        .await
    }

    fn builder<S: StateMachine>(&self, node: u64) -> NodeBuilder<S> {
        // On a loopback address, the server would ask for no certificates.
        Node::<S>::builder(self.path("cluster.toml"), NodeId(node))
            .http(([0, 0, 0, 0], 0).into())
            .routes(ROUTES)
            .authenticate(user_of)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }
}

impl HttpAnswer {
    /// The JSON of the body, or of the next event.
    pub fn json(&mut self) -> Value {
        let mut lines = (&mut self.rest).lines().map(Result::unwrap).take(40);
        lines.find_map(|line| line[line.find('{')?..].parse().ok()).unwrap()
    }

    pub fn text(self) -> String {
        std::io::read_to_string(self.rest).unwrap()
    }

    fn to(request: &str, mut stream: impl Read + Write + Send + 'static) -> Self {
        stream.write_all(request.as_bytes()).unwrap();
        let mut rest: BufReader<Box<dyn Read + Send>> = BufReader::new(Box::new(stream));
        let line = (&mut rest).lines().next().unwrap().unwrap();
        HttpAnswer { status: line.split(' ').nth(1).unwrap().parse().unwrap(), rest }
    }
}

pub fn news() -> TopicFilter {
    TopicFilter::Exact("news".to_owned())
}

pub async fn post(client: &Client) -> Result<String, ClientError> {
    settled(async || client.execute_as::<Club>(&Command::Post).await).await
}

pub async fn query(client: &Client, level: ReadLevel) -> Result<String, ClientError> {
    settled(async || client.query_as::<Club>(&(), level).await).await.map(|read| read.answer)
}

/// Repeats a call while the cluster is unavailable or busy.
pub async fn settled<T>(call: impl AsyncFn() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let is_open = |error: &ClientError| [69, 75].contains(&error.exit_code());
    until(async || Some(call().await).filter(|result| !result.as_ref().is_err_and(is_open))).await
}

pub async fn until<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    let mut ticks = interval(Duration::from_millis(20));
    let attempts = async {
        loop {
            match attempt().await {
                Some(result) => return result,
                None => ticks.tick().await,
            };
        }
    };
    timeout(TIMEOUT, attempts).await.unwrap()
}

/// The token `of-NAME` names a user. So does the header of a proxy with credentials.
fn user_of(login: &HttpLogin<'_>) -> Option<String> {
    if login.header("x-user") == Some("unknown") {
        return login.refuse();
    }
    let by_token = login.bearer_token().and_then(|token| token.strip_prefix("of-"));
    by_token.or(login.sender().and(login.header("x-user"))).map(str::to_owned)
}

async fn me(caller: HttpCaller) -> HttpResponse {
    HttpResponse::Ok().json(json!({ "identity": caller.identity() }))
}

async fn follow(caller: HttpCaller) -> Result<HttpResponse, HttpError> {
    let current = async |client: &Client| {
        let read = settled(async || client.query_as::<Club>(&(), ReadLevel::Stale).await).await?;
        Ok(read.with(json!({ "answer": read.answer })))
    };
    caller.follow(news(), current, |event: Value| event)
}
