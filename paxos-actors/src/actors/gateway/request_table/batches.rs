//! The batches that this node has proposed, until they are applied or lost.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{LinkMeasurement, Outcome};
use paxos_core::{Rejection, Slot, Time};
use paxos_net::internal::{Response, Unavailable};
use paxos_net::protocol::Refused;

use crate::actors::gateway::command_queue::CommandQueue;
use crate::actors::gateway::fair_queue::FairQueue;
use crate::actors::gateway::pending::{Pending, is_large};

/// If the quorum is far away, the limits grow by up to this factor.
const FAR_FACTOR: usize = 4;

/// While there are only large commands, batches grow by up to this factor. They then need fewer
/// syncs, and the network works while the disks do.
const GROWTH_MAX: usize = 4;

/// Batches grow only as far as the cluster commits all those in flight within this time. The first
/// small command has to wait for them.
const GROWN_COMMIT_TIME: Duration = Duration::from_millis(100);

/// The batches in flight.
#[derive(Debug)]
pub(super) struct Batches {
    /// The batches, by ticket.
    in_flight: BTreeMap<u64, Batch>,
    count_max: usize,
    bytes_max: usize,
    /// The present factor of `bytes_max`, and of the size of a batch of large commands.
    growth: usize,
    /// The link to the quorum, if it is far.
    far: Option<LinkMeasurement>,
    /// The time from proposal to application of each batch, until it is taken.
    commit_times: Vec<Duration>,
}

/// A proposed batch, with those of its requests that are not answered yet.
#[derive(Debug)]
struct Batch {
    slot: Option<Slot>,
    proposed: Time,
    /// The size of its proposal.
    bytes: usize,
    /// The same, together with the batches that were in flight then.
    bytes_in_flight: usize,
    pending: Vec<Option<Pending>>,
}

impl Batches {
    pub(super) fn new(count_max: usize, batch_bytes: usize) -> Self {
        // Large commands get their own batches. They must not delay the commands after them by more
        // than full batches do.
        let bytes_max = count_max.saturating_mul(batch_bytes);
        Batches {
            in_flight: BTreeMap::new(),
            count_max,
            bytes_max,
            growth: 1,
            far: None,
            commit_times: Vec::new(),
        }
    }

    pub(super) fn set_quorum_link(&mut self, link: LinkMeasurement) {
        self.far = link.is_far().then_some(link);
    }

    /// The factor by which a batch of large commands may exceed the configured size.
    pub(super) fn growth(&self) -> usize {
        self.growth
    }

    fn bytes(&self) -> usize {
        self.in_flight.values().map(|batch| batch.bytes).sum()
    }

    /// On a far link, the bytes follow its window. Further batches are spread over the round trip,
    /// so that a command does not wait for the votes on earlier ones.
    fn has_room(&self, now: Time) -> bool {
        let count = self.in_flight.len();
        let bytes = self.bytes();
        if count < self.count_max && bytes < self.bytes_max.saturating_mul(self.growth) {
            return true;
        }
        let (Some(link), Some((_, newest))) = (self.far, self.in_flight.last_key_value()) else {
            return false;
        };
        let window = (link.window_bytes as usize).saturating_mul(2);
        count < self.count_max.saturating_mul(FAR_FACTOR)
            && bytes < window.clamp(self.bytes_max, self.bytes_max.saturating_mul(FAR_FACTOR))
            && now.since(newest.proposed) >= link.distance() / 16
    }

    /// The queue that fills the next batch; `None` if no further batch may be proposed now.
    pub(super) fn next_queue<'a>(
        &self,
        now: Time,
        commands: &'a mut CommandQueue,
    ) -> Option<&'a mut FairQueue> {
        if !self.has_room(now) {
            return None;
        }
        let large = self.in_flight.values().filter(|batch| batch.is_large()).count();
        let small = self.in_flight.len() - large;
        commands.next(now, small > 0, large > 0)
    }

    /// Adds a batch that is proposed now.
    pub(super) fn add(&mut self, now: Time, ticket: u64, pending: Vec<Option<Pending>>) {
        let bytes = pending.iter().flatten().map(|pending| pending.call.size()).sum();
        let bytes_in_flight = self.bytes().saturating_add(bytes);
        let batch = Batch { slot: None, proposed: now, bytes, bytes_in_flight, pending };
        if !batch.is_large() {
            self.growth = 1;
        }
        self.in_flight.insert(ticket, batch);
    }

    /// The proposer has assigned a batch to a slot.
    pub(super) fn set_slot(&mut self, ticket: u64, slot: Slot) {
        if let Some(batch) = self.in_flight.get_mut(&ticket) {
            batch.slot = Some(slot);
        }
    }

    /// Removes an applied batch, and reports its commit time to `commands`. Returns the request of
    /// each outcome; `None` if it has its response already.
    pub(super) fn take_applied(
        &mut self,
        now: Time,
        ticket: u64,
        commands: &mut CommandQueue,
    ) -> Vec<Option<Pending>> {
        let Some(batch) = self.in_flight.remove(&ticket) else { return Vec::new() };
        let took = now.since(batch.proposed);
        commands.applied(now, batch.is_large(), took);
        self.growth = 1;
        // A single batch or a few bytes do not show the rate of a link.
        if batch.is_large() && batch.bytes_in_flight > batch.bytes.max(self.bytes_max / 8) {
            let in_time = batch.bytes_in_flight as f64 * GROWN_COMMIT_TIME.div_duration_f64(took);
            self.growth = (in_time as usize / self.bytes_max.max(1)).clamp(1, GROWTH_MAX);
        }
        self.commit_times.push(took);
        batch.pending
    }

    /// Removes a batch, and returns its requests.
    pub(super) fn take(&mut self, ticket: u64) -> Vec<Pending> {
        self.in_flight.remove(&ticket).into_iter().flat_map(Batch::into_requests).collect()
    }

    /// Removes the batches in the slots below `next`, and returns their requests.
    pub(super) fn take_below(&mut self, next: Slot) -> Vec<Pending> {
        let is_below = |_: &u64, batch: &mut Batch| batch.slot.is_some_and(|slot| slot < next);
        let batches = self.in_flight.extract_if(.., is_below);
        batches.flat_map(|(_, batch)| batch.into_requests()).collect()
    }

    pub(super) fn take_commit_times(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.commit_times)
    }

    /// Removes all requests that match. Their batches stay in flight, so they may be logged.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let places = self.in_flight.values_mut().flat_map(|batch| &mut batch.pending);
        let removed = places.filter_map(|place| place.take_if(|pending| selected(pending)));
        removed.map(Pending::possibly_logged).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.in_flight.values().flat_map(|batch| batch.pending.iter().flatten())
    }
}

impl Batch {
    /// Whether it consists of large commands. A batch has only large or only small ones.
    fn is_large(&self) -> bool {
        is_large(self.bytes / self.pending.len())
    }

    fn into_requests(self) -> impl Iterator<Item = Pending> {
        self.pending.into_iter().flatten()
    }
}

/// The response to a request whose batch was applied.
pub(super) fn response(outcome: Outcome, reach: Unavailable) -> Response {
    match outcome {
        // Another copy may have run.
        Outcome::Rejected(Rejection::Overtaken) => Response::Unknown { why: reach },
        Outcome::Rejected(rejection) => Response::Refused(Refused::Rejected(rejection)),
        done => Response::Done(done),
    }
}
