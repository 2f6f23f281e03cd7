//! Three nodes of openraft in one process, on all processors. The log is in memory, and a message
//! is a call of the other node.

mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::ensure;
use bytes::Bytes;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::network::v2::RaftNetworkV2;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{Config, RaftNetworkFactory, SnapshotPolicy};
use tokio::task::JoinSet;

use self::storage::{Log, Machine};
use crate::service::{self, Service};

/// About as many commands as the counter has between two snapshots.
const SNAPSHOT_EVERY: u64 = 1_000_000;

openraft::declare_raft_types!(Types: D = Request, R = Bytes, Node = ());

type Raft = openraft::Raft<Types, Machine>;

#[derive(Clone, Debug)]
struct Request(Bytes);

#[derive(Clone, Default)]
struct Network(Arc<OnceLock<BTreeMap<u64, Raft>>>);

struct Link(Raft);

/// Commands per second if each client sends one command after the other.
pub fn measure(clients: usize, commands: usize) -> anyhow::Result<f64> {
    // Dropping a runtime blocks, which the runtime of the caller does not allow.
    std::thread::scope(|scope| {
        let run = || tokio::runtime::Runtime::new()?.block_on(run(clients, commands));
        scope.spawn(run).join().expect("openraft does not panic")
    })
}

async fn run(clients: usize, commands: usize) -> anyhow::Result<f64> {
    let leader = start().await?;
    let (began, rounds) = (Instant::now(), commands.div_ceil(clients));
    let send = |leader: Raft, client| async move {
        for round in 1..=rounds {
            let entry = service::entry(client, round, &service::command());
            leader.client_write(Request(entry)).await?;
        }
        anyhow::Ok(())
    };
    let sending: JoinSet<_> = (0..clients).map(|client| send(leader.clone(), client)).collect();
    sending.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    let seconds = began.elapsed().as_secs_f64();
    let last = service::entry(clients, 1, &service::command());
    let count: usize = postcard::from_bytes(&leader.client_write(Request(last)).await?.data)?;
    ensure!(count == rounds * clients + 1, "the counter has the value {count}");
    Ok((rounds * clients) as f64 / seconds)
}

/// Returns the leader.
async fn start() -> anyhow::Result<Raft> {
    let config = Config {
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_payload_entries: 4096,
        // Busy processors must not cause an election.
        election_timeout_min: 5000,
        election_timeout_max: 6000,
        ..Config::default()
    };
    let (config, network) = (Arc::new(config.validate()?), Network::default());
    let mut nodes = BTreeMap::new();
    for id in 1..=3 {
        let node =
            Raft::new(id, config.clone(), network.clone(), Log::default(), Machine::default());
        nodes.insert(id, node.await?);
    }
    let leader = network.0.get_or_init(|| nodes)[&1].clone();
    leader.initialize(BTreeSet::from([1, 2, 3])).await?;
    // A leader refuses writes until a quorum has acknowledged it.
    leader.wait(None).leader_with_quorum_acked(None, "the election").await?;
    Ok(leader)
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, (): &()) -> Link {
        Link(self.0.get().expect("all nodes exist before the election")[&target].clone())
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Service;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        Ok(self.0.append_entries(request).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.0.vote(request).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Service>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let installed = self.0.install_full_snapshot(vote, snapshot).await;
        Ok(installed.map_err(|error| Unreachable::new(&error))?)
    }
}
