//! Lets the messages between the roles of a node overtake each other.
//!
//! Each message of a node to itself can be held back, for each of its receivers separately. Short
//! delays swap messages of one step. Long ones let a message arrive after those of a later round
//! trip or campaign.

use std::time::Duration;

use paxos_checkers::draws::separate_random;
use paxos_core::{Envelope, Input, LeaderChange, LocalMessage, Message, NodeId, Random, RoleKind};

use super::events::Event;
use super::world::World;

/// A message is held back for up to one of these times.
const DELAYS_MAX: [Duration; 4] = [
    Duration::from_micros(400),
    Duration::from_millis(4),
    Duration::from_millis(40),
    Duration::from_millis(400),
];

/// A local message that one role of an incarnation has not received yet.
#[derive(Debug)]
pub(super) struct HeldMessage {
    pub(super) node: NodeId,
    incarnation: u64,
    receiver: RoleKind,
    message: Message,
}

/// Draws [`Plan::local_reordering`](super::Plan::local_reordering), without changing `random`.
pub(super) fn draw_rate(random: &Random) -> u64 {
    [0, 0, 0, 20, 100, 300][separate_random(random).below(6) as usize]
}

impl World<'_> {
    /// Passes a message to one of its receivers, or holds it back.
    pub(super) fn deliver_to_role(
        &mut self,
        (from, node): (NodeId, NodeId),
        receiver: RoleKind,
        message: Message,
    ) -> Result<(), String> {
        if from != node {
            return self.input(node, receiver, Input::Message(from, message));
        }
        let rate = self.plan.local_reordering;
        // Like every fault, this one ends with the fault period: progress is checked after it.
        if rate == 0 || self.healed.is_some() || self.random.below(1000) >= rate {
            return self.input_local(node, receiver, message);
        }
        let Some(running) = self.running.get_mut(&node) else { return Ok(()) };
        if receiver == RoleKind::Proposer {
            running.service_timers.on_post(&message);
        }
        let held = HeldMessage { node, incarnation: running.incarnation(), receiver, message };
        let delay_max = self.random.pick(DELAYS_MAX).unwrap_or_default();
        let delay = self.random_duration(delay_max);
        self.schedule(delay, Event::DeliverHeld(Box::new(held)));
        Ok(())
    }

    pub(super) fn deliver_held(&mut self, held: HeldMessage) -> Result<(), String> {
        let HeldMessage { node, incarnation, receiver, message } = held;
        let running =
            self.running.get_mut(&node).filter(|running| running.incarnation() == incarnation);
        let Some(running) = running else { return Ok(()) };
        if receiver == RoleKind::Proposer {
            running.service_timers.on_delivery(&message);
        }
        self.trace(node, || format!("{receiver:?} receives late: {message}"));
        self.input_local(node, receiver, message)
    }

    /// A node sends a message to itself.
    pub(super) fn record_local_message(&mut self, envelope: &Envelope) {
        if let Message::Local(message) = &envelope.message
            && let Some(running) = self.running.get_mut(&envelope.from)
        {
            running.leader_reports.sent(message);
        }
    }

    pub(super) fn record_leader_report(&mut self, node: NodeId, change: &LeaderChange) {
        if let Some(running) = self.running.get_mut(&node) {
            running.leader_reports.reported(change);
        }
    }

    fn input_local(&mut self, node: NodeId, to: RoleKind, message: Message) -> Result<(), String> {
        if let (Some(running), Message::Local(local)) = (self.running.get_mut(&node), &message) {
            running.leader_reports.delivered(local);
            if let LocalMessage::Propose { ticket, .. } = local {
                running.undelivered_keys.remove(ticket);
            }
        }
        self.input(node, to, Input::Message(node, message))?;
        self.running.get(&node).map_or(Ok(()), |running| running.leader_reports.check(node))
    }
}
