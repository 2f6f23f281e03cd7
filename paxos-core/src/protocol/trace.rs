//! The text form of messages, records, inputs and effects, as traces print them: one line each.
//!
//! The text leaves out details: the timestamps of batches and heartbeats, and the memberships in
//! messages between roles of one node.

use std::fmt::{self, Display, Formatter};

use crate::base::ids::Manifest;
use crate::base::ids::{Ballot, Slot, Time};
use crate::protocol::effect::{
    Effect, ElectionPhase, Input, LeaderChange, MembershipStatus, Persist,
};
use crate::protocol::local::{LocalMessage, ReadLevel, Resignation};
use crate::protocol::message::{
    AcceptedValue, AcceptorMessage, ElectionMessage, Heartbeat, LearnerMessage, Promise,
    ProposerMessage, SnapshotMessage,
};
use crate::protocol::record::{PeerRun, Record, Synced};
use crate::protocol::round_id::RoundId;
use crate::protocol::routing::{Envelope, Message};

/// Formats items as `[a, b, c]`.
struct List<I>(I);

impl<I: Iterator<Item = impl Display> + Clone> Display for List<I> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (place, item) in self.0.clone().enumerate() {
            let comma = if place == 0 { "" } else { ", " };
            write!(f, "{comma}{item}")?;
        }
        f.write_str("]")
    }
}

/// Formats as the word, a space and the item; as nothing without an item.
struct Maybe<'a, T>(&'a str, Option<T>);

impl<T: Display> Display for Maybe<'_, T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Maybe(word, Some(item)) = self else { return Ok(()) };
        write!(f, "{word} {item}")
    }
}

impl Display for Envelope {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {} {}", self.from, self.to, self.message)
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Message::Acceptor(message) => message.fmt(f),
            Message::Proposer(message) => message.fmt(f),
            Message::Learner(message) => message.fmt(f),
            Message::Election(message) => message.fmt(f),
            Message::Snapshot(message) => message.fmt(f),
            Message::Local(message) => message.fmt(f),
            Message::Upkeep(message) => write!(f, "{message:?}"),
        }
    }
}

impl Display for AcceptorMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            AcceptorMessage::Prepare { ballot, first, given_up } => {
                write!(f, "prepare {ballot} from {first}{}", Maybe(" after", *given_up))
            }
            AcceptorMessage::Accept { ballot, slot, value } => {
                write!(f, "accept {ballot} {slot} {value}")
            }
            AcceptorMessage::Confirm { ballot, round } => {
                write!(f, "confirm {ballot} round {}", RoundId(*round))
            }
            AcceptorMessage::Trim { below } => write!(f, "trim below {below}"),
        }
    }
}

impl Display for ProposerMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            ProposerMessage::Promise(page) => page.fmt(f),
            ProposerMessage::Nack { ballot, promised } => {
                write!(f, "nack {ballot} promised {promised}")
            }
            ProposerMessage::Confirmed { ballot, round, granted } => {
                let granted = if *granted { " granted" } else { "" };
                write!(f, "confirmed {ballot} round {}{granted}", RoundId(*round))
            }
        }
    }
}

impl Display for Promise {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Promise { ballot, first, next, trimmed, accepted } = self;
        write!(f, "promise {ballot} {first}..")?;
        match next {
            Some(next) => next.fmt(f)?,
            None => f.write_str("end")?,
        }
        let trimmed = Some(trimmed).filter(|trimmed| **trimmed > Slot(0));
        write!(f, "{} {}", Maybe(" trimmed", trimmed), List(accepted.iter()))
    }
}

impl Display for AcceptedValue {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.slot, self.ballot, self.value)
    }
}

impl Display for LearnerMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            LearnerMessage::Accepted { ballot, slot } => write!(f, "accepted {ballot} {slot}"),
            LearnerMessage::Chosen { ballot, slot, value } => {
                write!(f, "chosen {ballot} {slot}{}", Maybe("", value.as_ref()))
            }
            LearnerMessage::Fetch { first } => write!(f, "fetch from {first}"),
            LearnerMessage::Fill { first, chosen, end, snapshot } => {
                let chosen = chosen.iter().map(|(ballot, value)| format!("{ballot} {value}"));
                let snapshot = Maybe(" snapshot", *snapshot);
                write!(f, "fill from {first} {} end {end}{snapshot}", List(chosen))
            }
        }
    }
}

impl Display for ElectionMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            ElectionMessage::Heartbeat(heartbeat) => heartbeat.fmt(f),
            ElectionMessage::TimeoutNow { ballot } => write!(f, "timeout-now {ballot}"),
        }
    }
}

impl Display for Heartbeat {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Heartbeat { incarnation, sequence, leading, leader, next, snapshot_end, .. } = self;
        write!(f, "heartbeat {sequence} of run {incarnation}{}", Maybe(" leading", *leading))?;
        write!(f, " hears {} next {next}", leader.unwrap_or_default())?;
        write!(f, "{}", Maybe(" snapshot", Some(snapshot_end).filter(|end| **end > Slot(0))))?;
        f.write_str(if self.can_lead { "" } else { ", cannot lead" })?;
        f.write_str(if self.transferring { ", transferring" } else { "" })?;
        f.write_str(if self.full { ", disk full" } else { "" })
    }
}

impl Display for Synced {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} below {}", self.promised, self.next)
    }
}

impl Display for SnapshotMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotMessage::FetchChunk { end, offset } => {
                write!(f, "fetch-chunk {end} from {offset}")
            }
            SnapshotMessage::Chunk { snapshot, offset, bytes } => {
                write!(f, "chunk of {snapshot} from {offset}, {} bytes", bytes.len())
            }
        }
    }
}

impl Display for Manifest {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot {} of {} bytes", self.end, self.bytes)
    }
}

impl Display for LocalMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            LocalMessage::Propose { ticket, proposal } => {
                write!(f, "propose {ticket} {}", proposal.clone().stamped(Time(0), Ballot::ZERO))
            }
            LocalMessage::Read { ticket, level } => write!(f, "read {ticket}{}", By(*level)),
            LocalMessage::ConfirmRead { ticket, next, level } => {
                write!(f, "stamped {ticket} {next}{}", By(*level))
            }
            LocalMessage::Advanced { next, configurations: _, clock } => {
                let clock = Some(clock).filter(|clock| **clock > Time(0));
                write!(f, "advanced to {next}{}", Maybe(" clock", clock))
            }
            LocalMessage::ServiceDeadline { next, at } => {
                write!(f, "due from {next}{}", Maybe(" at", *at))
            }
            LocalMessage::ServiceBacklog { next } => write!(f, "backlog from {next}"),
            LocalMessage::MissingSlots { peer, end } => {
                write!(f, "missing-slots {peer} snapshot {end}")
            }
            LocalMessage::SnapshotsStored { snapshots } => {
                write!(f, "stored {}", List(snapshots.iter()))
            }
            LocalMessage::PartialSnapshot { snapshot, offset } => {
                write!(f, "partial {snapshot} to {offset}")
            }
            LocalMessage::ChunkWritten { end, offset } => write!(f, "written {end} to {offset}"),
            LocalMessage::Restored(restored) => write!(f, "restored to {}", restored.next),
            LocalMessage::SnapshotsDurable { end, oldest, .. } => {
                write!(f, "durable {end} oldest {oldest}")
            }
            LocalMessage::ReportSynced => f.write_str("report synced"),
            LocalMessage::Synced(synced) => write!(f, "synced {synced}"),
            LocalMessage::TrimAllowed { below } => write!(f, "trim-allowed {below}"),
            LocalMessage::Settled { from } => write!(f, "settled from {from}"),
            LocalMessage::BallotPromised { ballot } => write!(f, "promised {ballot}"),
            LocalMessage::Campaign { given_up } => {
                write!(f, "campaign{}", Maybe(" after", *given_up))
            }
            LocalMessage::Resign { ballot } => write!(f, "resign {ballot}"),
            LocalMessage::ClockStopped => f.write_str("clock stopped"),
            LocalMessage::Transfer { to } => write!(f, "transfer{}", Maybe(" to", *to)),
            LocalMessage::PauseProposals { ballot, until } => {
                write!(f, "pause {ballot} until {until}")
            }
            LocalMessage::TransferTo { ballot, to } => write!(f, "give-up {ballot} for {to}"),
            LocalMessage::ProposalsChosen { ballot, next } => {
                write!(f, "all-chosen {ballot} at {next}")
            }
            LocalMessage::Elected { ballot } => write!(f, "elected {ballot}"),
            LocalMessage::Resigned { ballot, reason } => write!(f, "resigned {ballot} {reason}"),
            LocalMessage::Ready { ballot } => write!(f, "ready {ballot}"),
            LocalMessage::Suspected { node, why } => write!(f, "suspected {node} {why}"),
            LocalMessage::Trusted { node } => write!(f, "trusted {node}"),
            LocalMessage::PortClosed { node } => write!(f, "closed-port {node}"),
            LocalMessage::DiskCondition { condition } => write!(f, "disk {condition:?}"),
        }
    }
}

impl Display for Resignation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Resignation::Outvoted(by) => write!(f, "outvoted by {by}"),
            Resignation::NoQuorum(silence) => {
                write!(f, "no quorum answered for {} ms", silence.as_millis())
            }
            Resignation::MissingSlots(below) => {
                write!(f, "slots below {below} were trimmed and could not be learned")
            }
            Resignation::Requested => f.write_str("another node should lead"),
            Resignation::Transferred(to) => write!(f, "{} {to}", LeaderChange::TRANSFERRED),
        }
    }
}

/// Formats as ` by lease`, or as nothing for a linearizable read.
struct By(ReadLevel);

impl Display for By {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            ReadLevel::Linearizable => "",
            ReadLevel::Lease => " by lease",
            ReadLevel::Stale => " stale",
        })
    }
}

impl Display for Record {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Record::Head { promised, trimmed, incarnation, peers } => {
                let peers = peers.iter().map(|(node, run)| format!("{node} {run}"));
                let peers = List(peers);
                write!(f, "head {promised} trimmed {trimmed} run {incarnation} peers {peers}")
            }
            Record::Promised(ballot) => write!(f, "promised {ballot}"),
            Record::Accepted { slot, ballot, value } => {
                write!(f, "accepted {ballot} {slot} {value}")
            }
            Record::Chosen { slot, ballot, value } => {
                write!(f, "chosen {ballot} {slot}{}", Maybe("", value.as_ref()))
            }
            Record::Trimmed(slot) => write!(f, "trimmed {slot}"),
            Record::Peer { node, run } => write!(f, "peer {node} {run}"),
        }
    }
}

impl Display for PeerRun {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "run {} nonce {}", self.incarnation, self.nonce)?;
        if self.address.is_empty() { Ok(()) } else { write!(f, " at {}", self.address) }
    }
}

impl Display for Input {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Input::Message(from, message) => write!(f, "from {from}: {message}"),
            Input::Timeout => f.write_str("timeout"),
            other => write!(f, "{other:?}"),
        }
    }
}

impl Display for Effect {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Effect::Send(envelope) => envelope.fmt(f),
            Effect::Persist(persist) => persist.fmt(f),
            Effect::Apply { slot, value } => write!(f, "apply {slot} {value}"),
            Effect::Restore { next } => write!(f, "restore to {next}"),
            Effect::ReadChunk { to, snapshot, offset, bytes } => {
                write!(f, "read for {to} {snapshot} from {offset}, {bytes} bytes")
            }
            Effect::WriteChunk { snapshot, offset, bytes } => {
                write!(f, "keep {snapshot} from {offset}, {} bytes", bytes.len())
            }
            Effect::Proposed { ticket, slot } => write!(f, "proposed {ticket} in {slot}"),
            Effect::Refuse { ticket, refusal } => write!(f, "refuse {ticket}: {refusal}"),
            Effect::ReadReady { ticket, next, level } => {
                write!(f, "read {ticket} ready at {next}{}", By(*level))
            }
            Effect::LeaderChanged(change) => change.fmt(f),
            Effect::MembershipChanged(membership_status) => membership_status.fmt(f),
            Effect::Alarm(why) => write!(f, "alarm: {why}"),
            Effect::StoreLease(length) => write!(f, "store lease of {} ms", length.as_millis()),
            Effect::ReadLog(fetch) => write!(f, "read log for {} from {}", fetch.peer, fetch.first),
            Effect::Beat { .. } => f.write_str("beat"),
            Effect::Stamps { stamp, at } => write!(f, "stamp {} at {}", stamp.0, at.0),
            Effect::ReadVotes(fetch) => write!(f, "read votes for {}", fetch.ballot),
        }
    }
}

impl Display for MembershipStatus {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (from, membership) = self.configurations.newest();
        let members = membership.members.iter();
        let members = members.map(|(node, member)| format!("{node} {}", member.role));
        let settled = if self.settled { " settled" } else { "" };
        write!(f, "governed from {from} by {}{settled}", List(members))
    }
}

impl Display for Persist {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let records = List(self.records.iter());
        let then = List(self.then.iter());
        write!(f, "persist {records} then {then}")
    }
}

impl Display for LeaderChange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.leader {
            Some(ballot) => write!(f, "led by {ballot}: {}", self.why),
            None => write!(f, "no leader: {}", self.why),
        }?;
        write!(f, "{}", Maybe(",", self.took))
    }
}

impl Display for ElectionPhase {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (name, took) = match self {
            ElectionPhase::Detect(took) => ("T_detect", took),
            ElectionPhase::Elect(took) => ("T_elect", took),
            ElectionPhase::Ready(took) => ("T_ready", took),
        };
        write!(f, "{name} {} ms", took.as_millis())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::base::ids::{Ballot, NodeId};
    use crate::protocol::value::{Batch, Value};

    #[test]
    fn effects_messages_and_records_are_formatted() {
        let me = NodeId(2);
        let to = NodeId(1);
        let ballot = Ballot { round: 1, node: to, incarnation: 1 };
        let accepted = vec![AcceptedValue { slot: Slot(3), ballot, value: Value::Noop }];
        let page = Promise { ballot, first: Slot(1), next: None, trimmed: Slot(0), accepted };
        let message = Message::Proposer(ProposerMessage::Promise(page));
        let then = vec![Envelope { from: me, to, message }];
        let persist = Persist { records: vec![Record::Promised(ballot)], then };
        assert_eq!(
            Effect::Persist(persist).to_string(),
            "persist [promised 1.n1.1] then [n2 -> n1 promise 1.n1.1 #1..end [#3 1.n1.1 noop]]"
        );
        let batch = Batch { stamp: Time(0), by: Ballot::ZERO, bytes: Bytes::from_static(b"x") };
        let fill = LearnerMessage::Fill {
            first: Slot(1),
            chosen: vec![(ballot, Value::Noop), (ballot, Value::Commands(batch))],
            end: Slot(9),
            snapshot: Some(Slot(4)),
        };
        let text = "fill from #1 [1.n1.1 noop, 1.n1.1 'x'] end #9 snapshot #4";
        assert_eq!(Message::Learner(fill).to_string(), text);
        let given_up = Some(ballot);
        assert_eq!(LocalMessage::Campaign { given_up }.to_string(), "campaign after 1.n1.1");
        let chosen = Record::Chosen { slot: Slot(1), ballot, value: Some(Value::Noop) };
        assert_eq!(chosen.to_string(), "chosen 1.n1.1 #1 noop");
    }

    #[test]
    fn a_trace_shows_runs_clocks_and_senders() {
        let run = PeerRun { incarnation: 3, nonce: 8, ..PeerRun::default() };
        let peer = Record::Peer { node: NodeId(2), run };
        assert_eq!(peer.to_string(), "peer n2 run 3 nonce 8");
        let seen = Message::Local(LocalMessage::BallotPromised { ballot: Ballot::ZERO });
        assert_eq!(Input::Message(NodeId(1), seen).to_string(), "from n1: promised none");
        assert_eq!(Input::Timeout.to_string(), "timeout");
        let voters = [(NodeId(1), String::new())];
        let membership = crate::cluster::membership::Membership::of_voters(voters).unwrap();
        let configurations = crate::cluster::membership::Configurations::genesis(membership);
        let advanced = |clock| LocalMessage::Advanced {
            next: Slot(3),
            configurations: configurations.clone(),
            clock: Time(clock),
        };
        assert_eq!(advanced(0).to_string(), "advanced to #3");
        assert_eq!(advanced(2_500_000).to_string(), "advanced to #3 clock 2.500000");
        let snapshot = Manifest { end: Slot(4), bytes: 9, crc32c: 0 };
        let bytes = Bytes::from_static(b"xyz");
        let chunk = SnapshotMessage::Chunk { snapshot, offset: 6, bytes };
        assert_eq!(chunk.to_string(), "chunk of snapshot #4 of 9 bytes from 6, 3 bytes");
    }
}
