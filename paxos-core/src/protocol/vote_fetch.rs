//! A page of a promise with votes that only the log on disk has.

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot};
use crate::base::life::Life;
use crate::protocol::log_page::LoggedPage;
use crate::protocol::message::{AcceptedValue, Promise, ProposerMessage};
use crate::protocol::record::Recovered;
use crate::protocol::routing::{Envelope, Message};

/// A `Prepare` that the acceptor has promised, and that its driver answers:
///
/// 1. Wait until all records that the acceptor has created so far are synced.
/// 2. Add the records of the log to the [`page`](Self::page).
/// 3. Send the [`answer`](Self::answer). Send nothing if a record was unreadable, or if the log has
///    trimmed a slot of the page meanwhile. The proposer repeats its `Prepare`.
///
/// Invariant: the answer does not depend on the time of step 2. It has only votes below the
/// promised ballot, and the acceptor adds no such vote after its promise. A vote for a higher
/// ballot would hide the one that the proposer needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoteFetch {
    /// The promised ballot.
    pub ballot: Ballot,
    pub(crate) me: NodeId,
    pub(crate) life: Life,
    pub(crate) first: Slot,
    pub(crate) trimmed: Slot,
    /// The slot after the last vote.
    pub(crate) end: Slot,
    pub(crate) values_max: usize,
    pub(crate) bytes_max: usize,
}

impl VoteFetch {
    /// The page to fill.
    pub fn page(&self) -> LoggedPage {
        LoggedPage::new(self.first.max(self.trimmed)..self.end, self.values_max, self.bytes_max)
            .of_votes_below(self.ballot)
    }

    /// The `Promise` with the votes of the filled page.
    pub fn answer(self, page: LoggedPage) -> Envelope {
        let end = page.slots().end;
        let votes = page.restore(Recovered::default()).accepted.into_iter();
        let votes = votes.map(|(slot, (ballot, value))| AcceptedValue { slot, ballot, value });
        let promise = Promise {
            ballot: self.life.mark(self.ballot),
            first: self.first,
            next: (end < self.end).then_some(end),
            trimmed: self.trimmed,
            accepted: votes.collect(),
        };
        let message = Message::Proposer(ProposerMessage::Promise(promise));
        Envelope { from: self.me, to: self.ballot.node, message }
    }
}
