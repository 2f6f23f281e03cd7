//! A service gets random bytes that all replicas share, and that no two clusters do.

use std::collections::BTreeSet;

use paxos_actors::{Context, Encoding, StateMachine};
use paxos_core::internal::Operation;
use paxos_core::{IdempotencyKey, SessionId};
use serde::{Deserialize, Serialize};

use super::fixtures::{Cluster, DATE, Driver, Steps};

/// Each command and each hook draws two tokens, if there is a seed.
#[derive(Default, Serialize, Deserialize)]
struct Tokens(Vec<u64>);

impl Tokens {
    fn draw(&mut self, context: &mut Context<'_>) -> Option<u64> {
        for _ in 0..2 {
            let mut bytes = [0; 8];
            context.fill_random(&mut bytes).ok()?;
            self.0.push(u64::from_le_bytes(bytes));
        }
        self.0.last().copied()
    }
}

impl StateMachine for Tokens {
    const NAME: &'static str = "tokens";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = 2;
    type Command = ();
    type Reply = Option<u64>;
    type Query = ();
    type Answer = Vec<u64>;

    fn apply(&mut self, context: &mut Context<'_>, (): ()) -> Option<u64> {
        self.draw(context)
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.draw(context);
    }

    fn on_session_end(&mut self, context: &mut Context<'_>, _: SessionId) {
        self.draw(context);
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, _: u32) {
        self.draw(context);
    }
}

#[test]
fn no_two_calls_get_the_same_bytes_and_old_slots_get_none() {
    let mut driver = Driver::<Tokens>::in_version(1);
    assert_eq!(driver.run(()), None);
    driver.switch_framework();
    driver.elect(DATE);
    // The hook for a new leader shares its slot with these commands.
    driver.leader.round += 1;
    let command = |key| {
        let key = IdempotencyKey::new(key, b"");
        ("client/ada", Operation::RunOnce { key, command: Vec::new().into() })
    };
    driver.operate(vec![command("a"), command("b")]);
    driver.restart();
    for replica in driver.restarted_as::<Tokens>() {
        assert_eq!(replica.machine().0, driver.replica.machine().0);
    }
    driver.upgrade();
    let tokens = &driver.replica.machine().0;
    assert!(tokens.len() >= 10, "{tokens:?}");
    assert_eq!(BTreeSet::from_iter(tokens).len(), tokens.len());
}

#[actix_rt::test]
async fn replicas_agree_across_leaders_and_restarts() {
    let mut cluster = Cluster::started::<Tokens>(3).await;
    for node in 1..=3 {
        cluster.transfer_leadership(node).await;
        assert!(cluster.run::<Tokens>(node, ()).await.is_some());
    }
    cluster.snapshot(1).await;
    cluster.restart::<Tokens>(1).await;
    cluster.restart::<Tokens>(2).await;
    let last = cluster.propose::<Tokens>(3, ()).await;
    let mut lists = Vec::new();
    for node in 1..=3 {
        let mut tokens = cluster.query::<Tokens>(node, ()).await;
        // A further hook may have run between the queries.
        tokens.truncate(tokens.iter().position(|token| Some(*token) == last).unwrap());
        lists.push(tokens);
    }
    assert!(lists[0] == lists[1] && lists[1] == lists[2], "{lists:?}");
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn two_new_clusters_get_different_bytes_from_their_first_command_on() {
    let mut first_tokens = BTreeSet::new();
    for _ in 0..2 {
        let cluster = Cluster::started::<Tokens>(1).await;
        cluster.run::<Tokens>(1, ()).await.expect("the first command has a seed");
        first_tokens.insert(cluster.read::<Tokens>(1, ()).await[0]);
        let mut restored = Cluster::restore::<Tokens>(&cluster.backup().await);
        restored.start_all::<Tokens>().await;
        first_tokens.insert(restored.run::<Tokens>(1, ()).await.expect("a restore has a seed"));
        cluster.stop_all().await;
        restored.stop_all().await;
    }
    assert_eq!(first_tokens.len(), 4);
}
