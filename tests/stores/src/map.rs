//! The service of the README.

use std::collections::BTreeMap;

use paxos_app::{actor, data};

/// A map of strings in memory.
#[data]
#[derive(Default)]
pub struct MapStore(pub BTreeMap<String, String>);

#[actor(name = "store")]
impl MapStore {
    #[hook]
    const STREAMS_SNAPSHOTS: bool = true;

    /// Sets a key, and returns its old value.
    #[command]
    fn put(&mut self, key: String, value: String) -> Option<String> {
        self.0.insert(key, value)
    }

    /// Returns the value of a key.
    #[query]
    fn get(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}
