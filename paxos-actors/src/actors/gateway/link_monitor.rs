//! Measures the links of a node, and passes on what follows from that: timers, the length of
//! leases, and whether the node could lead.

use std::time::Duration;

use paxos_core::{
    ExtendedEntry, ExtendedInput, ExtendedMessage, FrameworkVersion, LeaseTuner, LinkMeasurement,
    Measurements, NodeId, Slot, Time, format_duration,
};
use paxos_net::Links;

use super::request_table::Paths;
use crate::config::settings::{NodeSettings, TimerMode};
use crate::runtime::network::setting_proposal;
use crate::runtime::router::{LogCapacity, Router};

/// How often a node sends its priority.
const PRIORITY_INTERVAL: Duration = Duration::from_secs(1);

/// The periodic work of a gateway that concerns the network.
pub(crate) struct LinkMonitor {
    timers: TimerMode,
    /// A link that is silent for this long does not work, unless its round trip explains that.
    silence_max: Duration,
    initial_lease: Duration,
    /// The length that the roles know.
    lease: Duration,
    tuner: LeaseTuner,
    priority: u8,
    priority_at: Time,
}

impl LinkMonitor {
    pub(crate) fn new(settings: &NodeSettings, suspect_after: Duration, lease: Duration) -> Self {
        LinkMonitor {
            timers: settings.timers,
            silence_max: suspect_after.max(4 * Measurements::INTERVAL),
            initial_lease: lease,
            lease,
            tuner: LeaseTuner::new(lease),
            priority: settings.priority,
            priority_at: Time(0),
        }
    }

    /// A peer should know the priority before its first election.
    pub(super) fn on_link_up(&mut self) {
        self.priority_at = Time(0);
    }

    /// Measures, and informs the roles. Returns the result for the request table, unless the timers
    /// are fixed. `next` is the first slot that is not applied.
    pub(super) fn tick(
        &mut self,
        router: &Router,
        leader: Option<NodeId>,
        next: Slot,
    ) -> Option<Paths> {
        let peers = router.peers.get().filter(|_| !router.clock.is_paused())?;
        let measured = peers.links.measure();
        router.network.details.lock().links.clone_from(&measured);
        let known = peers.known();
        let quorums = &known.configurations.at(next).quorums;
        let links = measured.links().iter().filter(|(_, link)| self.works(link));
        let reached: Vec<_> = links.map(|(peer, _)| *peer).chain([router.me]).collect();
        let reaches_quorum = quorums.is_phase1(&reached) && quorums.is_phase2(&reached);
        self.send_priority(router, &peers.links, reaches_quorum);
        self.pass_on_lease(router, next);
        if self.timers == TimerMode::Fixed {
            return None;
        }

        let quorum = measured.to_quorum(router.me, quorums);
        self.tune_lease(router, quorum.filter(|_| leader == Some(router.me)));
        let paths = Paths {
            quorum: quorum.unwrap_or_default(),
            leader: leader.map(|leader| measured.link(leader)).unwrap_or_default(),
            slowest: measured.slowest(quorums.acceptors().chain(leader)),
            minority: (!reaches_quorum).then_some(reached),
        };
        router.network.offer_to_roles(ExtendedInput::Measured(measured));
        Some(paths)
    }

    fn works(&self, link: &LinkMeasurement) -> bool {
        link.silence < self.silence_max.max(link.heartbeat_gap(Measurements::INTERVAL))
    }

    fn send_priority(&mut self, router: &Router, links: &Links, reaches_quorum: bool) {
        let now = router.clock.now();
        if now < self.priority_at {
            return;
        }
        self.priority_at = now.after(PRIORITY_INTERVAL);
        let (node, priority) = (router.me, self.priority);
        router.network.offer_to_roles(ExtendedInput::Priority { node, priority, reaches_quorum });
        for peer in links.peers() {
            links.send_extended(peer, &ExtendedMessage::Priority { priority, reaches_quorum });
        }
    }

    /// Passes the length from the replica to the roles.
    fn pass_on_lease(&mut self, router: &Router, next: Slot) {
        let Some(setting) = *router.network.lease.lock() else { return };
        let length = setting.length.unwrap_or(self.initial_lease);
        if std::mem::replace(&mut self.lease, length) != length {
            tracing::info!("leases last {}", format_duration(length));
            router.network.tell_roles(ExtendedInput::Lease(length));
        }
        let mut details = router.network.details.lock();
        details.lease = Some(length);
        details.has_fixed_lease = setting.is_fixed;
        details.lease_next = next;
    }

    fn tune_lease(&mut self, router: &Router, quorum: Option<LinkMeasurement>) {
        let Some(setting) = *router.network.lease.lock() else { return };
        let may_propose = router.upgrades.required() >= FrameworkVersion::V2
            && router.log_capacity() == LogCapacity::Open;
        let quorum = quorum.filter(|_| may_propose);
        if let Some(change) = self.tuner.propose(router.clock.now(), setting, quorum) {
            router.send_local(setting_proposal(&ExtendedEntry::Lease(change)));
        }
    }
}
