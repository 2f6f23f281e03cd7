//! The fencing number of the newest leadership.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Slot};
use crate::service::context::Context;

/// The number of a leadership, from version 5 of the framework on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FencingNumber {
    /// The leadership that has it; `None` before the first announcement in a cluster.
    owner: Option<Ballot>,
    number: u64,
}

impl FencingNumber {
    /// The number of this leadership, if its announcement is the last one that was applied.
    pub(crate) fn of(self, ballot: Ballot) -> Option<u64> {
        (self.owner == Some(ballot)).then_some(self.number)
    }

    /// Gives a number to a leadership that has announced itself in this slot.
    ///
    /// Earlier versions used the slot. But no node can notice that all disks have gone back to an
    /// earlier state, and slots then repeat. The date continues to rise.
    pub(super) fn on_announcement(&mut self, by: Ballot, slot: Slot, date: Option<Duration>) {
        if self.owner.replace(by) != Some(by) {
            let of_date = date.and_then(Context::number_of_date).unwrap_or(0);
            self.number = self.number.saturating_add(1).max(slot.0).max(of_date);
        }
    }

    /// The ballots of a restored cluster begin again, and its numbers continue.
    pub(super) fn forget_owner(&mut self) {
        self.owner = None;
    }
}
