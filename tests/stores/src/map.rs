//! The service of the README.

use std::collections::BTreeMap;

use paxos_actors::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

/// A map of strings in memory.
#[derive(Default, Serialize, Deserialize)]
pub struct MapStore(pub BTreeMap<String, String>);

impl StateMachine for MapStore {
    const NAME: &'static str = "store";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    const STREAMS_SNAPSHOTS: bool = true;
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
