//! Parses the lines of a golden script. It reads the format that traces print.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    AcceptedValue, Batch, ElectionMessage, Heartbeat, Manifest, Promise, Record, Resignation,
    Restored, SnapshotMessage,
};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, LearnerMessage, LocalMessage, Message, NodeId,
    Proposal, ProposerMessage, ReadLevel, Slot, Time, Value,
};

/// The words of one line, read from left to right.
pub struct Words<'a> {
    line: &'a str,
    words: std::iter::Peekable<std::vec::IntoIter<String>>,
}

impl<'a> Words<'a> {
    pub fn of(line: &'a str) -> Self {
        let mut spaced = String::new();
        for letter in line.chars() {
            match letter {
                '[' | ']' | ',' => spaced.extend([' ', letter, ' ']),
                ':' => spaced.push(' '),
                letter => spaced.push(letter),
            }
        }
        let words: Vec<_> = spaced.split_whitespace().map(str::to_owned).collect();
        Words { line, words: words.into_iter().peekable() }
    }

    pub fn word(&mut self) -> String {
        self.words.next().unwrap_or_else(|| panic!("too short: {}", self.line))
    }

    pub fn ends(&mut self) -> bool {
        self.words.peek().is_none()
    }

    /// Skips the word if it is the next one; otherwise returns false.
    pub fn has(&mut self, word: &str) -> bool {
        self.words.next_if(|next| next == word).is_some()
    }

    fn skip(&mut self, word: &str) {
        let found = self.word();
        assert_eq!(found, word, "in: {}", self.line);
    }

    pub fn number(&mut self) -> u64 {
        let word = self.word();
        word.parse().unwrap_or_else(|_| panic!("{word} is not a number, in: {}", self.line))
    }

    pub fn node(&mut self) -> NodeId {
        NodeId(parse_after(&self.word(), 'n'))
    }

    pub fn slot(&mut self) -> Slot {
        Slot(parse_after(&self.word(), '#'))
    }

    /// A time in seconds, such as `0.3`.
    pub fn time(&mut self) -> Time {
        let seconds: f64 = self.word().parse().expect("a time in seconds");
        Time((seconds * 1_000_000.0).round() as u64)
    }

    pub fn ballot(&mut self) -> Ballot {
        let word = self.word();
        let parts: Vec<_> = word.split('.').collect();
        let [round, node, incarnation] = parts[..] else { return Ballot::ZERO };
        let number = |text: &str| text.parse().expect("a number in a ballot");
        let node = NodeId(parse_after(node, 'n'));
        Ballot { round: number(round), node, incarnation: number(incarnation) }
    }

    fn value(&mut self) -> Value {
        let word = self.word();
        if word == "noop" {
            return Value::Noop;
        }
        let text = word.strip_prefix('\'').and_then(|word| word.strip_suffix('\''));
        let text = text.unwrap_or_else(|| panic!("{word} is not a value, in: {}", self.line));
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        Value::Commands(Batch { stamp: Time(0), by: paxos_core::Ballot::ZERO, bytes })
    }

    fn maybe<T>(&mut self, word: &str, read: impl Fn(&mut Self) -> T) -> Option<T> {
        self.has(word).then(|| read(self))
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        self.skip("[");
        let mut items = Vec::new();
        while !self.has("]") {
            items.push(item(self));
            self.has(",");
        }
        items
    }

    pub fn record(&mut self) -> Record {
        match self.word().as_str() {
            "promised" => Record::Promised(self.ballot()),
            "accepted" => {
                let (ballot, slot, value) = (self.ballot(), self.slot(), self.value());
                Record::Accepted { slot, ballot, value }
            }
            "chosen" => {
                let (ballot, slot) = (self.ballot(), self.slot());
                let value = (!self.ends()).then(|| self.value());
                Record::Chosen { slot, ballot, value }
            }
            "trimmed" => Record::Trimmed(self.slot()),
            other => panic!("unknown record {other}, in: {}", self.line),
        }
    }

    /// A message. An `advanced` or `restored` message contains `configurations`.
    pub fn message(&mut self, configurations: &Configurations) -> Message {
        let word = self.word();
        let message = self
            .acceptor_message(&word)
            .or_else(|| self.proposer_message(&word))
            .or_else(|| self.learner_message(&word))
            .or_else(|| self.election_message(&word))
            .or_else(|| self.snapshot_message(&word))
            .or_else(|| self.local_message(&word, configurations));
        message.unwrap_or_else(|| panic!("unknown message {word}, in: {}", self.line))
    }

    fn acceptor_message(&mut self, word: &str) -> Option<Message> {
        Some(Message::Acceptor(match word {
            "prepare" => {
                let ballot = self.ballot();
                self.skip("from");
                let (first, given_up) = (self.slot(), self.maybe("after", Self::ballot));
                AcceptorMessage::Prepare { ballot, first, given_up }
            }
            "accept" => {
                let (ballot, slot, value) = (self.ballot(), self.slot(), self.value());
                AcceptorMessage::Accept { ballot, slot, value }
            }
            "confirm" => {
                let ballot = self.ballot();
                self.skip("round");
                AcceptorMessage::Confirm { ballot, round: self.number() }
            }
            "trim" => {
                self.skip("below");
                AcceptorMessage::Trim { below: self.slot() }
            }
            _ => return None,
        }))
    }

    fn proposer_message(&mut self, word: &str) -> Option<Message> {
        Some(Message::Proposer(match word {
            "promise" => ProposerMessage::Promise(self.page()),
            "nack" => {
                let ballot = self.ballot();
                self.skip("promised");
                ProposerMessage::Nack { ballot, promised: self.ballot() }
            }
            "confirmed" => {
                let ballot = self.ballot();
                self.skip("round");
                let (round, granted) = (self.number(), self.has("granted"));
                ProposerMessage::Confirmed { ballot, round, granted }
            }
            _ => return None,
        }))
    }

    fn page(&mut self) -> Promise {
        let (ballot, range) = (self.ballot(), self.word());
        let (first, next) = range.split_once("..").expect("slots as in #1..#4 or #1..end");
        let first = Slot(parse_after(first, '#'));
        let next = (next != "end").then(|| Slot(parse_after(next, '#')));
        let trimmed = self.maybe("trimmed", Self::slot).unwrap_or_default();
        let accepted = self.list(|words| {
            let (slot, ballot, value) = (words.slot(), words.ballot(), words.value());
            AcceptedValue { slot, ballot, value }
        });
        Promise { ballot, first, next, trimmed, accepted }
    }

    fn learner_message(&mut self, word: &str) -> Option<Message> {
        Some(Message::Learner(match word {
            "accepted" => LearnerMessage::Accepted { ballot: self.ballot(), slot: self.slot() },
            "chosen" => {
                let (ballot, slot) = (self.ballot(), self.slot());
                let value = (!self.ends()).then(|| self.value());
                LearnerMessage::Chosen { ballot, slot, value }
            }
            "fetch" => {
                self.skip("from");
                LearnerMessage::Fetch { first: self.slot() }
            }
            "fill" => {
                self.skip("from");
                let first = self.slot();
                let chosen = self.list(|words| (words.ballot(), words.value()));
                self.skip("end");
                let (end, snapshot) = (self.slot(), self.maybe("snapshot", Self::slot));
                LearnerMessage::Fill { first, chosen, end, snapshot }
            }
            _ => return None,
        }))
    }

    fn election_message(&mut self, word: &str) -> Option<Message> {
        Some(Message::Election(match word {
            "heartbeat" => {
                let sequence = self.number();
                self.skip("of");
                self.skip("run");
                let (incarnation, leading) = (self.number(), self.maybe("leading", Self::ballot));
                self.skip("hears");
                let leader = Some(self.ballot()).filter(|ballot| *ballot != Ballot::ZERO);
                self.skip("next");
                // The default heartbeat interval is 50 ms.
                let (sent, next) = (Time(sequence * 50_000), self.slot());
                let saved = self.maybe("snapshot", Self::slot).unwrap_or_default();
                let heartbeat = Heartbeat {
                    incarnation,
                    sequence,
                    sent,
                    leading,
                    leader,
                    next,
                    snapshot_end: saved,
                    can_lead: true,
                    transferring: self.has("transferring"),
                    ..Heartbeat::default()
                };
                ElectionMessage::Heartbeat(heartbeat)
            }
            "timeout-now" => ElectionMessage::TimeoutNow { ballot: self.ballot() },
            _ => return None,
        }))
    }

    fn snapshot_message(&mut self, word: &str) -> Option<Message> {
        Some(Message::Snapshot(match word {
            "fetch-chunk" => {
                let end = self.slot();
                self.skip("from");
                SnapshotMessage::FetchChunk { end, offset: self.number() }
            }
            "chunk" => {
                self.skip("of");
                let snapshot = self.manifest();
                self.skip("from");
                let offset = self.number();
                self.skip(",");
                let bytes = vec![0; self.number() as usize].into();
                self.skip("bytes");
                SnapshotMessage::Chunk { snapshot, offset, bytes }
            }
            _ => return None,
        }))
    }

    fn manifest(&mut self) -> Manifest {
        self.skip("snapshot");
        let end = self.slot();
        self.skip("of");
        let bytes = self.number();
        self.skip("bytes");
        Manifest { end, bytes, crc32c: 0 }
    }

    fn local_message(&mut self, word: &str, configurations: &Configurations) -> Option<Message> {
        Some(Message::Local(match word {
            "propose" => {
                let (ticket, value) = (self.number(), self.value());
                let Value::Commands(Batch { bytes, .. }) = value else {
                    panic!("only batches are proposed, in: {}", self.line);
                };
                LocalMessage::Propose { ticket, proposal: Proposal::Commands(bytes) }
            }
            "read" => LocalMessage::Read { ticket: self.number(), level: self.level() },
            "stamped" => {
                let (ticket, next) = (self.number(), self.slot());
                LocalMessage::ConfirmRead { ticket, next, level: self.level() }
            }
            "advanced" => {
                self.skip("to");
                let next = self.slot();
                let clock = self.maybe("clock", Self::time).unwrap_or_default();
                LocalMessage::Advanced { next, configurations: configurations.clone(), clock }
            }
            "due" => {
                self.skip("from");
                LocalMessage::ServiceDeadline {
                    next: self.slot(),
                    at: self.maybe("at", Self::time),
                }
            }
            "missing-slots" => {
                let peer = self.node();
                self.skip("snapshot");
                LocalMessage::MissingSlots { peer, end: self.slot() }
            }
            "stored" => LocalMessage::SnapshotsStored { snapshots: self.list(Self::manifest) },
            "partial" => {
                let snapshot = self.manifest();
                self.skip("to");
                LocalMessage::PartialSnapshot { snapshot, offset: self.number() }
            }
            "written" => {
                let end = self.slot();
                self.skip("to");
                LocalMessage::ChunkWritten { end, offset: self.number() }
            }
            "restored" => {
                self.skip("to");
                let (next, configurations) = (self.slot(), configurations.clone());
                LocalMessage::Restored(Restored { next, clock: Time(0), configurations })
            }
            "durable" => {
                let end = self.slot();
                self.skip("oldest");
                LocalMessage::SnapshotsDurable { end, oldest: self.slot(), checksum: 0 }
            }
            "trim-allowed" => LocalMessage::TrimAllowed { below: self.slot() },
            "promised" => LocalMessage::BallotPromised { ballot: self.ballot() },
            "campaign" => LocalMessage::Campaign { given_up: self.maybe("after", Self::ballot) },
            "resign" => LocalMessage::Resign { ballot: self.ballot() },
            "clock" => {
                self.skip("stopped");
                LocalMessage::ClockStopped
            }
            "elected" => LocalMessage::Elected { ballot: self.ballot() },
            "resigned" => LocalMessage::Resigned { ballot: self.ballot(), reason: self.reason() },
            "transfer" => LocalMessage::Transfer { to: self.maybe("to", Self::node) },
            "pause" => {
                let ballot = self.ballot();
                self.skip("until");
                LocalMessage::PauseProposals { ballot, until: self.time() }
            }
            "give-up" => {
                let ballot = self.ballot();
                self.skip("for");
                LocalMessage::TransferTo { ballot, to: self.node() }
            }
            "all-chosen" => {
                let ballot = self.ballot();
                self.skip("at");
                LocalMessage::ProposalsChosen { ballot, next: self.slot() }
            }
            "ready" => LocalMessage::Ready { ballot: self.ballot() },
            "suspected" => {
                let node = self.node();
                let words = std::iter::from_fn(|| (!self.ends()).then(|| self.word()));
                let words: Vec<_> = words.collect();
                LocalMessage::Suspected { node, why: words.join(" ") }
            }
            "trusted" => LocalMessage::Trusted { node: self.node() },
            "closed-port" => LocalMessage::PortClosed { node: self.node() },
            _ => return None,
        }))
    }

    fn level(&mut self) -> ReadLevel {
        if !self.has("by") {
            return ReadLevel::Linearizable;
        }
        self.skip("lease");
        ReadLevel::Lease
    }

    fn reason(&mut self) -> Resignation {
        match self.word().as_str() {
            "another" => {
                ["node", "should", "lead"].into_iter().for_each(|word| self.skip(word));
                Resignation::Requested
            }
            "slots" => {
                self.skip("below");
                Resignation::MissingSlots(self.slot())
            }
            "it" => {
                ["transferred", "leadership", "to"].into_iter().for_each(|word| self.skip(word));
                Resignation::Transferred(self.node())
            }
            "outvoted" => {
                self.skip("by");
                Resignation::Outvoted(self.ballot())
            }
            "no" => {
                ["quorum", "answered", "for"].into_iter().for_each(|word| self.skip(word));
                let silence = Duration::from_millis(self.number());
                self.has("ms");
                Resignation::NoQuorum(silence)
            }
            other => panic!("unknown reason {other}, in: {}", self.line),
        }
    }
}

fn parse_after(word: &str, sign: char) -> u64 {
    let number = word.strip_prefix(sign).and_then(|number| number.parse().ok());
    number.unwrap_or_else(|| panic!("{word} should be a number after {sign}"))
}
