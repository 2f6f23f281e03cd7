//! Connects the two comparisons of replicas to the node. The running hashes raise alarms
//! ([`divergence`](super::divergence)), and only live states stop a replica
//! ([`comparison`](super::comparison)).

use super::Upkeep;
use super::routing::{ComparisonInput, Duty, Readings, UpkeepEffect};
use crate::base::ids::{NodeId, Time};
use crate::protocol::comparison::StateReport;
use crate::protocol::digests::Digests;
use crate::protocol::upkeep_message::UpkeepMessage;

impl Upkeep {
    pub(super) fn on_digests(
        &mut self,
        peer: NodeId,
        digests: &Digests,
        out: &mut Vec<UpkeepEffect>,
    ) {
        for found in self.divergence.on_report(peer, digests) {
            if let Some(comparison) = &mut self.comparison
                && found.may_change_state()
            {
                comparison.on_alarm(peer, found.slots.end);
            }
            out.push(UpkeepEffect::Diverged(found));
        }
        self.list_alarms();
    }

    pub(super) fn on_state_report(
        &mut self,
        now: Time,
        peer: NodeId,
        report: StateReport,
        out: &mut Vec<UpkeepEffect>,
    ) {
        let Some(comparison) = &mut self.comparison else { return };
        if comparison.on_report(now, peer, report) {
            self.divergence.forget(peer);
        }
        self.update_comparison(now, out);
    }

    pub(super) fn on_comparison_input(
        &mut self,
        now: Time,
        input: ComparisonInput,
        out: &mut Vec<UpkeepEffect>,
    ) {
        let Some(comparison) = &mut self.comparison else { return };
        comparison.on_input(now, input);
        self.update_comparison(now, out);
    }

    /// Sends the report, and proposes a comparison if a replica has asked for one. It is called
    /// once a second.
    pub(super) fn report_state(&mut self, readings: Readings, out: &mut Vec<UpkeepEffect>) {
        self.update_comparison(readings.now, out);
        let may_propose = self.proposes_under(readings).is_some()
            && self
                .status
                .replica
                .is_some_and(|replica| replica.framework.stops_differing_replicas());
        let Some(comparison) = &mut self.comparison else { return };
        let report = UpkeepMessage::State(comparison.report());
        out.extend(comparison.receivers().map(|peer| UpkeepEffect::Send(peer, report.clone())));
        if may_propose && let Some(entry) = comparison.propose(readings.now) {
            out.push(UpkeepEffect::Local(Duty::Comparison.propose(entry.encode())));
        }
    }

    pub(super) fn update_comparison(&mut self, now: Time, out: &mut Vec<UpkeepEffect>) {
        let may_stop = self.may_stop();
        let Some(comparison) = &mut self.comparison else { return };
        comparison.update(now, out);
        self.status.comparison = comparison.status(now, may_stop);
        self.condition.differs = self.status.comparison.has_stopped;
        comparison.limit_offers(self.condition.differs, out);
    }

    /// Whether a difference stops this replica.
    pub(super) fn may_stop(&self) -> bool {
        !self.options.allows_differences && self.upgrader.required().stops_differing_replicas()
    }

    /// The switch would stop this replica, and would close the way back to the earlier release.
    pub(super) fn holds_switch(&self) -> bool {
        !self.options.allows_differences && self.status.comparison.difference.is_some()
    }
}
