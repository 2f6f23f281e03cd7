//! A node runs an election policy that its user has written.

use paxos_actors::driver::{Effect, Envelope, Environment, Input, LocalMessage, Role, Status};
use paxos_actors::election::Election;
use paxos_actors::{NodeId, Time};

use crate::sum::Sum;
use crate::support::Cluster;

/// The configured election role, with one change: only the node with the highest id campaigns.
pub struct HighestNodeLeads {
    pub me: NodeId,
    pub election: Election,
}

impl Role for HighestNodeLeads {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        self.election.handle(now, input, out);
        let campaign = LocalMessage::Campaign { given_up: None };
        let campaign = Effect::Send(Envelope::local(self.me, campaign));
        out.retain(|effect| self.me == NodeId(3) || *effect != campaign);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.election.next_deadline()
    }

    fn describe(&self, status: &mut Status) {
        self.election.describe(status);
    }
}

#[actix_rt::test]
async fn a_node_runs_the_election_role_of_its_user() {
    let mut cluster = Cluster::init::<Sum>(3);
    for me in [1, 2, 3].map(NodeId) {
        let with_policy = move |environment: &mut Environment| {
            environment.election =
                Box::new(move |election| Box::new(HighestNodeLeads { me, election }));
        };
        cluster.start_with::<Sum>(me.0, &with_policy).await.unwrap();
    }
    assert_eq!(cluster.leader().await, 3);
    cluster.stop_all().await;
}
