//! A service with the hooks and names of release 24bdc03 runs on a real node.
#![allow(deprecated, reason = "the old names are under test")]

use paxos_actors::Node;
use paxos_core::batch::SessionId;
use paxos_core::event::{Position, TopicFilter};
use paxos_core::machine::{Context, StateMachine};
use paxos_core::types::{Slot, Time};
use paxos_net::{Watched, Watcher};
use serde::{Deserialize, Serialize};

/// Records and publishes the name of each call. A command sets the timer.
#[derive(Default, Serialize, Deserialize)]
struct Calls {
    names: Vec<String>,
    timer: Option<Time>,
}

impl Calls {
    fn record(&mut self, context: &mut Context<'_>, name: &str) {
        self.names.push(name.to_owned());
        context.tell("calls", &name);
    }
}

impl StateMachine for Calls {
    type Command = ();
    type Reply = Slot;
    type Query = ();
    type Answer = Vec<String>;

    fn apply(&mut self, context: &mut Context<'_>, (): ()) -> Slot {
        self.record(context, "apply");
        self.timer = Some(context.time);
        context.slot
    }

    fn query(&self, (): ()) -> Vec<String> {
        self.names.clone()
    }

    fn due(&self) -> Option<Time> {
        self.timer
    }

    fn wake(&mut self, context: &mut Context<'_>) {
        self.timer = None;
        self.record(context, "wake");
    }

    fn ended(&mut self, context: &mut Context<'_>, _: SessionId) {
        self.record(context, "ended");
    }

    fn led(&mut self, context: &mut Context<'_>) {
        self.record(context, "led");
    }
}

/// The next call other than `led`, which any further election repeats.
async fn next_call(watcher: &mut Watcher) -> Option<String> {
    // Without events, a watcher reports every few seconds that it is idle.
    for _ in 0..10 {
        if let Watched::Event { event, .. } = watcher.next_as::<String>().await.unwrap()
            && event != "led"
        {
            return Some(event);
        }
    }
    None
}

#[actix_rt::test]
async fn a_service_without_a_name_gets_the_calls_of_its_old_hooks() {
    let cluster = crate::support::Cluster::init::<Calls>(1);
    assert_eq!(cluster.file.service, "service");
    cluster.allow_volatile_data(1);
    let node = Node::<Calls>::start(cluster.config(1)).await.unwrap();

    let slot = loop {
        match node.propose(&()).await {
            Ok(slot) => break slot,
            Err(error) => assert!(error.may_pass() && error.certainly_not_applied(), "{error}"),
        }
    };
    assert_eq!(node.query(&()).await.unwrap()[0], "led");

    // The event of the command lies before this position.
    let topics = vec![TopicFilter::Exact("calls".to_owned())];
    let mut watcher = node.watch(topics, Position::behind(slot));
    assert_eq!(next_call(&mut watcher).await.as_deref(), Some("wake"));
    node.client().close_sessions().await;
    assert_eq!(next_call(&mut watcher).await.as_deref(), Some("ended"));
    node.stop().await;
}
