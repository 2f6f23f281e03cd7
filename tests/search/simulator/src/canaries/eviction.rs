//! Bugs in nodes that evict votes and values from memory.

use paxos_actors::internal::{DiskError, EvictedLog};
use paxos_checkers::role_state::edit;
use paxos_core::internal::{LoggedSlots, Promise, Replica, SnapshotSchedule, VoteFetch};
use paxos_core::{Envelope, Message, ProposerMessage, Role, Slot, Value};
use serde_json::json;

use super::Detection::Seeds;
use super::plans::{frequent_leader_changes, latest_framework, with_frequent};
use super::role_bugs::acceptors;
use super::{Canary, Property};
use crate::simulation::{FaultKind, Plan, PlantedBug, Services};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "evicted-votes-are-omitted",
        property: Property::Safety,
        rule: "a promise includes the votes that have left memory",
        source: "`VoteEviction`",
        detected_by: Seeds(changing_leaders),
        bug: promises_from_memory,
    },
    Canary {
        id: "evicted-counts-as-trimmed",
        property: Property::Safety,
        rule: "a promise never reports evicted votes as trimmed",
        source: "`VoteFetch`",
        detected_by: Seeds(changing_leaders),
        bug: || Box::new(ChangesPages(trim_votes)),
    },
    Canary {
        id: "failed-read-is-an-empty-page",
        property: Property::Safety,
        rule: "a failed read of votes has no answer",
        source: "`EvictedLog`",
        detected_by: Seeds(changing_leaders),
        bug: || Box::new(ChangesPages(|page| page.accepted.clear())),
    },
    Canary {
        id: "unlogged-value-is-evicted",
        property: Property::Progress,
        rule: "a chosen value leaves memory only if the log has it",
        source: "`LoggedSlots`",
        detected_by: Seeds(full_disks),
        bug: || Box::new(EvictsApplied(LoggedSlots::new(0))),
    },
];

fn changing_leaders(plan: Plan) -> Plan {
    latest_framework(frequent_leader_changes(plan)).with_eviction()
}

fn full_disks(plan: Plan) -> Plan {
    let plan = latest_framework(with_frequent(plan, FaultKind::DiskFull)).with_eviction();
    Plan { direct_snapshots: false, ..plan }
}

fn promises_from_memory() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        edit(acceptor, |state| state["eviction"]["end"] = json!(0));
        acceptor.handle(context.now, input, out);
    })
}

fn trim_votes(page: &mut Promise) {
    for vote in page.accepted.drain(..) {
        page.trimmed = vote.slot.next();
    }
}

/// Changes each page that was read from a disk.
struct ChangesPages(fn(&mut Promise));

impl PlantedBug for ChangesPages {
    fn read_promise(
        &mut self,
        log: &mut EvictedLog,
        fetch: VoteFetch,
    ) -> Result<Option<Envelope>, DiskError> {
        let mut answer = log.promise(fetch)?;
        if let Some(envelope) = &mut answer
            && let Message::Proposer(ProposerMessage::Promise(page)) = &mut envelope.message
        {
            self.0(page);
        }
        Ok(answer)
    }
}

/// The schedule assumes that the log has every applied slot.
struct EvictsApplied(LoggedSlots);

impl PlantedBug for EvictsApplied {
    fn on_scheduled(
        &mut self,
        schedule: &mut SnapshotSchedule,
        _: &Replica<Services>,
        slot: Slot,
        _: &Value,
    ) {
        self.0.insert(slot);
        schedule.evict(0, || self.0.clone());
    }
}
