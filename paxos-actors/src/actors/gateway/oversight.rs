//! The periodic checks of a replica. The gateway runs them, because the thread of the replica may
//! be blocked.

use std::time::Duration;

use paxos_core::{
    Announcer, Ballot, ExtendedMessage, FrameworkVersion, NodeId, ServiceTypes, Time,
};
use paxos_net::Links;

use crate::runtime::health::BLOCKED;
use crate::runtime::peers::Peers;
use crate::runtime::router::Router;

/// How often a node sends its date, its hashes and its history, and repeats that it cannot lead.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A longer time between two ticks is a pause of the whole process, and not the service's fault.
const TICK_MAX: Duration = Duration::from_millis(100);

/// Announces the date, reports to the peers, and detects a blocked state machine.
pub(crate) struct Oversight {
    pub(super) announcer: Announcer,
    /// The ballot of the leader, as far as this node knows.
    pub(super) leader: Option<Ballot>,
    blocked_after: Duration,
    /// The step of the apply actor at the last tick, and for how long it has lasted.
    step: Option<(u64, Duration)>,
    last_tick: Time,
    report_at: Time,
}

impl Oversight {
    pub(crate) fn new(types: ServiceTypes, blocked_after: Duration) -> Self {
        Oversight {
            announcer: Announcer::new(types),
            leader: None,
            blocked_after,
            step: None,
            last_tick: Time(0),
            report_at: Time(0),
        }
    }

    /// Proposes an announcement if this node leads and one is due.
    pub(super) fn announce(&mut self, router: &Router, service_version: u32) {
        let clock = &router.clock;
        if let Some(ballot) = self.leader.filter(|ballot| ballot.node == router.me)
            && router.upgrades.required() >= FrameworkVersion::V2
            && let Some(proposal) =
                self.announcer.propose(clock.now(), ballot, clock.date(), service_version)
        {
            router.send_local(proposal);
        }
    }

    pub(super) fn tick(&mut self, router: &Router, peers: &Peers) {
        let now = router.clock.now();
        self.watch_state_machine(router, now);
        if now < self.report_at {
            return;
        }
        self.report_at = now.after(REPORT_INTERVAL);
        // A healthy condition is repeated too, because an older report may have arrived last.
        router.report_condition();
        let (links, linked) = (&peers.links, peers.links.peers());
        self.announcer.retain(&linked);
        router.health.divergence.lock().retain(&linked);
        router.forks.forget_removed(peers);
        let digests = router.health.divergence.lock().report().map(ExtendedMessage::Digests);
        for peer in linked {
            send_date(router, links, peer);
            router.forks.send_report(peer, peers);
            digests.iter().for_each(|digests| links.send_extended(peer, digests));
        }
    }

    fn watch_state_machine(&mut self, router: &Router, now: Time) {
        let passed = now.since(std::mem::replace(&mut self.last_tick, now)).min(TICK_MAX);
        self.step = router.health.step().map(|step| match self.step {
            Some((last, lasted)) if last == step => (step, lasted + passed),
            _ => (step, Duration::ZERO),
        });
        let is_blocked = self.step.is_some_and(|(_, lasted)| lasted >= self.blocked_after);
        if router.health.set_blocked(is_blocked) {
            match is_blocked {
                true => tracing::error!(why = BLOCKED, "alarm"),
                false => tracing::info!("the call into the service has returned"),
            }
            router.report_condition();
        }
    }
}

pub(super) fn send_date(router: &Router, links: &Links, peer: NodeId) {
    links.send_extended(peer, &ExtendedMessage::Date(router.clock.date()));
}
