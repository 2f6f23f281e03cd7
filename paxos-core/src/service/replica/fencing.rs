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
    /// The number of this leadership, if it is the newest one with an applied announcement.
    pub(crate) fn of(self, ballot: Ballot) -> Option<u64> {
        (self.owner == Some(ballot)).then_some(self.number)
    }

    /// Gives a number to a leadership that has announced itself in this slot.
    ///
    /// Earlier versions used the slot. But no node can notice that all disks have gone back to an
    /// earlier state, and slots then repeat. The date continues to rise.
    ///
    /// The announcement of a replaced leader can be chosen after that of its successor. It gets no
    /// number: the successor would lose its own, and never begin its work.
    pub(super) fn on_announcement(&mut self, by: Ballot, slot: Slot, date: Option<Duration>) {
        if self.owner < Some(by) {
            self.owner = Some(by);
            let of_date = date.and_then(Context::number_of_date).unwrap_or(0);
            self.number = self.number.saturating_add(1).max(slot.0).max(of_date);
        }
    }

    /// The ballots of a restored cluster begin again, and its numbers continue.
    pub(super) fn forget_owner(&mut self) {
        self.owner = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::NodeId;

    #[test]
    fn a_late_announcement_of_a_replaced_leader_gets_no_number() {
        let [old, new] = [9, 10].map(|round| Ballot { round, node: NodeId(1), incarnation: 1 });
        let mut fencing = FencingNumber::default();
        fencing.on_announcement(new, Slot(5), None);
        fencing.on_announcement(old, Slot(6), None);
        assert_eq!([fencing.of(old), fencing.of(new)], [None, Some(5)]);

        fencing.forget_owner();
        fencing.on_announcement(old, Slot(7), None);
        assert_eq!(fencing.of(old), Some(7), "the ballots of a restored cluster begin again");
    }
}
