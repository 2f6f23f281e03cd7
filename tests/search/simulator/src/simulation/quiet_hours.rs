//! Hours without a command. The clients pause until the cluster is idle, and all clocks then jump
//! together. Only the clock of the leader carries these hours into the log.
//!
//! In half of the cases the leader is isolated just when the clients continue, so its successor
//! knows nothing of these hours.

use std::time::Duration;

use paxos_core::{NodeId, StateMachine, Time};
use paxos_machines::partitions::{Shape, cut_links};

use super::client::Client;
use super::events::Event;
use super::node::Running;
use super::plan::FaultKind;
use super::services::Service;
use super::world::World;

/// A jump lasts between one and two of these, so it outlasts every idempotency key.
pub(super) const HOUR: Duration = Duration::from_secs(3600);

/// No jump begins beyond this sum.
// Excluded: clients whose sessions end after 24 hours, because their histories need every outcome.
// `stranded_batches.rs` passes that time when they have finished.
pub(super) const SKIPPED_MAX: Duration = Duration::from_secs(20 * 3600);

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// After the jump, all clients continue within this time.
const WAKE_WITHIN: Duration = Duration::from_millis(100);

/// The quiet hours of a run.
#[derive(Debug, Default)]
pub(super) struct QuietHours {
    /// The sum of all jumps.
    pub(super) skipped: Duration,
    /// While the clients pause: when they continue even if the cluster has not become idle.
    until: Option<Time>,
    paused_clients: Vec<usize>,
}

impl QuietHours {
    /// Whether a client must pause before its next operation. If so, it is woken later.
    pub(super) fn pauses(&mut self, client: usize) -> bool {
        self.paused_clients.extend(self.until.map(|_| client));
        self.until.is_some()
    }
}

impl World<'_> {
    /// Simulated time plus the quiet hours.
    pub(super) fn real_time(&self) -> Time {
        self.now.after(self.quiet_hours.skipped)
    }

    /// Lets the clients pause. Returns false if that is not possible now.
    pub(super) fn begin_quiet_hours(&mut self) -> bool {
        // Excluded: quiet hours in framework version 1. A late batch does expire young keys there.
        let has_switched = self.timeline.last().date.is_some();
        let QuietHours { skipped, until, .. } = self.quiet_hours;
        if !has_switched || until.is_some() || skipped > SKIPPED_MAX {
            return false;
        }
        // Long enough for the timers of the service.
        let seconds = if self.plan.service == Service::Lock { 12 } else { 4 };
        self.quiet_hours.until = Some(self.now.after(Duration::from_secs(seconds)));
        self.schedule(CHECK_INTERVAL, Event::CheckQuiet);
        true
    }

    pub(super) fn check_quiet(&mut self) {
        let waits = self.healed.is_none() && self.quiet_hours.until > Some(self.now);
        if waits {
            // Excluded: quiet hours with a deposed leader or a campaign. On a running node, neither
            // would last for hours.
            match self.only_leader().filter(|_| self.is_quiet()) {
                Some(leader) => self.skip_hours(leader),
                None => return self.schedule(CHECK_INTERVAL, Event::CheckQuiet),
            }
        }
        self.quiet_hours.until = None;
        for client in std::mem::take(&mut self.quiet_hours.paused_clients) {
            let delay = self.random_duration(WAKE_WITHIN);
            self.schedule(delay, Event::StartOperation(client));
        }
    }

    /// The leader, if no other node leads or campaigns.
    pub(super) fn only_leader(&self) -> Option<NodeId> {
        let mut active = self.running.values().filter(|running| running.ballot().is_some());
        let ballot = active.next()?.leads_under()?;
        active.next().is_none().then_some(ballot.node)
    }

    fn is_quiet(&self) -> bool {
        // Excluded: open batches during quiet hours before version 3. A batch that outlasts its key
        // does run again there, and old slots keep that rule.
        self.is_idle() && (self.frameworks.switched || !self.timeline.has_open_batches())
    }

    /// Whether no client waits, no timer is set and no lock is claimed.
    pub(super) fn is_idle(&self) -> bool {
        let is_done = |client: &Client| {
            client.pending.is_none()
                && client.lock_client.claims.iter().all(|claim| claim.until <= self.now)
        };
        let is_idle = |running: &Running| {
            let has_timer = self.plan.service_timers
                && running.ballot().is_some()
                && running.replica().machine().next_deadline().is_some();
            // Excluded: a command with a key that is on its way to a proposer during the jump. A
            // copy that arrives after the hour of its key counts as a new request.
            !has_timer && running.undelivered_keys.is_empty()
        };
        // Excluded: a jump while a client waits, a timer is set or a lock is claimed. Real hours
        // would have ended all of these.
        self.clients.iter().all(is_done) && self.running.values().all(is_idle)
    }

    pub(super) fn advance_all_clocks(&mut self, hours: Duration) {
        self.trace(NodeId(0), || format!("-- all clocks advance by {hours:?}"));
        self.quiet_hours.skipped += hours;
        for node in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.advance_clock(node, hours);
        }
    }

    fn skip_hours(&mut self, leader: NodeId) {
        let hours = HOUR + self.random_duration(HOUR);
        self.advance_all_clocks(hours);
        *self.faults.counts.entry(FaultKind::QuietHours).or_default() += 1;
        let mut nodes: Vec<_> = self.hosts.keys().copied().collect();
        for client in &mut self.clients {
            client.wants_key = self.plan.idempotency_keys;
        }
        // The successor of an isolated leader knows nothing of these hours.
        if self.random.below(2) == 0 {
            nodes.sort_by_key(|node| *node != leader);
            let key = self.random.draw();
            self.partitions.insert(key, cut_links(Shape::Isolated, &nodes));
            let delay = self.random_duration(self.plan.settings.election.suspect_after * 3);
            self.schedule(delay, Event::EndPartition(key));
        }
    }
}
