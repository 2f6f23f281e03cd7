//! Three nodes of OmniPaxos in memory, without a network or disks.

use std::time::Instant;

use anyhow::Context;
use bytes::Bytes;
use omnipaxos::storage::{Entry, NoSnapshot};
use omnipaxos::util::LogEntry;
use omnipaxos::{ClusterConfig, OmniPaxos, OmniPaxosConfig, ServerConfig};
use omnipaxos_storage::memory_storage::MemoryStorage;

use crate::service::{self, Service};

/// Ticks within which a leader must be elected.
const ELECTION_TICKS: usize = 1000;

#[derive(Clone, Debug)]
struct Increment(Bytes);

impl Entry for Increment {
    type Snapshot = NoSnapshot;
}

struct Node {
    paxos: OmniPaxos<Increment, MemoryStorage<Increment>>,
    applied: usize,
    service: Service,
}

/// Commands per second if this many clients send one command each, and all are decided together.
pub fn measure(clients: usize, commands: usize) -> anyhow::Result<f64> {
    let mut nodes = (1..=3).map(|pid| Node::new(pid, clients)).collect::<Result<Vec<_>, _>>()?;
    let leader = (0..ELECTION_TICKS).find_map(|_| {
        nodes.iter_mut().for_each(|node| node.paxos.tick());
        deliver(&mut nodes);
        let (leader, is_ready) = nodes[0].paxos.get_current_leader()?;
        is_ready.then_some(leader as usize - 1)
    });
    let leader = leader.context("OmniPaxos elects no leader")?;
    let (start, rounds) = (Instant::now(), commands.div_ceil(clients));
    for round in 1..=rounds {
        let command = service::command();
        for client in 0..clients {
            let increment = Increment(service::entry(client, round, &command));
            nodes[leader].paxos.append(increment).ok().context("a command was refused")?;
        }
        deliver(&mut nodes);
        nodes.iter_mut().try_for_each(Node::apply)?;
        let decided = nodes[leader].service.count();
        anyhow::ensure!(decided == round * clients, "only {decided} were decided");
    }
    Ok((rounds * clients) as f64 / start.elapsed().as_secs_f64())
}

impl Node {
    fn new(pid: u64, clients: usize) -> anyhow::Result<Self> {
        // The commands of a round are sent together.
        let server = ServerConfig { pid, batch_size: clients, ..ServerConfig::default() };
        let nodes = vec![1, 2, 3];
        let cluster = ClusterConfig { configuration_id: 1, nodes, flexible_quorum: None };
        let config = OmniPaxosConfig { cluster_config: cluster, server_config: server };
        let paxos = config.build(MemoryStorage::default())?;
        Ok(Node { paxos, applied: 0, service: Service::default() })
    }

    fn apply(&mut self) -> anyhow::Result<()> {
        for entry in self.paxos.read_decided_suffix(self.applied).into_iter().flatten() {
            self.applied += 1;
            if let LogEntry::Decided(Increment(entry)) = entry {
                self.service.apply(&entry)?;
            }
        }
        Ok(())
    }
}

/// Delivers messages until there are none.
fn deliver(nodes: &mut [Node]) {
    let mut messages = Vec::new();
    loop {
        nodes.iter_mut().for_each(|node| node.paxos.take_outgoing_messages(&mut messages));
        if messages.is_empty() {
            return;
        }
        for message in messages.drain(..) {
            let receiver = message.get_receiver() as usize - 1;
            nodes[receiver].paxos.handle_incoming(message);
        }
    }
}
