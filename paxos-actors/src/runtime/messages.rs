//! The inputs of the actors of one node: one type for each actor. They carry batches, not single
//! commands.

use std::sync::Arc;
use std::time::Duration;

use actix::Message as ActixMessage;
use bytes::Bytes;
use parking_lot::Mutex;
use paxos_core::internal::{
    CommandPlace, DropMessage, OpenDifference, Origin, Outcome, PeerRun, StateCopy, StateHash,
    SurveyAnswer, SurveyRound,
};
use paxos_core::{
    Effect, Message, NodeId, Persist, Position, Rejection, Slot, Status, Time, TopicFilter, Value,
};
use paxos_net::internal::{Caller, ClientRequest, FailedCommand, Relay, Unavailable};
use paxos_net::protocol::Refused;
use tokio::sync::oneshot;

/// To a role.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub enum RoleInput {
    /// Messages with their senders.
    Deliver(Vec<(NodeId, Message)>),
    /// An input that is no message.
    Input(paxos_core::Input),
    /// Add your part to the status of the node, and send it back.
    Describe(Status, oneshot::Sender<Status>),
    /// The node shuts down.
    Shutdown,
}

/// To the log.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub enum LogInput {
    /// Write the records, sync them, then send the messages that depend on them.
    Persist(Vec<Persist>),
    /// Store the latest run of a peer durably, then confirm.
    RecordRun {
        /// The peer.
        node: NodeId,
        /// Its run. `None` if nothing has changed; the confirmation then only waits for earlier
        /// records to be synced.
        run: Option<PeerRun>,
        /// Receives the confirmation.
        done: oneshot::Sender<()>,
    },
    /// The node shuts down.
    Shutdown,
}

/// To the actor of the state machine.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub enum ApplyInput {
    /// [`Effect::Apply`] and [`Effect::Restore`] of the learner, in order.
    Effects(Vec<Effect>),
    /// Answer queries, for a caller with an empty identity.
    Query(QueryRequest),
    /// Answer a watcher.
    Watch(WatchRequest),
    /// Reject all watchers. This node reaches no leader, so it will have no new events, but another
    /// node may.
    RejectWatchers(Unavailable),
    /// Request a snapshot of the current state.
    RequestSnapshot,
    /// Make the live state durable, because an operator keeps it.
    SaveLiveState,
    /// A snapshot is saved and has this size in bytes. The next one may be due.
    SnapshotSaved(u64),
    /// The disk has no space for a snapshot of these values: retry later.
    SnapshotPostponed(Vec<(Slot, Value)>),
    /// The disk has no space for a peer's snapshot of every slot below this one: fetch it again
    /// later.
    FetchLater(Slot),
    /// The answer to `SnapshotInput::Hash`.
    Hashed {
        /// The first slot that the state has not applied.
        next: Slot,
        /// `None` if the service cannot decode the state.
        hash: Option<StateHash>,
    },
    /// Store the difference that the upkeep has found, or its end.
    Difference(Option<OpenDifference>),
    /// Apply no further slot, or continue.
    Pause(bool),
    /// The node shuts down.
    Shutdown,
}

impl ApplyInput {
    /// The size in bytes that counts towards the limit of the queue.
    pub fn size(&self) -> usize {
        match self {
            ApplyInput::Effects(effects) => effects.iter().map(effect_size).sum(),
            ApplyInput::Query(request) => request.queries.iter().map(query_size).sum(),
            ApplyInput::Watch(request) => request.size(),
            // Postponed values are counted as unsaved.
            _ => 32,
        }
    }
}

pub(crate) fn effect_size(effect: &Effect) -> usize {
    match effect {
        Effect::Apply { value, .. } => value.size() + 32,
        _ => 32,
    }
}

fn query_size(query: &Bytes) -> usize {
    query.len() + 32
}

/// To the actor of the state machine, about commands that fail.
#[derive(ActixMessage)]
#[rtype(result = "()")]
pub(crate) enum DropInput {
    Message(NodeId, DropMessage),
    /// Answer with this command, if the node has failed in it.
    Read(CommandPlace, Box<dyn FnOnce(Option<FailedCommand>) + Send>),
}

/// Queries to answer once the state is new enough.
#[derive(Debug)]
pub struct QueryRequest {
    /// The gateway's ticket for the queries.
    pub ticket: u64,
    /// The state must have applied every slot below this one.
    pub next: Slot,
    /// The queries expire at this time.
    pub until: Time,
    /// The encoded queries.
    pub queries: Vec<Bytes>,
}

/// To the actor of the state machine: a [`QueryRequest`] with the caller of each query.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub struct QueryGroup {
    pub(crate) ticket: u64,
    pub(crate) next: Slot,
    pub(crate) until: Time,
    pub(crate) queries: Vec<(Arc<str>, Bytes)>,
}

impl QueryGroup {
    pub(crate) fn anonymous(QueryRequest { ticket, next, until, queries }: QueryRequest) -> Self {
        let queries = queries.into_iter().map(|query| (Arc::default(), query)).collect();
        QueryGroup { ticket, next, until, queries }
    }

    /// The size in bytes that counts towards the limit of the queue.
    pub(crate) fn size(&self) -> usize {
        self.queries.iter().map(|(_, query)| query_size(query)).sum()
    }
}

/// To the gateway: take the answers that the threads for queries have left here.
#[derive(Clone, Debug, Default, ActixMessage)]
#[rtype(result = "()")]
pub(crate) struct PooledAnswers(pub(crate) Arc<Mutex<Vec<PooledAnswer>>>);

/// The answer to one query of a [`QueryGroup`].
#[derive(Debug)]
pub(crate) struct PooledAnswer {
    pub(crate) ticket: u64,
    pub(crate) index: usize,
    /// The first slot that the state that was read has not applied.
    pub(crate) next: Slot,
    pub(crate) answer: Result<Bytes, Refused>,
}

/// A request for the events of some topics after a position.
#[derive(Debug)]
pub struct WatchRequest {
    /// The client.
    pub caller: Arc<Caller>,
    /// The client's id of the request.
    pub id: u64,
    /// The requested topics.
    pub topics: Vec<TopicFilter>,
    /// Only events after this position are sent.
    pub after: Position,
    /// Maximum number of events in the response.
    pub max: u64,
    /// When the request expires. The client then gets an empty response.
    pub until: Time,
}

impl WatchRequest {
    /// The size in bytes that counts towards the limit of the queue.
    pub fn size(&self) -> usize {
        self.topics.iter().map(|topic| topic.size() + 32).sum::<usize>() + 64
    }
}

/// To the snapshot store.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub enum SnapshotInput {
    /// [`Effect::ReadChunk`] or [`Effect::WriteChunk`] of the snapshot sync role.
    Effect(Effect),
    /// Create a snapshot.
    Create {
        /// The values applied since the previous snapshot.
        values: Vec<(Slot, Value)>,
        /// The first slot after these values, and the encoded state before it. `None`: the store
        /// applies the values to the previous snapshot.
        state: Option<(Slot, Bytes)>,
    },
    /// Hash a small state, so that the replica does not have to wait for that.
    Hash(StateCopy),
    /// Send a chunk of a snapshot to a client.
    SendToClient {
        /// The client.
        caller: Arc<Caller>,
        /// The id of its request.
        id: u64,
        /// The first slot that the snapshot does not cover. `None` selects the newest snapshot.
        end: Option<Slot>,
        /// Offset of the chunk in the snapshot, in bytes.
        offset: u64,
    },
    /// The node shuts down.
    Shutdown,
}

/// To the snapshot store.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub(crate) enum SnapshotRequest {
    /// An operator wants a file with the present state.
    Take,
    /// A peer has read the log on disk, and may ask for a snapshot next.
    UpdateOffer,
}

/// To the snapshot store: all dropped commands in the applied slots.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub(crate) struct AppliedDrops(pub(crate) Vec<CommandPlace>);

/// To the gateway.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub enum GatewayInput {
    /// Requests of a client.
    Requests(Caller, Vec<ClientRequest>),
    /// Requests or responses that the gateway of another node relays.
    Relayed(NodeId, Relay),
    /// The link to a node went up (`true`) or down.
    LinkChanged(NodeId, bool),
    /// Effects of the roles on this node that concern clients: [`Effect::Proposed`],
    /// [`Effect::Refuse`], [`Effect::ReadReady`] and [`Effect::LeaderChanged`].
    Effects(Vec<Effect>),
    /// Outcomes of this gateway's batches, and the first slot that is not applied.
    Applied(Vec<AppliedBatch>, Slot),
    /// The state was replaced by a snapshot that covers every slot below this one. The outcomes of
    /// batches in the skipped slots are not known on this node.
    Restored(Slot),
    /// Answers to the next queries of a ticket.
    Answered {
        /// The gateway's ticket for the queries.
        ticket: u64,
        /// The first slot that the state that was read has not applied.
        next: Slot,
        /// The answers, in order.
        answers: Vec<Result<Bytes, Rejection>>,
    },
    /// The node shuts down.
    Shutdown,
}

/// To the gateway: a message of a peer in the survey of links.
#[derive(Debug, ActixMessage)]
#[rtype(result = "()")]
pub(crate) enum SurveyMessage {
    Round { from: NodeId, round: SurveyRound, write_time: Duration },
    Answer(NodeId, SurveyAnswer),
}

/// The result of a batch that this node's gateway created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedBatch {
    /// Identifies the batch.
    pub origin: Origin,
    /// The outcome of each of its operations.
    pub outcomes: Vec<Outcome>,
}
