//! Bugs in upgrades of the framework.

use paxos_core::FrameworkVersion;
use paxos_core::internal::{UpkeepInput, UpkeepMessage};

use super::Detection::Seeds;
use super::role_bugs::upkeeps;
use super::{Canary, Property};
use crate::simulation::{Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[Canary {
    id: "switches-the-framework-early",
    property: Property::Safety,
    rule: "the version of the framework rises when the programs of all members support it",
    source: "UP1",
    detected_by: Seeds(Plan::with_mixed_frameworks),
    bug: switches_early,
}];

/// The leader takes every answer for an offer of the latest version.
fn switches_early() -> Box<dyn PlantedBug> {
    upkeeps(|upkeep, readings, mut input, out| {
        if let UpkeepInput::Message(_, UpkeepMessage::Versions { offered, .. }) = &mut input {
            *offered = FrameworkVersion::LATEST;
        }
        upkeep.handle(readings, input, out);
    })
}
