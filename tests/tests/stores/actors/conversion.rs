//! The state of an actor in memory moves into an actor on a store.

use std::io;

use paxos_actors::internal::convert_state;
use paxos_app::{StateMachine, actor, data};
use paxos_core::internal::{ClusterId, Replica};
use paxos_core::{Configurations, Membership, NodeId};
use paxos_kv::KvStore;
use paxos_test_stores::agenda::{self, in_memory::Agenda};

use super::seats::{BookError, Seats, on_keys};
use crate::access::nodes::Nodes;

/// It has no name that the actor on the store lacks.
#[data]
#[derive(Default)]
struct FewSeats(usize);

#[actor(name = "seats")]
impl FewSeats {
    #[command]
    fn book(&mut self, holder: String, seats: Vec<u32>) -> Result<usize, BookError> {
        self.0 += holder.len();
        Ok(seats.len())
    }
}

fn convert<Old: StateMachine>() -> io::Result<()> {
    let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
    let state = Replica::<Old>::new(Configurations::genesis(membership)).snapshot();
    let folder = tempfile::tempdir().unwrap();
    let fill = |_: Old, _: &mut KvStore<on_keys::Seats>| Ok(());
    let snapshot = convert_state(ClusterId(1), state.to_vec(), fill, folder.path())?;
    assert!(snapshot.is_file());
    Ok(())
}

#[test]
fn the_new_actor_must_have_each_name_of_the_old_one() {
    convert::<FewSeats>().unwrap();
    let refusal = convert::<Seats>().unwrap_err().to_string();
    assert!(refusal.contains("the command `clear` is gone"), "{refusal}");
}

/// `restore` would take a folder with an empty database for that of a store.
#[tokio::test]
async fn a_start_without_the_conversion_is_refused_and_leaves_no_database() {
    let mut nodes = Nodes::start::<Agenda>(|node| node).await;
    nodes.save(1).await;
    let refusal = nodes.try_restart::<agenda::on_keys::Service>(1).await.unwrap_err().to_string();
    assert!(refusal.contains("only `restore` can move"), "{refusal}");
    assert!(!nodes.path("node-1/data/database").exists());
    nodes.stop().await;
}
