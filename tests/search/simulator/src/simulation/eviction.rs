//! Nodes that keep almost no values in memory, with the production index and reader of the log.

use paxos_core::internal::VoteFetch;
use paxos_core::{Input, NodeId, Random};

use super::events::Event;
use super::plan::Plan;
use super::world::World;

impl Plan {
    /// The same plan, in which a role keeps no values in memory, about 3, or about 20.
    pub fn with_eviction(self) -> Self {
        let index = Random::new(self.adaptation.seed.rotate_left(24)).below(3);
        Plan {
            log_memory_bytes: Some([0, 1000, 6000][index as usize]),
            retains_for_state: self.retains_for_state.or(Some(0)),
            ..self
        }
    }
}

impl World<'_> {
    /// After a sync, the promises that have waited for it are read.
    pub(super) fn schedule_vote_reads(&mut self, node: NodeId) {
        let Some(running) = self.running.get_mut(&node) else { return };
        let Some(eviction) = &mut running.eviction else { return };
        let fetches = std::mem::take(&mut eviction.syncing);
        let incarnation = running.incarnation();
        for fetch in fetches {
            // Votes and trims can overtake a read.
            let slow = if self.healed.is_none() && self.random.below(10) == 0 { 100 } else { 1 };
            let delay = self.random_duration(self.plan.sync / 4) * slow;
            self.schedule(delay, Event::ReadVotes(node, incarnation, Box::new(fetch)));
        }
    }

    /// Lets the learner evict values.
    pub(super) fn report_logged(&mut self, node: NodeId) -> Result<(), String> {
        let eviction = self.running.get(&node).and_then(|running| running.eviction.as_ref());
        let report = eviction.and_then(|eviction| eviction.log.take_report());
        report.map_or(Ok(()), |logged| self.input_for_all_roles(node, &Input::Logged(logged)))
    }

    pub(super) fn read_votes(
        &mut self,
        node: NodeId,
        incarnation: u64,
        fetch: VoteFetch,
    ) -> Result<(), String> {
        let running = self.running.get_mut(&node);
        let running = running.filter(|running| running.incarnation() == incarnation);
        let Some(eviction) = running.and_then(|running| running.eviction.as_mut()) else {
            return Ok(());
        };
        let read = self.bug.read_promise(&mut eviction.log, fetch);
        let promise = read.map_err(|error| format!("promises: {node}: {error}"))?;
        self.counts.promises_from_disk += u64::from(promise.is_some());
        promise.map_or(Ok(()), |promise| self.send(promise))
    }
}
