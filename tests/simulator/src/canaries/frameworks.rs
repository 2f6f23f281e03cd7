//! Bugs in upgrades of the framework.

use paxos_core::{Configurations, MembershipStatus, NodeId};

use super::Detection::Seeds;
use super::{Canary, Property};
use crate::simulation::{Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[Canary {
    id: "switches-the-framework-early",
    property: Property::Safety,
    rule: "the version of the framework rises when the programs of all members support it",
    source: "UP1",
    detected_by: Seeds(Plan::with_mixed_frameworks),
    bug: || Box::new(SwitchesEarly),
}];

/// The leader does not wait for the member with the highest id.
struct SwitchesEarly;

impl PlantedBug for SwitchesEarly {
    fn members_for_upgrade(&mut self, _: NodeId, known: &mut MembershipStatus) {
        let mut membership = known.configurations.newest().1.clone();
        membership.members.pop_last();
        known.configurations = Configurations::genesis(membership);
    }
}
