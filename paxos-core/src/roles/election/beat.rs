//! The beat: the moment at which a node sends its heartbeats, and does its other periodic work.
//!
//! Most of the processor time of an idle node goes into waking up. A near follower therefore takes
//! its beat from the heartbeats of the leader, which wake it anyway.
//!
//! Idle followers send heartbeats as often as the leader: with rarer heartbeats, the loss of a
//! single one would make a follower suspect.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Election;
use crate::base::ids::{NodeId, Time};
use crate::protocol::effect::Effect;

/// The state of a role [with a beat](Election::with_beat).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct BeatState {
    /// Whether heartbeats were sent since the last [`Effect::Beat`].
    pub(super) is_unreported: bool,
    /// Earlier heartbeats of the leader get no answer, so that a burst of them causes no other.
    answers_from: Time,
}

impl Election {
    /// The same role for a driver that saves wake-ups. It reports each [`Effect::Beat`],
    /// and sends its heartbeats when one of a near leader arrives.
    #[must_use]
    #[doc(hidden)]
    pub fn with_beat(mut self) -> Self {
        self.beat = Some(BeatState::default());
        self
    }

    /// A far link would add its jitter to the heartbeats of this node.
    pub(super) fn join_beat(&mut self, now: Time, leader: NodeId, out: &mut Vec<Effect>) {
        let is_near = self.measured.links().get(&leader).is_some_and(|link| !link.is_far());
        if let Some(beat) = self.beat.as_mut().filter(|beat| is_near && beat.answers_from <= now) {
            beat.answers_from = now.after(self.options.heartbeat_interval / 2);
            self.send_heartbeats(now, out);
            self.heartbeat_at = now.after(self.late_after());
        }
    }

    pub(super) fn take_beat(&mut self) -> Option<Effect> {
        std::mem::take(&mut self.beat.as_mut()?.is_unreported).then(|| {
            let is_recent = |last| self.now.since(last) < self.late_after();
            let mut punctual = self.peers.others(self.now);
            punctual.retain(|peer| self.peers.last_heartbeat(*peer).is_some_and(is_recent));
            // Out of step, the next beat would notice a missing heartbeat of the leader too late.
            let is_in_step = self.heartbeat_at == self.now.after(self.late_after());
            punctual.retain(|peer| {
                is_in_step || self.leader.is_some_and(|leader| leader.node != *peer)
            });
            Effect::Beat { punctual }
        })
    }

    fn late_after(&self) -> Duration {
        Effect::beat_timeout(self.options.heartbeat_interval)
    }
}
