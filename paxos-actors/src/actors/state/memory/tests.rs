use std::path::Path;
use std::sync::mpsc::{Sender, channel};

use actix::{Actor, Arbiter, Handler};
use paxos_core::internal::Replica;
use paxos_core::{Configurations, Context, Encoding, Membership, NodeId, StateMachine};
use serde::{Deserialize, Serialize};

use super::*;
use crate::actors::log::tests::router;

const STATE_BYTES: u64 = 9 << 20;

#[derive(Serialize, Deserialize)]
struct LongText(String);

impl Default for LongText {
    fn default() -> Self {
        LongText("x".repeat(STATE_BYTES as usize))
    }
}

impl StateMachine for LongText {
    const NAME: &'static str = "long-text";
    const ENCODING: Encoding = Encoding::Compact;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, (): ()) {}

    fn query(&self, (): ()) {}
}

/// Reports each job before it drops it, which lets the replica continue.
struct Jobs(Sender<()>);

impl Actor for Jobs {
    type Context = actix::Context<Self>;
}

impl Handler<StoreJob> for Jobs {
    type Result = ();

    fn handle(&mut self, _job: StoreJob, _: &mut Self::Context) {
        self.0.send(()).unwrap();
    }
}

/// Whether the live state goes straight into its file, after a snapshot of this size.
fn is_streamed(previous_bytes: u64) -> bool {
    let (sender, reported) = channel();
    let jobs = Jobs::start_in_arbiter(&Arbiter::new().handle(), |_| Jobs(sender));
    let router = router();
    // A repair uses the live state in any turn.
    router.snapshots.on_unreadable_log(Path::new("segment"));
    let mut store = MemoryStore::new(router, previous_bytes).with_threads(Some(jobs.recipient()));
    let members = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    let genesis = Configurations::genesis(members.with_service(LongText::NAME, 1));
    let mut schedule = SnapshotSchedule::new(1 << 20, previous_bytes);
    schedule.request_again();
    store.save_if_due(&mut Replica::<LongText>::new(genesis), &mut schedule).unwrap();
    assert!(schedule.is_making());
    reported.try_recv().is_ok()
}

#[actix_rt::test]
async fn a_large_state_is_streamed_unless_it_was_small_at_its_last_snapshot() {
    assert!(is_streamed(STATE_BYTES));
    assert!(!is_streamed(0));
}
