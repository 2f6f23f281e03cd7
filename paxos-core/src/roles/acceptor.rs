//! The acceptor: promises ballots and accepts values (Lamport, *Paxos Made Simple*, 2001, phases 1b
//! and 2b). A value is chosen once a phase 2 quorum of acceptors has accepted it under one ballot.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::base::life::Life;
use crate::cluster::status::Status;
use crate::protocol::effect::{Effect, Input, Persist, Role};
use crate::protocol::local::LocalMessage;
use crate::protocol::message::{
    AcceptedValue, AcceptorMessage, LearnerMessage, Promise, ProposerMessage,
};
use crate::protocol::record::{Record, Recovered, Synced};
use crate::protocol::round_id::RoundId;
use crate::protocol::routing::{Envelope, Message};
use crate::protocol::value::Value;
use crate::protocol::vote_fetch::VoteFetch;
use crate::roles::invariants::{assert_invariant, check_invariant};
use crate::roles::lease::GrantedLease;
use crate::roles::vote_eviction::VoteEviction;

/// Options of an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AcceptorOptions {
    /// A promise is sent in pages. A page ends with the value that reaches this many bytes.
    /// Default: 1 MiB.
    pub page_bytes: usize,
    /// A page of a promise contains at most this many values. Default: 1024.
    pub page_values: usize,
    /// Whether a replica on the same node stores snapshots. If so, only its snapshots decide which
    /// slots the acceptor trims. If not, the acceptor trims when the leader sends `Trim`. Default:
    /// true.
    pub beside_replica: bool,
    /// How long a granted lease is valid. It must not be shorter than [`crate::Membership::lease`],
    /// since leaders rely on that length. For this long after a grant, the acceptor sends no
    /// `Promise` to other nodes. For this long after a start, it sends no `Promise` at all. Zero:
    /// it grants no leases. A `Confirm` can name another length ([`RoundId`]). Default: zero.
    pub lease: Duration,
}

impl Default for AcceptorOptions {
    fn default() -> Self {
        AcceptorOptions {
            page_bytes: 1 << 20,
            page_values: 1024,
            beside_replica: true,
            lease: Duration::ZERO,
        }
    }
}

/// An acceptor.
///
/// Invariant: it never promises or accepts a ballot below `promised`, and `promised` never
/// decreases. Checked by `promise-only-rises`.
///
/// Invariant: a vote is also a promise of its ballot. Checked by `votes-within-promise`.
///
/// Invariant: it has no vote for a trimmed slot. Checked by `votes-above-trim`.
///
/// Invariant: it grants a lease only to a ballot that is not below `promised`. Until that lease
/// expires, it sends no `Promise` to other nodes and grants them no lease. The only exception is
/// the successor in a leadership transfer. A lease does not block an `Accept`, because a phase 1
/// quorum has already promised its ballot. So an `Accept` of another node can still raise
/// `promised`. Checked by the checker `leases`.
///
/// Invariant: a promise or a vote leaves only inside a [`Persist`], so it is sent after its record
/// is synced. In a node of `paxos-actors`, old votes are *evicted* from memory. The driver then
/// reads their page of a promise from the log, after the same sync. Checked by the checker
/// `durability` and the checker `promises`.
///
/// Invariant: each promise, vote and confirmation has its [life tag](Life::mark). Checked by the
/// checker `progress`: a leader ignores the answers of a new life that lack the tag.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acceptor {
    me: NodeId,
    #[serde(default)]
    life: Life,
    options: AcceptorOptions,
    promised: Ballot,
    trimmed: Slot,
    accepted: BTreeMap<Slot, (Ballot, Value)>,
    #[serde(default)]
    eviction: VoteEviction,
    /// The page that the driver has to read.
    #[serde(default)]
    fetch: Option<VoteFetch>,
    lease: GrantedLease,
    /// The `Prepare` with the highest ballot that a lease has blocked. It is handled when the lease
    /// expires, as if the network had delayed it, unless the leader renews the lease first.
    blocked: Option<BlockedPrepare>,
    dropped: u64,
    alarms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct BlockedPrepare {
    ballot: Ballot,
    first: Slot,
    given_up: Option<Ballot>,
}

/// The result of one message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AcceptorReply {
    /// Write and sync the records, then send the messages.
    After(Persist),
    /// Send immediately: nothing in the message has to survive a crash.
    Now(Unsynced),
    /// No answer now. The message is invalid, its slot is trimmed, or a lease blocks the campaign.
    /// A blocked `Prepare` is answered when the lease expires.
    Dropped,
}

/// The only messages that an acceptor sends to other nodes without a sync. Thus a leader stays
/// confirmed while a disk stalls.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Unsynced {
    /// The acceptor has promised a higher ballot.
    Nack {
        /// The rejected proposer.
        to: NodeId,
        /// The rejected ballot.
        ballot: Ballot,
        /// The higher ballot.
        promised: Ballot,
    },
    /// The acceptor has promised no higher ballot.
    Confirmed {
        /// The leader that sent the `Confirm`.
        to: NodeId,
        /// The leader's ballot.
        ballot: Ballot,
        /// The number of the `Confirm` round.
        round: u64,
        /// Whether the acceptor also grants a lease.
        granted: bool,
    },
}

impl Acceptor {
    /// Restores the acceptor of node `me` from its log, at the start of the process.
    #[doc(hidden)]
    pub fn recover(me: NodeId, options: AcceptorOptions, recovered: &Recovered, now: Time) -> Self {
        let lease = GrantedLease::at_start(options.lease, now);
        Acceptor {
            me,
            life: Life::of(recovered.incarnation),
            options,
            promised: recovered.promised,
            trimmed: recovered.trimmed,
            accepted: recovered.accepted.clone(),
            eviction: VoteEviction::after(recovered.evicted.unwrap_or(Slot(0))),
            fetch: None,
            lease,
            blocked: None,
            dropped: 0,
            alarms: 0,
        }
    }

    /// The same acceptor, just recovered at `now`, on a node that has performed an
    /// [`Effect::StoreLease`] in an earlier run.
    #[must_use]
    #[doc(hidden)]
    pub fn with_stored_lease(mut self, length: Duration, now: Time) -> Self {
        self.lease = GrantedLease::at_start(length, now);
        self
    }

    /// An acceptor with an empty log.
    pub fn new(me: NodeId) -> Self {
        Self::recover(me, AcceptorOptions::default(), &Recovered::default(), Time(0))
    }

    /// The highest promised ballot; [`Ballot::ZERO`] if there is none.
    #[doc(hidden)]
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The acceptor promises nothing up to this time, because a lease that it granted before its
    /// start may still be valid.
    #[doc(hidden)]
    pub fn silent_until(&self) -> Time {
        self.lease.silent_until
    }

    /// The value accepted in a slot, with its ballot.
    #[doc(hidden)]
    pub fn accepted(&self, slot: Slot) -> Option<(Ballot, &Value)> {
        self.accepted.get(&slot).map(|(ballot, value)| (*ballot, value))
    }

    /// Handles one message from node `from`. The acceptor drops a message with a ballot that does
    /// not belong to its sender.
    pub fn step(&mut self, now: Time, from: NodeId, message: AcceptorMessage) -> AcceptorReply {
        match message {
            AcceptorMessage::Prepare { ballot, .. }
            | AcceptorMessage::Accept { ballot, .. }
            | AcceptorMessage::Confirm { ballot, .. }
                if ballot.node != from || !ballot.is_within_reach_of(self.promised.round) =>
            {
                self.drop_invalid()
            }
            AcceptorMessage::Prepare { ballot, .. }
            | AcceptorMessage::Accept { ballot, .. }
            | AcceptorMessage::Confirm { ballot, .. }
                if ballot < self.promised =>
            {
                AcceptorReply::Now(Unsynced::Nack { to: from, ballot, promised: self.promised })
            }
            AcceptorMessage::Prepare { ballot, first, given_up }
                if self.lease.blocks(now, ballot, given_up) =>
            {
                if self.blocked.is_none_or(|blocked| blocked.ballot <= ballot) {
                    self.blocked = Some(BlockedPrepare { ballot, first, given_up });
                }
                AcceptorReply::Dropped
            }
            AcceptorMessage::Prepare { ballot, first, .. } => {
                let record = (ballot > self.promised).then_some(Record::Promised(ballot));
                self.promised = ballot;
                self.lease.on_promise(ballot);
                self.blocked = self.blocked.filter(|blocked| blocked.ballot > ballot);
                if first.max(self.trimmed) < self.eviction.end() {
                    return self.answer_from_log(first, record);
                }
                let promise = Message::Proposer(ProposerMessage::Promise(self.promise(first)));
                self.answer(from, record, promise)
            }
            AcceptorMessage::Accept { slot, .. } if slot < self.trimmed => AcceptorReply::Dropped,
            AcceptorMessage::Accept { ballot, slot, value } => {
                let record = match self.accepted.get(&slot) {
                    Some((held, known)) if *held == ballot && *known == value => None,
                    Some((held, _)) if *held == ballot => return self.raise_alarm(),
                    _ => Some(Record::Accepted { slot, ballot, value: value.clone() }),
                };
                if record.is_some() {
                    self.promised = ballot;
                    self.eviction.insert(&mut self.accepted, slot, ballot, value);
                }
                let ballot = self.life.mark(ballot);
                let vote = Message::Learner(LearnerMessage::Accepted { ballot, slot });
                self.answer(from, record, vote)
            }
            AcceptorMessage::Confirm { ballot, round } => {
                let length = RoundId(round).lease().unwrap_or(self.options.lease);
                self.lease.adapt_to(now, length);
                let granted = self.lease.grant(now, ballot, length);
                let RoundId(round) = RoundId(round).answer();
                if granted {
                    self.blocked = None;
                }
                let ballot = self.life.mark(ballot);
                AcceptorReply::Now(Unsynced::Confirmed { to: from, ballot, round, granted })
            }
            AcceptorMessage::Trim { below } if !self.options.beside_replica => self.trim(below),
            AcceptorMessage::Trim { .. } => self.drop_invalid(),
        }
    }

    /// Lets an acceptor keep only its newest `bytes` of votes in memory. Its driver must perform
    /// each [`VoteFetch`].
    #[doc(hidden)]
    pub fn limit_votes(&mut self, bytes: usize) {
        self.eviction.set_limit(&mut self.accepted, bytes);
    }

    /// Removes the slots below `below`. They are chosen and covered by snapshots.
    fn trim(&mut self, below: Slot) -> AcceptorReply {
        if below <= self.trimmed {
            return AcceptorReply::Dropped;
        }
        self.trimmed = below;
        self.eviction.trim(&mut self.accepted, below);
        AcceptorReply::After(Persist { records: vec![Record::Trimmed(below)], then: Vec::new() })
    }

    fn answer(&self, to: NodeId, record: Option<Record>, message: Message) -> AcceptorReply {
        let then = vec![Envelope { from: self.me, to, message }];
        AcceptorReply::After(Persist { records: record.into_iter().collect(), then })
    }

    /// Leaves the page that starts at slot `first` to the driver.
    fn answer_from_log(&mut self, first: Slot, record: Option<Record>) -> AcceptorReply {
        self.fetch = Some(VoteFetch {
            ballot: self.promised,
            me: self.me,
            life: self.life,
            first,
            trimmed: self.trimmed,
            end: self.synced().next,
            values_max: self.options.page_values,
            bytes_max: self.options.page_bytes,
        });
        AcceptorReply::After(Persist { records: record.into_iter().collect(), then: Vec::new() })
    }

    /// One page of the accepted values, starting at slot `first`.
    fn promise(&self, first: Slot) -> Promise {
        let mut bytes = 0;
        let mut accepted = Vec::new();
        let mut next = None;
        for (slot, (ballot, value)) in self.accepted.range(first..) {
            if bytes >= self.options.page_bytes || accepted.len() >= self.options.page_values {
                next = Some(*slot);
                break;
            }
            bytes += value.size();
            let slot = *slot;
            let ballot = *ballot;
            let value = value.clone();
            accepted.push(AcceptedValue { slot, ballot, value });
        }
        let ballot = self.life.mark(self.promised);
        Promise { ballot, first, next, trimmed: self.trimmed, accepted }
    }

    /// How far the log reaches once all records created so far are synced.
    fn synced(&self) -> Synced {
        Synced::of(self.promised, &self.accepted, self.trimmed.max(self.eviction.end()))
    }

    fn drop_invalid(&mut self) -> AcceptorReply {
        self.dropped += 1;
        AcceptorReply::Dropped
    }

    /// Two different values arrived for one slot under one ballot. The likely cause is that two
    /// nodes run with the same id.
    fn raise_alarm(&mut self) -> AcceptorReply {
        self.alarms += 1;
        AcceptorReply::Dropped
    }
}

impl Role for Acceptor {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        let before = self.promised;
        let answer = match input {
            Input::Message(from, Message::Acceptor(message)) => self.step(now, from, message),
            Input::Message(_, Message::Local(LocalMessage::SnapshotsDurable { oldest, .. })) => {
                self.trim(oldest)
            }
            Input::Message(me, Message::Local(LocalMessage::ReportSynced)) => {
                let message = Message::Local(LocalMessage::Synced(self.synced()));
                self.answer(me, None, message)
            }
            Input::Timeout if self.next_deadline().is_some_and(|due| due <= now) => {
                let Some(BlockedPrepare { ballot, first, given_up }) = self.blocked.take() else {
                    return;
                };
                self.step(now, ballot.node, AcceptorMessage::Prepare { ballot, first, given_up })
            }
            Input::LeaseStored => return self.lease.on_stored(),
            _ => return,
        };
        match answer {
            AcceptorReply::After(persist) => out.push(Effect::Persist(persist)),
            AcceptorReply::Now(unsynced) => out.push(Effect::Send(unsynced.envelope(self.me))),
            AcceptorReply::Dropped => {}
        }
        // `step` refuses a lower ballot before it reaches an arm that sets `promised`.
        assert_invariant("promise-only-rises", self.promised >= before);
        if self.promised > before {
            let ballot = self.promised;
            out.push(Effect::local(self.me, LocalMessage::BallotPromised { ballot }));
        }
        out.extend(self.fetch.take().map(Effect::ReadVotes));
        out.extend(self.lease.take_request().map(Effect::StoreLease));
    }

    fn next_deadline(&self) -> Option<Time> {
        self.blocked.map(|_| self.lease.expires())
    }

    fn describe(&self, status: &mut Status) {
        status.promised = self.promised;
        status.dropped += self.dropped;
        status.alarms += self.alarms;
    }

    fn check_invariants(&self, now: Time) -> Result<(), &'static str> {
        // A new vote is usually that of the last slot.
        let last_ballot = self.accepted.last_key_value().map(|(_, (ballot, _))| *ballot);
        check_invariant("votes-within-promise", last_ballot <= Some(self.promised))?;
        let first = self.accepted.first_key_value();
        check_invariant("votes-above-trim", first.is_none_or(|(slot, _)| *slot >= self.trimmed))?;
        self.eviction.check_invariants(&self.accepted)?;
        self.lease.check_invariants(now)
    }
}

impl Unsynced {
    fn envelope(self, from: NodeId) -> Envelope {
        let (to, message) = match self {
            Unsynced::Nack { to, ballot, promised } => {
                (to, ProposerMessage::Nack { ballot, promised })
            }
            Unsynced::Confirmed { to, ballot, round, granted } => {
                (to, ProposerMessage::Confirmed { ballot, round, granted })
            }
        };
        Envelope { from, to, message: Message::Proposer(message) }
    }
}
