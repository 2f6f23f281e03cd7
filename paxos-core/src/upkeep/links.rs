//! What follows from the measured links: priorities, timers, and the length of leases.

use super::Upkeep;
use super::routing::{Duty, Paths, Readings, UpkeepEffect};
use crate::base::version::FrameworkVersion;
use crate::cluster::measurements::{LinkMeasurement, Measurements};
use crate::protocol::effect::Input;
use crate::protocol::entry::ClusterEntry;
use crate::protocol::upkeep_message::UpkeepMessage;

impl Upkeep {
    pub(super) fn on_measured(
        &mut self,
        readings: Readings,
        measured: Measurements,
        out: &mut Vec<UpkeepEffect>,
    ) {
        let me = self.options.me;
        let quorums = &self.members.configurations.at(self.next()).quorums;
        let working = measured.links().iter().filter(|(_, link)| self.works(link));
        let reached: Vec<_> = working.map(|(peer, _)| *peer).chain([me]).collect();
        let reaches_quorum = quorums.is_phase1(&reached) && quorums.is_phase2(&reached);
        if !self.options.has_fixed_timers {
            let leader = self.status.leader.map(|ballot| ballot.node);
            let quorum = measured.to_quorum(me, quorums);
            out.push(UpkeepEffect::Paths(Box::new(Paths {
                quorum: quorum.unwrap_or_default(),
                leader: leader.map(|leader| measured.link(leader)).unwrap_or_default(),
                slowest: measured.slowest(quorums.acceptors().chain(leader)),
                minority: (!reaches_quorum).then_some(reached),
            })));
            out.push(UpkeepEffect::RolesIfIdle(Input::Measured(measured.clone())));
            self.tune_lease(readings, quorum, out);
        }
        self.status.links = measured;
        let mut peers: Vec<_> = self.peers().collect();
        self.divergence.retain(&peers);
        // A stopping node has no links. Its own clock must not become the median then.
        peers.extend(self.members.configurations.newest().1.members.keys());
        self.announcer.retain(&peers);
        if std::mem::replace(&mut self.reaches_quorum, reaches_quorum) != reaches_quorum {
            self.report_priority(out);
        }
    }

    /// Tells the roles and all peers how much this node is preferred as leader.
    pub(super) fn report_priority(&self, out: &mut Vec<UpkeepEffect>) {
        let reaches_quorum = self.reaches_quorum;
        let input = Input::Priority {
            node: self.options.me,
            priority: self.options.priority,
            reaches_quorum,
        };
        out.push(UpkeepEffect::RolesIfIdle(input));
        out.extend(self.peers().map(|peer| UpkeepEffect::Send(peer, self.priority())));
    }

    pub(super) fn priority(&self) -> UpkeepMessage {
        let reaches_quorum = self.reaches_quorum;
        UpkeepMessage::Priority { priority: self.options.priority, reaches_quorum }
    }

    /// Passes the length of leases from the replica to the roles.
    pub(super) fn pass_on_lease(&mut self, out: &mut Vec<UpkeepEffect>) {
        let Some(replica) = self.status.replica else { return };
        let length = replica.lease.length.unwrap_or(self.options.initial_lease);
        if std::mem::replace(&mut self.status.lease, length) != length {
            out.push(UpkeepEffect::Roles(Input::Lease(length)));
        }
    }

    /// A silent link does not work, unless its round trip explains the silence.
    fn works(&self, link: &LinkMeasurement) -> bool {
        let floor = self.options.suspect_after.max(4 * Measurements::INTERVAL);
        link.silence < floor.max(link.heartbeat_gap(Measurements::INTERVAL))
    }

    fn tune_lease(
        &mut self,
        readings: Readings,
        quorum: Option<LinkMeasurement>,
        out: &mut Vec<UpkeepEffect>,
    ) {
        let Some(replica) = self.status.replica else { return };
        let may_propose = self.proposes_under(readings).is_some()
            && self.upgrader.required() >= FrameworkVersion::V2
            && !self.is_forming();
        let quorum = if may_propose { quorum } else { None };
        if let Some(change) = self.tuner.propose(readings.now, replica.lease, quorum) {
            let proposal = Duty::Setting.propose(ClusterEntry::Lease(change).encode());
            out.push(UpkeepEffect::Local(proposal));
        }
    }
}
