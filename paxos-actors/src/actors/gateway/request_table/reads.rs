//! Reads that wait for their confirmation, and then for the state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::{NodeId, ReadLevel, Slot, Time};
use paxos_net::internal::Call;

use crate::actors::gateway::pending::Pending;
use crate::actors::gateway::turns::TurnWait;
use crate::runtime::messages::QueryGroup;

/// The limit of confirmations in flight if they cross a far link. A read must not wait for the
/// round trip of an earlier one.
const FAR_CONFIRMING_MAX: usize = 1024;

/// After a round for several reads, the next one waits for this many turns. The wait ends after
/// `GATHERING_MAX`, because commands can keep the thread busy too.
const GATHERING_TURNS: usize = 12;
const GATHERING_MAX: Duration = Duration::from_millis(2);

/// The reads in flight.
#[derive(Debug)]
pub(super) struct Reads {
    /// The groups, by ticket.
    groups: BTreeMap<u64, Group>,
    /// Read confirmations in flight, by level.
    confirming: BTreeMap<ReadLevel, usize>,
    confirming_max: usize,
    is_far: bool,
    /// Whether queries may take long without delaying others. Then a group counts as in flight
    /// only until it is confirmed.
    is_pooled: bool,
    /// The ticket of the last linearizable reads that this node confirms itself.
    own_round: u64,
    /// How long the next such reads wait for requests that the node has received but not read.
    gathering: Option<TurnWait>,
}

/// Reads that share one confirmation.
#[derive(Debug)]
struct Group {
    /// The level that they need.
    level: ReadLevel,
    /// The node that was asked for a read index. `None`: this node leads, or the index is known.
    asked_node: Option<NodeId>,
    asked: Time,
    /// The level that is confirmed so far.
    confirmed: ReadLevel,
    /// Whether it counts in `confirming`.
    is_counted: bool,
    pending: Vec<Option<Pending>>,
}

/// What follows from the confirmation of a group.
#[derive(Debug)]
pub(super) struct ConfirmedGroup {
    /// When the confirmation was requested.
    pub(super) asked: Time,
    /// The requests that need only the read index. They have left the group.
    pub(super) index_requests: Vec<Pending>,
    /// The queries of the other requests, if there are any.
    pub(super) query: Option<QueryGroup>,
}

impl Reads {
    pub(super) fn new(confirming_max: usize, is_pooled: bool) -> Self {
        Reads {
            groups: BTreeMap::new(),
            confirming: BTreeMap::new(),
            confirming_max,
            is_far: false,
            is_pooled,
            own_round: 0,
            gathering: None,
        }
    }

    pub(super) fn set_far(&mut self, is_far: bool) {
        self.is_far = is_far;
    }

    /// Adds a stale read. It needs no confirmation, only every slot below `next`.
    pub(super) fn add_stale(&mut self, ticket: u64, next: Slot, pending: Pending) -> QueryGroup {
        let group = Group {
            level: ReadLevel::Stale,
            asked_node: None,
            asked: Time(0),
            confirmed: ReadLevel::Stale,
            is_counted: false,
            pending: vec![Some(pending)],
        };
        let query = group.query(ticket, next);
        self.groups.insert(ticket, group);
        query
    }

    /// Whether another confirmation of this level may begin, by `asked_node` or else by this node.
    pub(super) fn has_room(&self, level: ReadLevel, asked_node: Option<NodeId>) -> bool {
        let confirming = self.confirming.get(&level).copied().unwrap_or_default();
        if self.is_far {
            return confirming < self.confirming_max.max(FAR_CONFIRMING_MAX);
        }
        // With a near quorum, the proposer has only one round with reads at a time. Further reads
        // stay queued, to share the next one.
        let needs_round = level == ReadLevel::Linearizable && asked_node.is_none();
        let waits_for_round =
            needs_round && (self.gathering.is_some() || self.unconfirmed().is_some());
        confirming < self.confirming_max && !waits_for_round
    }

    pub(super) fn gathering(&self) -> Option<TurnWait> {
        self.gathering
    }

    pub(super) fn end_turns(&mut self, now: Time, turns: usize) {
        self.gathering = self.gathering.and_then(|wait| wait.after(turns, || now));
    }

    /// Adds reads that share one confirmation, by `asked_node` or else by this node.
    pub(super) fn add_group(
        &mut self,
        now: Time,
        ticket: u64,
        level: ReadLevel,
        asked_node: Option<NodeId>,
        requests: Vec<Pending>,
    ) {
        *self.confirming.entry(level).or_default() += 1;
        if level == ReadLevel::Linearizable && asked_node.is_none() {
            self.own_round = ticket;
        }
        let pending = requests.into_iter().map(Some).collect();
        let confirmed = ReadLevel::Stale;
        let group = Group { level, asked_node, asked: now, confirmed, is_counted: true, pending };
        self.groups.insert(ticket, group);
    }

    /// Confirms a group with the read index `next`. Returns `None` if the group no longer waits.
    pub(super) fn confirm(
        &mut self,
        now: Time,
        ticket: u64,
        next: Slot,
        level: ReadLevel,
    ) -> Option<ConfirmedGroup> {
        // Several reads in one round are a sign of many readers. If the thread first sends their
        // answers and reads its socket, more reads share the next round.
        if ticket == self.own_round
            && !self.is_far
            && self.unconfirmed().is_some_and(|group| group.pending.len() > 1)
        {
            let until = Some(now.after(GATHERING_MAX));
            self.gathering = Some(TurnWait { turns: GATHERING_TURNS, until });
        }
        let group = self.groups.get_mut(&ticket)?;
        group.asked_node = None;
        group.confirmed = level;
        if self.is_pooled {
            group.release(&mut self.confirming);
        }
        let asked = group.asked;
        let index_requests = group.remove(|pending| matches!(pending.call, Call::ReadIndex { .. }));
        let query = (!group.is_empty()).then(|| group.query(ticket, next));
        if query.is_none() {
            self.take(ticket);
        }
        Some(ConfirmedGroup { asked, index_requests, query })
    }

    /// Takes the requests for the next `count` answers to a group, with their confirmed level. A
    /// request is `None` if it has its response already.
    pub(super) fn take_answered(
        &mut self,
        ticket: u64,
        count: usize,
    ) -> Option<(Vec<Option<Pending>>, ReadLevel)> {
        let group = self.groups.get_mut(&ticket)?;
        let level = group.confirmed;
        let answered = group.pending.drain(..count.min(group.pending.len())).collect();
        if group.pending.is_empty() {
            self.take(ticket);
        }
        Some((answered, level))
    }

    /// Takes one request of a group with its confirmed level, unless it has its response already.
    pub(super) fn take_one(&mut self, ticket: u64, index: usize) -> Option<(Pending, ReadLevel)> {
        let group = self.groups.get_mut(&ticket)?;
        let answered = (group.pending.get_mut(index)?.take()?, group.confirmed);
        if group.is_empty() {
            self.take(ticket);
        }
        Some(answered)
    }

    /// Removes a group, and returns its requests.
    pub(super) fn take(&mut self, ticket: u64) -> Vec<Pending> {
        let Some(mut group) = self.groups.remove(&ticket) else { return Vec::new() };
        group.release(&mut self.confirming);
        group.pending.into_iter().flatten().collect()
    }

    /// Takes the reads that wait for a read index from a matching node.
    pub(super) fn take_sent_to(&mut self, is_lost: impl Fn(NodeId) -> bool) -> Vec<Pending> {
        self.take_groups(|group| group.asked_node.is_some_and(&is_lost))
    }

    /// Takes the reads that have waited too long for a read index. Their next group has a new
    /// ticket, so that a late response to the old request is ignored.
    pub(super) fn take_overdue(&mut self, now: Time, timeout: Duration) -> Vec<Pending> {
        self.take_groups(|group| group.asked_node.is_some() && group.asked.after(timeout) <= now)
    }

    /// Removes all requests that match, except those that the state machine is `answering` now.
    /// Their clients keep waiting, since they see that the node is alive.
    pub(super) fn remove(
        &mut self,
        answering: u64,
        selected: impl Fn(&Pending) -> bool,
    ) -> Vec<Pending> {
        let groups = self.groups.iter_mut().filter(|(ticket, _)| **ticket != answering);
        let removed = groups.flat_map(|(_, group)| group.remove(&selected)).collect();
        self.take_groups(Group::is_empty);
        removed
    }

    /// Whether this group waits for a read index from another node.
    pub(super) fn awaits_index(&self, ticket: u64) -> bool {
        self.groups.get(&ticket).is_some_and(|group| group.asked_node.is_some())
    }

    /// Whether any group waits for a read index from another node.
    pub(super) fn awaits_any_index(&self) -> bool {
        self.groups.values().any(|group| group.asked_node.is_some())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.groups.values().flat_map(|group| group.pending.iter().flatten())
    }

    fn unconfirmed(&self) -> Option<&Group> {
        self.groups.get(&self.own_round).filter(|group| group.confirmed == ReadLevel::Stale)
    }

    fn take_groups(&mut self, selected: impl Fn(&Group) -> bool) -> Vec<Pending> {
        let groups = self.groups.iter().filter(|(_, group)| selected(group));
        let tickets: Vec<_> = groups.map(|(ticket, _)| *ticket).collect();
        tickets.into_iter().flat_map(|ticket| self.take(ticket)).collect()
    }
}

impl Group {
    fn is_empty(&self) -> bool {
        // The last requests are usually answered last.
        self.pending.iter().rev().all(Option::is_none)
    }

    fn release(&mut self, confirming: &mut BTreeMap<ReadLevel, usize>) {
        if std::mem::take(&mut self.is_counted) {
            confirming.entry(self.level).and_modify(|count| *count -= 1);
        }
    }

    fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        self.pending
            .iter_mut()
            .filter_map(|place| place.take_if(|pending| selected(pending)))
            .collect()
    }

    fn query(&self, ticket: u64, next: Slot) -> QueryGroup {
        let until = self.pending.iter().flatten().map(|pending| pending.deadline).max();
        let query = |pending: &Option<Pending>| match pending {
            Some(Pending { call: Call::Query { query, .. }, identity, .. }) => {
                (identity.clone(), query.clone())
            }
            Some(_) | None => Default::default(),
        };
        let queries = self.pending.iter().map(query).collect();
        QueryGroup { ticket, next, until: until.unwrap_or_default(), queries }
    }
}

/// The read level that a request needs.
pub(super) fn level(pending: &Pending) -> Option<ReadLevel> {
    match pending.call {
        Call::ReadIndex { level } | Call::Query { level, .. } => Some(level),
        _ => None,
    }
}
