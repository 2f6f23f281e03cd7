//! The chosen values of a node for its readers: new ones from the learner, old ones from disk.
//!
//! A `Fetch` also places a *hold* on the log. After a `Fetch` from slot 500, the receiver keeps its
//! segments from that slot on for 60 s, as far as its disk allows, even if it trims them. A lagging
//! node needs that while it copies and imports a snapshot: without the slots after that snapshot,
//! it would have to copy the next one too. Its learner keeps sending `Fetch` to its peers in turn
//! meanwhile. That renews the holds, so they need no message of their own.

use actix::{Message, Recipient};
use paxos_core::internal::VoteFetch;
use paxos_core::{Ballot, NodeId, Role, Slot, Value};

use crate::log::{LogReaderId, RetainedLog};

/// The answer to a client has at most this many values.
const VALUES_MAX: usize = 8192;

/// Any thread can call it, and no call waits.
pub(crate) struct ChosenLog {
    pub(crate) retained: RetainedLog,
    /// `None` on a witness.
    pub(crate) learner: Option<Recipient<ReadChosen>>,
    pub(crate) disk: Recipient<ReadSegments>,
    pub(crate) holds: Recipient<ReaderProgress>,
}

/// To the log, which owns the [holds](RetainedLog). A full mailbox drops it, and the reader repeats
/// its request.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum ReaderProgress {
    /// See [`RetainedLog::hold`].
    Needs(LogReaderId, Slot),
    /// See [`RetainedLog::on_heartbeat`].
    Heartbeat(NodeId, Slot),
}

/// The result of [`ChosenLog::read`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChosenRead {
    /// The values from the requested slot on, and the first slot that is not known to be chosen.
    Values { values: Vec<Value>, end: Slot },
    /// This node does not have the requested slot.
    Missing,
    /// Too many reads wait for the disk, or one of the same reader.
    Busy,
}

/// To the learner: answer from memory, or pass the request on to the disk.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadChosen {
    reader: LogReaderId,
    first: Slot,
    bytes_max: usize,
    answer: Box<dyn FnOnce(ChosenRead) + Send>,
}

/// To the log: the arguments of [`ChosenReader::read`](crate::log::ChosenReader::read).
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadSegments {
    pub(crate) reader: LogReaderId,
    pub(crate) first: Slot,
    pub(crate) values_max: usize,
    pub(crate) bytes_max: usize,
    pub(crate) answer: Box<dyn FnOnce(SegmentValues) + Send>,
}

/// To the log, after the records of the promise.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadVotes(pub(crate) VoteFetch);

/// The values that the disk has; `None` if it is busy.
pub(crate) type SegmentValues = Option<Vec<(Ballot, Value)>>;

impl ChosenLog {
    /// Reads from slot `first` on, up to the value that reaches `bytes_max`, and
    /// [holds](RetainedLog) that slot. `answer` may run on the thread of the roles.
    pub(crate) fn read(
        &self,
        reader: LogReaderId,
        first: Slot,
        bytes_max: usize,
        answer: impl FnOnce(ChosenRead) + Send + 'static,
    ) {
        let Some(learner) = &self.learner else { return answer(ChosenRead::Missing) };
        self.hold(reader, first);
        let bytes_max = bytes_max.max(1);
        let answer = Box::new(answer);
        if let Err(refused) = learner.try_send(ReadChosen { reader, first, bytes_max, answer }) {
            (refused.into_inner().answer)(ChosenRead::Busy);
        }
    }

    /// See [`RetainedLog::hold`].
    pub(crate) fn hold(&self, reader: LogReaderId, first: Slot) {
        if self.learner.is_some() {
            self.holds.try_send(ReaderProgress::Needs(reader, first)).ok();
        }
    }

    /// See [`RetainedLog::on_heartbeat`].
    pub(crate) fn on_heartbeat(&self, peer: NodeId, next: Slot) {
        if self.retained.has_hold(LogReaderId::Peer(peer)) {
            self.holds.try_send(ReaderProgress::Heartbeat(peer, next)).ok();
        }
    }

    /// A reader that needs a snapshot gets its answer at once, even if the disk hangs. Its
    /// [hold](RetainedLog) keeps the log after that snapshot.
    pub(crate) fn read_segments(&self, read: ReadSegments) {
        self.hold(read.reader, read.first);
        if read.first < self.retained.first() {
            (read.answer)(Some(Vec::new()));
        } else {
            self.disk.do_send(read);
        }
    }

    /// Serves a read in the actor of the learner. `None`: the node gives no values to anybody.
    pub(crate) fn serve(&self, read: ReadChosen, learner: Option<&dyn Role>) {
        let ReadChosen { reader, first, bytes_max, answer } = read;
        let Some((in_memory, end)) = learner.and_then(|learner| learner.chosen_in_memory(first))
        else {
            return answer(ChosenRead::Missing);
        };
        let mut values = Vec::new();
        let mut bytes = 0;
        for value in in_memory.take(VALUES_MAX) {
            values.push(value.clone());
            bytes += value.size();
            if bytes >= bytes_max {
                break;
            }
        }
        if !values.is_empty() || first >= end {
            return answer(ChosenRead::Values { values, end });
        }
        let answer = Box::new(move |read: SegmentValues| {
            answer(match read {
                None => ChosenRead::Busy,
                Some(read) if read.is_empty() => ChosenRead::Missing,
                Some(read) => ChosenRead::Values {
                    values: read.into_iter().map(|entry| entry.1).collect(),
                    end,
                },
            });
        });
        let values_max = (end.0 - first.0).min(VALUES_MAX as u64) as usize;
        self.read_segments(ReadSegments { reader, first, values_max, bytes_max, answer });
    }
}
