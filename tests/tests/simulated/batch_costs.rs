//! The batches and the writes that commands cause, counted in virtual time under the checkers.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use paxos_core::NodeId;
use paxos_core::internal::Record;
use paxos_net::Client;
use paxos_virtual::{
    Cluster, CounterKind, LinkProfile, PaddedAdd, PaddedSum, Printed, Setup, Trace, in_virtual_time,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

const MS: Duration = Duration::from_millis(1);

/// What all three nodes have written.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    votes: usize,
    chosen: usize,
    groups_without_sync: usize,
}

impl Written {
    fn add(&mut self, step: &NodeStep<'_>) {
        let NodeStep::Written(records) = step else { return };
        let chosen =
            records.iter().filter(|record| matches!(record, Record::Chosen { .. })).count();
        self.votes +=
            records.iter().filter(|record| matches!(record, Record::Accepted { .. })).count();
        self.chosen += chosen;
        self.groups_without_sync += usize::from(chosen > 0 && chosen == records.len());
    }
}

/// In each round, all clients send one command at the same moment. Then the cluster is idle.
async fn run_rounds(clients: &[Client], rounds: usize) {
    let add = async |client: Client| {
        client.execute_as::<PaddedSum>(&PaddedAdd::new(1, 0)).await.unwrap();
    };
    for _ in 0..rounds {
        JoinSet::from_iter(clients.iter().cloned().map(add)).join_all().await;
    }
    sleep(100 * MS).await;
}

fn written_by(clients: usize, rounds: usize) -> Written {
    let written = Arc::<Mutex<Written>>::default();
    in_virtual_time(async {
        let voters = Setup::of_voters(3, MS).unwrap();
        let setup = Setup { service: CounterKind::Padded, snapshot_bytes: 64 << 20, ..voters };
        let mut cluster = Cluster::of(&setup, 1, Trace::new(Printed::Nothing)).unwrap();
        let counts = written.clone();
        let listener = move |_: Duration, _: NodeId, step: &NodeStep<'_>| counts.lock().add(step);
        cluster.set_listener(Arc::new(Mutex::new(listener)));
        cluster.set_links(LinkProfile::of(2 * MS));
        for node in cluster.nodes() {
            cluster.start(node).unwrap();
        }
        cluster.settle(2 * MS).await.unwrap();
        let leader = cluster.leader().unwrap().node;
        cluster.set_client_link(leader, 0, LinkProfile::of(2 * MS));
        let clients =
            Vec::from_iter((0..clients).map(|_| cluster.client(0, Some(leader)).unwrap()));
        run_rounds(&clients, 2).await;
        *written.lock() = Written::default();
        run_rounds(&clients, rounds).await;
        cluster.check().await.unwrap();
    });
    *written.lock()
}

#[test]
fn a_chosen_slot_is_recorded_with_the_next_vote_or_without_one() {
    let written = written_by(1, 100);
    assert!(written.votes >= 3 * 100 && written.chosen == written.votes, "{written:?}");
    assert!(written.groups_without_sync <= written.chosen / 3, "{written:?}");
}

#[test]
fn commands_that_reach_the_socket_together_share_a_batch() {
    let written = written_by(64, 10);
    assert!((3 * 10..=3 * 12).contains(&written.votes), "{written:?}");
}
