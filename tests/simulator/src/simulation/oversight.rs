//! What the gateway of a node does besides requests: it announces the date, and exchanges dates and
//! hashes with its peers. A node with the old release does neither.

use std::rc::Rc;
use std::time::Duration;

use paxos_core::{
    Announcer, Ballot, Digests, Envelope, ExtendedEntry, FrameworkVersion, HistoryReport,
    LocalMessage, NodeId, Proposal, Replica,
};

use super::events::Event;
use super::planted_bug::Comparison;
use super::services::Services;
use super::world::World;
use crate::checkers::dates::{Dates, Reading};

/// How often a node sends its date and its hashes.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a leader repeats a refused announcement.
const RETRY: Duration = Duration::from_millis(50);

/// The date at the start of a run.
const FIRST_DATE: Duration = Duration::from_secs(1_800_000_000);

/// A wrong clock is ahead by this on a node with an odd id, and otherwise behind.
const DATE_ERROR: Duration = Duration::from_secs(24 * 3600);

/// The announcer of a process, and its checker.
#[derive(Debug)]
pub(super) struct Oversight {
    announcer: Announcer,
    leader: Option<Ballot>,
    dates: Dates,
}

/// The date and the hashes of a node, on a connection that ends with the process of its receiver.
#[derive(Debug)]
pub(super) struct PeerReport {
    from: NodeId,
    pub(super) to: NodeId,
    incarnation: u64,
    date: Duration,
    digests: Option<Rc<Digests>>,
    history: Option<HistoryReport>,
}

impl World<'_> {
    /// A process has started. Both ends of each new connection send their date.
    pub(super) fn start_oversight(&mut self, node: NodeId) {
        let has_new_release = self.required_framework(node).is_some();
        let Some(running) = self.running.get_mut(&node).filter(|_| has_new_release) else { return };
        let announcer = Announcer::new(Replica::<Services>::types());
        running.oversight = Some(Oversight { announcer, leader: None, dates: Dates::default() });
        let incarnation = running.incarnation();
        self.schedule(REPORT_INTERVAL, Event::Oversee(node, incarnation));
        for peer in self.peers_of(node) {
            self.send_report(node, peer, None);
            self.send_report(peer, node, None);
        }
    }

    /// The periodic work of a process.
    pub(super) fn oversee(&mut self, node: NodeId, incarnation: u64) -> Result<(), String> {
        let peers = self.peers_of(node);
        let running = self.running.get_mut(&node).filter(|it| it.incarnation() == incarnation);
        let Some(running) = running else { return Ok(()) };
        if let Some(oversight) = &mut running.oversight {
            oversight.announcer.retain(&peers);
            oversight.dates.retain(&peers);
        }
        running.divergence.retain(&peers);
        let compares = self.bug.comparison() != Comparison::ByCheckers;
        let digests = running.divergence.report().filter(|_| compares).map(Rc::new);
        for peer in peers {
            self.send_report(node, peer, digests.clone());
        }
        self.schedule(REPORT_INTERVAL, Event::Oversee(node, incarnation));
        self.resume_ticks(node);
        self.tick_upgrader(node)?;
        // Excluded: further announcements with drifting clocks after the faults. The leader
        // corrects the date for ever, so the run would not end.
        if self.plan.drift && self.healed.is_some() && self.timeline.last().date.is_some() {
            return Ok(());
        }
        self.announce(node)
    }

    pub(super) fn deliver_report(&mut self, report: PeerReport) -> Result<(), String> {
        let PeerReport { from, to, incarnation, date, digests, history } = report;
        if let Some(history) = history.filter(|_| self.runs(to, incarnation)) {
            self.deliver_history(from, to, &history)?;
        }
        let digests = digests.filter(|_| self.has_all_votes());
        let reading = self.reading(from, date);
        let running = self.running.get_mut(&to).filter(|it| it.incarnation() == incarnation);
        let Some(running) = running else { return Ok(()) };
        let Some(oversight) = &mut running.oversight else { return Ok(()) };
        oversight.dates.read(from, reading);
        if self.bug.uses_dates_of_peers() {
            oversight.announcer.on_date(self.hosts[&to].clock.time_at(self.now), from, date);
        }
        let Some(digests) = digests else { return Ok(()) };
        self.counts.hash_reports += 1;
        match running.divergence.on_report(from, &digests).first() {
            Some(divergence) => Err(format!("alarms: {divergence}")),
            None => Ok(()),
        }
    }

    pub(super) fn report_leader_to_announcer(
        &mut self,
        node: NodeId,
        leader: Option<Ballot>,
    ) -> Result<(), String> {
        if let Some(oversight) = self.oversight_of(node) {
            oversight.leader = leader;
        }
        self.announce(node)?;
        self.tick_upgrader(node)
    }

    pub(super) fn on_refused_announcement(&mut self, node: NodeId) {
        let now = self.hosts[&node].clock.time_at(self.now);
        if let Some(oversight) = self.oversight_of(node) {
            oversight.announcer.on_refusal(now);
            self.schedule(RETRY, Event::Announce(node));
        }
    }

    /// Proposes an announcement if the node leads and one is due.
    pub(super) fn announce(&mut self, node: NodeId) -> Result<(), String> {
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        if running.full || self.required_framework(node) < Some(FrameworkVersion::V2) {
            return Ok(());
        }
        let version = running.replica.configurations().at(running.replica.next()).service_version;
        let now = self.hosts[&node].clock.time_at(self.now);
        let date = self.date_of(node);
        let Some(oversight) = self.oversight_of(node) else { return Ok(()) };
        let ballot = oversight.leader.filter(|ballot| ballot.node == node);
        let message = ballot.and_then(|it| oversight.announcer.propose(now, it, date, version));
        let Some(message) = message else { return Ok(()) };
        self.check_announcement(node, &message)?;
        self.send(Envelope::local(node, message))
    }

    fn check_announcement(&mut self, node: NodeId, message: &LocalMessage) -> Result<(), String> {
        let real = self.real_date();
        let own = self.reading(node, real);
        // Excluded: the announced date with drift, jumps or stopped clocks. The check has no
        // tolerance.
        if self.clocks_are_accurate()
            && let LocalMessage::Propose { proposal: Proposal::Commands(bytes), .. } = message
            && let Some(ExtendedEntry::Announce(announcement)) = ExtendedEntry::decode(bytes)
            && let Some(oversight) = self.oversight_of(node)
        {
            oversight.dates.read(node, own);
            oversight.dates.announced(announcement.date, real)?;
        }
        Ok(())
    }

    fn send_report(&mut self, from: NodeId, to: NodeId, digests: Option<Rc<Digests>>) {
        let process = |node| self.running.get(&node).filter(|it| it.oversight.is_some());
        let Some(receiver) = process(from).and(process(to)) else { return };
        let (incarnation, history) = (receiver.incarnation(), self.running[&from].forks.report());
        if let Some(delay) = self.stream_delay(from, to) {
            let date = self.date_of(from);
            let report = PeerReport { from, to, incarnation, date, digests, history };
            self.schedule(delay, Event::DeliverReport(Box::new(report)));
        }
    }

    fn oversight_of(&mut self, node: NodeId) -> Option<&mut Oversight> {
        self.running.get_mut(&node)?.oversight.as_mut()
    }

    pub(super) fn peers_of(&self, node: NodeId) -> Vec<NodeId> {
        let members = &self.agreement.memberships().newest().1.members;
        members.keys().copied().filter(|peer| *peer != node).collect()
    }

    fn real_date(&self) -> Duration {
        FIRST_DATE + Duration::from_micros(self.real_time().0)
    }

    fn date_of(&self, node: NodeId) -> Duration {
        match self.plan.wrong_dates.contains(&node) {
            false => self.real_date(),
            true if node.0.is_multiple_of(2) => self.real_date() - DATE_ERROR,
            true => self.real_date() + DATE_ERROR,
        }
    }

    fn reading(&self, of: NodeId, date: Duration) -> Reading {
        match self.plan.wrong_dates.contains(&of) {
            true => Reading::Wrong,
            false => Reading::Right(self.real_date() - date),
        }
    }
}
