//! Scenario D17: a state machine that is not deterministic.

use std::collections::HashMap;

use paxos_core::internal::{Operation, Replica};
use paxos_core::{Configurations, Context, Encoding, Membership, NodeId, SessionId, StateMachine};
use paxos_simulator::checkers::replication::Replication;
use serde::{Deserialize, Serialize};

use crate::values::batch_of;

/// Stores up to 8 words. Which word it removes when it is full depends on the order of a `HashMap`,
/// which differs between instances.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Nondeterministic {
    words: HashMap<u64, u64>,
    sum: u64,
}

impl StateMachine for Nondeterministic {
    const NAME: &'static str = "nondeterministic";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<'_>, word: u64) {
        self.words.insert(word, word * word);
        if self.words.len() > 8 {
            let first = self.words.keys().next().copied();
            self.sum += first.and_then(|word| self.words.remove(&word)).unwrap_or_default();
        }
    }

    fn query(&self, (): ()) -> u64 {
        self.sum
    }

    fn snapshot(&self, _: u32) -> Vec<u8> {
        // Sorted, so that equal states give equal snapshots.
        let words: std::collections::BTreeMap<_, _> = self.words.iter().collect();
        postcard::to_stdvec(&(words, self.sum)).unwrap()
    }
}

#[test]
fn d17_the_next_check_detects_a_nondeterministic_state_machine() {
    const CHECK_EVERY: u64 = 16;
    let mut checker = Replication::default();
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let genesis = Configurations::genesis(Membership::of_voters(voters).unwrap());
    let mut replicas =
        [1, 2, 3].map(|node| (NodeId(node), Replica::<Nondeterministic>::new(genesis.clone())));
    let mut values = vec![batch_of(1, "client/ada", Operation::Open)];
    for sequence in 1..CHECK_EVERY * 20 {
        let command = postcard::to_stdvec(&sequence).unwrap().into();
        let operation = Operation::Run { session: SessionId(1), sequence, command };
        values.push(batch_of(sequence + 1, "client/ada", operation));
    }
    let mut found = None;
    for value in &values {
        for (node, replica) in &mut replicas {
            let slot = replica.next();
            replica.apply(slot, value).unwrap();
            let checked = if slot.0.is_multiple_of(CHECK_EVERY) {
                checker.state(*node, slot, &replica.snapshot())
            } else {
                Ok(())
            };
            found = found.or(checked.err());
        }
        if found.is_some() {
            break;
        }
    }
    let words = found.expect("the order of the maps differs within 300 commands");
    let named = [" of n2 ", " of n3 "].iter().any(|node| words.contains(node));
    assert!(named && words.contains("after #"), "{words}");
}

#[test]
fn d17_clus11_a_run_reports_the_node_with_a_diverged_state() {
    let mut cluster = paxos_simulator::simulation::cluster::Cluster::of(3);
    cluster.run_until_led();
    cluster.corrupt_state(2);
    let diverged = std::panic::AssertUnwindSafe(|| cluster.run_until_more(200));
    let broken = std::panic::catch_unwind(diverged).unwrap_err();
    let words = broken.downcast_ref::<String>().unwrap();
    assert!(words.contains("states of") && words.contains("n2"), "{words}");
}
