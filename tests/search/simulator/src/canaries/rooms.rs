//! Bugs in the chat and its followers.

use std::collections::VecDeque;

use chat::client::cursor::RoomUpdate;

use super::Detection::Seeds;
use super::role_bugs::replicas;
use super::watches::chat_service;
use super::{Canary, Property};
use crate::simulation::services::Deviation;
use crate::simulation::{Comparison, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "forgotten-room-begins-at-1",
        property: Property::Safety,
        rule: "a new room begins above the ids of all forgotten rooms",
        source: "the invariant of `ChatService::forgotten_id_bound`",
        detected_by: Seeds(chat_service),
        bug: keeps_version_2,
    },
    Canary {
        id: "deleted-messages-are-not-reported",
        property: Property::Safety,
        rule: "a follower is told about the deleted messages that it has missed",
        source: "the invariant of `Cursor`",
        detected_by: Seeds(chat_service),
        bug: || Box::new(HidesDeletions),
    },
];

/// All replicas run the branch that the chat keeps for old slots.
fn keeps_version_2() -> Box<dyn PlantedBug> {
    replicas(Comparison::ByBoth, |_, replica, slot, value| {
        replica.machine().deviate(Deviation::ChatOfVersion2);
        replica.apply(slot, value)
    })
}

struct HidesDeletions;

impl PlantedBug for HidesDeletions {
    fn change_updates(&mut self, updates: &mut VecDeque<RoomUpdate>) {
        updates.retain(|update| matches!(update, RoomUpdate::Said(_)));
    }
}
