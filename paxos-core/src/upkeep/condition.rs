//! Whether a node can complete commands: its disk writes, and its service returns from calls.

use std::time::Duration;

use super::routing::{Readings, UpkeepEffect};
use crate::base::ids::Time;
use crate::protocol::effect::Input;
use crate::protocol::local::{DiskCondition, LocalMessage};

/// By default, a call into the service counts as blocked after this time without progress.
pub const BLOCKED_AFTER: Duration = Duration::from_secs(5);

/// A longer time between two readings is a pause of the whole process, and not the service's fault.
const READING_GAP_MAX: Duration = Duration::from_millis(250);

/// Watches the disk and the service, and informs the election role.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    blocked_after: Duration,
    pub(super) disk: DiskCondition,
    /// Whether the replica may not run its next slot.
    pub(super) awaits_slot: bool,
    /// Whether the replica has stopped serving, because its state differs from others.
    pub(super) differs: bool,
    /// The call at the last reading, and for how long it has lasted.
    call: Option<(u64, Duration)>,
    read_at: Time,
    reported: DiskCondition,
    is_replica_stuck: bool,
}

impl Condition {
    pub(super) fn new(blocked_after: Duration) -> Self {
        let healthy = DiskCondition::Healthy;
        Condition {
            blocked_after,
            disk: healthy,
            awaits_slot: false,
            differs: false,
            call: None,
            read_at: Time(0),
            reported: healthy,
            is_replica_stuck: false,
        }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.call.is_some_and(|(_, lasted)| lasted >= self.blocked_after)
    }

    /// Reports the condition if it has changed, or if `repeats`. A healthy one is repeated too,
    /// because an older report may have arrived last.
    pub(super) fn update(
        &mut self,
        readings: Readings,
        repeats: bool,
        out: &mut Vec<UpkeepEffect>,
    ) {
        let passed = readings.now.since(self.read_at).min(READING_GAP_MAX);
        let was_blocked = self.is_blocked();
        self.read_at = readings.now;
        self.call = readings.service_call.map(|call| match self.call {
            Some((last, lasted)) if last == call => (call, lasted + passed),
            _ => (call, Duration::ZERO),
        });
        if self.is_blocked() != was_blocked {
            out.push(UpkeepEffect::Blocked(!was_blocked));
        }
        // In these cases too, the node completes no commands and another one should lead.
        let is_stuck =
            readings.has_stopped || self.is_blocked() || self.awaits_slot || self.differs;
        if std::mem::replace(&mut self.is_replica_stuck, is_stuck) != is_stuck {
            out.push(UpkeepEffect::Roles(Input::ReplicaStuck(is_stuck)));
        }
        let condition = match self.disk {
            _ if readings.has_stopped => DiskCondition::Stalled,
            DiskCondition::Healthy if is_stuck => DiskCondition::Stalled,
            disk => disk,
        };
        if std::mem::replace(&mut self.reported, condition) != condition || repeats {
            out.push(UpkeepEffect::Local(LocalMessage::DiskCondition { condition }));
        }
    }
}
