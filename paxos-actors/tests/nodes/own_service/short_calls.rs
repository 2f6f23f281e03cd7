//! The declaration and the setting of short calls are accepted, and have no effect.

use std::thread;

use paxos_actors::{Context, NodeSettings, StateMachine};
use serde::{Deserialize, Serialize};

use super::fixtures::Cluster;

/// Each call returns whether it runs on the thread of the roles.
#[derive(Default, Serialize, Deserialize)]
struct DeclaredShort;

impl StateMachine for DeclaredShort {
    const NAME: &'static str = "short";
    const HAS_SHORT_CALLS: bool = true;
    type Command = ();
    type Reply = bool;
    type Query = ();
    type Answer = bool;

    fn is_short_query((): &()) -> bool {
        true
    }

    fn apply(&mut self, _: &mut Context<'_>, (): ()) -> bool {
        self.query(())
    }

    fn query(&self, (): ()) -> bool {
        thread::current().name() == Some("node-1")
    }
}

#[actix_rt::test]
async fn calls_that_are_declared_short_run_on_the_thread_of_the_state_machine() {
    let cluster = Cluster::init::<DeclaredShort>(1);
    let settings: NodeSettings = toml::from_str("short_calls = true").unwrap();
    let node = cluster.builder::<DeclaredShort>(1).settings(settings).spawn().await.unwrap();
    for _ in 0..20 {
        assert!(!cluster.run::<DeclaredShort>(1, ()).await);
        assert!(!cluster.read::<DeclaredShort>(1, ()).await);
    }
    node.stop().await;
}
