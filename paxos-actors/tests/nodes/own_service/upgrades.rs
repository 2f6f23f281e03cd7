//! The hook that converts a state when its cluster rises to a new version.

use paxos_actors::{Access, AccessContext, Context, Encoding, StateMachine};
use paxos_core::internal::{Operation, Outcome, Replica, marks};
use paxos_core::{IdempotencyKey, Value};
use paxos_testkit::Local;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::fixtures::{Cluster, Driver, Steps};
use crate::support::until;

/// A price. Each version has a unit that is ten times smaller.
#[derive(Default, Serialize, Deserialize)]
struct Price<const VERSION: u32>(u64);

impl<const VERSION: u32> StateMachine for Price<VERSION> {
    const NAME: &'static str = "service";
    const VERSION: u32 = VERSION;
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, by: u64) {
        self.0 += by * 10_u64.pow(context.version - 1);
        context.publish("raised", &json!({ "by": by }));
    }

    /// From version 2 on, a raise has a limit.
    fn allows(&self, caller: AccessContext<'_>, access: Access<'_, u64, ()>) -> bool {
        caller.version < 2 || !matches!(access, Access::Command(100..))
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        self.0 *= 10;
        context.publish("upgraded", &(to, context.version));
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[test]
fn each_step_runs_once_and_in_order_and_a_new_cluster_has_none() {
    for (first, steps) in [(1, &[(2, 2), (3, 3)][..]), (2, &[(3, 3)]), (3, &[])] {
        let mut price = Local::<Price<3>>::in_version(first);
        price.execute(7);
        assert_eq!(price.take_events::<serde_json::Value>("raised"), [json!({ "by": 7 })]);
        price.restart();
        price.upgrade();
        price.restart();
        price.change_leader();
        price.execute(1);
        assert_eq!(price.query(()), 800, "from version {first}");
        assert_eq!(price.take_events::<(u32, u32)>("upgraded"), steps);
    }
}

#[test]
fn the_hook_follows_the_commands_of_the_last_old_slot_whichever_snapshot_a_node_starts_from() {
    let mut upgraded = Driver::<Price<2>>::in_version(1);
    upgraded.upgrade();
    // The same log, with a command in its last slot.
    let mut price = Driver::<Price<2>>::in_version(1);
    for (_, value) in &upgraded.log[price.log.len()..upgraded.log.len() - 1] {
        price.apply(value.clone());
    }
    let before = price.replica.snapshot();
    price.run(7);
    assert_eq!((price.version(), price.replica.machine().0), (2, 70));
    let [raised, upgrade] = &price.events[..] else { panic!("{:?}", price.events) };
    let last = price.log.last().unwrap().0;
    assert_eq!((raised.position.slot, upgrade.position.slot), (last, last));
    assert!(raised.position < upgrade.position && upgrade.topic == "upgraded");

    let after = price.replica.snapshot();
    price.apply(Value::Noop);
    for snapshot in [before, after] {
        let mut replica = Replica::<Price<2>>::restore(&snapshot).unwrap();
        replica.apply_missing(&price.log).unwrap();
        assert_eq!(replica.snapshot(), price.replica.snapshot());
    }
}

#[test]
fn a_new_rule_for_access_decides_only_the_slots_of_its_version() {
    let mut price = Driver::<Price<2>>::in_version(1);
    let start = price.replica.snapshot();
    price.run(100);
    price.upgrade();
    let command = Encoding::SelfDescribing.encode(&100).unwrap().into();
    let operation = Operation::RunOnce { key: IdempotencyKey::new("key", b""), command };
    assert_eq!(price.operate(vec![("app", operation)]), [Outcome::Replied(marks::denial().into())]);
    assert_eq!(price.replica.machine().0, 1000);
    let mut replayed = Replica::<Price<2>>::restore(&start).unwrap();
    replayed.apply_missing(&price.log).unwrap();
    assert_eq!(replayed.snapshot(), price.replica.snapshot());
}

#[actix_rt::test]
async fn an_idle_cluster_converts_its_state_once_after_the_last_node_has_changed() {
    let mut cluster = Cluster::started::<Price<1>>(3).await;
    cluster.run::<Price<1>>(1, 7).await;
    for node in 1..=3 {
        assert_eq!(cluster.read::<Price<1>>(1, ()).await, 7);
        cluster.restart::<Price<3>>(node).await;
    }
    until("queries see version 3", async || cluster.read::<Price<3>>(1, ()).await != 7).await;
    cluster.start_all::<Price<3>>().await;
    for node in 1..=3 {
        assert_eq!(cluster.read::<Price<3>>(node, ()).await, 700);
    }
    cluster.stop_all().await;
}
