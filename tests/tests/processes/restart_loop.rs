//! A program of release 0.4.0 restarts its embedded node itself, so it needs each failure.

use std::assert_matches;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use paxos_actors::client::{ClientConfig, ClientError};
use paxos_actors::config::StartError;
use paxos_actors::node::Failure;
use paxos_actors::node::bootstrap::{CLUSTER_FILE, InitOptions};
use paxos_actors::{ClientOf, Context, Encoding, Node, NodeId, StateMachine};
use paxos_app::internal::free_addresses;
use paxos_tests::processes::wait::TIMEOUT;
use serde::{Deserialize, Serialize};

async fn keep_running<S: StateMachine>(file: &Path, id: NodeId) -> Box<dyn Error> {
    loop {
        match Node::<S>::builder(file, id).allow_volatile_data().spawn().await {
            Ok(node) => {
                let failure = node.failed().await;
                node.stop().await; // Frees its ports and files.
                match *failure {
                    Failure::Panicked(_) | Failure::Database(_) => eprintln!("{failure}"),
                    _ => return failure.into(),
                }
            }
            Err(error @ (StartError::Panicked(_) | StartError::Database(_))) => {
                eprintln!("{error}");
            }
            Err(error) => return error.into(),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Adds each number, and then panics if it is odd.
#[derive(Default, Serialize, Deserialize)]
struct EvenSum(u64);

impl StateMachine for EvenSum {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, number: u64) -> u64 {
        self.0 += number;
        assert!(number.is_multiple_of(2), "{number} is odd");
        self.0
    }

    fn query(&self, (): ()) {}
}

#[tokio::test]
async fn a_loop_of_the_program_restarts_embedded_nodes_until_they_drop_a_command() {
    let home = tempfile::tempdir().unwrap();
    let options = InitOptions::new(home.path(), free_addresses(3).unwrap());
    paxos_actors::node::bootstrap::init::<EvenSum>(&options).unwrap();
    let file = home.path().join(CLUSTER_FILE);
    let mut config = ClientConfig::load(&file, home.path().join("client")).unwrap();
    config.timeout = TIMEOUT;
    let client = ClientOf::<EvenSum>::new(config).unwrap();
    let calls = async {
        assert_eq!(client.execute(&2).await.unwrap(), 2);
        let dropped = client.execute(&3).await;
        assert_matches!(dropped, Err(ClientError::Dropped));
        assert_eq!(client.execute(&4).await.unwrap(), 6);
    };
    let node = |id| keep_running::<EvenSum>(&file, NodeId(id));
    tokio::select! {
        () = calls => {}
        error = node(1) => panic!("{error}"),
        error = node(2) => panic!("{error}"),
        error = node(3) => panic!("{error}"),
    }
}
