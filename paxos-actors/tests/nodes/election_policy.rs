//! A node runs an election policy that its user has written.

use crate::sum::Sum;
use crate::support::addresses;
use paxos_actors::{ClusterFile, Environment, InitOptions, Node, NodeConfig, NodeId, init};
use paxos_actors::{Effect, Election, Envelope, Input, LocalMessage, Role, Status, Time};
use paxos_net::{Client, Credentials};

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
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join("cluster");
    init::<Sum>(&InitOptions::new(folder.clone(), addresses(3))).unwrap();
    let file = folder.join("cluster.toml");
    let mut nodes = Vec::new();
    for me in [1, 2, 3].map(NodeId) {
        let config = NodeConfig::load(&file, me, None).unwrap();
        let mut environment = Environment::of_folder(&config.folder).unwrap();
        environment.election =
            Box::new(move |election| Box::new(HighestNodeLeads { me, election }));
        nodes.push(Node::<Sum>::start_on(environment, config).unwrap());
    }
    let credentials = Credentials::load(&folder.join("client")).unwrap();
    let client = Client::new(ClusterFile::load(&file).unwrap().client(credentials)).unwrap();
    assert_eq!(client.leader().await.unwrap(), NodeId(3));
    client.close().await;
    for node in nodes {
        node.stop().await;
    }
}
