//! Two voters and a witness in this process, and the ways to call them.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::get;
use paxos_actors::client::{ClientConfig, ClientError, Credentials, ReadLevel, TopicFilter};
use paxos_actors::config::{ClusterFile, StartError};
use paxos_actors::http::{HttpCaller, HttpError, HttpLogin, Routes};
use paxos_actors::internal::load_authority;
use paxos_actors::node::bootstrap::{InitOptions, init};
use paxos_actors::{Client, Node, NodeBuilder, NodeHandle, NodeId, StateMachine};
use paxos_app::internal::free_addresses;
use paxos_net::internal::{Authority, ClientRequest, Identity};
use paxos_tests::processes::raw::{RawClient, RawConnection, tls_config};
use paxos_tests::processes::wait::TIMEOUT;
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};
use tokio::task::spawn_blocking;
use tokio::time::{interval, timeout};

use super::club::{Club, Command};

pub const WITNESS: u64 = 3;
/// The status of a request whose connection has failed.
pub const NO_ANSWER: u16 = 0;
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
    /// Whether the nodes have the default settings on loopback, instead of HTTPS and users.
    is_plain: bool,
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
    /// Nodes with HTTPS, a token, and users.
    pub async fn start<S: StateMachine>(change: impl Fn(NodeBuilder<S>) -> NodeBuilder<S>) -> Self {
        let mut nodes = Nodes::init::<S>(false);
        for node in 1..=WITNESS {
            nodes.write_token(node);
            nodes.handles.push(change(nodes.builder(node)).spawn().await.unwrap());
        }
        nodes
    }

    /// Nodes with HTTP on a loopback address, and no further setting.
    pub async fn start_plain(change: impl Fn(NodeBuilder<Club>) -> NodeBuilder<Club>) -> Self {
        let mut nodes = Nodes::init::<Club>(true);
        for node in 1..=WITNESS {
            nodes.handles.push(change(nodes.builder(node)).spawn().await.unwrap());
        }
        nodes
    }

    /// Creates the folders, among them `monitor`, and `forged` with an admin of another authority.
    fn init<S: StateMachine>(is_plain: bool) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut addresses = free_addresses(3).unwrap();
        let witnesses = addresses.split_off(2);
        let mut options = InitOptions { witnesses, ..InitOptions::new(home.path(), addresses) };
        options.preset.log.segment_bytes = 256 << 10;
        let file = init::<S>(&options).unwrap();
        let monitor = Identity::monitor(file.cluster, "metrics").unwrap();
        let admin = Identity::admin(file.cluster, "admin").unwrap();
        let forged = Authority::create(file.cluster).unwrap().issue(&admin).unwrap();
        let nodes = Nodes { handles: Vec::new(), file, home, is_plain };
        let authority = load_authority(nodes.home.path()).unwrap();
        authority.issue(&monitor).unwrap().save(&nodes.path("monitor")).unwrap();
        forged.save(&nodes.path("forged")).unwrap();
        fs::copy(nodes.path("client/ca.pem"), nodes.path("forged/ca.pem")).unwrap();
        nodes
    }

    pub fn write_token(&self, node: u64) {
        let mut file = NamedTempFile::new_in(self.home.path()).unwrap();
        file.write_all(NODE_TOKEN.split(' ').next_back().unwrap().as_bytes()).unwrap();
        file.persist(self.token_path(node)).unwrap();
    }

    pub fn token_path(&self, node: u64) -> PathBuf {
        self.path(&format!("node-{node}/http-token"))
    }

    pub fn http_port(&self, node: u64) -> u16 {
        self.handles[node as usize - 1].http_address().unwrap().port()
    }

    /// Waits until a node has a snapshot of all acknowledged commands.
    pub async fn save(&self, node: u64) {
        let admin = self.remote(node, "admin");
        let end = settled(async || admin.read_index().await).await.unwrap();
        until(async || {
            admin.take_snapshot(NodeId(node)).await.ok();
            let report = admin.status(NodeId(node)).await.ok()?;
            (report.status.snapshot_end >= end).then_some(())
        })
        .await;
    }

    /// Restarts a node after [`Self::save`].
    pub async fn restart<S: StateMachine>(
        &mut self,
        node: u64,
        change: impl Fn(NodeBuilder<S>) -> NodeBuilder<S>,
    ) {
        self.save(node).await;
        let index = node as usize - 1;
        self.handles[index].stop().await;
        self.handles[index] = change(self.builder(node)).spawn().await.unwrap();
    }

    /// Stops a node, and starts it with another program.
    pub async fn try_restart<S: StateMachine>(&mut self, node: u64) -> Result<(), StartError> {
        self.handle(node).stop().await;
        self.handles[node as usize - 1] = self.builder::<S>(node).spawn().await?;
        Ok(())
    }

    pub async fn lead_by(&self, node: u64) {
        let admin = self.remote(node, "admin");
        until(async || {
            let leader = admin.leader().await.ok()?;
            if leader != NodeId(node) {
                let at_leader = self.remote(leader.0, "admin");
                at_leader.transfer(leader, Some(NodeId(node))).await.ok()?;
            }
            (leader == NodeId(node)).then_some(())
        })
        .await;
    }

    pub fn handle(&self, node: u64) -> &NodeHandle {
        &self.handles[node as usize - 1]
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

    pub async fn raw(&self, node: u64, folder: &str) -> RawClient {
        let (folder, address) = (self.path(folder), self.file.address(NodeId(node)).unwrap());
        let raw =
            RawConnection::open_at(self.file.cluster, &folder, node, address, "paxos-client/1");
        RawClient::over(raw.await).await
    }

    /// Whether node 1 sends any byte to a client with the certificate in this folder, or with none.
    pub async fn answers(&self, folder: Option<&str>, requests: &[ClientRequest]) -> bool {
        let address = self.file.address(NodeId(1)).unwrap();
        let tls = self.tls(folder);
        match RawConnection::try_open(self.file.cluster, tls, 1, address, "paxos-client/1").await {
            Ok(raw) => raw.is_answered(requests).await,
            Err(_) => false,
        }
    }

    /// Repeats a request such as `GET /` after temporary errors.
    pub async fn http(
        &self,
        node: u64,
        sender: HttpSender<'_>,
        request: &str,
        body: &str,
    ) -> HttpAnswer {
        until(async || {
            let answer = self.http_once(node, sender, request, body).await;
            (![429, 503, 504].contains(&answer.status)).then_some(answer)
        })
        .await
    }

    pub async fn http_once(
        &self,
        node: u64,
        sender: HttpSender<'_>,
        request: &str,
        body: &str,
    ) -> HttpAnswer {
        let HttpSender(folder, headers) = sender;
        let address = self.handles[node as usize - 1].http_address().unwrap();
        let tls = Arc::new(self.tls(folder));
        let text = request_text(request, headers, body);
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
        spawn_blocking(send).await.unwrap()
    }

    fn builder<S: StateMachine>(&self, node: u64) -> NodeBuilder<S> {
        let node = Node::<S>::builder(self.path("cluster.toml"), NodeId(node));
        let node = node.allow_volatile_data().routes(ROUTES);
        if self.is_plain {
            node.http(([127, 0, 0, 1], 0).into())
        } else {
            node.http(([0, 0, 0, 0], 0).into()).authenticate(user_of)
        }
    }

    fn tls(&self, folder: Option<&str>) -> rustls::ClientConfig {
        tls_config(&self.path(folder.unwrap_or("client")), folder.is_some())
    }

    pub fn path(&self, name: &str) -> PathBuf {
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
        let sent = stream.write_all(request.as_bytes());
        let mut rest: BufReader<Box<dyn Read + Send>> = BufReader::new(Box::new(stream));
        let status = match sent.and_then(|()| (&mut rest).lines().next().unwrap()) {
            Ok(line) => line.split(' ').nth(1).unwrap().parse().unwrap(),
            Err(_) => NO_ANSWER,
        };
        HttpAnswer { status, rest }
    }
}

pub fn request_text(request: &str, headers: &str, body: &str) -> String {
    format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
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
