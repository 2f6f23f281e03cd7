//! A replicated key-value store: `init DIR A1,A2,A3`, `serve DIR N`, `put DIR K V`, `get DIR K`.
use std::{collections::BTreeMap, path::Path};

use paxos_actors::{
    Client, ClusterFile, Context, Credentials, Encoding, InitOptions, Node, NodeId, ReadLevel,
    StateMachine, init,
};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Store(BTreeMap<String, String>);

impl StateMachine for Store {
    const NAME: &'static str = "kv";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = (String, String);
    type Reply = Option<String>;
    type Query = String;
    type Answer = Option<String>;

    fn apply(&mut self, _: &mut Context<'_>, (key, value): (String, String)) -> Option<String> {
        self.0.insert(key, value)
    }

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

fn client(folder: &Path) -> anyhow::Result<Client> {
    let file = ClusterFile::load(&folder.join("cluster.toml"))?;
    Ok(Client::new(file.client(Credentials::load(&folder.join("client"))?))?)
}

async fn serve(folder: &Path, node: u64) -> anyhow::Result<()> {
    let cluster_file = folder.join("cluster.toml");
    let mut node = Node::<Store>::builder(cluster_file, NodeId(node)).start().await?;
    println!("{}ready at {}", node.graph(), node.address());
    Err(node.failed().await.into())
}

#[actix_rt::main]
async fn main() -> anyhow::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["init", folder, addresses] => {
            let addresses = addresses.split(',').map(String::from).collect();
            init::<Store>(&InitOptions::new(folder, addresses))?;
        }
        ["serve", folder, node] => serve(folder.as_ref(), node.parse()?).await?,
        ["put", folder, key, value] => {
            let put = (key.to_owned(), value.to_owned());
            println!("{:?}", client(folder.as_ref())?.execute_as::<Store>(&put).await?);
        }
        ["get", folder, key] => {
            let client = client(folder.as_ref())?;
            let read = client.query_as::<Store>(&key.into(), ReadLevel::Linearizable).await?;
            println!("{}", read.answer.unwrap_or_default());
        }
        _ => anyhow::bail!("init DIR A1,A2,A3 | serve DIR N | put DIR K V | get DIR K"),
    }
    Ok(())
}
