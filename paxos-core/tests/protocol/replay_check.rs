//! A replay that ends before a recorded state, as a restore with `--until` does.

use paxos_core::internal::{
    ChangedResults, Commands, Entry, Operation, Origin, ReplayCheck, Replica, ResultPoint,
    ResultRecord,
};

use paxos_core::{Ballot, Configurations, IdempotencyKey, NodeId, Proposal, Slot, Time, Value};

use crate::sum::Sum;
use crate::support::voters;

fn add(slot: u64) -> Value {
    let key = IdempotencyKey::new(&slot.to_string(), b"");
    let operation = Operation::RunOnce { key, command: vec![1].into() };
    let commands: Commands = Commands {
        origin: Origin { node: NodeId(1), incarnation: 1, number: slot },
        identities: vec!["client/ada".to_owned()],
        entries: vec![Entry { identity: 0, operation }],
    };
    Proposal::Commands(commands.encode()).stamped(Time(slot), Ballot::ZERO)
}

/// The same service with other replies.
#[derive(Default, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
struct Reworded(Sum);

impl paxos_core::StateMachine for Reworded {
    const NAME: &'static str = Sum::NAME;
    const ENCODING: paxos_core::Encoding = Sum::ENCODING;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut paxos_core::Context<'_>, by: u64) -> u64 {
        self.0.apply(context, by) + 1
    }

    fn query(&self, (): ()) {}
}

/// Records three slots, with a state after those in `states`, and replays two with other replies.
fn replay_two_slots(states: &[u64]) -> Result<(), ChangedResults> {
    let genesis = Configurations::genesis(voters(1));
    let mut check = ReplayCheck::new(Replica::<Reworded>::result_types(), Slot::FIRST);
    check.expect(ResultRecord::Types(Replica::<Sum>::result_types()), Slot::FIRST);
    let mut first = Replica::<Sum>::new(genesis.clone());
    for slot in 1..=3 {
        first.apply(Slot(slot), &add(slot)).unwrap();
        let state = first.copy_state(1000).unwrap().hash().filter(|_| states.contains(&slot));
        let point = ResultPoint { first: Slot(slot), slots: vec![first.slot_result()], state };
        check.expect(ResultRecord::Point(point), Slot::FIRST);
    }
    let mut again = Replica::<Reworded>::new(genesis);
    for slot in 1..=2 {
        again.apply(Slot(slot), &add(slot)).unwrap();
        check.on_slot(Slot(slot), again.slot_result(), || again.copy_state(1000)?.hash()).unwrap();
    }
    check.finish()
}

#[test]
fn the_replies_decide_only_if_no_state_has_agreed() {
    assert_eq!(replay_two_slots(&[1, 3]), Ok(()));
    let refusal = replay_two_slots(&[3]).unwrap_err();
    assert!(refusal.finding().contains("the replies of slot 1,"), "{refusal}");
}
