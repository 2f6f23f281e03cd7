//! Acceptors that evict their votes, and the driver that reads their promises from the disk.
//!
//! A read is a step of its own. It can come at any time after the sync of its promise, so later
//! promises, votes and trims overtake it.

use std::collections::BTreeSet;

use paxos_checkers::role_state::edit;
use paxos_core::internal::Record;
use paxos_core::{Effect, NodeId, RoleKind, Slot};
use serde_json::json;

use super::bug::Bug;
use super::node::{Node, Step, recover};

impl Step<'_> {
    /// Reads the page that a proposer waits for, and sends it.
    pub(super) fn read_votes(&mut self, proposer: NodeId) {
        let Some(read) = self.node.vote_reads.remove(&proposer) else { return };
        let mut page = read.fetch.page();
        let trimmed = recover(&self.node.synced).trimmed;
        if trimmed > page.slots().start && self.bug.notices_trims() {
            return;
        }
        for record in self.bug.reads(self.node.synced.clone()) {
            if slot_of_vote(&record).is_none_or(|slot| slot >= trimmed) {
                page.add(record);
            }
        }
        self.send(read.fetch.answer(page));
    }
}

/// The bugs of this search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionBug {
    PromisesFromMemory,
    ReadsBeforeSync,
    TakesFirstVote,
    IgnoresTrim,
}

impl Bug for EvictionBug {
    fn handled(&self, _: RoleKind, _: &Node, after: &mut Node) {
        if let (Self::PromisesFromMemory, Some(acceptor)) = (self, &mut after.acceptor) {
            edit(acceptor, |state| state["eviction"]["end"] = json!(0));
        }
    }

    fn effects(&self, _: RoleKind, _: &Node, mut effects: Vec<Effect>) -> Vec<Effect> {
        if *self == Self::ReadsBeforeSync {
            // The record of the promise is not among the unsynced writes yet.
            effects.sort_by_key(|effect| !matches!(effect, Effect::ReadVotes(_)));
        }
        effects
    }

    fn reads(&self, mut records: Vec<Record>) -> Vec<Record> {
        if *self == Self::TakesFirstVote {
            let mut seen = BTreeSet::new();
            records.retain(|record| seen.insert(slot_of_vote(record)));
        }
        records
    }

    fn notices_trims(&self) -> bool {
        *self != Self::IgnoresTrim
    }
}

fn slot_of_vote(record: &Record) -> Option<Slot> {
    match record {
        Record::Accepted { slot, .. } => Some(*slot),
        _ => None,
    }
}
