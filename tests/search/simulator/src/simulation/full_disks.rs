//! Simulates full disks. A node with a full disk accepts no new values and retries at intervals.

use std::time::Duration;

use paxos_core::internal::{DiskCondition, UpkeepInput};
use paxos_core::{Envelope, LocalMessage, Message, NodeId};

use super::events::Event;
use super::node::Running;
use super::world::World;

/// Delay before a write that found no space is retried.
pub(super) const SPACE_RETRY: Duration = Duration::from_millis(500);

impl World<'_> {
    /// Fills the disk of a node. Space becomes available again after `duration`.
    pub(super) fn fill_disk(&mut self, node: NodeId, duration: Duration) -> bool {
        let filled = self.set_disk_fault(node, |faults| faults.no_space = true);
        if filled {
            self.hosts.entry(node).and_modify(|host| host.may_lack_note = true);
            self.schedule(duration, Event::DiskSpaceFreed(node));
        }
        filled
    }

    pub(super) fn free_disk(&mut self, node: NodeId) -> Result<(), String> {
        if let Some(host) = self.hosts.get(&node) {
            host.disk().faults.no_space = false;
        }
        Ok(())
    }

    /// Reports a changed disk condition to the upkeep. If the disk is full, it also
    /// schedules the next check for space.
    pub(super) fn report_disk_condition(&mut self, node: NodeId) {
        let Some(running) = self.running.get_mut(&node) else { return };
        let full = running.full;
        let incarnation = running.incarnation();
        if std::mem::replace(&mut running.reported_full, full) == full {
            return;
        }
        let condition = if full { DiskCondition::Full } else { DiskCondition::Healthy };
        self.send_to_upkeep(node, UpkeepInput::Disk(condition));
        if full {
            self.schedule(SPACE_RETRY, Event::CheckDiskSpace(node, incarnation));
        }
    }

    pub(super) fn check_space(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        let running = self.running.get_mut(&node);
        if let Some(running) = running.filter(|running| running.incarnation() == incarnation) {
            running.check_space();
            if running.full {
                self.schedule(SPACE_RETRY, Event::CheckDiskSpace(node, incarnation));
            }
            self.report_disk_condition(node);
        }
        Ok(())
    }

    /// Retries a snapshot that found no space.
    pub(super) fn retry_snapshot(&mut self, node: NodeId) {
        let incarnation = self.running.get(&node).map_or(0, Running::incarnation);
        self.schedule(SPACE_RETRY, Event::Snapshot(node, incarnation));
    }

    /// Handles a fetched snapshot that found no space. After a delay, it reports that no bytes of
    /// the snapshot are stored.
    pub(super) fn retry_fetch(&mut self, node: NodeId, end: paxos_core::Slot) {
        let message = Message::Local(LocalMessage::ChunkWritten { end, offset: 0 });
        self.post(SPACE_RETRY, Envelope { from: node, to: node, message });
    }
}
