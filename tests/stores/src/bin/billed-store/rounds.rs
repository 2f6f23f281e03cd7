//! Callers that begin each round together. The nodes then form the same batches on any machine.

use std::error::Error;
use std::io::{BufRead, stdin};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use clap::Parser;
use disk_kv::{Store, StoreCommand, StoreQuery};
use paxos_actors::OnDisk;
use paxos_actors::client::Credentials;
use paxos_actors::config::ClusterFile;
use paxos_core::{Random, ReadLevel};
use paxos_net::{Client, ClientConfig};
use paxos_test_stores::map::{MapStore, MapStoreAnswer, calls};
use tokio::sync::Barrier;
use tokio::task::{JoinSet, LocalSet, spawn_blocking};

const CALLERS: u64 = 64;
const VALUE_BYTES: usize = 256;

/// Obey lines such as `put 0 100` or `get 0 100`: a first round, and a number of rounds. Each put
/// has a new key, which the get of the same round reads. Prints `done` after each line
#[derive(Parser)]
pub(crate) struct Rounds {
    /// The folder with the cluster file and `client/`
    folder: PathBuf,
}

#[derive(Clone)]
struct Caller {
    client: Client,
    is_map: bool,
    is_put: bool,
}

impl Rounds {
    #[tokio::main(flavor = "current_thread")]
    pub(crate) async fn run(self) -> Result<(), Box<dyn Error>> {
        let file = ClusterFile::load(&self.folder.join("cluster.toml"))?;
        let config = file.client(Credentials::load(&self.folder.join("client"))?);
        let timeout = Duration::from_secs(60);
        // Under valgrind, a node can pause for longer than the usual patience.
        let client = Client::new(ClientConfig { timeout, patience: timeout, ..config })?;
        while let Some(line) = spawn_blocking(|| stdin().lock().lines().next()).await? {
            let line = line?;
            let [verb, first, count] = line.split(' ').collect::<Vec<_>>()[..] else {
                return Err(format!("{line:?} is not a verb and two numbers").into());
            };
            let is_map = file.service == "store";
            let caller = Caller { client: client.clone(), is_map, is_put: verb == "put" };
            LocalSet::new().run_until(caller.run_rounds(first.parse()?, count.parse()?)).await;
            println!("done");
        }
        Ok(())
    }
}

impl Caller {
    async fn run_rounds(self, first: u64, count: u64) {
        let barrier = Rc::new(Barrier::new(CALLERS as usize));
        let mut callers = JoinSet::new();
        for number in 0..CALLERS {
            let caller = self.clone();
            let barrier = barrier.clone();
            callers.spawn_local(async move {
                for round in first..first + count {
                    barrier.wait().await;
                    let key = format!("{:016x}", Random::new(round * CALLERS + number).draw());
                    if caller.is_put { caller.put(key).await } else { caller.get(key).await }
                }
            });
        }
        callers.join_all().await;
    }

    async fn put(&self, key: String) {
        let value = key.repeat(VALUE_BYTES / key.len());
        let done = if self.is_map {
            self.client.execute_as::<MapStore>(&calls::Put { key, value }.into()).await.map(drop)
        } else {
            let put = StoreCommand::Put { key, value };
            self.client.execute_as::<OnDisk<Store>>(&put).await.map(drop)
        };
        done.expect("the cluster answers");
    }

    async fn get(&self, key: String) {
        let level = ReadLevel::Linearizable;
        let is_found = if self.is_map {
            let read = self.client.query_as::<MapStore>(&calls::Get { key }.into(), level).await;
            read.map(|read| matches!(read.answer, MapStoreAnswer::Get(Some(_))))
        } else {
            let query = StoreQuery::Get { key };
            let read = self.client.query_as::<OnDisk<Store>>(&query, level).await;
            read.map(|read| read.answer.len() == 1)
        };
        assert!(is_found.expect("the cluster answers"), "the key was put before");
    }
}
