//! Passes the messages of the replica about drops to its peers, and its entries to the leader. A
//! verdict thus needs neither the gateway nor the replica of the leader.

use std::time::Duration;

use super::Upkeep;
use super::routing::{Duty, Readings, UpkeepEffect};
use crate::cluster::membership::MEMBERS_MAX;
use crate::drops::output::DropOutput;
use crate::protocol::drops::DropEntry;
use crate::protocol::entry::ClusterEntry;
use crate::protocol::upkeep_message::UpkeepMessage;

/// All holders repeat their verdict. A leader proposes the same one again after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

impl Upkeep {
    pub(super) fn relay(
        &mut self,
        readings: Readings,
        output: DropOutput,
        out: &mut Vec<UpkeepEffect>,
    ) {
        match output {
            DropOutput::Status(status) => self.status.drops = status,
            _ if readings.has_stopped => {}
            DropOutput::Send(peer, message) => {
                out.push(UpkeepEffect::Send(peer, UpkeepMessage::Drops(message)));
            }
            DropOutput::Broadcast(message) => {
                let message = UpkeepMessage::Drops(message);
                out.extend(self.peers().map(|peer| UpkeepEffect::Send(peer, message.clone())));
            }
            // A seal gives up drops. A follower needs none: its leader will complete the slot.
            DropOutput::Propose(entry @ DropEntry::Seal { .. }) => {
                self.propose_drop(readings, entry, out);
            }
            DropOutput::Propose(entry) => match self.status.leader {
                Some(leader) if leader.node != self.options.me => {
                    out.push(UpkeepEffect::Send(leader.node, UpkeepMessage::ProposeDrop(entry)));
                }
                _ => self.propose_drop(readings, entry, out),
            },
        }
    }

    pub(super) fn propose_drop(
        &mut self,
        readings: Readings,
        entry: DropEntry,
        out: &mut Vec<UpkeepEffect>,
    ) {
        self.drop_entries.retain(|_, proposed| readings.now.since(*proposed) < REPEAT_AFTER);
        if self.proposes_under(readings).is_some()
            && self.drop_entries.len() < MEMBERS_MAX
            && !self.drop_entries.contains_key(&entry)
        {
            self.drop_entries.insert(entry, readings.now);
            let bytes = ClusterEntry::Drops(entry).encode();
            out.push(UpkeepEffect::Local(Duty::Drops.propose(bytes)));
        }
    }
}
