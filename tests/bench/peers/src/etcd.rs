//! Nodes of etcd with their default settings. All clients use the leader.

use std::cell::Cell;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;
use prost::Message;
use tempfile::TempDir;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::http;
use crate::load::{self, Measurement, Operation, Process, Workload, free_ports};

/// Time limit for the election of the first leader.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of clients while the leader is killed, as in the test of the counter.
const FAILOVER_CLIENTS: usize = 8;
/// The time after the leader was killed, in which another one must be elected.
const FAILOVER_TIME: Duration = Duration::from_secs(5);
/// Time limit for one answer while the leader is killed.
const PATIENCE: Duration = Duration::from_millis(250);
/// Delay after an error.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Puts into a filled store choose among this many keys, as those of `store-load` do.
const PUT_KEYS: u64 = 1 << 22;

/// A write, with the fields of `etcdserverpb.PutRequest` that are needed here.
#[derive(Clone, PartialEq, Message)]
struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// A read of one key. Without further fields it is linearizable.
#[derive(Clone, PartialEq, Message)]
struct Range {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// An answer. Its fields are not needed.
#[derive(Clone, PartialEq, Message)]
struct Empty {}

/// The part of `etcdserverpb.StatusResponse` that names the leader.
#[derive(Clone, PartialEq, Message)]
struct NodeStatus {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member: u64,
}

/// The first line of `etcd --version`, if etcd is installed.
pub fn version() -> Option<String> {
    let output = Command::new("etcd").arg("--version").output().ok()?;
    String::from_utf8(output.stdout).ok()?.lines().next().map(str::to_owned)
}

/// Running nodes.
struct Cluster {
    nodes: Vec<Process>,
    urls: Vec<String>,
    _folder: TempDir,
}

impl Cluster {
    fn start(nodes: usize) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let ports = free_ports(2 * nodes)?;
        let (clients, peers) = ports.split_at(nodes);
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let members: Vec<_> =
            peers.iter().enumerate().map(|(node, peer)| format!("n{node}={}", url(peer))).collect();
        let nodes = clients.iter().zip(peers).enumerate().map(|(node, (client, peer))| {
            let (name, client, peer) = (format!("n{node}"), url(client), url(peer));
            let node = Command::new("etcd")
                .args(["--name", &name, "--data-dir"])
                .arg(folder.path().join(&name))
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &members.join(","), "--log-level", "error"])
                // The default allows only 2 GiB.
                .args(["--quota-backend-bytes", "34359738368"])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            anyhow::Ok(Process(node))
        });
        let nodes = nodes.collect::<Result<_, _>>()?;
        Ok(Cluster { nodes, urls: clients.iter().map(url).collect(), _folder: folder })
    }
}

/// Fills a cluster, and then runs the work of `tests/bench/peers/stores`. Returns the figures by
/// name.
pub async fn store(
    keys: u64,
    fill_bytes: usize,
    [gets, puts]: [Duration; 2],
) -> anyhow::Result<Vec<(String, Measurement)>> {
    let cluster = Cluster::start(3)?;
    let filled = move |index: u64| format!("{:016x}", u64::MAX / keys * index).into_bytes();
    let next = Cell::new(0);
    let fill = async |connection: Grpc<Channel>| {
        while let index = next.replace(next.get() + 1)
            && index < keys
        {
            put(&connection, filled(index), fill_bytes).await?;
        }
        anyhow::Ok(())
    };
    let connections = connect(&cluster, 256).await?;
    try_join_all(connections.iter().cycle().take(256).cloned().map(fill)).await?;
    let mut results = Vec::new();
    for (work, duration) in [("gets", gets), ("puts", puts)] {
        for clients in [64, 1024] {
            let connections = connect(&cluster, clients).await?;
            let workload = Workload::of(Operation::Command { bytes: 256 }, clients);
            let measured = load::measure(workload, duration, async move |client| {
                let connection = &connections[client % connections.len()];
                if work == "puts" {
                    let key = u64::MAX / PUT_KEYS * fastrand::u64(..PUT_KEYS) + 1;
                    return put(connection, format!("{key:016x}").into_bytes(), 256).await;
                }
                let range = Range { key: filled(fastrand::u64(..keys)) };
                let Empty {} = call(connection.clone(), "/etcdserverpb.KV/Range", range).await?;
                Ok(())
            });
            results.push((format!("{work}, {clients} clients"), measured.await?));
        }
    }
    Ok(results)
}

/// One connection to the leader for every 64 clients.
async fn connect(cluster: &Cluster, clients: usize) -> anyhow::Result<Vec<Grpc<Channel>>> {
    let leader = &cluster.urls[leader(&cluster.urls).await?];
    let connect = |_| Ok(Grpc::new(Endpoint::from_shared(leader.clone())?.connect_lazy()));
    (0..clients.div_ceil(64)).map(connect).collect()
}

/// Puts random bytes. Under heavy load, etcd refuses some requests or changes its leader.
async fn put(connection: &Grpc<Channel>, key: Vec<u8>, bytes: usize) -> anyhow::Result<()> {
    let mut put = Put { key, value: vec![0; bytes] };
    fastrand::fill(&mut put.value);
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        match call(connection.clone(), "/etcdserverpb.KV/Put", put.clone()).await {
            Ok(Empty {}) => return Ok(()),
            Err(error) if Instant::now() > deadline => return Err(error.into()),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

pub async fn measure(workload: Workload, duration: Duration) -> anyhow::Result<Measurement> {
    let cluster = Cluster::start(workload.nodes)?;
    let leader = &cluster.urls[leader(&cluster.urls).await?];
    if workload.operation == Operation::Http {
        // "bench" and "1" in Base64.
        let put = r#"{"key":"YmVuY2g=","value":"MQ=="}"#.to_owned();
        let host = leader.trim_start_matches("http://").to_owned();
        return http::measure(workload, duration, host, "/v3/kv/put", put).await;
    }
    let connect = |_| Ok(Grpc::new(Endpoint::from_shared(leader.clone())?.connect_lazy()));
    let connections: Vec<Grpc<Channel>> =
        (0..workload.connections).map(connect).collect::<anyhow::Result<_>>()?;
    load::measure(workload, duration, async move |client| {
        let connection = connections[client % connections.len()].clone();
        let key = format!("bench-{client}").into_bytes();
        let Empty {} = match workload.operation {
            Operation::Command { bytes } => {
                let put = Put { key, value: vec![0x5a; bytes] };
                call(connection, "/etcdserverpb.KV/Put", put).await?
            }
            _ => call(connection, "/etcdserverpb.KV/Range", Range { key }).await?,
        };
        Ok(())
    })
    .await
}

/// The longest time without an answer to any client after the leader was killed.
pub async fn failover() -> anyhow::Result<Duration> {
    let mut cluster = Cluster::start(3)?;
    let leader = leader(&cluster.urls).await?;
    let connect = |url: &String| Ok(Grpc::new(Endpoint::from_shared(url.clone())?.connect_lazy()));
    let connections: Vec<_> = cluster.urls.iter().map(connect).collect::<anyhow::Result<_>>()?;
    let answers = Rc::new(Cell::new((Instant::now(), Duration::ZERO)));
    let clients = LocalSet::new();
    for _ in 0..FAILOVER_CLIENTS {
        clients.spawn_local(write(connections.clone(), leader, answers.clone()));
    }
    let kill_leader = async {
        sleep(Duration::from_secs(1)).await;
        answers.set((answers.get().0, Duration::ZERO));
        drop(cluster.nodes.remove(leader));
        sleep(FAILOVER_TIME).await;
    };
    clients.run_until(kill_leader).await;
    Ok(answers.get().1)
}

/// Writes again and again, and records the last answer and the longest time between two answers. If
/// a node does not answer soon, the client tries the next one.
async fn write(
    connections: Vec<Grpc<Channel>>,
    mut node: usize,
    answers: Rc<Cell<(Instant, Duration)>>,
) {
    loop {
        let put = Put { key: b"bench".to_vec(), value: vec![0x5a; 64] };
        let put = call(connections[node].clone(), "/etcdserverpb.KV/Put", put);
        if let Ok(Ok(Empty {})) = timeout(PATIENCE, put).await {
            let ((last, longest), now) = (answers.get(), Instant::now());
            answers.set((now, longest.max(now - last)));
        } else {
            node = (node + 1) % connections.len();
            sleep(RETRY_DELAY).await;
        }
    }
}

/// The index of the leader, as soon as there is one.
async fn leader(urls: &[String]) -> anyhow::Result<usize> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        for (node, url) in urls.iter().enumerate() {
            let connection = Grpc::new(Endpoint::from_shared(url.clone())?.connect_lazy());
            let status = call(connection, "/etcdserverpb.Maintenance/Status", Empty {}).await;
            if let Ok(NodeStatus { header: Some(header), leader }) = status
                && header.member == leader
            {
                return Ok(node);
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
    None.context("etcd elects no leader")
}

async fn call<Q, A>(
    mut connection: Grpc<Channel>,
    method: &'static str,
    request: Q,
) -> Result<A, Status>
where
    Q: Message + Send + Sync + 'static,
    A: Message + Default + Send + Sync + 'static,
{
    connection.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let (path, codec) = (PathAndQuery::from_static(method), ProstCodec::<Q, A>::default());
    Ok(connection.unary(Request::new(request), path, codec).await?.into_inner())
}
