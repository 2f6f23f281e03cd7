//! Bugs in the events that watchers receive.

use std::collections::BTreeMap;

use chat::ChatEvent;
use paxos_core::internal::{EventBuffer, Page};
use paxos_core::{NodeId, Position, Slot};

use super::Detection::Seeds;
use super::plans::frequent_faults;
use super::role_bugs::replicas;
use super::{Canary, Property};
use crate::simulation::{Comparison, Plan, PlantedBug, Service, WatchQuery};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "watch-repeats-events-at-another-node",
        property: Property::Safety,
        rule: "a watch continues after its last position at every node",
        source: "D15",
        detected_by: Seeds(chat_service),
        bug: || Box::new(RepeatsEvents(BTreeMap::new())),
    },
    Canary {
        id: "lag-is-not-reported",
        property: Property::Safety,
        rule: "a watcher is notified if events that it needs were removed",
        source: "D15, CLI7",
        detected_by: Seeds(chat_service),
        bug: || Box::new(HidesLag),
    },
    Canary {
        id: "event-differs-from-state",
        property: Property::Safety,
        rule: "an event matches the state change that caused it",
        source: "D15",
        detected_by: Seeds(chat_service),
        bug: changes_events,
    },
];

/// One in this many slots publishes changed events.
const CHANGED_EVERY: u64 = 16;

/// The usual plan with a chat service and watchers.
pub(super) fn chat_service(plan: Plan) -> Plan {
    frequent_faults(plan).with_service(Service::Chat)
}

/// The last node of each watcher.
struct RepeatsEvents(BTreeMap<usize, NodeId>);

impl PlantedBug for RepeatsEvents {
    fn answer_watcher(
        &mut self,
        node: NodeId,
        recent_events: &EventBuffer,
        query: &WatchQuery<'_>,
    ) -> Page {
        let before = self.0.insert(query.watcher, node);
        let mut after = query.after;
        if before.is_some_and(|before| before != node) {
            after = Position::start_of(Slot(after.slot.0.saturating_sub(1)));
        }
        recent_events.page(query.topics, after, query.max)
    }
}

struct HidesLag;

impl PlantedBug for HidesLag {
    fn answer_watcher(
        &mut self,
        _: NodeId,
        recent_events: &EventBuffer,
        query: &WatchQuery<'_>,
    ) -> Page {
        match recent_events.page(query.topics, query.after, query.max) {
            Page::Lagged { next } => {
                let after = Position::start_of(next);
                recent_events.page(query.topics, after, query.max)
            }
            page => page,
        }
    }
}

fn changes_events() -> Box<dyn PlantedBug> {
    replicas(Comparison::ByBoth, |_, replica, slot, value| {
        let mut applied = replica.apply(slot, value)?;
        if slot.0.is_multiple_of(CHANGED_EVERY) {
            for event in &mut applied.events {
                let Ok(ChatEvent::Said(mut message)) = postcard::from_bytes(&event.bytes) else {
                    continue;
                };
                message.text.push('!');
                let changed = postcard::to_stdvec(&ChatEvent::Said(message));
                event.bytes = changed.expect("plain data always encodes").into();
            }
        }
        Ok(applied)
    })
}
