//! A replica waits before a slot, and counts the holds of one round.

use std::collections::BTreeMap;

use super::output::SlotWait;
use super::stored::SlotAttempt;
use crate::base::ids::{NodeId, Time};
use crate::base::life::Life;
use crate::cluster::membership::Configurations;
use crate::protocol::drops::SlotHold;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct WaitingRound {
    pub(super) attempt: SlotAttempt,
    /// `None` before the first poll.
    pub(super) since: Option<Time>,
    /// The first poll after the last report of a hold.
    pub(super) silent_since: Option<Time>,
    /// The deciders without a hold in this round.
    missing: BTreeMap<NodeId, Life>,
    /// A replica that blames a later command has got past the earlier ones.
    highest_blamed: Option<u32>,
}

impl WaitingRound {
    pub(super) fn new(attempt: SlotAttempt, configurations: &Configurations) -> Self {
        let replicas = configurations.at(attempt.slot).replicas();
        let deciders = replicas.map(|node| (node, configurations.life_at(node, attempt.slot)));
        WaitingRound {
            attempt,
            since: None,
            silent_since: None,
            missing: deciders.collect(),
            highest_blamed: None,
        }
    }

    pub(super) fn on_hold(&mut self, from: NodeId, hold: SlotHold) {
        self.silent_since = None;
        if hold.round == self.attempt.round && self.missing.get(&from) == Some(&hold.life) {
            self.missing.remove(&from);
            self.highest_blamed = self.highest_blamed.max(Some(hold.blamed));
        }
    }

    /// The command to drop, once all deciders hold the slot.
    pub(super) fn agreed_index(&self) -> Option<u32> {
        if self.missing.is_empty() { self.highest_blamed } else { None }
    }

    pub(super) fn describe(&self) -> SlotWait {
        SlotWait {
            slot: self.attempt.slot,
            blamed: self.attempt.blamed,
            missing: self.missing.keys().copied().collect(),
        }
    }
}
