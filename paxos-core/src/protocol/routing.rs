//! The receivers of each message, and the channel on which it travels between nodes.

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
pub use crate::cluster::role_kind::RoleKind;
use crate::protocol::local::LocalMessage;
use crate::protocol::message::{
    AcceptorMessage, ElectionMessage, LearnerMessage, ProposerMessage, SnapshotMessage,
};
use crate::protocol::upkeep_message::UpkeepMessage;

/// A message with its sender and receiver. Roles of one node use envelopes too, with the same node
/// as sender and receiver.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Envelope {
    /// The node that sent the message. The transport authenticates it.
    pub from: NodeId,
    /// The node that receives the message.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

impl Envelope {
    /// A message to the roles of the same node.
    pub fn local(node: NodeId, message: LocalMessage) -> Self {
        Envelope { from: node, to: node, message: Message::Local(message) }
    }
}

/// All messages, grouped by the role that receives them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// To an acceptor.
    Acceptor(AcceptorMessage),
    /// To a proposer.
    Proposer(ProposerMessage),
    /// To a learner.
    Learner(LearnerMessage),
    /// To an election role.
    Election(ElectionMessage),
    /// To a snapshot sync role.
    Snapshot(SnapshotMessage),
    /// Between the roles of one node. It is never encoded, so a peer cannot send it.
    #[serde(skip)]
    Local(LocalMessage),
    /// To the parts of a node beside its roles. The codec sends it in a
    /// [`VersionEnvelope`](crate::base::version::VersionEnvelope).
    #[serde(skip)]
    Upkeep(Box<UpkeepMessage>),
}

impl From<UpkeepMessage> for Message {
    fn from(message: UpkeepMessage) -> Self {
        Message::Upkeep(Box::new(message))
    }
}

/// The roles of the receiving node that handle a message. Only this function connects the roles:
/// the simulator and the actors both use it.
pub fn receivers(message: &Message) -> &'static [RoleKind] {
    use RoleKind::{Acceptor, Election, Learner, Proposer, SnapshotSync};
    match message {
        Message::Acceptor(AcceptorMessage::Accept { .. }) => &[Acceptor, Learner],
        Message::Acceptor(_) => &[Acceptor],
        Message::Proposer(_) => &[Proposer],
        Message::Learner(_) => &[Learner],
        Message::Election(ElectionMessage::Heartbeat(_)) => &[Election, Learner],
        Message::Election(_) => &[Election],
        Message::Snapshot(_) => &[SnapshotSync],
        Message::Upkeep(_) => &[],
        Message::Local(message) => match message {
            LocalMessage::Propose { .. }
            | LocalMessage::ConfirmRead { .. }
            | LocalMessage::ServiceDeadline { .. }
            | LocalMessage::ServiceBacklog { .. } => &[Proposer],
            LocalMessage::Read { .. } | LocalMessage::Restored(_) => &[Learner],
            LocalMessage::MissingSlots { .. } => &[SnapshotSync, Election],
            LocalMessage::SnapshotsStored { .. } => &[SnapshotSync],
            LocalMessage::PartialSnapshot { .. } | LocalMessage::ChunkWritten { .. } => {
                &[SnapshotSync]
            }
            LocalMessage::SnapshotsDurable { .. } => &[Acceptor, Learner, Election],
            LocalMessage::ReportSynced => &[Acceptor],
            LocalMessage::Synced(_) => &[Election],
            LocalMessage::TrimAllowed { .. } => &[Proposer],
            LocalMessage::Advanced { .. } => &[Proposer, Election, SnapshotSync],
            LocalMessage::BallotPromised { .. } => &[Proposer, Election],
            LocalMessage::Campaign { .. } | LocalMessage::Resign { .. } => &[Proposer],
            LocalMessage::ClockStopped => &[Proposer],
            LocalMessage::PauseProposals { .. } | LocalMessage::TransferTo { .. } => &[Proposer],
            LocalMessage::Transfer { .. } | LocalMessage::ProposalsChosen { .. } => &[Election],
            LocalMessage::Elected { .. }
            | LocalMessage::Resigned { .. }
            | LocalMessage::Ready { .. }
            | LocalMessage::Suspected { .. }
            | LocalMessage::Trusted { .. }
            | LocalMessage::PortClosed { .. }
            | LocalMessage::DiskCondition { .. }
            | LocalMessage::Settled { .. } => &[Election],
        },
    }
}

/// The channel of a peer connection that a message uses. Small control messages never wait for
/// values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// A datagram, for messages that are useless if they arrive late.
    Datagram,
    /// For small, urgent messages.
    Control,
    /// For messages that contain values.
    Values,
    /// For snapshots, which are not urgent.
    Snapshots,
}

impl Message {
    /// The channel that the message uses to another node.
    #[doc(hidden)]
    pub fn lane(&self) -> Lane {
        match self {
            Message::Election(ElectionMessage::Heartbeat(_)) => Lane::Datagram,
            Message::Acceptor(AcceptorMessage::Accept { .. })
            | Message::Learner(LearnerMessage::Fill { .. })
            | Message::Learner(LearnerMessage::Chosen { value: Some(_), .. }) => Lane::Values,
            Message::Proposer(ProposerMessage::Promise(promise))
                if !promise.accepted.is_empty() =>
            {
                Lane::Values
            }
            Message::Snapshot(SnapshotMessage::Chunk { .. }) => Lane::Snapshots,
            _ => Lane::Control,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::base::ids::{Ballot, Manifest, Slot, Time};
    use crate::protocol::message::{AcceptedValue, Heartbeat, Promise};
    use crate::protocol::value::Value;

    #[test]
    fn only_messages_with_values_use_the_values_lane() {
        let ballot = Ballot::default();
        let slot = Slot::FIRST;
        let promise = |accepted: Vec<AcceptedValue>| {
            Message::Proposer(ProposerMessage::Promise(Promise {
                ballot,
                first: slot,
                next: None,
                trimmed: Slot(0),
                accepted,
            }))
        };
        let chosen = |value| Message::Learner(LearnerMessage::Chosen { ballot, slot, value });
        let accept = AcceptorMessage::Accept { ballot, slot, value: Value::Noop };
        let chosen_none = Vec::new();
        let end = slot;
        let snapshot = None;
        let fill = LearnerMessage::Fill { first: slot, chosen: chosen_none, end, snapshot };
        let heartbeat = Heartbeat {
            incarnation: 1,
            sequence: 1,
            sent: Time(0),
            leading: None,
            leader: None,
            next: slot,
            can_lead: true,
            ..Heartbeat::default()
        };
        let snapshot = Manifest { end: slot, bytes: 1, crc32c: 0 };
        let chunk = SnapshotMessage::Chunk { snapshot, offset: 0, bytes: Bytes::new() };
        let reported = AcceptedValue { slot, ballot, value: Value::Noop };
        for (message, lane) in [
            (Message::Election(ElectionMessage::Heartbeat(heartbeat)), Lane::Datagram),
            (Message::Election(ElectionMessage::TimeoutNow { ballot }), Lane::Control),
            (Message::Acceptor(accept), Lane::Values),
            (Message::Learner(fill), Lane::Values),
            (chosen(Some(Value::Noop)), Lane::Values),
            (chosen(None), Lane::Control),
            (Message::Snapshot(chunk), Lane::Snapshots),
            (
                Message::Snapshot(SnapshotMessage::FetchChunk { end: slot, offset: 0 }),
                Lane::Control,
            ),
            (promise(vec![reported]), Lane::Values),
            (promise(vec![]), Lane::Control),
            (Message::Learner(LearnerMessage::Accepted { ballot, slot }), Lane::Control),
        ] {
            assert_eq!(message.lane(), lane, "{message}");
        }
    }
}
