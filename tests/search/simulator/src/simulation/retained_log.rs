//! Serves trimmed slots from the simulated disks, with the production reader and retention.
//!
//! `simulate` does so in three of four seeds.

use paxos_actors::internal::LogReaderId;
use paxos_core::internal::LogFetch;
use paxos_core::{NodeId, Random};

use super::plan::Plan;
use super::world::World;

impl Plan {
    /// The same plan, in which nodes retain no log, only that for transfers, a few segments, or
    /// everything. Its seed determines which.
    pub fn with_retained_log(self) -> Self {
        let sizes = [None, Some(0), Some(48 << 10), Some(1 << 30)];
        let index = Random::new(self.adaptation.seed.rotate_left(16)).below(4);
        Plan { retains_for_state: sizes[index as usize], ..self }
    }
}

impl World<'_> {
    pub(super) fn read_log(&mut self, node: NodeId, fetch: LogFetch) -> Result<(), String> {
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        let peer = LogReaderId::Peer(fetch.peer);
        running.retained().hold(peer, fetch.first);
        let Some(reader) = &mut running.chosen_reader else { return Ok(()) };
        let values = reader.read(peer, fetch.first, fetch.values_max, fetch.bytes_max);
        let Some(values) = values else { return Ok(()) };
        self.counts.slots_from_disk += values.len() as u64;
        self.send(fetch.answer(values))
    }
}
